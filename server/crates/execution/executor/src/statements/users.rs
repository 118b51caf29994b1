//! CREATE, ALTER, DROP and RESTORE USER, and EXECUTE AS USER.
//!
//! Only the `dba` and `system` roles manage accounts. To prevent privilege escalation, a caller can neither create nor
//! modify an account with a higher role than their own.

use std::sync::Arc;

use kalam_engine::AccountOptions;
use kalam_engine::{Credential, NewUser};
use kalam_model::{Action, Caller, PrivilegeChange, Role, UserId, UserRecord};
use kalam_query::request::impersonation_audit::PendingAudit;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::{table_lookup, visibility};
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::statement::{
    AlterUser, CreateUser, IfExists, ImpersonatedUser, NewAuthentication, Statement, Write,
};

use super::ddl::storages;

pub(crate) async fn create(
    env: &StatementEnv<'_>,
    statement: &CreateUser,
) -> Result<StatementResult, Error> {
    require_admin(env, "create users")?;
    require_rank(env, statement.role)?;
    let id = new_user_id(&statement.user)?;
    let credential = match &statement.authentication {
        NewAuthentication::Password(password) => Credential::Password(password.clone()),
        NewAuthentication::PasswordHash(hash) => Credential::PasswordHash(hash.clone()),
        NewAuthentication::OAuth(identity) => Credential::OAuth(identity.clone()),
        NewAuthentication::Internal => Credential::Internal,
    };
    let user = NewUser {
        id: id.clone(),
        role: statement.role,
        email: statement.email.clone(),
        credential,
    };
    let users = env.state.engine.users();
    let options = AccountOptions {
        impersonation: statement.impersonation,
        is_email_verified: statement.is_email_verified,
    };
    let creating = users.create_with(user, options, env.now);
    match env.audited("CREATE_USER", id.as_str(), creating).await {
        // A dropped account also keeps its name, but nobody can use it.
        Err(kalam_engine::Error::Exists { .. })
            if statement.if_exists == IfExists::Ignore && users.active(&id)?.is_some() =>
        {
            return Ok(env.message(format!("User '{id}' already exists")));
        }
        created => created?,
    };
    Ok(env.message(format!("User '{id}' created")))
}

pub(crate) async fn alter(
    env: &StatementEnv<'_>,
    user: &str,
    change: &AlterUser,
) -> Result<StatementResult, Error> {
    require_admin(env, "alter users")?;
    let id = existing(env, user)?;
    match change {
        AlterUser::Role(role) => require_rank(env, *role)?,
        AlterUser::Storage(storage) => storages::require(env, storage)?,
        AlterUser::Quota(_)
        | AlterUser::TableType(_)
        | AlterUser::Password(_)
        | AlterUser::OAuth(_)
        | AlterUser::Email(_)
        | AlterUser::UserRows(_)
        | AlterUser::Impersonation(_)
        | AlterUser::ImpersonationGrant(_) => {}
    }
    let action = match change {
        AlterUser::ImpersonationGrant(PrivilegeChange::Grant) => "GRANT_IMPERSONATION",
        AlterUser::ImpersonationGrant(PrivilegeChange::Revoke) => "REVOKE_IMPERSONATION",
        _ => "ALTER_USER",
    };
    let altering = env.state.engine.users().alter(&id, change.clone(), env.now);
    env.audited(action, id.as_str(), altering).await?;
    Ok(env.message(format!("User '{id}' updated")))
}

pub(crate) async fn remove(
    env: &StatementEnv<'_>,
    user: &str,
    if_exists: IfExists,
    purges: bool,
) -> Result<StatementResult, Error> {
    require_admin(env, "drop users")?;
    let users = env.state.engine.users();
    if let Some(id) = UserId::new(user).filter(|_| purges)
        && let Some(account) = users
            .get(&id)?
            .filter(|account| account.purged_at.is_none())
    {
        require_rank(env, account.role)?;
        env.audited("PURGE_USER", id.as_str(), users.purge(&id, env.now))
            .await?;
        return Ok(env.message(format!("User '{id}' purged")));
    }
    let id = match existing(env, user) {
        Err(Error::UserNotFound { name }) if if_exists == IfExists::Ignore => {
            return Ok(env.message(format!("User '{name}' not found")));
        }
        other => other?,
    };
    let dropping = users.drop(&id, env.now);
    env.audited("DROP_USER", id.as_str(), dropping).await?;
    Ok(env.message(format!("User '{id}' dropped (soft delete)")))
}

pub(crate) async fn restore(env: &StatementEnv<'_>, user: &str) -> Result<StatementResult, Error> {
    require_admin(env, "restore users")?;
    let id = user_id(user)?;
    if let Some(record) = env.state.engine.users().get(&id)? {
        require_rank(env, record.role)?;
    }
    let restoring = env.state.engine.users().restore(&id, env.now);
    env.audited("RESTORE_USER", id.as_str(), restoring).await?;
    Ok(env.message(format!("User '{id}' restored")))
}

/// Unwraps EXECUTE AS USER and audits it. Returns the impersonated caller and the inner statement. Any other statement
/// is returned unchanged, with `None`.
pub(crate) async fn unwrap_execute_as<'s>(
    env: &StatementEnv<'_>,
    statement: &'s Statement,
) -> Result<(Option<Caller>, &'s Statement), Error> {
    let Statement::ExecuteAs { user, statement } = statement else {
        return Ok((None, statement));
    };
    let (impersonated, pending_audit) = impersonate(env, user, statement).await?;
    pending_audit.write(env.state).await?;
    Ok((Some(impersonated), statement))
}

/// Returns the user name in the parameter at the 0-based `index`.
fn user_param<'a>(env: &StatementEnv<'a>, index: usize) -> Result<&'a str, kalam_sql::Error> {
    let number = index + 1;
    let param = env.params.get(index);
    let param = param.ok_or(kalam_sql::Error::MissingParameter { index: number })?;
    let name = param.as_str().filter(|name| UserId::new(name).is_some());
    name.ok_or_else(|| kalam_sql::Error::Parameter {
        index: number,
        source: Box::new(kalam_sql::Error::Invalid {
            message: "expected a user name".to_owned(),
            hint: None,
        }),
    })
}

/// Returns a caller that impersonates `user`, and the audit record that must be written. A caller who may not
/// impersonate anyone learns nothing about the account.
pub(crate) async fn impersonate(
    env: &StatementEnv<'_>,
    user: &ImpersonatedUser,
    statement: &Statement,
) -> Result<(Caller, PendingAudit), Error> {
    impersonate_named(env, user, &audited_tables(env, statement)).await
}

/// Works like [`impersonate`], with the names of the tables for the audit record.
pub(crate) async fn impersonate_named(
    env: &StatementEnv<'_>,
    user: &ImpersonatedUser,
    tables: &[String],
) -> Result<(Caller, PendingAudit), Error> {
    let name = impersonated_name(env, user)?;
    let (mut caller, audit) = impersonate_for_tables(env, name, tables).await?;
    caller.is_role = user.is_role();
    Ok((caller, audit))
}

pub(crate) fn impersonated_name<'a>(
    env: &StatementEnv<'a>,
    user: &'a ImpersonatedUser,
) -> Result<&'a str, kalam_sql::Error> {
    match user {
        ImpersonatedUser::Name(name) | ImpersonatedUser::RoleName(name) => Ok(name),
        ImpersonatedUser::Parameter(index) | ImpersonatedUser::RoleParameter(index) => {
            user_param(env, *index)
        }
    }
}

/// Works like [`impersonate_named`], for a name that is not part of a statement.
pub(crate) async fn impersonate_for_tables(
    env: &StatementEnv<'_>,
    user: &str,
    tables: &[String],
) -> Result<(Caller, PendingAudit), Error> {
    let (users, id) = (env.state.engine.users(), user_id(user));
    let account = match &id {
        Ok(id) if env.caller.may_act_as(Role::User) => users.active(id)?,
        _ => None,
    };
    if account.is_none() && env.caller.role.is_admin() {
        return Err(Error::UserNotFound {
            name: user.to_owned(),
        });
    }
    // Non-administrators get the same error for a missing account and for one that they may not impersonate.
    let account = match account {
        Some(account) if users.may_impersonate(env.caller, &account)? => account,
        _ => {
            env.audit("EXECUTE_AS", user, "denied").await?;
            return Err(if users.is_isolated(env.caller)? {
                kalam_engine::Error::NeedsImpersonationGrant("act for another account").into()
            } else {
                Error::permission_denied(format!("execute as user '{user}'"))
            });
        }
    };
    let impersonated = env.caller.acting_as(account.id.clone(), account.role);
    let inside = StatementEnv {
        caller: &impersonated,
        ..env.clone()
    };
    let mut record = inside.audit_record("EXECUTE_AS", user, "allowed");
    record.details = (!tables.is_empty()).then(|| tables.join(", "));
    Ok((impersonated, PendingAudit::new(env.state, record)))
}

/// Returns the existing tables and views that a query names, or the tables that a write changes.
#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn audited_tables(env: &StatementEnv<'_>, statement: &Statement) -> Vec<String> {
    use kalam_sql::statement::StatementKind as K;
    let ids = match statement.kind() {
        K::Begin | K::End | K::Control | K::Use | K::Definition | K::Utility => return Vec::new(),
        K::Write(Write::Ctes(writes)) => {
            return writes
                .parts
                .iter()
                .flat_map(|part| audited_tables(env, part))
                .collect();
        }
        K::Write(Write::Call(call)) => {
            let compiled = env
                .state
                .routines
                .compile_call(&env.catalog(), &env.namespace, call);
            compiled
                .iter()
                .flat_map(|compiled| compiled.access.tables().cloned())
                .collect()
        }
        K::Query(query) => visibility::named_relations(query, &env.namespace),
        K::Write(_) => statement
            .written_table()
            .and_then(|table| table_lookup::table_id(&env.namespace, table))
            .into_iter()
            .collect(),
    };
    let catalog = env.catalog();
    let existing = ids
        .iter()
        .filter(|id| catalog.table(id).is_some() || catalog.view(id).is_some());
    existing.map(ToString::to_string).collect()
}

pub(crate) fn require_admin(env: &StatementEnv<'_>, action: &str) -> Result<(), Error> {
    if env.caller.may(Action::Administer) {
        Ok(())
    } else {
        Err(Error::permission_denied(action))
    }
}

pub(crate) fn require_rank(env: &StatementEnv<'_>, role: Role) -> Result<(), Error> {
    if role <= env.caller.role {
        Ok(())
    } else {
        Err(Error::permission_denied(format!(
            "manage accounts of role {role}"
        )))
    }
}

fn existing(env: &StatementEnv<'_>, name: &str) -> Result<UserId, Error> {
    manageable_account(env, name).map(|record| record.id.clone())
}

/// Returns the account if it is not deleted and the caller may manage it.
pub(crate) fn manageable_account(
    env: &StatementEnv<'_>,
    name: &str,
) -> Result<Arc<UserRecord>, Error> {
    let id = user_id(name)?;
    let record = env
        .state
        .engine
        .users()
        .active(&id)?
        .ok_or_else(|| Error::UserNotFound {
            name: name.to_owned(),
        })?;
    require_rank(env, record.role)?;
    Ok(record)
}

/// Parses a user name. An invalid name is reported as a missing user.
pub(crate) fn user_id(name: &str) -> Result<UserId, Error> {
    UserId::new(name).ok_or_else(|| Error::UserNotFound {
        name: name.to_owned(),
    })
}

fn new_user_id(name: &str) -> Result<UserId, Error> {
    UserId::new(name).ok_or_else(|| {
        Error::definition(name, "a user name must have 1 to 128 bytes, no control characters or slashes, and no leading or trailing whitespace")
    })
}
