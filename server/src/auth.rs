//! Who sends a request: passwords, tokens, API keys and tokens of OIDC providers to a [`Caller`].
//!
//! Accounts, password hashes, lockout and refresh families are the engine's; signatures and what a token says are here.
//! Every check of a token looks at the account again (in memory), so a changed password or role, a dropped account and
//! a logout take effect at once.

mod connection_auth;
pub(crate) mod credentials;
pub(crate) mod jwt;
mod login;
pub(crate) mod oidc;
pub(crate) mod rate_limit;
mod user_tokens;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use kalam_engine::{Engine, SEEN_STEP_MS};
use kalam_link_core::ErrorCode;
use kalam_model::{ApiKey, Caller, Timestamp, UserId, UserRecord};
use kalam_store::meta;
use parking_lot::RwLock;
use quick_cache::sync::Cache;

use crate::http::Failure;
use credentials::Authorization;
use jwt::{Claims, TokenKind, Tokens};
use oidc::Providers;

pub(crate) use connection_auth::Proof;
pub(crate) use login::Session;
pub(crate) use user_tokens::{Asked, Sponsor};

/// Tokens whose signature was checked and that need no second check. About 400 bytes each.
const VERIFIED_MAX: usize = 10_000;

/// A token whose signature was checked.
struct Verified {
    claims: Claims,
    /// Microseconds since 1970 until which its account counts as seen.
    seen_until: AtomicI64,
}

/// An account that somebody has proved to be.
pub(crate) struct Access {
    pub user: Arc<UserRecord>,
    means: Means,
}

/// What it was proved by.
enum Means {
    Password,
    /// An access token of this server.
    Token {
        verified: Arc<Verified>,
        /// Of the API key that asked for it.
        key_expiry: Option<Timestamp>,
    },
    Key(Box<ApiKey>),
    /// A token of an OIDC provider.
    Provider {
        expires_at: Timestamp,
    },
}

impl Access {
    fn caller(&self) -> Caller {
        Caller::new(self.user.id.clone(), self.user.role)
    }

    /// When the API key expires that it rests on.
    fn key_expiry(&self) -> Option<Timestamp> {
        match &self.means {
            Means::Token { key_expiry, .. } => *key_expiry,
            Means::Key(key) => key.expires_at,
            Means::Password | Means::Provider { .. } => None,
        }
    }
}

/// Accounts, tokens and sessions, as requests meet them.
pub(crate) struct Auth {
    engine: Arc<Engine>,
    tokens: Tokens,
    providers: Providers,
    verified: Cache<Box<str>, Arc<Verified>>,
    /// Sessions that ended while access tokens of theirs may be in `verified`, and when the last of these expires.
    /// What is older than this process is found in the database, because its tokens are verified anew.
    ended: RwLock<HashMap<String, Timestamp>>,
}

impl Auth {
    pub(crate) fn new(engine: Arc<Engine>, tokens: Tokens, providers: Providers) -> Self {
        Self {
            engine,
            tokens,
            providers,
            verified: Cache::new(VERIFIED_MAX),
            ended: RwLock::new(HashMap::new()),
        }
    }

    /// Must run while the server does.
    pub(crate) async fn keep_provider_keys(self: Arc<Self>) {
        self.providers.keep_keys().await;
    }

    /// The caller of a statement that comes `from` an address.
    pub(crate) async fn caller(
        &self,
        authorization: Option<Authorization<'_>>,
        from: IpAddr,
    ) -> Result<Caller, Failure> {
        Ok(self.access(authorization, from).await?.caller())
    }

    /// Who sends a request `from` an address: by a Bearer token, or by user name and password.
    pub(crate) async fn access(
        &self,
        authorization: Option<Authorization<'_>>,
        from: IpAddr,
    ) -> Result<Access, Failure> {
        match authorization {
            Some(Authorization::Bearer(token)) => self.access_of_bearer(token).await,
            Some(Authorization::Basic { user, password }) => Ok(Access {
                user: Box::pin(self.user_of_password(&user, &password, from)).await?,
                means: Means::Password,
            }),
            Some(Authorization::Malformed) => Err(Failure::new(
                ErrorCode::InvalidCredentials,
                "the Authorization header is neither `Bearer <token>` nor `Basic <base64>`",
            )),
            None => Err(Failure::new(
                ErrorCode::MissingAuthorization,
                "missing Authorization header: `Bearer <token>` or `Basic <base64>`",
            )),
        }
    }

    /// What a Bearer token of any kind stands for. Only that of a provider may have to wait.
    pub(crate) async fn access_of_bearer(&self, token: &str) -> Result<Access, Failure> {
        if self.is_of_provider(token) {
            Box::pin(self.access_of_provider(token)).await
        } else {
            self.access_of_own(token)
        }
    }

    /// What an access token or an API key of this server stands for.
    fn access_of_own(&self, token: &str) -> Result<Access, Failure> {
        let now = Timestamp::now();
        if token.starts_with(ApiKey::PREFIX) {
            let proved = self.engine.users().verify_api_key(token, now);
            let (user, key) = proved.map_err(failure_of)?;
            let means = Means::Key(Box::new(key));
            return Ok(Access { user, means });
        }
        let verified = self.verify(token, now)?;
        if verified.claims.kind != TokenKind::Access {
            return Err(Failure::new(
                ErrorCode::InvalidCredentials,
                "this is not an access token",
            ));
        }
        let user = self.user_of(&verified.claims)?;
        let key_expiry = match &verified.claims.sponsor {
            Some(sponsor) => self.check_sponsor(sponsor, now)?,
            None => None,
        };
        if verified.seen_until.load(Ordering::Relaxed) <= now.0 {
            let until = now.plus_ms(SEEN_STEP_MS);
            verified.seen_until.store(until.0, Ordering::Relaxed);
            self.engine.users().saw(&user.id, now);
        }
        let means = Means::Token {
            verified,
            key_expiry,
        };
        Ok(Access { user, means })
    }

    /// The account behind claims that are genuine, if they still hold.
    fn user_of(&self, claims: &Claims) -> Result<Arc<UserRecord>, Failure> {
        if self.ended.read().contains_key(claims.family()) {
            return Err(session_ended());
        }
        self.account_of(claims)
    }

    /// The account behind claims that are genuine, if it is still the one that they were made for.
    fn account_of(&self, claims: &Claims) -> Result<Arc<UserRecord>, Failure> {
        let user = self
            .engine
            .users()
            .active(&claims.user)
            .map_err(failure_of)?;
        user.filter(|user| user.version == claims.user_version)
            .ok_or_else(session_ended)
    }

    /// A token that is genuine, in time, and of a session that was not ended before this process began.
    fn verify(&self, token: &str, now: Timestamp) -> Result<Arc<Verified>, Failure> {
        if let Some(verified) = self.verified.get(token) {
            verified.claims.check_time(now)?;
            return Ok(verified);
        }
        let claims = self.tokens.verify(token)?;
        claims.check_time(now)?;
        self.check_family(&claims)?;
        let verified = Arc::new(Verified {
            claims,
            seen_until: AtomicI64::new(0),
        });
        if verified.claims.kind == TokenKind::Access {
            self.verified
                .insert(Box::from(token), Arc::clone(&verified));
        }
        Ok(verified)
    }

    /// Refuses tokens of a session that has ended in the database.
    fn check_family(&self, claims: &Claims) -> Result<(), Failure> {
        let family = meta::REFRESH_FAMILIES
            .get(&self.engine.snapshot(), claims.family())
            .map_err(|error| failure_of(error.into()))?;
        if family.is_some_and(|family| !family.revoked) {
            Ok(())
        } else {
            Err(session_ended())
        }
    }

    /// Access tokens of the session are void from now on.
    fn end(&self, family: &str) {
        let until = self.tokens.access_expiry(Timestamp::now());
        self.ended.write().insert(family.to_owned(), until);
    }

    /// Forgets what no token can refer to any more.
    pub(crate) fn tidy(&self) {
        let now = Timestamp::now();
        {
            // Tokens from before a restart may last longer than those of this process, and so than what is known here
            // about the end of their session: without `verified`, the database is asked.
            let ended = self.ended.read();
            self.verified.retain(|_, verified| {
                let claims = &verified.claims;
                claims.check_time(now).is_ok() && !ended.contains_key(claims.family())
            });
        }
        self.ended.write().retain(|_, until| *until >= now);
    }

    async fn user_of_password(
        &self,
        name: &str,
        password: &str,
        from: IpAddr,
    ) -> Result<Arc<UserRecord>, Failure> {
        let id =
            UserId::new(name).ok_or_else(|| failure_of(kalam_engine::Error::InvalidCredentials))?;
        self.engine
            .users()
            .verify_password(&id, password, from, Timestamp::now())
            .await
            .map_err(failure_of)
    }
}

fn session_ended() -> Failure {
    Failure::new(
        ErrorCode::InvalidCredentials,
        "the session has ended: log in again",
    )
}

/// An error of the engine as the client of an auth route gets it.
pub(crate) fn failure_of(error: kalam_engine::Error) -> Failure {
    let code = error.code();
    if matches!(code, ErrorCode::InternalError | ErrorCode::DataCorrupt) {
        tracing::error!(%error, "authentication failed inside the server");
        return Failure::new(code, "internal error");
    }
    let failure = Failure::new(code, error.to_string());
    let failure = match error.retry_after_s() {
        Some(seconds) => failure.with_retry_after(seconds),
        None => failure,
    };
    match error {
        kalam_engine::Error::AccountLocked { .. } => failure.with_word("account_locked"),
        _ => failure,
    }
}
