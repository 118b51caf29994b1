//! The statements that manage row-level security policies and column privileges. Each change creates a new schema
//! version of the table, so it is atomic.

pub(super) mod definition;
pub(super) mod negated_subqueries;
mod notices;

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_engine::Catalog;
use kalam_link_core::diagnostics::Severity;
use kalam_model::{Action, MemberQuery, Policy, PrivilegeChange, TableDef, TableKind};
use kalam_query::prepared::dml_plan;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::system::policies;
use kalam_sql::parse::policy::{
    AlterPolicy, CreatePolicy, PolicyStatement, SubqueryOptions, UpdatePrivilege,
};
use kalam_sql::statement::{IfExists, TableRef};

use super::alter_table::{ATTEMPTS_MAX, next_version};
use super::{definition_change, indexes, tables};

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    statement: &PolicyStatement,
) -> Result<StatementResult, Error> {
    if !env.caller.may(Action::ChangeTable) {
        let action = match statement {
            PolicyStatement::UpdatePrivilege(_) => "change privileges",
            _ => "manage policies",
        };
        return Err(Error::permission_denied(action));
    }
    match statement {
        PolicyStatement::Create(statement) if !statement.applies_to_users => {
            skip(env, statement).await
        }
        PolicyStatement::Create(statement) => create(env, statement).await,
        PolicyStatement::Drop {
            name,
            table,
            if_exists,
        } => remove(env, name, table, *if_exists).await,
        PolicyStatement::Show { table } => show(env, table.as_ref()),
        PolicyStatement::Alter(statement) => alter(env, statement).await,
        PolicyStatement::UpdatePrivilege(statement) => change_privilege(env, statement).await,
    }
}

/// Runs a schema change, and adds a warning for each policy that it leaves with a surprising meaning.
pub(crate) async fn with_warnings(
    env: &StatementEnv<'_>,
    change: impl Future<Output = Result<StatementResult, Error>>,
) -> Result<StatementResult, Error> {
    let before = env.state.engine.catalog();
    let mut result = change.await?;
    let known = notices::warnings(&before);
    for warning in notices::warnings(&env.state.engine.catalog()) {
        if !known.contains(&warning) {
            result.notify(Severity::Warning, warning);
        }
    }
    Ok(result)
}

async fn create(
    env: &StatementEnv<'_>,
    statement: &CreatePolicy,
) -> Result<StatementResult, Error> {
    let (name, mut notices) = (&statement.name, Vec::new());
    let changed = change_policy(
        env,
        "CREATE_POLICY",
        name,
        &statement.table,
        &mut notices,
        |def| {
            if def.each_policy().any(|policy| policy.name == *name) {
                return Ok(false);
            }
            let policy = definition::created(env, def, statement)?;
            def.policies.get_or_insert_default().push(policy);
            Ok(true)
        },
    );
    match (changed.await?, statement.if_exists) {
        (Some(table), _) => Ok(report(
            env,
            "created",
            name,
            &table,
            statement.options,
            notices,
        )),
        (None, IfExists::Ignore) => Ok(env.message(format!("Policy '{name}' already exists"))),
        (None, IfExists::Fail) => Err(Error::already_exists("policy", name)),
    }
}

/// Runs CREATE POLICY for roles to which no policy applies. Like any first policy, it enables row-level security.
async fn skip(env: &StatementEnv<'_>, statement: &CreatePolicy) -> Result<StatementResult, Error> {
    let name = &statement.name;
    change_policy(
        env,
        "CREATE_POLICY",
        name,
        &statement.table,
        &mut Vec::new(),
        |def| {
            let is_new = def.policies.is_none();
            set_enabled(def, true).map(|()| is_new)
        },
    )
    .await?;
    let mut result = env.message(format!("Policy '{name}' skipped"));
    let warning = format!(
        "policy '{name}' is not stored, because it applies to no caller: every caller signs in, and only the role `user` is subject to policies"
    );
    result.notify(Severity::Warning, warning);
    Ok(result)
}

async fn alter(env: &StatementEnv<'_>, statement: &AlterPolicy) -> Result<StatementResult, Error> {
    let name = statement.new_name.as_ref().unwrap_or(&statement.name);
    let mut notices = Vec::new();
    let changed = change_policy(
        env,
        "ALTER_POLICY",
        name,
        &statement.table,
        &mut notices,
        |def| {
            let Some(old) = def
                .each_policy()
                .find(|policy| policy.name == statement.name)
            else {
                return Ok(false);
            };
            if statement.new_name.is_some() && def.each_policy().any(|policy| policy.name == *name)
            {
                return Err(Error::already_exists("policy", name));
            }
            let new = definition::altered(env, def, old, statement)?;
            let mut policies = def.policies.iter_mut().flatten();
            if let Some(policy) = policies.find(|policy| policy.name == statement.name) {
                *policy = new;
            }
            Ok(true)
        },
    );
    let table = changed.await?.ok_or_else(|| not_found(&statement.name))?;
    Ok(report(
        env,
        "altered",
        name,
        &table,
        statement.options,
        notices,
    ))
}

async fn remove(
    env: &StatementEnv<'_>,
    name: &str,
    reference: &TableRef,
    if_exists: IfExists,
) -> Result<StatementResult, Error> {
    let mut notices = Vec::new();
    let changed = change_policy(env, "DROP_POLICY", name, reference, &mut notices, |def| {
        let policies = def.policies.as_mut();
        let removed = |all: &mut Vec<Policy>| all.extract_if(.., |one| one.name == name).count();
        Ok(policies.map_or(0, removed) > 0)
    });
    match (changed.await, if_exists) {
        (Ok(Some(table)), _) => Ok(report(env, "dropped", name, &table, None, notices)),
        (Ok(None) | Err(Error::TableNotFound { .. }), IfExists::Ignore) => {
            Ok(env.message(format!("Policy '{name}' not found")))
        }
        (Ok(None), IfExists::Fail) => Err(not_found(name)),
        (Err(error), _) => Err(error),
    }
}

fn not_found(name: &str) -> Error {
    Error::not_found("policy", name)
}

/// Applies ENABLE or DISABLE ROW LEVEL SECURITY to a table's definition.
pub(super) fn set_enabled(def: &mut TableDef, is_enabled: bool) -> Result<(), Error> {
    let reason = match (is_enabled, def.policies.is_some()) {
        (true, false) if !def.has_one_scope() => {
            "it already stores separate rows for each user: row-level security only applies to SHARED and PUBLIC STREAM tables"
        }
        (true, _) => {
            def.policies.get_or_insert_default();
            return Ok(());
        }
        (false, true) => "row-level security cannot be disabled: create a policy with USING (true)",
        (false, false) => return Ok(()),
    };
    Err(Error::definition(&def.id, reason))
}

/// Runs GRANT UPDATE or REVOKE UPDATE.
async fn change_privilege(
    env: &StatementEnv<'_>,
    statement: &UpdatePrivilege,
) -> Result<StatementResult, Error> {
    let table = tables::target_table(env, &statement.table)?;
    if table.def.kind == TableKind::Stream {
        let reason = "the rows of a STREAM table cannot be updated, so it has no UPDATE privilege";
        return Err(Error::definition(&table.def.id, reason));
    }
    let mut columns = Vec::with_capacity(statement.columns.len());
    for name in &statement.columns {
        columns.push(table.def.columns[dml_plan::column(name, &table)?].id);
    }
    let changed = change(env, &statement.table, |def| {
        if def.number != table.def.number {
            return Err(Error::Conflict);
        }
        let privileges = &mut def.options.updatable_columns;
        let before = privileges.clone();
        if columns.is_empty() {
            privileges.change_all(statement.change);
        }
        for column in &columns {
            privileges.change(statement.change, *column);
        }

        Ok(*privileges != before)
    });
    let (action, verb) = match statement.change {
        PrivilegeChange::Grant => ("GRANT_UPDATE", "granted"),
        PrivilegeChange::Revoke => ("REVOKE_UPDATE", "revoked"),
    };
    let target = match statement.columns.join(", ") {
        names if names.is_empty() => table.def.id.to_string(),
        names => format!("{} ({names})", table.def.id),
    };
    if env.audited(action, &target, changed).await?.is_none() {
        env.audit(action, &target, "success").await?;
    }
    Ok(env.message(format!("UPDATE on '{target}' {verb} successfully")))
}

/// Removes all policies from tables that are about to be dropped together, because those policies may read each other's
/// tables. Users cannot access any rows of these tables afterwards. Fails without changes if the policy of a remaining
/// table reads one of them.
pub(crate) async fn remove_all(
    env: &StatementEnv<'_>,
    catalog: &Catalog,
    is_dropped: impl Fn(&TableDef) -> bool,
) -> Result<(), Error> {
    let reads_dropped_table = |query: &MemberQuery| {
        let table = catalog.table_by_number(query.table);
        table.is_some_and(|table| query.reads(&table.def) && is_dropped(&table.def))
    };
    for def in catalog
        .tables()
        .map(|table| &table.def)
        .filter(|def| !is_dropped(def))
    {
        if let Some(policy) = def
            .each_policy()
            .find(|one| one.member_queries().any(reads_dropped_table))
        {
            let (policy, table) = (policy.name.clone(), def.id.clone());
            return Err(kalam_engine::Error::NeededByPolicy { policy, table }.into());
        }
    }
    definition_change::run(env, |builder| {
        for table in Arc::clone(&builder.catalog).tables() {
            if is_dropped(&table.def) && table.def.each_policy().next().is_some() {
                builder.table(table).policies = Some(Vec::new());
            }
        }
        Ok(())
    })
    .await
}

/// Works like [`change`], and audits the change as an action on the policy `name`. It creates the indexes that the policy
/// lacks, and adds a notice for each.
async fn change_policy(
    env: &StatementEnv<'_>,
    action: &str,
    name: &str,
    reference: &TableRef,
    notices: &mut Vec<String>,
    edit: impl Fn(&mut TableDef) -> Result<bool, Error>,
) -> Result<Option<Arc<TableDef>>, Error> {
    let target = format!("{name} ON {}", tables::target_table(env, reference)?.def.id);
    let changing = async {
        let mut indexed = BTreeSet::new();
        loop {
            match change(env, reference, &edit).await {
                Err(Error::PolicyIndex {
                    policy,
                    table,
                    column,
                }) if policy == name && indexed.insert((table.clone(), column.clone())) => {
                    let index = Box::pin(indexes::create_for_policy(env, &table, &column)).await?;
                    notices.push(format!("index '{index}' on `{table}` ({column}) was created, because the policy looks up the user in that column"));
                }
                changed => return changed,
            }
        }
    };
    env.audited(action, &target, changing).await
}

/// Applies `edit` to the table's definition and commits it. Returns the new version, or `None` if `edit` reports no
/// change.
async fn change(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    edit: impl Fn(&mut TableDef) -> Result<bool, Error>,
) -> Result<Option<Arc<TableDef>>, Error> {
    for _ in 0..ATTEMPTS_MAX {
        let mut def = next_version(env, &*tables::target_table(env, reference)?);
        if !edit(&mut def)? {
            return Ok(None);
        }
        match definition_change::alter_table(env, def).await {
            Err(Error::Engine(kalam_engine::Error::Conflict)) => {}
            altered => return Ok(Some(Arc::clone(&altered?.def))),
        }
    }
    Err(Error::Conflict)
}

fn report(
    env: &StatementEnv<'_>,
    verb: &str,
    name: &str,
    table: &TableDef,
    options: Option<SubqueryOptions>,
    index_notices: Vec<String>,
) -> StatementResult {
    let id = &table.id;
    let mut result = env.message(format!("Policy '{name}' on '{id}' {verb} successfully"));
    let policy = table.each_policy().find(|policy| policy.name == name);
    let notices = notices::after_change(&env.catalog(), table, policy, options.is_some());
    for notice in index_notices.into_iter().chain(notices) {
        result.notify(Severity::Notice, notice);
    }
    result
}

fn show(env: &StatementEnv<'_>, reference: Option<&TableRef>) -> Result<StatementResult, Error> {
    let catalog = env.catalog();
    let tables = match reference {
        Some(reference) => vec![Arc::clone(&tables::target_table(env, reference)?.def)],
        None => Vec::from_iter(catalog.tables().map(|table| Arc::clone(&table.def))),
    };
    let rows = Vec::from_iter(tables.iter().flat_map(|def| policies::rows_of(def)));
    let mut result = env.rows(policies::COLUMNS, &rows);
    for warning in tables.iter().flat_map(|def| catalog.closed_policies(def)) {
        result.notify(Severity::Warning, warning);
    }
    Ok(result)
}
