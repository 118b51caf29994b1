//! A bounded cache of user accounts. Each commit invalidates the accounts that it changed.

use std::sync::Arc;

use kalam_model::{UserId, UserRecord};
use parking_lot::Mutex;
use quick_cache::sync::Cache;

use crate::error::Error;
use crate::options::CACHED_ACCOUNTS_MIN;

/// Accounts by name. A name without an account is cached too.
pub struct UserCache {
    users: Cache<UserId, Option<Arc<UserRecord>>>,
    /// A count of invalidations, which keeps a reader from caching a record that it read before one.
    changes: Mutex<u64>,
}

impl UserCache {
    pub(super) fn new() -> Self {
        Self {
            users: Cache::new(CACHED_ACCOUNTS_MIN),
            changes: Mutex::new(0),
        }
    }

    pub fn set_capacity(&self, accounts: usize) {
        self.users
            .set_capacity(accounts.max(CACHED_ACCOUNTS_MIN) as u64);
    }

    pub fn get_or_load(
        &self,
        id: &UserId,
        load: impl FnOnce() -> Result<Option<UserRecord>, Error>,
    ) -> Result<Option<Arc<UserRecord>>, Error> {
        if let Some(known) = self.users.get(id) {
            return Ok(known);
        }
        let seen = *self.changes.lock();
        let loaded = load()?.map(Arc::new);
        let changes = self.changes.lock();
        if *changes == seen {
            self.users.insert(id.clone(), loaded.clone());
        }
        Ok(loaded)
    }

    pub fn clear(&self) {
        let mut changes = self.changes.lock();
        *changes += 1;
        self.users.clear();
    }

    pub fn invalidate(&self, id: &UserId) {
        let mut changes = self.changes.lock();
        *changes += 1;
        self.users.remove(id);
    }
}
