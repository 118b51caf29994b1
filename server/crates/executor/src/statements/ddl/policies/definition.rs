//! Builds the stored form of a policy from CREATE POLICY or ALTER POLICY, and checks that the policy can be enforced.

use std::ops::ControlFlow;

use kalam_engine::Catalog;
use kalam_model::{ColumnId, Condition, MemberLookup, Policy, PolicyCommand, TableDef};
use kalam_planner::Error;
use kalam_query::request::statement_env::StatementEnv;
use kalam_sql::ast::{self, Ident, ObjectNamePart};
use kalam_sql::parse::policy::{
    AlterPolicy, ConditionContext, ConditionUse, CreatePolicy, check_clauses, compile_condition,
};
use kalam_sql::walk;

use crate::statements::ddl::show_create::sql_text::identifier;
use crate::statements::ddl::tables;

/// The maximum number of policies per table. A row may have to be checked against each of them.
const POLICIES_MAX: usize = 64;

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
    };
    with_conditions(
        env,
        table,
        policy,
        statement.using.as_ref(),
        statement.check.as_ref(),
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
    with_conditions(
        env,
        table,
        policy,
        statement.using.as_ref(),
        statement.check.as_ref(),
    )
}

/// Returns a notice if a nested subquery of the policy has to scan its table.
pub(super) fn scan_notice(catalog: &Catalog, policy: &Policy) -> Option<String> {
    let advice = missing_index(catalog, policy, MemberLookup::Nested)?;
    Some(format!("a subquery scans its table, because {advice}"))
}

/// Replaces the conditions for which a clause is given.
fn with_conditions(
    env: &StatementEnv<'_>,
    table: &TableDef,
    mut policy: Policy,
    using: Option<&ast::Expr>,
    check: Option<&ast::Expr>,
) -> Result<Policy, Error> {
    if let Some(using) = using {
        let usage = match policy.command {
            PolicyCommand::All | PolicyCommand::Select => ConditionUse::Reads,
            _ => ConditionUse::WritesOnly,
        };
        policy.using = Some(condition(env, table, using, usage)?);
    }
    if let Some(check) = check {
        policy.check = Some(condition(env, table, check, ConditionUse::WritesOnly)?);
    }
    let (using, check) = (policy.using.as_ref(), policy.check.as_ref());
    check_clauses(policy.command, policy.is_restrictive, using, check)?;
    let engine = &env.state.engine;
    if policy.needs_format_9() {
        engine.require_level(4, "this form of policy")?;
    } else if kalam_sql::policy_is_extended(&policy, table) {
        engine.require_level(3, "this function in a policy")?;
    }
    match missing_index(&env.catalog(), &policy, MemberLookup::CurrentUser) {
        Some(advice) => Err(Error::definition(&policy.name, format!("{advice} first"))),
        None => Ok(policy),
    }
}

fn condition(
    env: &StatementEnv<'_>,
    table: &TableDef,
    written: &ast::Expr,
    usage: ConditionUse,
) -> Result<Condition, Error> {
    let catalog = env.catalog();
    let is_indexed = |table: &TableDef, column: ColumnId| {
        let table = catalog.table_by_number(table.number);
        table.is_some_and(|table| table.is_indexed_by(column))
    };
    let context: ConditionContext<'_, Error> = ConditionContext {
        table,
        user: &env.caller.user,
        now: env.now,
        find_table: &|reference| Ok(TableDef::clone(&tables::target_table(env, reference)?.def)),
        is_indexed: &is_indexed,
    };
    let mut condition = compile_condition(written, usage, &context)?;
    if condition.needs_format_9 {
        condition.sql = with_namespace(&condition.sql, env.namespace.as_str())?;
    }
    Ok(condition)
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

/// Returns advice if a subquery with this kind of lookup cannot find its rows through a key or an index.
fn missing_index(catalog: &Catalog, policy: &Policy, lookup: MemberLookup) -> Option<String> {
    let mut queries = policy
        .member_queries()
        .filter(|query| query.lookup == lookup);
    queries.find_map(|query| {
        let table = catalog.table_by_number(query.table)?;
        let column = &table.def.column(query.lookup_column)?.name;
        (!table.is_indexed_by(query.lookup_column)).then(|| {
            format!(
                "neither the primary key of `{0}` nor an index begins with '{column}': CREATE INDEX ON {0} ({column})",
                table.def.id
            )
        })
    })
}
