//! The keys of one provider, kept fresh by one task.
//!
//! ```text
//! Fetching ──> Resting ── refetch_ms ──> Ready ── keys_seconds, or a token that no key verifies ──> Fetching
//!                 └────── refetch_ms, after a failure ──> Fetching
//! ```
//!
//! Requests never fetch, so no number of them asks the provider more often than once a rest. Those whose key is known
//! never wait.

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

/// How long keys hold while they cannot be fetched anew. After that the provider may have withdrawn them unheard.
const OUTAGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Counts the fetches that have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Edition(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Fetching,
    Resting,
    Ready,
}

#[derive(Clone)]
struct State {
    phase: Phase,
    edition: Edition,
    keys: Arc<[Key]>,
    /// The first of the failures with which the fetches end.
    failing_since: Option<Instant>,
}

impl State {
    fn verifies(&self, signed: &Signed<'_>) -> bool {
        self.keys.iter().any(|key| key.verifies(signed))
    }
}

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

    /// Succeeds if a key of the provider signed it. If none at hand did, waits for one fetch, unless it is too early for
    /// that.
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
                "the keys of the token's issuer cannot be fetched at present",
            )
            .with_word("provider_unavailable")
            .with_retry_after(self.rest.as_secs().max(1)),
            None => Failure::new(
                ErrorCode::InvalidSignature,
                "the token was not signed by a key of its issuer",
            ),
        })
    }

    /// The state after a fetch that is newer than `known`, or as it is during a rest.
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
        newest.await.expect("the sender is here").clone()
    }

    /// Never ends.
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
                // Asked or not, it is time.
                drop(timeout(self.life.saturating_sub(self.rest), asked).await);
            }
            self.state
                .send_modify(|state| state.phase = Phase::Fetching);
        }
    }

    /// Logs what changes, not every try.
    fn take(&self, fetched: Result<Vec<Key>, FetchError>, state: &mut State) {
        let issuer = self.source.setting.issuer.as_str();
        state.phase = Phase::Resting;
        state.edition.0 += 1;
        match (fetched, state.failing_since) {
            (Ok(keys), failing_since) => {
                if keys.is_empty() {
                    tracing::warn!(issuer, "an OIDC provider has no key that can be used");
                } else if failing_since.is_some() {
                    tracing::info!(issuer, "the keys of an OIDC provider were fetched again");
                }
                state.keys = keys.into();
                state.failing_since = None;
            }
            (Err(error), None) => {
                let error: &dyn std::error::Error = &error;
                tracing::warn!(
                    issuer,
                    error,
                    "the keys of an OIDC provider cannot be fetched"
                );
                state.failing_since = Some(Instant::now());
            }
            (Err(_), Some(since)) if since.elapsed() >= OUTAGE_MAX => state.keys = Arc::default(),
            (Err(_), Some(_)) => {}
        }
    }
}
