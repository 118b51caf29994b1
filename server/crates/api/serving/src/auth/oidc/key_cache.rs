//! Caches one provider's signing keys, which a single background task refreshes.
//!
//! ```text
//! Fetching ──> Cooldown ── refetch_ms ──> Ready ── keys_seconds, or a token that no key verifies ──> Fetching
//!                 └────── refetch_ms, after a failure ──> Fetching
//! ```
//!
//! Requests never fetch keys themselves, so the provider is contacted at most once per cooldown, however many requests
//! arrive. A request whose key is cached never waits.

use std::sync::Arc;
use std::time::Duration;

use kalam_link_core::ErrorCode;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::fetch_keys::{FetchError, KeyFetcher};
use super::jwks::Key;
use super::token::SignedToken;
use crate::config::{OidcConfig, ProviderSetting};
use crate::response::RequestError;

/// How long cached keys stay valid while fetches fail. After that, the provider may have revoked them unnoticed.
const OUTAGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The number of completed fetches, successful or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeySetVersion(u64);

/// The phase of the refresh task; see the module's diagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Fetching,
    Cooldown,
    Ready,
}

/// The cached keys and the progress of the refresh task.
#[derive(Clone)]
struct State {
    phase: Phase,
    version: KeySetVersion,
    keys: Arc<[Key]>,
    /// The start of the current run of failed fetches, if the last fetch failed.
    failing_since: Option<Instant>,
}

impl State {
    fn verifies(&self, signed: &SignedToken<'_>) -> bool {
        self.keys.iter().any(|key| key.verifies(signed))
    }
}

/// The cached signing keys of one provider.
pub(super) struct KeyCache {
    fetcher: KeyFetcher,
    state: watch::Sender<State>,
    cooldown: Duration,
    refresh_interval: Duration,
}

impl KeyCache {
    pub(super) fn new(setting: &ProviderSetting, config: &OidcConfig) -> reqwest::Result<Self> {
        Ok(Self {
            fetcher: KeyFetcher::new(setting, Duration::from_millis(config.timeout_ms))?,
            state: watch::Sender::new(State {
                phase: Phase::Fetching,
                version: KeySetVersion(0),
                keys: Arc::default(),
                failing_since: None,
            }),
            cooldown: Duration::from_millis(config.refetch_ms),
            refresh_interval: Duration::from_secs(config.keys_seconds),
        })
    }

    pub(super) fn version(&self) -> KeySetVersion {
        self.state.borrow().version
    }

    /// Succeeds if one of the provider's keys signed the token. If no cached key did, waits for one fetch, except
    /// during the cooldown.
    pub(super) async fn verify(
        &self,
        signed: &SignedToken<'_>,
    ) -> Result<KeySetVersion, RequestError> {
        let known = self.state.borrow().clone();
        if known.verifies(signed) {
            return Ok(known.version);
        }
        let newest = self.wait_for_newer(known.version).await;
        if newest.version != known.version && newest.verifies(signed) {
            return Ok(newest.version);
        }
        Err(match newest.failing_since {
            Some(_) => RequestError::new(
                ErrorCode::StorageUnavailable,
                "the keys of the token's issuer currently cannot be fetched",
            )
            .with_auth_code("provider_unavailable")
            .with_retry_after(self.cooldown.as_secs().max(1)),
            None => RequestError::new(
                ErrorCode::InvalidSignature,
                "the token was not signed by a key of its issuer",
            ),
        })
    }

    /// Triggers a fetch and returns the first state newer than `known`. During the cooldown, returns the current state.
    async fn wait_for_newer(&self, known: KeySetVersion) -> State {
        self.state.send_if_modified(|state| {
            let begins = state.phase == Phase::Ready && state.version == known;
            if begins {
                state.phase = Phase::Fetching;
            }
            begins
        });
        let mut states = self.state.subscribe();
        let newest =
            states.wait_for(|state| state.version != known || state.phase == Phase::Cooldown);
        newest.await.expect("`self` owns the sender").clone()
    }

    /// Runs the refresh loop. Never returns.
    pub(super) async fn refresh_forever(&self) {
        let mut states = self.state.subscribe();
        loop {
            let fetched = self.fetcher.fetch().await;
            let has_failed = fetched.is_err();
            self.state
                .send_modify(|state| self.record_fetch(fetched, state));
            sleep(self.cooldown).await;
            if !has_failed {
                self.state.send_modify(|state| state.phase = Phase::Ready);
                let triggered = states.wait_for(|state| state.phase == Phase::Fetching);
                // Fetch again when a request triggers it or when the refresh interval has passed.
                drop(
                    timeout(
                        self.refresh_interval.saturating_sub(self.cooldown),
                        triggered,
                    )
                    .await,
                );
            }
            self.state
                .send_modify(|state| state.phase = Phase::Fetching);
        }
    }

    /// Stores the result of a fetch. Logs the start and end of an outage rather than every failed attempt.
    fn record_fetch(&self, fetched: Result<Vec<Key>, FetchError>, state: &mut State) {
        let issuer = self.fetcher.setting.issuer.as_str();
        state.phase = Phase::Cooldown;
        state.version.0 += 1;
        match (fetched, state.failing_since) {
            (Ok(keys), failing_since) => {
                if keys.is_empty() {
                    tracing::warn!(issuer, "an OIDC provider has no usable key");
                } else if failing_since.is_some() {
                    tracing::info!(issuer, "fetching the keys of an OIDC provider works again");
                }
                state.keys = keys.into();
                state.failing_since = None;
            }
            (Err(error), None) => {
                let error: &dyn std::error::Error = &error;
                tracing::warn!(
                    issuer,
                    error,
                    "failed to fetch the keys of an OIDC provider"
                );
                state.failing_since = Some(Instant::now());
            }
            (Err(_), Some(since)) if since.elapsed() >= OUTAGE_MAX => state.keys = Arc::default(),
            (Err(_), Some(_)) => {}
        }
    }
}
