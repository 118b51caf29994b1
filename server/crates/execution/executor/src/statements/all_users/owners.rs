//! Chooses the accounts for which a write runs, and the permissions that it has for each.

use std::cell::OnceCell;

use kalam_engine::Table;
use kalam_model::{Caller, Role, Scope, UserId, UserRecord};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::statement::Statement;

use super::own_rows;

/// The number of accounts that are in memory at a time.
const PAGE_ACCOUNTS: usize = 256;

/// The accounts whose rows a write changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owners {
    Caller,
    /// Every account, with the administrator's permissions, as `kalam.user_rows = 'all'` demands.
    AllAsAdministrator,
    /// Every account, with its own permissions, as EXECUTE FOR ALL USERS demands.
    AllAsThemselves,
}

impl Owners {
    /// Returns the callers for the accounts after `after`, which it advances. Returns `None` after the last page.
    pub fn next_page(
        self,
        env: &StatementEnv<'_>,
        after: &mut Option<UserId>,
    ) -> Result<Option<Vec<Caller>>, Error> {
        if self == Self::Caller {
            let is_first = after.replace(env.caller.user.clone()).is_none();
            return Ok(is_first.then(|| vec![env.caller.clone()]));
        }
        let users = env.state.engine.users();
        let accounts = users.page(after.as_ref(), PAGE_ACCOUNTS)?;
        let Some(last) = accounts.last() else {
            return Ok(None);
        };
        *after = Some(last.id.clone());
        let callers = accounts.iter().filter_map(|one| self.caller_for(env, one));
        Ok(Some(callers.collect()))
    }

    /// Returns the caller that changes the rows of `scope`, or `None` if the write leaves them alone.
    pub fn caller_of(self, env: &StatementEnv<'_>, scope: &Scope) -> Result<Option<Caller>, Error> {
        Ok(match scope {
            Scope::User(owner) if self != Self::Caller => {
                let account = env.state.engine.users().get(owner)?;
                account.and_then(|one| self.caller_for(env, &one))
            }
            Scope::User(owner) if *owner != env.caller.user => None,
            _ => Some(env.caller.clone()),
        })
    }

    /// Dropped accounts are included until they are purged.
    fn caller_for(self, env: &StatementEnv<'_>, account: &UserRecord) -> Option<Caller> {
        let role = match self {
            Self::AllAsThemselves => account.role,
            Self::Caller | Self::AllAsAdministrator => env.caller.role,
        };
        (account.purged_at.is_none() && env.caller.may_impersonate(account))
            .then(|| env.caller.acting_as(account.id.clone(), role))
    }
}

/// Fails if an account that the caller may not impersonate has rows in `table`, or in another table that `write` uses.
pub(crate) fn require_impersonation(
    env: &StatementEnv<'_>,
    write: &Statement,
    table: &Table,
) -> Result<(), Error> {
    if env.caller.role == Role::System {
        return Ok(());
    }
    let mut ids = own_rows::per_user_tables(&env.catalog(), &env.namespace, write);
    ids.insert(table.def.id.clone());
    for id in &ids {
        let owner = OnceCell::new();
        own_rows::has_other_owner(env, id, |account| {
            !env.caller.may_impersonate(account) && owner.set(account.id.clone()).is_ok()
        })?;
        if let Some(owner) = owner.get() {
            return Err(Error::permission_denied(format!(
                "`{owner}` has rows in `{id}`, and a dba may not act for the role `system`: run the statement as `{owner}`, or delete those rows"
            )));
        }
    }
    Ok(())
}
