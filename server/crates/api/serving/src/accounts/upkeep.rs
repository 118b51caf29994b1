//! The work outside requests: purging idle guests, and listing what strangers can reach. `mail_retries` sends the mail.

use std::sync::Arc;
use std::time::Duration;

use kalam_model::{Caller, Role, UserId};
use tokio::time::sleep;

use super::Accounts;
use crate::auth::auth_failure;
use crate::response::RequestError;

/// The first search for idle guests is early, because a server may be restarted more often than the interval.
const GUESTS_FIRST_S: u64 = 5 * 60;
const GUESTS_INTERVAL_S: u64 = 60 * 60;

const EVICTION_INTERVAL: Duration = Duration::from_secs(60);

impl Accounts {
    /// Does the background work. Must run for as long as the server does.
    pub async fn run(self: Arc<Self>) {
        let evict = async {
            loop {
                sleep(EVICTION_INTERVAL).await;
                self.limits.evict_idle();
            }
        };
        tokio::join!(self.send_queued_mail(), self.expire_guests(), evict);
    }

    /// Logs the shared tables and the routines that anyone can reach by creating an account.
    pub(super) fn log_open_objects(&self) {
        if !self.config.sign_up && !self.config.guests {
            return;
        }
        let stranger = Caller::new(
            UserId::new("stranger").expect("the name is valid"),
            Role::User,
        );
        let catalog = self.auth.engine.catalog();
        let (mut readable, mut writable) = (Vec::new(), Vec::new());
        for def in catalog.tables().map(|table| &table.def) {
            if def.has_one_scope() && def.policies.is_none() && stranger.can_see(def) {
                readable.push(def.id.to_string());
                writable.extend(stranger.may_write(def).map(|_| def.id.to_string()));
            }
        }
        let callable = catalog.routines().filter(|def| stranger.may_call(def));
        let callable = callable.map(|def| def.id.to_string()).collect();
        for (verb, names) in [("read", readable), ("write", writable), ("call", callable)] {
            if !names.is_empty() {
                tracing::warn!(
                    "anyone can create an account and {verb}: {}",
                    names.join(", ")
                );
            }
        }
    }

    async fn expire_guests(&self) {
        let mut pause_s = GUESTS_FIRST_S;
        loop {
            sleep(Duration::from_secs(pause_s.min(self.auth.guest_seconds))).await;
            pause_s = GUESTS_INTERVAL_S;
            if let Err(failure) = self.purge_idle_guests().await {
                tracing::warn!(
                    error = failure.error.message,
                    "purging idle guests failed and will be retried"
                );
            }
        }
    }

    async fn purge_idle_guests(&self) -> Result<(), RequestError> {
        let engine = Arc::clone(&self.auth.engine);
        if let Some(cluster) = engine.cluster()
            && cluster
                .leader()
                .is_none_or(|leader| leader.member != cluster.member())
        {
            return Ok(());
        }
        self.auth.catch_up(Duration::ZERO).await?;
        let idle_ms = self.auth.guest_seconds.saturating_mul(1_000);
        let idle = kalam_engine::run_blocking(move || engine.users().idle_guests(idle_ms)).await;
        for id in idle.map_err(auth_failure)? {
            let user = self.auth.engine.users().active(&id).map_err(auth_failure)?;
            let Some(guest) = user.filter(|user| user.is_guest()) else {
                continue;
            };
            // A guest that the procedure rejects is tried again in the next round.
            match self.run_hook(&self.config.on_delete, &guest).await {
                Ok(()) => self.purge("EXPIRE_GUEST", &id, None).await?,
                Err(_) => {
                    tracing::warn!(guest = %id, "an idle guest is kept because `accounts.on_delete` failed")
                }
            }
        }
        Ok(())
    }
}
