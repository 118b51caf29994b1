//! Refresh token rotation with reuse detection.
//!
//! A login starts a token family, and each refresh advances the family to its next generation. A token of an older
//! generation was stolen or replayed, so using one revokes the whole family. A token of a newer generation was issued
//! after the backup from which the database was restored, and is valid. The server crate encodes and signs the token itself.

use std::sync::Arc;

use kalam_model::{ApplyResult, MetaCommand, RefreshFamily, Rejection, Timestamp, UserRecord};
use kalam_state::{Error, expect_done, unexpected};
use kalam_store::system_records;

use crate::users::{Users, random_hex};

/// The length of a family id. With 128 bits, it cannot be guessed.
const FAMILY_BYTES: usize = 16;

impl Users {
    /// Starts a token family at login.
    pub async fn start_refresh(
        &self,
        user: &UserRecord,
        expires_at: Timestamp,
    ) -> Result<RefreshFamily, Error> {
        let family = RefreshFamily {
            id: random_hex::<FAMILY_BYTES>()?,
            user: user.id.clone(),
            user_version: user.version,
            generation: 0,
            expires_at,
            revoked: false,
            retry_key: None,
        };
        expect_done(
            self.meta(MetaCommand::PutRefreshFamily {
                family: family.clone(),
            })
            .await?,
        )?;
        Ok(family)
    }

    /// Exchanges generation `from` of a family for the next one. Reusing a generation revokes the family, unless
    /// `retry_key` is that of the last rotation.
    pub async fn rotate_refresh(
        &self,
        id: &str,
        from: u32,
        now: Timestamp,
        expires_at: Timestamp,
        retry_key: Option<String>,
    ) -> Result<(Arc<UserRecord>, RefreshFamily), Error> {
        // The stored expiry is that of the stored generation. The caller has checked the expiry of the token.
        let is_newer = |family: &RefreshFamily| from > family.generation;
        let family = system_records::REFRESH_FAMILIES
            .get(&self.store.snapshot(), id)?
            .filter(|family| !family.revoked && (family.expires_at > now || is_newer(family)))
            .ok_or(Error::InvalidRefreshToken)?;
        match self
            .meta(MetaCommand::RotateRefresh {
                id: id.to_owned(),
                from,
                expires_at,
                retry_key: retry_key.clone(),
                accepts_newer: true,
            })
            .await?
        {
            ApplyResult::Done => {}
            ApplyResult::Rejected(Rejection::RefreshReused | Rejection::Missing { .. }) => {
                return Err(Error::InvalidRefreshToken);
            }
            ApplyResult::Rejected(Rejection::Stale) => return Err(Error::InvalidCredentials),
            other => return Err(unexpected(other)),
        }
        let user = self
            .active(&family.user)?
            .ok_or(Error::InvalidRefreshToken)?;
        self.record_activity(&user.id, now);
        Ok((
            user,
            RefreshFamily {
                generation: from + 1,
                expires_at,
                retry_key,
                ..family
            },
        ))
    }

    /// Revokes a family at logout. An unknown family is ignored.
    pub async fn revoke_refresh(&self, id: &str) -> Result<(), Error> {
        expect_done(
            self.meta(MetaCommand::RevokeRefresh { id: id.to_owned() })
                .await?,
        )
    }
}
