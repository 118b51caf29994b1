//! Carries outbox records between a user group and the main group (I21). The user group's leader does so in both directions.
//!
//! A relay is built from this node's replicas, which may be behind. That is harmless, because the receiver skips the
//! records that it has applied.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::member::PROTOCOL;
use kalam_model::{Command, RaftGroup};
use kalam_store::Outbox;

use super::ReplicaState;
use super::propose::RETRY_PAUSE;
use crate::environment::{Environment, sleep, timeout};
use crate::proposal::{Commands, Proposal, Sender};

/// How long a confirmation waits for a relay with records, before it gets a log entry of its own.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(1);

/// The time after which a relay that this node has appended, and not applied, is appended again.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(1);

impl<E: Environment> ReplicaState<E> {
    /// Relays this group's records and confirmations to `receiver`, until the future is dropped.
    pub(super) async fn relay_to(&self, receiver: &Arc<Self>) {
        loop {
            let known = receiver.outbox.get();
            let (received, confirmed) = (
                known.received_from(self.group),
                known.confirmed_by(self.group),
            );
            let has_records = |outbox: &Arc<Outbox>| outbox.end() > received;
            self.outbox
                .wait_until(|outbox| {
                    has_records(outbox) || outbox.received_from(receiver.group) > confirmed
                })
                .await;
            timeout::<E, _>(CONFIRMATION_DELAY, self.outbox.wait_until(has_records)).await;
            if let Err(error) = self.relay_once(receiver, received).await {
                tracing::debug!(from = self.group.0, to = receiver.group.0, %error, "a relay failed and will be retried");
                sleep::<E>(RETRY_PAUSE).await;
                continue;
            }
            let has_advanced = |outbox: &Arc<Outbox>| {
                (
                    outbox.received_from(self.group),
                    outbox.confirmed_by(self.group),
                ) != (received, confirmed)
            };
            timeout::<E, _>(APPLY_WAIT_MAX, receiver.outbox.wait_until(has_advanced)).await;
        }
    }

    async fn relay_once(&self, receiver: &Arc<Self>, received: u64) -> io::Result<()> {
        let (snapshot, from, to) = (self.store.snapshot(), self.group, receiver.group);
        let read = move || {
            Outbox::read(&snapshot, from)
                .and_then(|outbox| outbox.relay_to(&snapshot, to, received))
                .map_err(io::Error::other)
        };
        let relay = self.environment.run_blocking(read).await?;
        if to.is_main() {
            // The check follows the read, so that no relay during a pause has a record from after the start of the pause.
            let (until, now) = (receiver.relays_paused_until.get(), receiver.uptime());
            if until > now {
                let replaced = receiver.relays_paused_until.wait_until(|new| *new != until);
                timeout::<E, _>(until - now, replaced).await;
            }
            return receiver
                .propose(Command::Relay(relay))
                .await
                .map(drop)
                .map_err(io::Error::other);
        }
        let sender = Sender::Relay {
            end: relay.first + relay.records.len() as u64,
        };
        let commands = Commands::join(&[Command::Relay(relay).encode()]);
        receiver.renew_lease().await;
        let proposal = Proposal {
            at: receiver.time_of_entry(None, &commands),
            sender,
            commands,
            protocol: Some(PROTOCOL),
        };
        receiver
            .raft
            .write(proposal)
            .await
            .map_err(io::Error::other)
    }

    /// Waits until this node's replica of `receiver` has applied the records that this group's outbox has now. Returns false
    /// if that takes longer than `wait_max`. Any thread may call it.
    pub(super) async fn wait_until_relayed(
        &self,
        receiver: &Arc<Self>,
        wait_max: Duration,
    ) -> bool {
        receiver
            .wait_until_received(self.group, self.outbox.get().end(), wait_max)
            .await
    }

    /// Waits until this replica has applied `end` records of another group. Returns false if that takes longer than `wait_max`.
    pub(super) async fn wait_until_received(
        self: &Arc<Self>,
        from: RaftGroup,
        end: u64,
        wait_max: Duration,
    ) -> bool {
        let has_all = move |outbox: &Arc<Outbox>| outbox.received_from(from) >= end;
        let wait = move |state: Arc<Self>| async move {
            Ok(timeout::<E, _>(wait_max, state.outbox.wait_until(has_all)).await)
        };
        has_all(&self.outbox.get()) || matches!(self.run(wait).await, Ok(Some(_)))
    }
}
