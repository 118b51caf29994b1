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

use super::fetch::{FetchError, Source};
use super::jwks::Key;
use super::token::Signed;
use crate::config::{OidcConfig, ProviderSetting};
use crate::http::Failure;

/// How long cached keys stay valid while fetches fail. After that, the provider may have revoked them unnoticed.
const OUTAGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The number of completed fetches, successful or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Edition(u64);

/// The phase of the refresh task; see the module's diagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Fetching,
    Resting,
    Ready,
}

/// The cached keys and the progress of the refresh task.
#[derive(Clone)]
struct State {
    phase: Phase,
    edition: Edition,
    keys: Arc<[Key]>,
    /// The start of the current run of failed fetches, if the last fetch failed.
    failing_since: Option<Instant>,
}

impl State {
    fn verifies(&self, signed: &Signed<'_>) -> bool {
        self.keys.iter().any(|key| key.verifies(signed))
    }
}

/// The cached signing keys of one provider.
pub(super) struct Keys {
    source: Source,
    state: watch::Sender<State>,
    rest: Duration,
    life: Duration,
}

impl Keys {
    pub(super) fn new(
        setting: &ProviderSetting,
        config: &OidcConfig,
    ) -> reqwest_of_object_store::Result<Self> {
        Ok(Self {
            source: Source::new(setting, Duration::from_millis(config.timeout_ms))?,
            state: watch::Sender::new(State {
                phase: Phase::Fetching,
                edition: Edition(0),
                keys: Arc::default(),
                failing_since: None,
            }),
            rest: Duration::from_millis(config.refetch_ms),
            life: Duration::from_secs(config.keys_seconds),
        })
    }

    pub(super) fn edition(&self) -> Edition {
        self.state.borrow().edition
    }

    /// Succeeds if one of the provider's keys signed the token. If no cached key did, waits for one fetch, except
    /// during the cooldown.
    pub(super) async fn verify(&self, signed: &Signed<'_>) -> Result<Edition, Failure> {
        let known = self.state.borrow().clone();
        if known.verifies(signed) {
            return Ok(known.edition);
        }
        let newest = self.after(known.edition).await;
        if newest.edition != known.edition && newest.verifies(signed) {
            return Ok(newest.edition);
        }
        Err(match newest.failing_since {
            Some(_) => Failure::new(
                ErrorCode::StorageUnavailable,
                "the keys of the token's issuer currently cannot be fetched",
            )
            .with_word("provider_unavailable")
            .with_retry_after(self.rest.as_secs().max(1)),
            None => Failure::new(
                ErrorCode::InvalidSignature,
                "the token was not signed by a key of its issuer",
            ),
        })
    }

    /// Triggers a fetch and returns the first state newer than `known`. During the cooldown, returns the current state.
    async fn after(&self, known: Edition) -> State {
        self.state.send_if_modified(|state| {
            let begins = state.phase == Phase::Ready && state.edition == known;
            if begins {
                state.phase = Phase::Fetching;
            }
            begins
        });
        let mut states = self.state.subscribe();
        let newest =
            states.wait_for(|state| state.edition != known || state.phase == Phase::Resting);
        newest.await.expect("`self` owns the sender").clone()
    }

    /// Runs the refresh loop. Never returns.
    pub(super) async fn keep(&self) {
        let mut states = self.state.subscribe();
        loop {
            let fetched = self.source.fetch().await;
            let has_failed = fetched.is_err();
            self.state.send_modify(|state| self.take(fetched, state));
            sleep(self.rest).await;
            if !has_failed {
                self.state.send_modify(|state| state.phase = Phase::Ready);
                let asked = states.wait_for(|state| state.phase == Phase::Fetching);
                // Fetch again when a request triggers it or when the refresh interval has passed.
                drop(timeout(self.life.saturating_sub(self.rest), asked).await);
            }
            self.state
                .send_modify(|state| state.phase = Phase::Fetching);
        }
    }

    /// Stores the result of a fetch. Logs the start and end of an outage rather than every failed attempt.
    fn take(&self, fetched: Result<Vec<Key>, FetchError>, state: &mut State) {
        let issuer = self.source.setting.issuer.as_str();
        state.phase = Phase::Resting;
        state.edition.0 += 1;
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
