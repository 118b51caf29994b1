//! CREATE, ALTER, DROP and RESTORE USER, and EXECUTE AS USER.
//!
//! Only the `dba` and `system` roles manage accounts. To prevent privilege escalation, a caller can neither create nor
//! modify an account with a higher role than their own.

use std::sync::Arc;

use kalam_engine::{Credential, NewUser, UserChange};
use kalam_model::{Action, Caller, Role, UserId, UserRecord};
use kalam_sql::statement::{AlterUser, CreateUser, IfExists, NewAuthentication, Statement};

use super::ddl::storages;
use crate::error::Error;
use crate::output::result::Answer;
use crate::request::impersonation_audit::DueAudit;
use crate::request::statement_env::Call;

pub(crate) async fn create(call: &Call<'_>, statement: &CreateUser) -> Result<Answer, Error> {
    require_admin(call, "create users")?;
    require_rank(call, statement.role)?;
    let id = new_user_id(&statement.user)?;
    let credential = match &statement.authentication {
        NewAuthentication::Password(password) => Credential::Password(password.clone()),
        NewAuthentication::OAuth(identity) => Credential::OAuth(identity.clone()),
        NewAuthentication::Internal => Credential::Internal,
    };
    let user = NewUser {
        id: id.clone(),
        role: statement.role,
        email: statement.email.clone(),
        credential,
    };
    let users = call.inner.engine.users();
    users
        .create_with(user, statement.impersonation, call.now)
        .await?;
    call.audit("CREATE_USER", id.as_str(), "success").await?;
    Ok(call.message(format!("User '{id}' created")))
}

pub(crate) async fn alter(
    call: &Call<'_>,
    user: &str,
    change: &AlterUser,
) -> Result<Answer, Error> {
    require_admin(call, "alter users")?;
    let id = existing(call, user)?;
    let change = match change {
        AlterUser::Password(password) => UserChange::Password(password.clone()),
        AlterUser::OAuth(identity) => UserChange::OAuth(identity.clone()),
        AlterUser::Role(role) => {
            require_rank(call, *role)?;
            UserChange::Role(*role)
        }
        AlterUser::Email(email) => UserChange::Email(Some(email.clone())),
        AlterUser::Impersonation(setting) => UserChange::Impersonation(*setting),
        AlterUser::Storage(storage) => {
            storages::require(call, storage)?;
            UserChange::Storage(storage.clone())
        }
    };
    call.inner
        .engine
        .users()
        .alter(&id, change, call.now)
        .await?;
    call.audit("ALTER_USER", id.as_str(), "success").await?;
    Ok(call.message(format!("User '{id}' updated")))
}

pub(crate) async fn remove(
    call: &Call<'_>,
    user: &str,
    if_exists: IfExists,
) -> Result<Answer, Error> {
    require_admin(call, "drop users")?;
    let id = match existing(call, user) {
        Err(Error::UserNotFound { name }) if if_exists == IfExists::Ignore => {
            return Ok(call.message(format!("User '{name}' not found")));
        }
        other => other?,
    };
    call.inner.engine.users().drop(&id, call.now).await?;
    call.audit("DROP_USER", id.as_str(), "success").await?;
    Ok(call.message(format!("User '{id}' dropped (soft delete)")))
}

pub(crate) async fn restore(call: &Call<'_>, user: &str) -> Result<Answer, Error> {
    require_admin(call, "restore users")?;
    let id = user_id(user)?;
    if let Some(record) = call.inner.engine.users().get(&id)? {
        require_rank(call, record.role)?;
    }
    call.inner.engine.users().restore(&id, call.now).await?;
    call.audit("RESTORE_USER", id.as_str(), "success").await?;
    Ok(call.message(format!("User '{id}' restored")))
}

/// Unwraps EXECUTE AS USER and audits it. Returns the impersonated caller and the inner statement. Any other statement
/// is returned unchanged, with `None`.
pub(crate) async fn acting<'s>(
    call: &Call<'_>,
    statement: &'s Statement,
) -> Result<(Option<Caller>, &'s Statement), Error> {
    let Statement::ExecuteAs { user, statement } = statement else {
        return Ok((None, statement));
    };
    let (acting, due_audit) = act_as(call, user).await?;
    due_audit.write(&call.inner.engine).await?;
    Ok((Some(acting), statement))
}

/// Returns a caller that impersonates `user`, and the audit record that must be written. A caller who may not
/// impersonate anyone learns nothing about the account.
pub(crate) async fn act_as(call: &Call<'_>, user: &str) -> Result<(Caller, DueAudit), Error> {
    let denied = || Error::PermissionDenied {
        action: format!("execute as user '{user}'"),
    };
    let id = user_id(user);
    let account = match &id {
        Ok(id) if call.caller.may_act_as(Role::User) => call.inner.engine.users().active(id)?,
        _ => None,
    };
    if account.is_none() && call.caller.role.is_admin() {
        return Err(Error::UserNotFound {
            name: user.to_owned(),
        });
    }
    // Non-administrators get the same error for a missing account and for one that they may not impersonate.
    let Some(account) = account.filter(|account| call.caller.may_impersonate(account)) else {
        call.audit("EXECUTE_AS", user, "denied").await?;
        return Err(denied());
    };
    let acting = call.caller.acting_as(account.id.clone(), account.role);
    let inside = Call {
        caller: &acting,
        ..call.clone()
    };
    let record = inside.audit_record("EXECUTE_AS", user, "allowed");
    Ok((acting, DueAudit::new(record)))
}

pub(crate) fn require_admin(call: &Call<'_>, action: &str) -> Result<(), Error> {
    if call.caller.may(Action::Administer) {
        Ok(())
    } else {
        Err(Error::PermissionDenied {
            action: action.to_owned(),
        })
    }
}

pub(crate) fn require_rank(call: &Call<'_>, role: Role) -> Result<(), Error> {
    if role <= call.caller.role {
        Ok(())
    } else {
        Err(Error::PermissionDenied {
            action: format!("manage accounts of role {role}"),
        })
    }
}

fn existing(call: &Call<'_>, name: &str) -> Result<UserId, Error> {
    managed(call, name).map(|record| record.id.clone())
}

/// Returns the account if it is not deleted and the caller may manage it.
pub(crate) fn managed(call: &Call<'_>, name: &str) -> Result<Arc<UserRecord>, Error> {
    let id = user_id(name)?;
    let record = call
        .inner
        .engine
        .users()
        .active(&id)?
        .ok_or_else(|| Error::UserNotFound {
            name: name.to_owned(),
        })?;
    require_rank(call, record.role)?;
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
