//! CREATE POLICY, DROP POLICY and SHOW POLICIES, which manage row-level security. Each change creates a new schema
//! version of the table.

use kalam_engine::{Catalog, Table};
use kalam_model::{Action, Condition, MemberQuery, Policy, Purpose, TableDef};
use kalam_sql::ast;
use kalam_sql::policy::{Conditions, CreatePolicy, PolicyStatement, condition_of};
use kalam_sql::statement::{IfExists, TableRef};

use super::alter_table::{TRIES_MAX, next_version};
use super::tables;
use crate::error::Error;
use crate::output::result::{self, Answer};
use crate::request::statement_env::Call;
use crate::system::policies;

/// The maximum number of policies per table. A row may have to be checked against each of them.
const POLICIES_MAX: usize = 64;

pub(crate) async fn run(call: &Call<'_>, statement: &PolicyStatement) -> Result<Answer, Error> {
    if !call.caller.may(Action::ChangeTable) {
        return Err(Error::PermissionDenied {
            action: "manage policies".to_owned(),
        });
    }
    match statement {
        PolicyStatement::Create(statement) => create(call, statement).await,
        PolicyStatement::Drop {
            name,
            table,
            if_exists,
        } => remove(call, name, table, *if_exists).await,
        PolicyStatement::Show { table } => show(call, table.as_ref()),
    }
}

async fn create(call: &Call<'_>, statement: &CreatePolicy) -> Result<Answer, Error> {
    let name = &statement.name;
    let changed = change(call, &statement.table, |def| {
        if def.each_policy().any(|policy| policy.name == *name) {
            return Ok(false);
        }
        let policy = definition(call, def, statement)?;
        def.policies.get_or_insert_default().push(policy);
        Ok(true)
    });
    match (changed.await?, statement.if_exists) {
        (Some(table), _) => done(call, "CREATE_POLICY", "created", name, &table).await,
        (None, IfExists::Ignore) => Ok(call.message(format!("Policy '{name}' already exists"))),
        (None, IfExists::Fail) => Err(Error::AlreadyExists {
            kind: "policy",
            name: name.clone(),
        }),
    }
}

async fn remove(
    call: &Call<'_>,
    name: &str,
    reference: &TableRef,
    if_exists: IfExists,
) -> Result<Answer, Error> {
    let changed = change(call, reference, |def| {
        let policies = def.policies.as_mut();
        let removed = |all: &mut Vec<Policy>| all.extract_if(.., |one| one.name == name).count();
        Ok(policies.map_or(0, removed) > 0)
    });
    match (changed.await, if_exists) {
        (Ok(Some(table)), _) => done(call, "DROP_POLICY", "dropped", name, &table).await,
        (Ok(None) | Err(Error::TableNotFound { .. }), IfExists::Ignore) => {
            Ok(call.message(format!("Policy '{name}' not found")))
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
    call: &Call<'_>,
    catalog: &Catalog,
    goes: impl Fn(&TableDef) -> bool,
) -> Result<(), Error> {
    let is_going = |query: &MemberQuery| {
        let table = catalog.table_by_number(query.table);
        table.is_some_and(|table| query.reads(&table.def) && goes(&table.def))
    };
    let (going, staying): (Vec<_>, Vec<_>) = catalog.tables().partition(|table| goes(&table.def));
    for Table { def, .. } in staying.into_iter().map(AsRef::as_ref) {
        if let Some(policy) = def
            .each_policy()
            .find(|one| one.member_queries().any(is_going))
        {
            let (policy, table) = (policy.name.clone(), def.id.clone());
            return Err(kalam_engine::Error::NeededByPolicy { policy, table }.into());
        }
    }
    for table in going {
        if table.def.each_policy().next().is_some() {
            let mut def = next_version(call, table);
            def.policies = Some(Vec::new());
            call.inner.engine.alter_table(def).await?;
        }
    }
    Ok(())
}

/// Applies `edit` to the table's definition and commits it. Returns the table's name, or `None` if `edit` reports no
/// change.
async fn change(
    call: &Call<'_>,
    reference: &TableRef,
    edit: impl Fn(&mut TableDef) -> Result<bool, Error>,
) -> Result<Option<String>, Error> {
    for _ in 0..TRIES_MAX {
        let mut def = next_version(call, &*tables::changeable(call, reference)?);
        if !edit(&mut def)? {
            return Ok(None);
        }
        match call.inner.engine.alter_table(def).await {
            Err(kalam_engine::Error::Conflict) => {}
            altered => return Ok(Some(altered?.def.id.to_string())),
        }
    }
    Err(Error::Conflict)
}

async fn done(
    call: &Call<'_>,
    action: &str,
    verb: &str,
    name: &str,
    table: &str,
) -> Result<Answer, Error> {
    call.audit(action, &format!("{name} ON {table}"), "success")
        .await?;
    Ok(call.message(format!("Policy '{name}' on '{table}' {verb} successfully")))
}

fn definition(
    call: &Call<'_>,
    table: &TableDef,
    statement: &CreatePolicy,
) -> Result<Policy, Error> {
    let refused = |reason: String| Error::definition(&statement.name, reason);
    if !table.has_one_scope() {
        return Err(refused(format!(
            "`{}` already stores separate rows for each user: policies only apply to SHARED and PUBLIC STREAM tables",
            table.id
        )));
    }
    if table.each_policy().count() >= POLICIES_MAX {
        return Err(refused(format!(
            "a table has at most {POLICIES_MAX} policies"
        )));
    }
    let conditions = Conditions {
        table,
        user: &call.caller.user,
        find_table: &|reference| Ok(TableDef::clone(&tables::changeable(call, reference)?.def)),
    };
    let stored = |written: &Option<ast::Expr>| -> Result<Option<Condition>, Error> {
        let stored = written.as_ref().map(|expr| condition_of(expr, &conditions));
        stored.transpose()
    };
    let policy = Policy {
        name: statement.name.clone(),
        command: statement.command,
        using: stored(&statement.using)?,
        check: stored(&statement.check)?,
        created_at: call.now,
    };
    let catalog = call.catalog();
    let mistake = key_mistake(table, &policy).or_else(|| {
        policy
            .member_queries()
            .find_map(|query| search_mistake(&catalog, query))
    });
    mistake.map_or(Ok(policy), |mistake| Err(refused(mistake)))
}

/// Returns an error message if a read policy uses a column outside the primary key. The key alone must determine
/// whether a row is visible, even after the row is deleted.
fn key_mistake(table: &TableDef, policy: &Policy) -> Option<String> {
    let mut columns = policy.condition(Purpose::Read)?.columns();
    let position = table.position_of(columns.find(|id| !table.is_key(*id))?)?;
    Some(format!(
        "USING in a policy FOR SELECT or ALL may only use columns of the primary key, and '{}' is not one of them",
        table.columns[position].name
    ))
}

/// Returns an error message unless a key or index can find a user's memberships without reading those of other users.
fn search_mistake(catalog: &Catalog, query: &MemberQuery) -> Option<String> {
    let table = catalog.table_by_number(query.table)?;
    let column = &table.def.columns[table.def.position_of(query.user_column)?].name;
    (!table.finds_by(query.user_column)).then(|| {
        format!(
            "neither the primary key of `{0}` nor an index begins with '{column}': CREATE INDEX ON {0} ({column}) first",
            table.def.id
        )
    })
}

fn show(call: &Call<'_>, reference: Option<&TableRef>) -> Result<Answer, Error> {
    let rows = match reference {
        Some(reference) => policies::rows_of(&tables::changeable(call, reference)?.def),
        None => policies::all_rows(&call.catalog()),
    };
    let fields = result::fields(policies::COLUMNS);
    Ok(result::rows(&call.caller.user, fields, &rows))
}
