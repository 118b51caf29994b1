//! Linearizable reads on any node, with Raft's ReadIndex protocol.
//!
//! The leader confirms with a majority that it still leads, and returns its commit index. The node then waits until it
//! has applied that index. Readers share a request only if it is sent after they arrived.

use std::sync::Arc;
use std::time::Duration;

use kalam_state::Error;
use kalam_state::cluster::Leader;
use openraft::ReadPolicy;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::ReplicaState;
use super::propose::RETRY_PAUSE;
use crate::environment::{Environment, sleep, timeout};
use crate::send_queue::LEADER_WAIT_MAX;
use crate::transport::messages::Request;

/// The readers that wait for a read index. Times are measured from the start of the node.
#[derive(Default)]
pub(super) struct Reads {
    state: Mutex<ReadState>,
    wanted: Notify,
}

#[derive(Default)]
struct ReadState {
    /// The time at which the newest read index that this node has applied was requested.
    confirmed: Option<Duration>,
    /// The time from which the age counts until there is a read index.
    first_wanted: Option<Duration>,
    /// Whether a new read index was requested because the confirmed one is getting old.
    is_refreshing: bool,
    waiting: Vec<WaitingRead>,
    is_closed: bool,
}

struct WaitingRead {
    deadline: Duration,
    reply: oneshot::Sender<Result<(), Error>>,
}

impl Reads {
    pub fn close(&self) {
        *self.state.lock() = ReadState {
            is_closed: true,
            ..ReadState::default()
        };
    }
}

impl<E: Environment> ReplicaState<E> {
    /// Returns the age of the newest read index if it is below `age_max`. Halfway there it requests a new one, so that
    /// a steady stream of callers never waits.
    pub(super) fn confirmed_age(&self, age_max: Duration) -> Option<Duration> {
        let mut state = self.reads.state.lock();
        let age = self
            .uptime()
            .checked_sub(state.confirmed?)
            .filter(|age| *age < age_max)?;
        if age > age_max / 2 && !std::mem::replace(&mut state.is_refreshing, true) {
            self.reads.wanted.notify_one();
        }
        Some(age)
    }

    /// Records that this replica has everything that was committed before `time`, if that is known. Requests a read index if
    /// the newest one is older than `age_max`, and returns its age.
    pub(super) fn refresh_read_index(&self, time: Option<Duration>, age_max: Duration) -> Duration {
        let mut state = self.reads.state.lock();
        state.confirmed = state.confirmed.max(time);
        let now = self.uptime();
        let age = now.saturating_sub(
            state
                .confirmed
                .unwrap_or(*state.first_wanted.get_or_insert(now)),
        );
        if age > age_max && !std::mem::replace(&mut state.is_refreshing, true) {
            self.reads.wanted.notify_one();
        }
        age
    }

    pub async fn catch_up(&self, age_max: Duration) -> Result<Duration, Error> {
        if let Some(age) = self.confirmed_age(age_max) {
            return Ok(age);
        }
        let (reply, outcome) = oneshot::channel();
        {
            let mut state = self.reads.state.lock();
            if state.is_closed {
                return Err(Error::ShuttingDown);
            }
            state.waiting.push(WaitingRead {
                deadline: self.uptime() + LEADER_WAIT_MAX,
                reply,
            });
        }
        self.reads.wanted.notify_one();
        outcome
            .await
            .map_err(|_| Error::ShuttingDown)?
            .map(|()| Duration::ZERO)
    }

    /// Serves the waiting readers for as long as the node runs.
    pub(super) async fn confirm_reads(self: Arc<Self>) {
        let mut readers: Vec<WaitingRead> = Vec::new();
        loop {
            if readers.is_empty() {
                self.reads.wanted.notified().await;
            }
            let asked_at = {
                let mut state = self.reads.state.lock();
                readers.append(&mut state.waiting);
                if readers.is_empty() && !state.is_refreshing {
                    continue;
                }
                self.uptime()
            };
            let wait_max = readers
                .first()
                .map_or(self.options.leader_lease(), |oldest| {
                    oldest.deadline.saturating_sub(asked_at)
                });
            let outcome = self.confirm(wait_max).await;
            let mut state = self.reads.state.lock();
            state.is_refreshing = false;
            if outcome == Confirmation::Applied {
                state.confirmed = state.confirmed.max(Some(asked_at));
            }
            drop(state);
            let now = self.uptime();
            for reader in readers.extract_if(.., |reader| {
                outcome == Confirmation::Applied || reader.deadline <= now
            }) {
                let _ = reader.reply.send(match outcome {
                    Confirmation::Applied => Ok(()),
                    Confirmation::NoLeader => Err(Error::NoLeader),
                    Confirmation::NotApplied => Err(Error::Lagging),
                });
            }
        }
    }

    /// Makes one attempt to get a read index, and waits up to `wait_max` until it is applied.
    async fn confirm(&self, wait_max: Duration) -> Confirmation {
        let leader = self.leader.get();
        let requesting = async {
            let index = self.request_read_index(leader).await;
            if index.is_none() {
                sleep::<E>(RETRY_PAUSE).await;
            }
            index
        };
        let index = tokio::select! {
            biased;
            index = requesting => index,
            () = self.leader_changed(leader) => None,
        };
        match index {
            None => Confirmation::NoLeader,
            Some(index) => match timeout::<E, _>(wait_max, self.wait_until_applied(index)).await {
                Some(()) => Confirmation::Applied,
                None => Confirmation::NotApplied,
            },
        }
    }

    async fn request_read_index(&self, leader: Option<Leader>) -> Option<u64> {
        let member = leader?.member;
        if member == self.member {
            return self.read_index().await;
        }
        let peer = self.peer(member)?;
        let response = timeout::<E, _>(
            self.options.leader_lease() * 3,
            self.peers.request(&peer, &Request::ReadIndex),
        )
        .await;
        if response.is_none() {
            self.peers.close_idle(&peer);
        }
        response?.ok()
    }

    /// Returns the read index if a majority confirms that this node is the leader.
    pub(super) async fn read_index(&self) -> Option<u64> {
        // The heartbeats of a leader that cannot receive would keep its followers from electing another.
        if !self.group.is_main() && !self.hears_majority() {
            return None;
        }
        let linearizer = self
            .raft
            .get_read_linearizer(ReadPolicy::ReadIndex)
            .await
            .ok()?;
        Some(linearizer.read_log_id().index())
    }
}

/// The result of one attempt to catch up.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Confirmation {
    Applied,
    NoLeader,
    NotApplied,
}
