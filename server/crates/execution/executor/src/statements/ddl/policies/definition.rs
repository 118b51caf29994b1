//! Builds the stored form of a policy from CREATE POLICY or ALTER POLICY, and checks that the policy can be enforced.

use std::ops::ControlFlow;

use kalam_engine::Catalog;
use kalam_model::TableId;
use kalam_model::{
    ColumnId, Condition, Conjunction, DataType, MemberLookup, Policy, PolicyCommand,
    PolicyExpansion, SqlVersion, TableDef,
};
use kalam_policy::{ConditionContext, ConditionUse, Scans, compile_condition, compile_expanded};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_routines::policy_expansion::{Expander, with_qualified_tables};
use kalam_sql::ast::{self, Ident, ObjectNamePart};
use kalam_sql::parse::call::possible_routine_name;
use kalam_sql::parse::policy::{
    AlterPolicy, CreatePolicy, PolicyClause, SubqueryMode, SubqueryOptions, check_clauses,
};
use kalam_sql::time_literals::condition_with_offsets;
use kalam_sql::walk;

use super::negated_subqueries;
use crate::statements::ddl::tables;
use crate::statements::role_comparisons;
use kalam_sql::sql_text::identifier;

/// The maximum number of policies per table. A row may have to be checked against each of them.
const POLICIES_MAX: usize = 64;

/// The USING and WITH CHECK clauses of a statement.
type Clauses<'a> = [Option<&'a PolicyClause>; 2];

pub(super) fn created(
    env: &StatementEnv<'_>,
    table: &TableDef,
    statement: &CreatePolicy,
) -> Result<Policy, Error> {
    let invalid = |reason: String| Error::definition(&statement.name, reason);
    if !table.has_one_scope() {
        return Err(invalid(format!(
            "`{}` already stores separate rows for each user: policies only apply to SHARED and PUBLIC STREAM tables",
            table.id
        )));
    }
    if table.each_policy().count() >= POLICIES_MAX {
        return Err(invalid(format!(
            "a table has at most {POLICIES_MAX} policies"
        )));
    }
    let policy = Policy {
        name: statement.name.clone(),
        command: statement.command,
        using: None,
        check: None,
        created_at: env.now,
        is_restrictive: statement.is_restrictive,
        expansion: PolicyExpansion::default(),
    };
    compiled(
        env,
        table,
        policy,
        statement.options,
        [statement.using.as_ref(), statement.check.as_ref()],
    )
}

pub(super) fn altered(
    env: &StatementEnv<'_>,
    table: &TableDef,
    old: &Policy,
    statement: &AlterPolicy,
) -> Result<Policy, Error> {
    let mut policy = old.clone();
    if let Some(name) = &statement.new_name {
        policy.name.clone_from(name);
    }
    compiled(
        env,
        table,
        policy,
        statement.options,
        [statement.using.as_ref(), statement.check.as_ref()],
    )
}

/// Compiles a policy again, with the functions and the other policies in `catalog`.
pub(crate) fn recompiled(
    env: &StatementEnv<'_>,
    catalog: &Catalog,
    table: &TableDef,
    policy: &Policy,
) -> Result<Policy, Error> {
    checked(
        env,
        expanded(env, catalog, table, policy.clone(), [None, None])?,
    )
}

/// Returns a stored policy as CREATE POLICY would compile it, or its error. `--recover` can lose its tables, indexes and functions.
pub(crate) fn check_stored(
    env: &StatementEnv<'_>,
    catalog: &Catalog,
    table: &TableDef,
    policy: &Policy,
) -> Result<Policy, Error> {
    for condition in policy.conditions() {
        role_comparisons::check(&condition.sql)?;
    }
    for query in policy.member_queries() {
        if !(catalog.table_by_number(query.table)).is_some_and(|read| query.reads(&read.def)) {
            return Err(kalam_engine::Error::TableNotFound(query.table_id.clone()).into());
        }
    }
    match policy.expansion.is_empty() {
        true => checked(env, policy.clone()),
        false => recompiled(env, catalog, table, policy),
    }
}

/// Returns the policy with `false` as the text of each closed condition, or `None` if it has no such condition.
pub(crate) fn without_closed(
    catalog: &Catalog,
    table: &TableDef,
    mut policy: Policy,
) -> Option<Policy> {
    let mut has_closed = false;
    for condition in policy.using.iter_mut().chain(&mut policy.check) {
        if catalog.why_closed(table, condition).is_some() {
            "false".clone_into(&mut condition.sql);
            has_closed = true;
        }
    }
    has_closed.then_some(policy)
}

fn set_options(policy: &mut Policy, options: SubqueryOptions) {
    let applies_policies = options.mode != SubqueryMode::Bypass;
    policy.expansion.security_invoker = Some(applies_policies);
    policy.expansion.is_auto = options.mode == SubqueryMode::Auto;
    policy.expansion.is_recursive = false;
    policy.expansion.is_default = applies_policies && options.protects_negations;
}

/// Replaces the conditions for which a clause is given.
fn compiled(
    env: &StatementEnv<'_>,
    table: &TableDef,
    mut policy: Policy,
    mut options: Option<SubqueryOptions>,
    clauses: Clauses<'_>,
) -> Result<Policy, Error> {
    let mut clauses = clauses.map(Option::<&PolicyClause>::cloned);
    for PolicyClause { condition, .. } in clauses.iter_mut().flatten() {
        role_comparisons::check(&kalam_sql::canonical(condition))?;
        *condition = condition_with_offsets(condition, table, env.time_zone())?;
    }
    let clauses = clauses.each_ref().map(Option::as_ref);
    if options.is_none() && policy.expansion.is_empty() {
        let has_subquery = |policy: &Policy| policy.member_queries().next().is_some();
        // A stored policy with subqueries but without a mode bypasses other policies, also after ALTER POLICY.
        let bypasses = has_subquery(&policy);
        // The expansion reports the errors of the forms that cannot be compiled without it.
        let mode = match unexpanded(env, table, policy.clone(), clauses) {
            Ok(basic) if !bypasses && has_subquery(&basic) => {
                checked(env, basic)?;
                SubqueryMode::Auto
            }
            Ok(basic) => return checked(env, basic),
            Err(_) if bypasses => SubqueryMode::Bypass,
            Err(_) => SubqueryMode::Invoker,
        };
        options = Some(SubqueryOptions {
            mode,
            protects_negations: true,
        });
    }
    if let Some(options) = options {
        set_options(&mut policy, options);
    }
    let policy = expanded(env, &env.catalog(), table, policy, clauses)?;
    if options.is_some() && policy.expansion.is_default {
        negated_subqueries::check_new(env, &policy)?;
    }
    checked(env, policy)
}

/// Returns the USING and the WITH CHECK condition, each with the operations that it applies to.
const fn conditions_of(policy: &mut Policy) -> [(&mut Option<Condition>, ConditionUse); 2] {
    let usage = match policy.command {
        PolicyCommand::All | PolicyCommand::Select => ConditionUse::Reads,
        _ => ConditionUse::WritesOnly,
    };
    [
        (&mut policy.using, usage),
        (&mut policy.check, ConditionUse::WritesOnly),
    ]
}

fn unexpanded(
    env: &StatementEnv<'_>,
    table: &TableDef,
    mut policy: Policy,
    clauses: Clauses<'_>,
) -> Result<Policy, Error> {
    for ((stored, usage), clause) in conditions_of(&mut policy).into_iter().zip(clauses) {
        let Some(clause) = clause else {
            continue;
        };
        let written = &clause.condition;
        if calls_routine(env, written) {
            return Err(kalam_policy::not_allowed("a stored function").into());
        }
        let mut condition = in_context(
            env,
            &env.state.engine.catalog(),
            table,
            clause.sql_version,
            |context| compile_condition(written, usage, context),
        )?;
        if is_local(env, clause) {
            check_zone(env, &env.state.engine.catalog(), table, &condition.root)?;
        }
        if condition.needs_format_9 {
            condition.sql = with_namespace(&condition.sql, env.namespace.as_str())?;
        }
        *stored = Some(condition);
    }
    Ok(policy)
}

/// Returns whether a condition calls a routine, which can have the name of a built-in function such as `digest`.
fn calls_routine(env: &StatementEnv<'_>, condition: &ast::Expr) -> bool {
    walk::any_expression(condition, |expr| {
        let ast::Expr::Function(call) = expr else {
            return false;
        };
        possible_routine_name(&call.name)
            .and_then(|name| table_lookup::table_id(&env.namespace, &name))
            .is_some_and(|id| env.catalog().routine(&id).is_some())
    })
}

/// Compiles the clauses and the policy's remaining conditions, with the functions and policies that they use.
fn expanded(
    env: &StatementEnv<'_>,
    catalog: &Catalog,
    table: &TableDef,
    mut policy: Policy,
    clauses: Clauses<'_>,
) -> Result<Policy, Error> {
    let mut expander = Expander::new(env.caller, &env.namespace, catalog, &policy.expansion);
    let scans = if policy.expansion.is_invoker() {
        Scans::Allowed
    } else {
        Scans::Rejected
    };
    for ((stored, usage), clause) in conditions_of(&mut policy).into_iter().zip(clauses) {
        let (written, version) = match (clause, &stored) {
            (Some(own), _) => (
                expander.qualified(table, own.condition.clone())?,
                own.sql_version,
            ),
            (None, Some(stored)) => (
                kalam_sql::parse_expr(&with_qualified_tables(stored)?)?,
                // Only a clause opens a closed condition.
                match catalog.why_closed(table, stored) {
                    Some(_) => stored.sql_version,
                    None => SqlVersion::CURRENT,
                },
            ),
            (None, None) => continue,
        };
        let full = expander.expanded(table, written.clone(), usage)?;
        let condition = match in_context(env, catalog, table, version, |context| {
            compile_expanded(&written, &full, usage, scans, context)
        }) {
            // A dump that failed here would leave the table without a restrictive policy.
            Err(Error::Sql(_)) if version < SqlVersion::CURRENT => {
                Condition::uncompiled(kalam_sql::canonical(&written), version)
            }
            other => other?,
        };
        let without_policies = || {
            let mut unfiltered = expander.clone();
            unfiltered.ignores_policies = true;
            let all_rows = unfiltered.expanded(table, written.clone(), usage)?;
            in_context(env, catalog, table, version, |context| {
                compile_expanded(&written, &all_rows, usage, scans, context)
            })
        };
        if expander.used.is_default
            && expander.closed_table.is_none()
            && condition.member_queries().any(|query| query.is_negated)
        {
            negated_subqueries::check_complete(catalog, &without_policies()?, &condition)?;
        }
        // The stored policies of other tables keep their meaning.
        if clause.is_some_and(|own| is_local(env, own)) {
            check_zone(env, catalog, table, &without_policies()?.root)?;
        }
        *stored = Some(Condition {
            closed_table: expander.closed_table.take(),
            ..condition
        });
    }
    policy.expansion = expander.used;
    Ok(policy)
}

/// Returns whether a clause is written in a time zone other than UTC. A clause of an earlier version comes from a dump.
fn is_local(env: &StatementEnv<'_>, clause: &PolicyClause) -> bool {
    env.time_zone() != kalam_sql::Zone::UTC && clause.sql_version == SqlVersion::CURRENT
}

/// Fails if a row filter depends on the session's time zone, also in a subquery.
fn check_zone(
    env: &StatementEnv<'_>,
    catalog: &Catalog,
    table: &TableDef,
    conjunction: &Conjunction,
) -> Result<(), Error> {
    if let Some(filter) = &conjunction.filter {
        kalam_sql::zone_dependence::check(&filter.sql, table, DataType::Boolean, env.time_zone())?;
    }
    for membership in &conjunction.memberships {
        let query = &membership.query;
        let read = (catalog.table_by_number(query.table))
            .ok_or_else(|| kalam_engine::Error::TableNotFound(query.table_id.clone()))?;
        check_zone(env, catalog, &read.def, &query.filter)?;
    }
    let mut operands = conjunction.alternatives.iter().flatten();
    operands.try_for_each(|operand| check_zone(env, catalog, table, operand))
}

fn checked(env: &StatementEnv<'_>, policy: Policy) -> Result<Policy, Error> {
    let (using, check) = (policy.using.as_ref(), policy.check.as_ref());
    check_clauses(policy.command, policy.is_restrictive, using, check)?;
    match missing_index(&env.catalog(), &policy, MemberLookup::CurrentUser) {
        Some((table, column)) => Err(Error::PolicyIndex {
            policy: policy.name,
            table,
            column,
        }),
        None => Ok(policy),
    }
}

fn in_context(
    env: &StatementEnv<'_>,
    catalog: &Catalog,
    table: &TableDef,
    sql_version: SqlVersion,
    compile: impl FnOnce(&ConditionContext<'_, Error>) -> Result<Condition, Error>,
) -> Result<Condition, Error> {
    let is_indexed = |table: &TableDef, column: ColumnId| {
        let table = catalog.table_by_number(table.number);
        table.is_some_and(|table| table.is_indexed_by(column))
    };
    let context: ConditionContext<'_, Error> = ConditionContext {
        table,
        sql_version,
        user: &env.caller.user,
        now: env.now,
        find_table: &|reference| {
            Ok(TableDef::clone(
                &tables::table_in(env, catalog, reference)?.def,
            ))
        },
        is_indexed: &is_indexed,
    };
    compile(&context)
}

/// Returns the text of a condition with `namespace` before each unqualified table name.
fn with_namespace(condition: &str, namespace: &str) -> Result<String, Error> {
    let mut expr = kalam_sql::parse_expr(condition)?;
    let _: ControlFlow<()> = walk::relations_mut(&mut expr, |relation| {
        if relation.0.len() == 1 {
            // An unquoted `Ident` is printed as it is, so it can hold a name that is already quoted.
            let namespace = Ident::new(identifier(namespace));
            relation.0.insert(0, ObjectNamePart::Identifier(namespace));
        }
        ControlFlow::Continue(())
    });
    Ok(kalam_sql::canonical(&expr))
}

/// Returns the table and the column, if a subquery with this kind of lookup cannot find its rows through a key or an index.
pub(super) fn missing_index(
    catalog: &Catalog,
    policy: &Policy,
    lookup: MemberLookup,
) -> Option<(TableId, String)> {
    let mut queries = policy
        .member_queries()
        .filter(|query| query.lookup == lookup);
    queries.find_map(|query| {
        let table = catalog.table_by_number(query.table)?;
        let column = &table.def.column(query.lookup_column)?.name;
        (!table.is_indexed_by(query.lookup_column)).then(|| (table.def.id.clone(), column.clone()))
    })
}
