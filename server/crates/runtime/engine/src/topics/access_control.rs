//! Access control for topic messages. A consumer may read all messages from shared tables, and messages from per-user
//! tables if it may impersonate their owner.
//!
//! Permissions are checked at delivery against the current accounts, as for a query of the rows themselves.

use std::sync::Arc;

use kalam_model::{Action, Caller, Namespace, TableId, UserId};
use kalam_state::{Catalog, Error};

use crate::engine::Engine;
use crate::users::Users;

/// The current permissions of a consumer.
pub(super) struct ConsumerPermissions<'a> {
    users: &'a Users,
    catalog: Arc<Catalog>,
    consumer: Caller,
}

impl<'a> ConsumerPermissions<'a> {
    /// Reads the accounts again, because the caller may have lost permissions while it waited.
    pub(super) fn of(engine: &'a Engine, caller: &Caller) -> Result<Self, Error> {
        let users = engine.users();
        let active = |id: &UserId| users.active(id)?.ok_or(Error::MayNotConsume);
        let account = active(&caller.user)?;
        let consumer = Caller::new(account.id.clone(), account.role);
        let may_impersonate = match &caller.actor {
            Some(id) => {
                users.may_impersonate(&Caller::new(id.clone(), active(id)?.role), &account)?
            }
            None => true,
        };
        if !may_impersonate || !consumer.may(Action::Consume) {
            return Err(Error::MayNotConsume);
        }
        Ok(Self {
            users,
            catalog: engine.catalog(),
            consumer,
        })
    }

    /// Returns whether a message is from a shared slice. If the message does not record that, the current table with
    /// that name decides.
    pub(super) fn is_shared(&self, stored: Option<bool>, table: &str) -> bool {
        let look_up = || {
            let (namespace, name) = table.split_once('.')?;
            let id = TableId::new(Namespace::new(namespace).ok()?, name).ok()?;
            Some(self.catalog.table(&id)?.def.has_one_scope())
        };
        stored.or_else(look_up).unwrap_or(false)
    }

    /// Returns whether the consumer may read `owner`'s messages. The owner may be a dropped account, whose messages
    /// remain until it is purged.
    pub(super) fn may_read_rows_of(&self, owner: &UserId) -> Result<bool, Error> {
        let account = self.users.get(owner)?;
        account.map_or(Ok(false), |account| {
            self.users.may_impersonate(&self.consumer, &account)
        })
    }
}
