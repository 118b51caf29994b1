//! Authentication: resolves a password, an access token, an API key or an OIDC token to a [`Caller`].
//!
//! The engine owns accounts, password hashes, lockout and refresh token families. This module owns token signatures and
//! claims. Every token check looks up the account again (in memory), so a password change, a role change, a dropped
//! account and a logout take effect immediately. The module `catch_up` extends this to all nodes of a cluster.

mod agent_tokens;
mod catch_up;
mod connection_auth;
pub mod credentials;
mod file_links;
pub mod jwt;
mod login;
pub mod oidc;
pub mod rate_limit;
pub mod requests_in_flight;
mod self_service;
pub mod sign_in_log;
mod user_tokens;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use kalam_engine::{Engine, LAST_SEEN_RESOLUTION_MS};
use kalam_link_core::ErrorCode;
use kalam_model::{ApiKey, Caller, Role, Timestamp, UserId, UserRecord};
use kalam_store::system_records;
use parking_lot::RwLock;
use quick_cache::sync::Cache;

use crate::config::Config;
use crate::response::RequestError;
use credentials::Authorization;
use jwt::{Claims, TokenKind, TokenSigner};
use oidc::Providers;

pub use catch_up::SocketCredentials;
pub use connection_auth::ConnectionAuth;
pub use login::{Session, run_to_completion};
pub use user_tokens::{Grantor, UserTokenRequest};

/// The least capacity of a cache of verified tokens, which otherwise follows the account cache. An entry takes about 400 bytes.
const VERIFIED_MIN: usize = 16_384;

/// How long an unused token stays in the cache. Housekeeping visits every entry, so unused ones cost time as well as memory.
const VERIFIED_IDLE_MS: u64 = 5 * 60_000;

/// A token whose signature has been verified.
struct VerifiedToken {
    claims: Claims,
    /// The time until which this token does not update its account's `last_seen` again, in microseconds since 1970.
    seen_until: AtomicI64,
    /// The cached account with which a cluster member last found the session valid. Revoking a session evicts its account
    /// from the cache, so the session is valid while this is still the cached record.
    confirmed_with: RwLock<Weak<UserRecord>>,
}

/// An authenticated account, and the method that authenticated it.
pub struct Authenticated {
    pub user: Arc<UserRecord>,
    method: AuthMethod,
}

/// The kind of credential that authenticated an account.
enum AuthMethod {
    Password,
    /// An access token issued by this server.
    Token {
        verified: Arc<VerifiedToken>,
        /// The expiry of the API key that requested the token, if any.
        key_expiry: Option<Timestamp>,
    },
    Key(Box<ApiKey>),
    /// A token issued by an OIDC provider.
    Provider {
        expires_at: Timestamp,
        /// The time of the sign-in at the provider, in seconds since 1970.
        auth_time: Option<u64>,
    },
}

impl Authenticated {
    #[inline]
    pub fn caller(&self) -> Caller {
        Caller::new(self.user.id.clone(), self.user.role)
    }

    /// Returns the expiry of the API key that this authentication depends on, if any.
    fn key_expiry(&self) -> Option<Timestamp> {
        match &self.method {
            AuthMethod::Token { key_expiry, .. } => *key_expiry,
            AuthMethod::Key(key) => key.expires_at,
            AuthMethod::Password | AuthMethod::Provider { .. } => None,
        }
    }
}

/// A function that runs `accounts.on_sign_in` for an account. It returns `None` during a shutdown.
type SignInHook = Box<
    dyn Fn(Arc<UserRecord>) -> Option<BoxFuture<'static, Result<(), RequestError>>> + Send + Sync,
>;

/// The authenticator for all requests. It verifies credentials and manages sessions.
pub struct Auth {
    pub(crate) engine: Arc<Engine>,
    pub(crate) tokens: TokenSigner,
    /// The lifetime of a guest's session that is not refreshed.
    pub(crate) guest_seconds: u64,
    /// Whether `accounts.on_sign_in` is set. A self-registered account must not avoid it by sending its password instead of a
    /// token.
    has_sign_in_hook: bool,
    /// The runner of that procedure. It is set later, because it needs the executor.
    pub(crate) sign_in_hook: OnceLock<SignInHook>,
    /// The start of the names that services may create. It is empty if they may create none.
    service_sign_up_prefix: String,
    providers: Providers,
    verified: Cache<Box<str>, Arc<VerifiedToken>>,
    /// Sessions revoked on this node whose access tokens may still be in `verified`, each with the time at which its
    /// last token expires. Sessions revoked before this process started need no entry, because their tokens are verified
    /// against the database on first use.
    revoked_sessions: RwLock<HashMap<String, Timestamp>>,
}

impl Auth {
    pub fn new(
        engine: Arc<Engine>,
        tokens: TokenSigner,
        providers: Providers,
        config: &Config,
    ) -> Self {
        let capacity = config.cached_accounts().max(VERIFIED_MIN);
        providers.set_cache_capacity(capacity);
        Self {
            engine,
            tokens,
            guest_seconds: config.guest_seconds(),
            has_sign_in_hook: !config.accounts.on_sign_in.is_empty(),
            sign_in_hook: OnceLock::new(),
            service_sign_up_prefix: config.accounts.service_sign_up_prefix.clone(),
            providers,
            verified: Cache::new(capacity),
            revoked_sessions: RwLock::new(HashMap::new()),
        }
    }

    /// Keeps the signing keys of the OIDC providers up to date. Must run for as long as the server does.
    pub async fn refresh_provider_keys(self: Arc<Self>) {
        self.providers.refresh_keys().await;
    }

    /// Authenticates a request from the IP address `from` and returns its caller.
    #[inline]
    pub async fn caller(
        &self,
        authorization: Option<Authorization<'_>>,
        from: IpAddr,
    ) -> Result<Caller, RequestError> {
        Ok(self.authenticate(authorization, from).await?.caller())
    }

    /// Authenticates a request from the IP address `from`, by Bearer token or by user name and password.
    #[inline]
    pub async fn authenticate(
        &self,
        authorization: Option<Authorization<'_>>,
        from: IpAddr,
    ) -> Result<Authenticated, RequestError> {
        let authorization = authorization.as_ref();
        let unconfirmed = self.authenticate_unconfirmed(authorization, from).await?;
        if !self.is_clustered() {
            return Ok(unconfirmed);
        }
        self.catch_up(unconfirmed.age_max()).await?;
        Box::pin(self.confirm(unconfirmed, authorization, from)).await
    }

    /// Authenticates a request against the state of this node. A cluster member must then catch up and
    /// [`confirm`](Self::confirm) the result. A failure needs no confirmation.
    #[inline]
    pub async fn authenticate_unconfirmed(
        &self,
        authorization: Option<&Authorization<'_>>,
        from: IpAddr,
    ) -> Result<Authenticated, RequestError> {
        let authenticated = match authorization {
            Some(Authorization::Bearer(token)) => self.bearer_unconfirmed(token).await,
            Some(Authorization::Basic { user, password }) => {
                let user = Box::pin(self.verify_and_log_password(user, password, from)).await?;
                if self.has_sign_in_hook && user.is_self_registered && user.role == Role::User {
                    return Err(RequestError::new(
                        ErrorCode::InvalidCredentials,
                        "this account needs a token from `/v1/api/auth/login`",
                    ));
                }
                let method = AuthMethod::Password;
                Ok(Authenticated { user, method })
            }
            Some(Authorization::Malformed) => Err(RequestError::new(
                ErrorCode::InvalidCredentials,
                "the Authorization header must be `Bearer <token>` or `Basic <base64>`",
            )),
            None => Err(RequestError::new(
                ErrorCode::MissingAuthorization,
                "missing Authorization header: `Bearer <token>` or `Basic <base64>`",
            )),
        }?;
        self.count_request(&authenticated.user)?;
        Ok(authenticated)
    }

    /// Authenticates a Bearer token of any kind.
    #[inline]
    pub async fn authenticate_bearer(&self, token: &str) -> Result<Authenticated, RequestError> {
        let unconfirmed = self.bearer_unconfirmed(token).await?;
        self.count_request(&unconfirmed.user)?;
        if !self.is_clustered() {
            return Ok(unconfirmed);
        }
        self.catch_up(unconfirmed.age_max()).await?;
        self.confirm_bearer(token).await
    }

    /// Authenticates a user name and password.
    async fn authenticate_password(
        &self,
        name: &str,
        password: &str,
        from: IpAddr,
    ) -> Result<Authenticated, RequestError> {
        let (user, password) = (name.to_owned(), password.to_owned());
        self.authenticate(Some(Authorization::Basic { user, password }), from)
            .await
    }

    async fn bearer_unconfirmed(&self, token: &str) -> Result<Authenticated, RequestError> {
        let is_final = |failure: &RequestError| {
            failure.error.code != ErrorCode::InvalidCredentials || !self.is_clustered()
        };
        match self.check_bearer(token).await {
            // The token's session, key or account may not have reached this node yet.
            Err(failure) if !is_final(&failure) => {}
            checked => return checked,
        }
        Box::pin(self.catch_up(Duration::ZERO)).await?;
        self.check_bearer(token).await
    }

    /// Checks a Bearer token once. Only an OIDC token may have to wait, for its provider's keys or a sign-up.
    async fn check_bearer(&self, token: &str) -> Result<Authenticated, RequestError> {
        if self.is_oidc_token(token) {
            Box::pin(self.authenticate_oidc_token(token)).await
        } else {
            self.authenticate_local_token(token)
        }
    }

    /// Authenticates an access token or API key issued by this server.
    fn authenticate_local_token(&self, token: &str) -> Result<Authenticated, RequestError> {
        let now = Timestamp::now();
        if token.starts_with(ApiKey::PREFIX) {
            let verified_key = self.engine.users().verify_api_key(token, now);
            let (user, key) = verified_key.map_err(auth_failure)?;
            let method = AuthMethod::Key(Box::new(key));
            return Ok(Authenticated { user, method });
        }
        let verified = self.verify(token, now)?;
        if verified.claims.kind != TokenKind::Access {
            return Err(RequestError::new(
                ErrorCode::InvalidCredentials,
                "the token is not an access token",
            ));
        }
        let user = self.session_user(&verified.claims)?;
        let key_expiry = match &verified.claims.sponsor {
            Some(grantor) => self.check_grantor(&user.id, grantor, now)?,
            None => None,
        };
        if verified.seen_until.load(Ordering::Relaxed) <= now.0 {
            let until = now.plus_ms(LAST_SEEN_RESOLUTION_MS);
            verified.seen_until.store(until.0, Ordering::Relaxed);
            self.engine.users().record_activity(&user.id, now);
        }
        let method = AuthMethod::Token {
            verified,
            key_expiry,
        };
        Ok(Authenticated { user, method })
    }

    /// Returns the account for verified claims, unless the session was revoked or the account has changed.
    fn session_user(&self, claims: &Claims) -> Result<Arc<UserRecord>, RequestError> {
        if self.revoked_sessions.read().contains_key(claims.family()) {
            return Err(session_revoked());
        }
        self.unchanged_account(claims)
    }

    /// Returns the account for verified claims, unless the account has changed since the token was issued.
    fn unchanged_account(&self, claims: &Claims) -> Result<Arc<UserRecord>, RequestError> {
        let user = self
            .engine
            .users()
            .active(&claims.user)
            .map_err(auth_failure)?;
        user.filter(|user| user.version == claims.user_version)
            .ok_or_else(session_revoked)
    }

    /// Checks a token's signature and expiry. On a cache miss, also checks in the database that its session is not
    /// revoked.
    fn verify(&self, token: &str, now: Timestamp) -> Result<Arc<VerifiedToken>, RequestError> {
        if let Some(verified) = self.verified.get(token) {
            verified.claims.check_expiry(now)?;
            return Ok(verified);
        }
        let claims = self.tokens.verify(token)?;
        claims.check_expiry(now)?;
        self.check_family(&claims)?;
        let verified = Arc::new(VerifiedToken {
            claims,
            seen_until: AtomicI64::new(0),
            confirmed_with: RwLock::default(),
        });
        if verified.claims.kind == TokenKind::Access {
            self.verified
                .insert(Box::from(token), Arc::clone(&verified));
        }
        Ok(verified)
    }

    /// Rejects a token whose session is revoked or missing in the database.
    fn check_family(&self, claims: &Claims) -> Result<(), RequestError> {
        let family = system_records::REFRESH_FAMILIES
            .get(&self.engine.snapshot(), claims.family())
            .map_err(|error| auth_failure(error.into()))?;
        if family.is_some_and(|family| !family.revoked) {
            Ok(())
        } else {
            Err(session_revoked())
        }
    }

    /// Invalidates the session's cached access tokens immediately.
    fn mark_revoked(&self, family: &str) {
        let until = self.tokens.access_expiry(Timestamp::now());
        self.revoked_sessions
            .write()
            .insert(family.to_owned(), until);
    }

    /// Removes expired and unused tokens from the cache, and revoked sessions that no cached token can refer to. An unused token's
    /// account is evicted too, so that memory use follows the number of active users.
    pub fn evict_expired(&self, now: Timestamp) {
        let used_since = now.minus_ms(VERIFIED_IDLE_MS);
        {
            // A token issued before a restart may have a longer lifetime than this process's tokens, and so outlive its
            // entry in `revoked_sessions`. Evicting it from `verified` forces its next use to check the database.
            let revoked = self.revoked_sessions.read();
            self.verified.retain(|_, verified| {
                let claims = &verified.claims;
                let is_used = verified.seen_until.load(Ordering::Relaxed) > used_since.0;
                if !is_used {
                    self.engine.users().evict(&claims.user);
                }
                is_used
                    && claims.check_expiry(now).is_ok()
                    && !revoked.contains_key(claims.family())
            });
        }
        self.revoked_sessions
            .write()
            .retain(|_, until| *until >= now);
    }

    async fn verify_and_log_password(
        &self,
        name: &str,
        password: &str,
        from: IpAddr,
    ) -> Result<Arc<UserRecord>, RequestError> {
        let attempt = sign_in_log::SignInAttempt {
            name: Some(name),
            from,
            request_id: None,
            started: Instant::now(),
        };
        let verified = self.verify_password(name, password, from).await;
        self.log_sign_in(&attempt, verified.as_ref().err());
        verified
    }

    async fn verify_password(
        &self,
        name: &str,
        password: &str,
        from: IpAddr,
    ) -> Result<Arc<UserRecord>, RequestError> {
        let id = UserId::new(name)
            .ok_or_else(|| auth_failure(kalam_engine::Error::InvalidCredentials))?;
        let users = self.engine.users();
        let version = self.account_version(&id)?;
        let mut verified = users
            .verify_password(&id, password, from, Timestamp::now())
            .await;
        if matches!(verified, Err(kalam_engine::Error::InvalidCredentials)) && self.is_clustered() {
            // The account or its new password may not have reached this node yet.
            self.catch_up(Duration::ZERO).await?;
            if self.account_version(&id)? != version {
                verified = users
                    .verify_password(&id, password, from, Timestamp::now())
                    .await;
            }
        }
        verified.map_err(auth_failure)
    }
}

fn session_revoked() -> RequestError {
    RequestError::new(
        ErrorCode::InvalidCredentials,
        "the session is no longer valid: log in again",
    )
}

/// Converts an engine error for the client of an auth route. Internal errors are logged and their details withheld.
pub(crate) fn auth_failure(error: kalam_engine::Error) -> RequestError {
    let code = error.code();
    if matches!(code, ErrorCode::InternalError | ErrorCode::DataCorrupt) {
        tracing::error!(%error, "internal error during authentication");
        return RequestError::new(code, "internal error");
    }
    let failure = RequestError::new(code, error.to_string());
    let failure = match error.retry_after_s() {
        Some(seconds) => failure.with_retry_after(seconds),
        None => failure,
    };
    match error {
        kalam_engine::Error::AccountLocked { .. } => failure.with_auth_code("account_locked"),
        _ => failure,
    }
}
