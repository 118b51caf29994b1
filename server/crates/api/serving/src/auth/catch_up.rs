//! Authentication in a cluster, where this node's accounts and sessions may lag behind the leader's.
//!
//! Credentials are first checked against the node's own state, so that an unauthenticated client cannot make the server
//! read a request body. The node then catches up as far as the request needs, and checks them again.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use kalam_engine::cluster::PERMISSIONS_AGE_MAX;
use kalam_executor::DIAGNOSTIC_WAIT_MAX;
use kalam_model::{Caller, UserId, UserRecord};

use super::credentials::Authorization;
use super::{
    Auth, AuthMethod, Authenticated, Grantor, VerifiedToken, auth_failure, session_revoked,
};
use crate::response::RequestError;

/// The credentials of a socket, which a cluster member checks before each statement.
pub struct SocketCredentials {
    pub auth: Arc<Auth>,
    pub user_version: u32,
    pub session: Option<Box<str>>,
    pub grantor: Option<Box<Grantor>>,
}

impl SocketCredentials {
    /// Fails if the credentials were revoked. The socket is then about to be closed.
    pub fn check(&self, user: &UserId) -> Result<(), RequestError> {
        let (session, grantor) = (self.session.as_deref(), self.grantor.as_deref());
        match self.auth.connection_identity(user, session, grantor) {
            Some(identity) if identity.user_version == self.user_version => Ok(()),
            _ => Err(session_revoked()),
        }
    }
}

impl Authenticated {
    /// Returns how old the read index may be against which these credentials are confirmed.
    pub const fn age_max(&self) -> Duration {
        match self.method {
            AuthMethod::Password => Duration::ZERO,
            AuthMethod::Token { .. } | AuthMethod::Key(_) | AuthMethod::Provider { .. } => {
                PERMISSIONS_AGE_MAX
            }
        }
    }
}

impl VerifiedToken {
    fn is_confirmed_with(&self, account: &Arc<UserRecord>) -> bool {
        self.confirmed_with.read().as_ptr() == Arc::as_ptr(account)
    }
}

impl Auth {
    #[inline]
    pub fn is_clustered(&self) -> bool {
        self.engine.cluster().is_some()
    }

    /// Authenticates a request that only shows the state of the nodes. Without a majority, an administrator is
    /// accepted according to this node's own state.
    pub async fn diagnostic_caller(
        &self,
        authorization: Option<Authorization<'_>>,
        from: IpAddr,
    ) -> Result<Caller, RequestError> {
        let authorization = authorization.as_ref();
        let unconfirmed = self.authenticate_unconfirmed(authorization, from).await?;
        if !self.is_clustered() {
            return Ok(unconfirmed.caller());
        }
        let catching_up = self.catch_up(unconfirmed.age_max());
        if !unconfirmed.user.role.is_admin() {
            catching_up.await?;
        } else if let Ok(caught_up) = tokio::time::timeout(DIAGNOSTIC_WAIT_MAX, catching_up).await {
            caught_up?;
        }
        Ok(self
            .confirm(unconfirmed, authorization, from)
            .await?
            .caller())
    }

    /// Checks credentials again after the node has caught up. A password is hashed again only if its account has
    /// changed.
    #[inline]
    pub async fn confirm(
        &self,
        unconfirmed: Authenticated,
        authorization: Option<&Authorization<'_>>,
        from: IpAddr,
    ) -> Result<Authenticated, RequestError> {
        let user = &unconfirmed.user;
        match authorization {
            Some(Authorization::Bearer(token)) => self.confirm_bearer(token).await,
            _ if self.account_version(&user.id)? == Some(user.version) => Ok(unconfirmed),
            _ => self.authenticate_unconfirmed(authorization, from).await,
        }
    }

    pub(super) async fn confirm_bearer(&self, token: &str) -> Result<Authenticated, RequestError> {
        let authenticated = self.check_bearer(token).await?;
        // `revoked_sessions` lacks the sessions that were revoked on other nodes.
        if let AuthMethod::Token { verified, .. } = &authenticated.method
            && !verified.is_confirmed_with(&authenticated.user)
        {
            self.check_family(&verified.claims)?;
            *verified.confirmed_with.write() = Arc::downgrade(&authenticated.user);
        }
        Ok(authenticated)
    }

    pub(crate) async fn catch_up(&self, age_max: Duration) -> Result<(), RequestError> {
        self.engine
            .catch_up(age_max)
            .await
            .map(drop)
            .map_err(auth_failure)
    }

    pub(super) fn account_version(&self, id: &UserId) -> Result<Option<u32>, RequestError> {
        let account = self.engine.users().get(id).map_err(auth_failure)?;
        Ok(account.map(|account| account.version))
    }
}
