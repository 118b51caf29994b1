//! OIDC authentication. A provider's token is accepted as a Bearer token, like the server's own.
//!
//! ```text
//! token ── iss ──> Provider ── KeyCache ──> signature ──> aud, nbf, exp ──> issuer + sub ──> account
//! ```
//!
//! A token can only select one of the configured providers. URLs and keys are never taken from a token. The server does
//! not redirect to a provider's login page; the application does that.

mod fetch_keys;
mod jwks;
mod key_cache;
mod rejection_log;
mod token;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join_all;
use kalam_engine::{Credential, Engine, NewUser};
use kalam_link_core::ErrorCode;
use kalam_model::{AuditRecord, Role, Timestamp, UserId, UserRecord};
use quick_cache::sync::Cache;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::rate_limit::RateLimit;
use super::{Auth, AuthMethod, Authenticated, Session, VERIFIED_MIN, auth_failure};
use crate::config::{OidcConfig, ProviderSetting};
use crate::response::RequestError;
use key_cache::{KeyCache, KeySetVersion};
use rejection_log::{RejectionLog, quoted};
use token::{Claims, SignedToken};

/// The configured OIDC providers, with a cache of verified tokens.
pub struct Providers {
    all: Vec<Provider>,
    /// Verified tokens, keyed by SHA-256 because tokens can be long.
    verified: Cache<[u8; 32], Arc<VerifiedOidcToken>>,
    rejections: RejectionLog,
}

/// One provider's configuration and cached signing keys.
struct Provider {
    setting: ProviderSetting,
    keys: KeyCache,
}

/// An OIDC token whose signature and audience have been verified.
struct VerifiedOidcToken {
    /// The provider's index in `Providers::all`.
    provider: usize,
    /// The version of the key set that verified the token. The token is verified again after the next fetch.
    key_set_version: KeySetVersion,
    claims: Claims,
    /// Whether `accounts.on_sign_in` has accepted the token's user. A provider's token has no other moment of sign-in.
    is_admitted: AtomicBool,
}

impl Providers {
    /// Creates the providers without fetching their keys. [`refresh_keys`](Self::refresh_keys) fetches them.
    pub fn new(config: &OidcConfig) -> reqwest::Result<Self> {
        let provider = |setting: &ProviderSetting| {
            Ok(Provider {
                keys: KeyCache::new(setting, config)?,
                setting: setting.clone(),
            })
        };
        let all = config.providers.iter().map(provider);
        Ok(Self {
            all: all.collect::<reqwest::Result<_>>()?,
            verified: Cache::new(VERIFIED_MIN),
            rejections: RejectionLog::new(),
        })
    }

    pub(super) fn set_cache_capacity(&self, tokens: usize) {
        self.verified.set_capacity(tokens as u64);
    }

    /// Keeps the keys of all providers up to date. Must run for as long as tokens are verified.
    pub(crate) async fn refresh_keys(&self) {
        join_all(
            self.all
                .iter()
                .map(|provider| provider.keys.refresh_forever()),
        )
        .await;
    }

    /// Verifies a token's issuer, signature and audience. May wait for the provider's keys to be fetched.
    async fn verify(&self, token: &str) -> Result<Arc<VerifiedOidcToken>, RequestError> {
        let digest: [u8; 32] = Sha256::digest(token.as_bytes()).into();
        if let Some(known) = self.verified.get(&digest)
            && self.all[known.provider].keys.version() == known.key_set_version
        {
            return Ok(known);
        }
        let (signed, claims) = SignedToken::read(token)?;
        let issuer = claims.issuer.as_str();
        let mut providers = self.all.iter();
        let Some(index) = providers.position(|provider| provider.setting.has_issuer(issuer)) else {
            let reason = format!(
                "the token's issuer is not in `oidc.providers`: {}",
                quoted(issuer)
            );
            return Err(self.rejections.reject(issuer, &reason));
        };
        let provider = &self.all[index];
        let key_set_version = provider.keys.verify(&signed).await?;
        claims
            .check_audience(&provider.setting)
            .map_err(|reason| self.rejections.reject(issuer, &reason))?;
        let verified = Arc::new(VerifiedOidcToken {
            provider: index,
            key_set_version,
            claims,
            is_admitted: AtomicBool::new(false),
        });
        self.verified.insert(digest, Arc::clone(&verified));
        Ok(verified)
    }
}

impl Auth {
    /// Returns whether the token must be verified as an OIDC token.
    pub fn is_oidc_token(&self, token: &str) -> bool {
        !self.verified.contains_key(token) && token::is_asymmetric(token)
    }

    /// Starts a session for the account that an OIDC token identifies. The session outlives the token.
    pub async fn exchange(
        &self,
        token: &str,
        rate: Option<&RateLimit>,
    ) -> Result<Session, RequestError> {
        // An access token or an API key must not be able to extend its own lifetime.
        if !self.is_oidc_token(token) {
            return Err(invalid_credentials("only an OIDC token can be exchanged"));
        }
        let verified = self.providers.verify(token).await?;
        if !self.providers.all[verified.provider].setting.allow_exchange {
            return Err(RequestError::new(
                ErrorCode::PermissionDenied,
                "permission denied: set `allow_exchange` for this provider in `oidc.providers`",
            ));
        }
        let Authenticated { user, .. } = self.authenticate_bearer(token).await?;
        if let Some(rate) = rate {
            rate.check(&user.id, 1)?;
        }
        let mut session = self.start_session(user).await?;
        let mut claims = self.tokens.verify(&session.access.token)?;
        claims.auth_time = verified.claims.auth_time();
        session.access = self.tokens.sign(&claims)?;
        Ok(session)
    }

    pub(super) async fn authenticate_oidc_token(
        &self,
        token: &str,
    ) -> Result<Authenticated, RequestError> {
        let verified = self.providers.verify(token).await?;
        let (claims, now) = (&verified.claims, Timestamp::now());
        claims.check_time(now)?;
        let setting = &self.providers.all[verified.provider].setting;
        let user = match self.find_user_by_subject(setting, claims)? {
            Some(user) => user,
            None => self.sign_up(setting, claims).await?,
        };
        if user.deleted_at.is_some() {
            return Err(no_account());
        }
        let changed_at = user.authentication.link().and_then(|link| link.changed_at);
        if changed_at.is_some_and(|at| claims.is_older_than(at)) {
            return Err(invalid_credentials(
                "the account has changed since the token was issued: get a new one from the provider",
            ));
        }
        if !verified.is_admitted.load(Ordering::Relaxed) && self.has_sign_in_hook {
            let running = (self.sign_in_hook.get()).and_then(|hook| hook(Arc::clone(&user)));
            let running = running.ok_or_else(|| {
                RequestError::new(ErrorCode::ShuttingDown, "the server is shutting down")
            })?;
            running.await?;
            verified.is_admitted.store(true, Ordering::Relaxed);
        }
        self.engine.users().record_activity(&user.id, now);
        let expires_at = claims.expires_at();
        Ok(Authenticated {
            user,
            method: AuthMethod::Provider {
                expires_at,
                auth_time: claims.auth_time(),
            },
        })
    }

    /// Finds the account of the token's subject. Tries the issuer and its aliases in their configured order, so that
    /// the result does not depend on which of them the token uses.
    fn find_user_by_subject(
        &self,
        setting: &ProviderSetting,
        claims: &Claims,
    ) -> Result<Option<Arc<UserRecord>>, RequestError> {
        let users = self.engine.users();
        let found = setting
            .issuers()
            .find_map(|issuer| users.find_by_subject(issuer, &claims.subject).transpose());
        found.transpose().map_err(auth_failure)
    }

    /// Creates an account for a subject that has none, if the provider has a `sign_up_prefix`.
    async fn sign_up(
        &self,
        setting: &ProviderSetting,
        claims: &Claims,
    ) -> Result<Arc<UserRecord>, RequestError> {
        let prefix = setting.sign_up_prefix.as_ref().ok_or_else(no_account)?;
        let id = UserId::new(format!("{prefix}{}", claims.subject)).ok_or_else(|| {
            invalid_credentials("the token's subject cannot be used in a user name")
        })?;
        let identity = json!({"issuer": setting.issuer, "subject": claims.subject});
        let user = NewUser {
            id,
            role: Role::User,
            email: None,
            credential: Credential::OAuth(Some(identity.to_string())),
        };
        match create(&self.engine, user, &setting.issuer).await {
            // Either a concurrent request created this user first, or the name belongs to another account.
            Err(error) if error.code() == ErrorCode::AlreadyExists => {
                let user = self.find_user_by_subject(setting, claims)?;
                user.ok_or_else(|| {
                    invalid_credentials("the user name for the new account is already taken")
                })
            }
            other => other.map_err(auth_failure),
        }
    }
}

async fn create(
    engine: &Engine,
    user: NewUser,
    issuer: &str,
) -> Result<Arc<UserRecord>, kalam_engine::Error> {
    let at = Timestamp::now();
    let record = AuditRecord {
        at,
        actor: user.id.clone(),
        as_user: None,
        action: "SIGN_UP".to_owned(),
        target: user.id.to_string(),
        result: "success".to_owned(),
        details: Some(issuer.to_owned()),
        request_id: None,
        address: None,
    };
    kalam_engine::audited(record, engine.users().create(user, at)).await
}

fn no_account() -> RequestError {
    invalid_credentials("no account matches the token's issuer and subject")
}

fn invalid_credentials(message: &str) -> RequestError {
    RequestError::new(ErrorCode::InvalidCredentials, message)
}
