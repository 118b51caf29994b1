//! Authentication of long-lived connections, which must be closed when their credentials are revoked.

use std::net::IpAddr;

use kalam_engine::live::Identity;
use kalam_model::{Caller, Timestamp, UserId, UserRecord};
use kalam_store::system_records;

use super::{Auth, AuthMethod, Authenticated, Grantor};
use crate::response::RequestError;

/// The identity of an authenticated connection, and everything whose revocation closes the connection.
pub struct ConnectionAuth {
    pub identity: Identity,
    /// The token's session. Revoking it closes the connection. A password has no session.
    pub session: Option<Box<str>>,
    /// The API key used, or the account that requested the token. Revoking it also closes the connection.
    pub grantor: Option<Box<Grantor>>,
}

impl From<Authenticated> for ConnectionAuth {
    fn from(authenticated: Authenticated) -> Self {
        let (expires_at, session, grantor) = match &authenticated.method {
            AuthMethod::Password => (None, None, None),
            AuthMethod::Token { verified, .. } => {
                let claims = &verified.claims;
                let session = Box::from(claims.family());
                (
                    Some(claims.expires_at()),
                    Some(session),
                    claims.sponsor.clone(),
                )
            }
            AuthMethod::Key(key) => (key.expires_at, None, Some(authenticated.as_grantor())),
            AuthMethod::Provider { expires_at, .. } => (Some(*expires_at), None, None),
        };
        Self {
            identity: identity(&authenticated.user, expires_at),
            session,
            grantor: grantor.map(Box::new),
        }
    }
}

impl Auth {
    /// Authenticates a connection with an access token or API key issued by this server. It never waits, so it is
    /// only for a single node.
    pub fn connect_with_local_token(&self, token: &str) -> Result<ConnectionAuth, RequestError> {
        self.authenticate_local_token(token)
            .map(ConnectionAuth::from)
    }

    /// Authenticates a connection with any Bearer token, including an OIDC token.
    pub async fn connect_with_bearer(&self, token: &str) -> Result<ConnectionAuth, RequestError> {
        self.authenticate_bearer(token)
            .await
            .map(ConnectionAuth::from)
    }

    pub async fn connect_with_password(
        &self,
        name: &str,
        password: &str,
        from: IpAddr,
    ) -> Result<ConnectionAuth, RequestError> {
        self.authenticate_password(name, password, from)
            .await
            .map(ConnectionAuth::from)
    }

    /// Returns the current identity of a connection, or `None` if its session or its grantor is no longer valid.
    pub fn connection_identity(
        &self,
        user: &UserId,
        session: Option<&str>,
        grantor: Option<&Grantor>,
    ) -> Option<Identity> {
        let is_valid =
            |grantor: &Grantor| self.check_grantor(user, grantor, Timestamp::now()).is_ok();
        self.current_identity(user, session)
            .filter(|_| grantor.is_none_or(is_valid))
    }

    /// Returns the account's current identity. Returns `None` if the account was dropped, the session was revoked or
    /// the lookup failed.
    pub(crate) fn current_identity(
        &self,
        user: &UserId,
        session: Option<&str>,
    ) -> Option<Identity> {
        let found = self.engine.users().active(user).and_then(|account| {
            let is_revoked = match session {
                None => false,
                Some(session) => self.is_session_revoked(session)?,
            };
            Ok(account.filter(|_| !is_revoked))
        });
        match found {
            Ok(account) => account.map(|account| identity(&account, None)),
            Err(error) => {
                tracing::error!(%error, "failed to look up an account");
                None
            }
        }
    }

    /// Returns whether the session was explicitly revoked. A session that merely expired and was purged does not close
    /// its sockets, because not every client can renew it.
    fn is_session_revoked(&self, session: &str) -> Result<bool, kalam_engine::Error> {
        // Check memory first: the session's record may be purged before its sockets recheck it.
        if self.revoked_sessions.read().contains_key(session) {
            return Ok(true);
        }
        let family = system_records::REFRESH_FAMILIES.get(&self.engine.snapshot(), session)?;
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
