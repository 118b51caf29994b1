//! CREATE POLICY, DROP POLICY and SHOW POLICIES, which manage row-level security. Each change creates a new schema
//! version of the table.

use kalam_engine::{Catalog, Table};
use kalam_model::{Action, Condition, MemberQuery, Policy, PolicyPurpose, TableDef};
use kalam_sql::ast;
use kalam_sql::parse::policy::{
    ConditionContext, CreatePolicy, PolicyStatement, compile_condition,
};
use kalam_sql::statement::{IfExists, TableRef};

use super::alter_table::{ATTEMPTS_MAX, next_version};
use super::tables;
use crate::error::Error;
use crate::output::result::{self, StatementResult};
use crate::request::statement_env::StatementEnv;
use crate::system::policies;

/// The maximum number of policies per table. A row may have to be checked against each of them.
const POLICIES_MAX: usize = 64;

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    statement: &PolicyStatement,
) -> Result<StatementResult, Error> {
    if !env.caller.may(Action::ChangeTable) {
        return Err(Error::PermissionDenied {
            action: "manage policies".to_owned(),
        });
    }
    match statement {
        PolicyStatement::Create(statement) => create(env, statement).await,
        PolicyStatement::Drop {
            name,
            table,
            if_exists,
        } => remove(env, name, table, *if_exists).await,
        PolicyStatement::Show { table } => show(env, table.as_ref()),
    }
}

async fn create(
    env: &StatementEnv<'_>,
    statement: &CreatePolicy,
) -> Result<StatementResult, Error> {
    let name = &statement.name;
    let changed = change(env, &statement.table, |def| {
        if def.each_policy().any(|policy| policy.name == *name) {
            return Ok(false);
        }
        let policy = definition(env, def, statement)?;
        def.policies.get_or_insert_default().push(policy);
        Ok(true)
    });
    match (changed.await?, statement.if_exists) {
        (Some(table), _) => audit_and_report(env, "CREATE_POLICY", "created", name, &table).await,
        (None, IfExists::Ignore) => Ok(env.message(format!("Policy '{name}' already exists"))),
        (None, IfExists::Fail) => Err(Error::AlreadyExists {
            kind: "policy",
            name: name.clone(),
        }),
    }
}

async fn remove(
    env: &StatementEnv<'_>,
    name: &str,
    reference: &TableRef,
    if_exists: IfExists,
) -> Result<StatementResult, Error> {
    let changed = change(env, reference, |def| {
        let policies = def.policies.as_mut();
        let removed = |all: &mut Vec<Policy>| all.extract_if(.., |one| one.name == name).count();
        Ok(policies.map_or(0, removed) > 0)
    });
    match (changed.await, if_exists) {
        (Ok(Some(table)), _) => audit_and_report(env, "DROP_POLICY", "dropped", name, &table).await,
        (Ok(None) | Err(Error::TableNotFound { .. }), IfExists::Ignore) => {
            Ok(env.message(format!("Policy '{name}' not found")))
        }
        (Ok(None), IfExists::Fail) => Err(Error::Engine(kalam_engine::Error::NotFound {
            kind: "policy",
            name: name.to_owned(),
        })),
        (Err(error), _) => Err(error),
    }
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
    let (dropped, remaining): (Vec<_>, Vec<_>) =
        catalog.tables().partition(|table| is_dropped(&table.def));
    for Table { def, .. } in remaining.into_iter().map(AsRef::as_ref) {
        if let Some(policy) = def
            .each_policy()
            .find(|one| one.member_queries().any(reads_dropped_table))
        {
            let (policy, table) = (policy.name.clone(), def.id.clone());
            return Err(kalam_engine::Error::NeededByPolicy { policy, table }.into());
        }
    }
    for table in dropped {
        if table.def.each_policy().next().is_some() {
            let mut def = next_version(env, table);
            def.policies = Some(Vec::new());
            env.state.engine.alter_table(def).await?;
        }
    }
    Ok(())
}

/// Applies `edit` to the table's definition and commits it. Returns the table's name, or `None` if `edit` reports no
/// change.
async fn change(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    edit: impl Fn(&mut TableDef) -> Result<bool, Error>,
) -> Result<Option<String>, Error> {
    for _ in 0..ATTEMPTS_MAX {
        let mut def = next_version(env, &*tables::target_table(env, reference)?);
        if !edit(&mut def)? {
            return Ok(None);
        }
        match env.state.engine.alter_table(def).await {
            Err(kalam_engine::Error::Conflict) => {}
            altered => return Ok(Some(altered?.def.id.to_string())),
        }
    }
    Err(Error::Conflict)
}

async fn audit_and_report(
    env: &StatementEnv<'_>,
    action: &str,
    verb: &str,
    name: &str,
    table: &str,
) -> Result<StatementResult, Error> {
    env.audit(action, &format!("{name} ON {table}"), "success")
        .await?;
    Ok(env.message(format!("Policy '{name}' on '{table}' {verb} successfully")))
}

fn definition(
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
    let conditions = ConditionContext {
        table,
        user: &env.caller.user,
        find_table: &|reference| Ok(TableDef::clone(&tables::target_table(env, reference)?.def)),
    };
    let stored = |written: &Option<ast::Expr>| -> Result<Option<Condition>, Error> {
        let stored = written
            .as_ref()
            .map(|expr| compile_condition(expr, &conditions));
        stored.transpose()
    };
    let policy = Policy {
        name: statement.name.clone(),
        command: statement.command,
        using: stored(&statement.using)?,
        check: stored(&statement.check)?,
        created_at: env.now,
    };
    if kalam_sql::policy_is_extended(&policy, table) {
        env.state
            .engine
            .require_level(3, "this function in a policy")?;
    }
    let catalog = env.catalog();
    let problem = non_key_column_error(table, &policy).or_else(|| {
        policy
            .member_queries()
            .find_map(|query| missing_index_error(&catalog, query))
    });
    problem.map_or(Ok(policy), |problem| Err(invalid(problem)))
}

/// Returns an error message if a read policy uses a column outside the primary key. The key alone must determine
/// whether a row is visible, even after the row is deleted.
fn non_key_column_error(table: &TableDef, policy: &Policy) -> Option<String> {
    let mut columns = policy.condition(PolicyPurpose::Read)?.columns();
    let position = table.position_of(columns.find(|id| !table.is_key(*id))?)?;
    Some(format!(
        "USING in a policy FOR SELECT or ALL may only use columns of the primary key, and '{}' is not one of them",
        table.columns[position].name
    ))
}

/// Returns an error message unless a key or index can find a user's memberships without reading those of other users.
fn missing_index_error(catalog: &Catalog, query: &MemberQuery) -> Option<String> {
    let table = catalog.table_by_number(query.table)?;
    let column = &table.def.columns[table.def.position_of(query.user_column)?].name;
    (!table.is_indexed_by(query.user_column)).then(|| {
        format!(
            "neither the primary key of `{0}` nor an index begins with '{column}': CREATE INDEX ON {0} ({column}) first",
            table.def.id
        )
    })
}

fn show(env: &StatementEnv<'_>, reference: Option<&TableRef>) -> Result<StatementResult, Error> {
    let rows = match reference {
        Some(reference) => policies::rows_of(&tables::target_table(env, reference)?.def),
        None => policies::all_rows(&env.catalog()),
    };
    let fields = result::fields(policies::COLUMNS);
    Ok(result::rows(&env.caller.user, fields, &rows))
}
