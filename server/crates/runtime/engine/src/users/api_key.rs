//! API keys. A key is generated here, shown once, and stored only as a hash.
//!
//! A key has the form `kalam_<id>_<secret>`. The secret has 256 random bits, so a fast hash protects it as well as a
//! slow one.

use std::sync::Arc;

use kalam_model::{
    ApiKey, ApiKeyStatus, ApplyResult, MetaCommand, Rejection, Timestamp, UserId, UserRecord,
};
use kalam_state::{Error, expect_done};
use kalam_store::system_records;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::{Users, random_hex};

const ID_BYTES: usize = 8;
const SECRET_BYTES: usize = 32;

/// The object type in error messages.
const KIND: &str = "API key";

/// An API key to be created.
#[derive(Clone, Debug)]
pub struct NewApiKey {
    pub name: String,
    pub created_by: UserId,
    pub expires_at: Option<Timestamp>,
}

impl Users {
    /// Creates a key for this version of the account, and returns the key. It cannot be retrieved later.
    pub async fn create_api_key(
        &self,
        user: &UserRecord,
        new: NewApiKey,
        now: Timestamp,
    ) -> Result<String, Error> {
        if new.expires_at.is_some_and(|end| end <= now) {
            return Err(Error::ExpiryPassed);
        }
        let id = random_hex::<ID_BYTES>()?;
        let text = format!("{}{id}_{}", ApiKey::PREFIX, random_hex::<SECRET_BYTES>()?);
        let key = ApiKey {
            id,
            name: new.name,
            user: user.id.clone(),
            user_version: user.version,
            hash: hash(&text),
            created_at: now,
            created_by: new.created_by,
            expires_at: new.expires_at,
        };
        match self.meta(MetaCommand::CreateApiKey { key }).await? {
            ApplyResult::Rejected(Rejection::Exists { name }) => {
                Err(Error::Exists { kind: KIND, name })
            }
            ApplyResult::Rejected(Rejection::Stale) => Err(Error::Conflict),
            ApplyResult::Rejected(Rejection::ListFull) => Err(Error::TooManyApiKeys),
            other => expect_done(other).map(|()| text),
        }
    }

    /// Revokes the key, which also closes its connections and invalidates the tokens that were issued with it.
    pub async fn drop_api_key(&self, key: &ApiKey) -> Result<(), Error> {
        let id = key.id.clone();
        match self.meta(MetaCommand::DropApiKey { id }).await? {
            ApplyResult::Rejected(Rejection::Missing { .. }) => Err(not_found(&key.name)),
            other => expect_done(other),
        }
    }

    pub fn api_key_by_name(&self, name: &str) -> Result<ApiKey, Error> {
        let keys = system_records::API_KEYS.all(&self.store.snapshot())?;
        let found = keys.into_iter().find(|key| key.name == name);
        found.ok_or_else(|| not_found(name))
    }

    pub fn api_key_by_id(&self, id: &str) -> Result<Option<ApiKey>, Error> {
        Ok(system_records::API_KEYS.get(&self.store.snapshot(), id)?)
    }

    /// Authenticates an API key.
    pub fn verify_api_key(
        &self,
        text: &str,
        now: Timestamp,
    ) -> Result<(Arc<UserRecord>, ApiKey), Error> {
        let (id, _) = text
            .strip_prefix(ApiKey::PREFIX)
            .and_then(|rest| rest.split_once('_'))
            .ok_or(Error::InvalidApiKey)?;
        let key = self
            .api_key_by_id(id)?
            .filter(|key| key.hash.as_bytes().ct_eq(hash(text).as_bytes()).into())
            .ok_or(Error::InvalidApiKey)?;
        let user = self.active(&key.user)?.ok_or(Error::ApiKeyRevoked)?;
        match key.status(Some(&user), now) {
            ApiKeyStatus::Active => {
                self.record_activity(&user.id, now);
                Ok((user, key))
            }
            ApiKeyStatus::Expired => Err(Error::ApiKeyExpired),
            ApiKeyStatus::Revoked => Err(Error::ApiKeyRevoked),
        }
    }
}

/// Returns whether `text` has the exact form of a key, which distinguishes it from a password.
pub fn is_api_key(text: &str) -> bool {
    let is_hex = |digits: &str, bytes: usize| {
        digits.len() == 2 * bytes && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
    };
    let parts = text
        .strip_prefix(ApiKey::PREFIX)
        .and_then(|rest| rest.split_once('_'));
    parts.is_some_and(|(id, secret)| is_hex(id, ID_BYTES) && is_hex(secret, SECRET_BYTES))
}

fn hash(text: &str) -> String {
    hex::encode(Sha256::digest(text.as_bytes()))
}

fn not_found(name: &str) -> Error {
    Error::NotFound {
        kind: KIND,
        name: name.to_owned(),
    }
}
