//! Applies the commands that create and drop API keys.

use kalam_model::{ApiKey, ApplyResult, Rejection, UserId};
use kalam_store::{Batch, system_records};

use super::ddl::missing;
use super::{Applier, ApplyError};

pub(super) fn create(batch: &mut Batch, key: &ApiKey) -> Result<ApplyResult, ApplyError> {
    let account = system_records::USERS.get(batch, &key.user)?;
    if account.is_none_or(|account| account.version != key.user_version) {
        return Err(Rejection::Stale.into());
    }
    let keys = system_records::API_KEYS.all(batch)?;
    if keys.iter().any(|other| other.name == key.name) {
        let name = key.name.clone();
        return Err(Rejection::Exists { name }.into());
    }
    if keys.iter().any(|other| other.id == key.id) {
        return Err(Rejection::Stale.into());
    }
    if keys.len() >= ApiKey::COUNT_MAX {
        return Err(Rejection::ListFull.into());
    }
    system_records::API_KEYS.put(batch, &key.id, key);
    Ok(ApplyResult::Done)
}

pub(super) fn purge_keys_of(batch: &mut Batch, user: &UserId) -> Result<(), ApplyError> {
    for key in system_records::API_KEYS.all(batch)? {
        if key.user == *user {
            system_records::API_KEYS.delete(batch, &key.id);
        }
    }
    Ok(())
}

impl Applier {
    pub(super) fn drop_api_key(
        &mut self,
        batch: &mut Batch,
        id: &str,
    ) -> Result<ApplyResult, ApplyError> {
        let key = system_records::API_KEYS
            .get(batch, id)?
            .ok_or_else(|| missing(&id))?;
        system_records::API_KEYS.delete(batch, id);
        // Closes the connections that depend on the key.
        self.effects.users.insert(key.user);
        Ok(ApplyResult::Done)
    }
}
