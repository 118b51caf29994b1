//! Who is at the other end of a connection that stays.

use std::net::IpAddr;

use kalam_engine::live::Identity;
use kalam_model::{Caller, Timestamp, UserId, UserRecord};
use kalam_store::meta;

use super::{Access, Auth, Means, Sponsor};
use crate::http::Failure;

/// What a token or a password has proved.
pub(crate) struct Proof {
    pub identity: Identity,
    /// The session of the token, with which the proof ends; a password has none.
    pub session: Option<Box<str>>,
    /// The API key, or who asked for the token: the proof ends with that too.
    pub sponsor: Option<Box<Sponsor>>,
    /// When that key expires.
    pub cut_off_at: Option<Timestamp>,
}

impl From<Access> for Proof {
    fn from(access: Access) -> Self {
        let (expires_at, session, sponsor) = match &access.means {
            Means::Password => (None, None, None),
            Means::Token { verified, .. } => {
                let claims = &verified.claims;
                let session = Box::from(claims.family());
                (
                    Some(claims.expires_at()),
                    Some(session),
                    claims.sponsor.clone(),
                )
            }
            Means::Key(key) => (key.expires_at, None, Some(access.as_sponsor())),
            Means::Provider { expires_at } => (Some(*expires_at), None, None),
        };
        Self {
            identity: identity(&access.user, expires_at),
            session,
            sponsor: sponsor.map(Box::new),
            cut_off_at: access.key_expiry(),
        }
    }
}

impl Auth {
    /// Of an access token or an API key of this server.
    pub(crate) fn proof_of_token(&self, token: &str) -> Result<Proof, Failure> {
        self.access_of_own(token).map(Proof::from)
    }

    /// Of the token of a provider too.
    pub(crate) async fn proof_of_bearer(&self, token: &str) -> Result<Proof, Failure> {
        self.access_of_bearer(token).await.map(Proof::from)
    }

    pub(crate) async fn proof_of_password(
        &self,
        name: &str,
        password: &str,
        from: IpAddr,
    ) -> Result<Proof, Failure> {
        let user = self.user_of_password(name, password, from).await?;
        let means = Means::Password;
        Ok(Proof::from(Access { user, means }))
    }

    /// The account as it stands. None if it is gone or the session was ended, or when that cannot be found out.
    pub(crate) fn account(&self, user: &UserId, session: Option<&str>) -> Option<Identity> {
        let found = self.engine.users().active(user).and_then(|account| {
            let ended = match session {
                None => false,
                Some(session) => self.was_ended(session)?,
            };
            Ok(account.filter(|_| !ended))
        });
        match found {
            Ok(account) => account.map(|account| identity(&account, None)),
            Err(error) => {
                tracing::error!(%error, "an account could not be looked up");
                None
            }
        }
    }

    /// Whether somebody ended the session. That its time is over, and its record gone, ends no socket: not every client
    /// can renew it.
    fn was_ended(&self, session: &str) -> Result<bool, kalam_engine::Error> {
        // Its record may go before its sockets get to look.
        if self.ended.read().contains_key(session) {
            return Ok(true);
        }
        let family = meta::REFRESH_FAMILIES.get(&self.engine.snapshot(), session)?;
        Ok(family.is_some_and(|family| family.revoked))
    }
}

fn identity(user: &UserRecord, expires_at: Option<Timestamp>) -> Identity {
    Identity {
        caller: Caller::new(user.id.clone(), user.role),
        user_version: user.version,
        expires_at,
    }
}
