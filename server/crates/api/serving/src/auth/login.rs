//! Sessions: login, refresh and logout.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use kalam_link_core::ErrorCode;
use kalam_model::{ApiKey, RefreshFamily, Timestamp, UserRecord};

use super::jwt::{Claims, IssuedToken, TokenKind, expiry_after};
use super::{Auth, auth_failure};
use crate::response::RequestError;

/// The result of a login or refresh: the account and a new pair of tokens.
pub struct Session {
    pub user: Arc<UserRecord>,
    pub access: IssuedToken,
    pub refresh: IssuedToken,
}

impl Auth {
    pub async fn login(
        &self,
        name: &str,
        password: &str,
        from: IpAddr,
    ) -> Result<Session, RequestError> {
        self.catch_up(Duration::ZERO).await?;
        let user = self.verify_password(name, password, from).await?;
        self.start_session(user).await
    }

    /// Works like [`login`](Self::login), for a verified address.
    pub async fn login_by_email(
        &self,
        email: &str,
        password: &str,
        from: IpAddr,
    ) -> Result<Session, RequestError> {
        self.catch_up(Duration::ZERO).await?;
        let (users, email) = (self.engine.users(), email.trim().to_ascii_lowercase());
        match users
            .verify_email_password(&email, password, from, Timestamp::now())
            .await
        {
            Err(kalam_engine::Error::InvalidCredentials) => Err(RequestError::new(
                ErrorCode::InvalidCredentials,
                "invalid email address or password",
            )),
            user => self.start_session(user.map_err(auth_failure)?).await,
        }
    }

    /// Starts a session for a user who has been authenticated.
    pub(crate) async fn start_session(
        &self,
        user: Arc<UserRecord>,
    ) -> Result<Session, RequestError> {
        let now = Timestamp::now();
        let expires_at = self.refresh_expiry(&user, now);
        let family = self
            .engine
            .users()
            .start_refresh(&user, expires_at)
            .await
            .map_err(auth_failure)?;
        self.session(user, &family, now)
    }

    /// Exchanges a refresh token for new tokens. Reusing a refresh token revokes its session, unless `retry_key`
    /// shows that the client is repeating its last refresh.
    pub async fn refresh(
        self: &Arc<Self>,
        token: &str,
        retry_key: Option<String>,
    ) -> Result<Session, RequestError> {
        self.require_session(token)?;
        self.catch_up(Duration::ZERO).await?;
        let verified = self.verify(token, Timestamp::now())?;
        let claims = &verified.claims;
        let (TokenKind::Refresh, Some(generation)) = (claims.kind, claims.generation()) else {
            return Err(RequestError::new(
                ErrorCode::InvalidCredentials,
                "the token is not a refresh token",
            ));
        };
        self.session_user(claims)?;
        let auth = Arc::clone(self);
        run_to_completion(async move { auth.rotate(&verified.claims, generation, retry_key).await })
            .await
    }

    async fn rotate(
        &self,
        claims: &Claims,
        generation: u32,
        retry_key: Option<String>,
    ) -> Result<Session, RequestError> {
        let now = Timestamp::now();
        let expires_at = self.refresh_expiry(&*self.unchanged_account(claims)?, now);
        let rotated = self
            .engine
            .users()
            .rotate_refresh(claims.family(), generation, now, expires_at, retry_key)
            .await;
        let (_, family) = rotated.map_err(|error| {
            if matches!(error, kalam_engine::Error::InvalidRefreshToken) {
                self.mark_revoked(claims.family());
            }
            auth_failure(error)
        })?;
        // Check again, because a logout or an account change may have happened during the rotation.
        let user = self.session_user(claims)?;
        self.session(user, &family, now)
    }

    /// Revokes the session of an access or refresh token. Expired tokens are accepted, because the session may outlive
    /// them.
    pub async fn logout(self: &Arc<Self>, token: &str) -> Result<(), RequestError> {
        self.require_session(token)?;
        let claims = self.tokens.verify(token)?;
        self.catch_up(Duration::ZERO).await?;
        self.check_family(&claims)?;
        // Not `session_user`, which checks `revoked_sessions`: a client must be able to retry if storing the revocation
        // failed.
        self.unchanged_account(&claims)?;
        self.mark_revoked(claims.family());
        let auth = Arc::clone(self);
        run_to_completion(async move { auth.engine.users().revoke_refresh(claims.family()).await })
            .await
            .map_err(auth_failure)
    }

    /// Rejects API keys and OIDC tokens with a specific message. Signature verification would only call them malformed.
    fn require_session(&self, token: &str) -> Result<(), RequestError> {
        let message = if token.starts_with(ApiKey::PREFIX) {
            "an API key has no session: revoke it with DROP API KEY"
        } else if self.is_oidc_token(token) {
            "an OIDC token has no session on this server: its provider renews and revokes it"
        } else {
            return Ok(());
        };
        Err(RequestError::new(ErrorCode::InvalidCredentials, message))
    }

    fn refresh_expiry(&self, user: &UserRecord, now: Timestamp) -> Timestamp {
        if user.is_guest() {
            expiry_after(now, self.guest_seconds)
        } else {
            self.tokens.refresh_expiry(now)
        }
    }

    fn session(
        &self,
        user: Arc<UserRecord>,
        family: &RefreshFamily,
        now: Timestamp,
    ) -> Result<Session, RequestError> {
        let access = self.tokens.issue(TokenKind::Access, &user, family, now)?;
        let refresh = self.tokens.issue(TokenKind::Refresh, &user, family, now)?;
        Ok(Session {
            user,
            access,
            refresh,
        })
    }
}

/// Runs `work` to completion even if the caller is cancelled, so that a client disconnect cannot leave a session half
/// revoked.
pub async fn run_to_completion<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    match tokio::spawn(work).await {
        Ok(done) => done,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

#[cfg(test)]
mod tests;
