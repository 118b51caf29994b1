//! Sets the server's clock from the system clocks of the majority, so that one wrong clock neither stamps nor expires data.
//! The methods are those of the main group's replica.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use kalam_model::{MemberId, Timestamp};
use kalam_state::clock_jumps::{JumpFilter, TOLERANCE_MS};
use kalam_store::LastSeqs;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::propose::RETRY_PAUSE;
use super::{ReplicaState, majority_time};
use crate::environment::{Environment, sleep, timeout};
use crate::transport::messages::Request;
use crate::watched::Watched;

const INTERVAL: Duration = Duration::from_secs(1);

/// The time limit for a reading. Half of it is the largest error of the reading.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);

/// The outcome of the comparisons, which all replicas of a node share.
#[derive(Default)]
pub(super) struct Clocks {
    is_set: Watched<bool>,
    /// The voters at the time when the clock was last set from readings.
    voters: Mutex<BTreeSet<MemberId>>,
    /// The members whose system clocks disagree with the majority.
    wrong: Mutex<BTreeSet<MemberId>>,
    jumps: Mutex<JumpFilter>,
}

/// The clocks of one node.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Reading {
    system: Timestamp,
    /// `None` until the node has set its clock.
    server: Option<Timestamp>,
}

type Readings = BTreeMap<MemberId, Reading>;

impl Clocks {
    /// Waits until this node's time may be used for log entries and jobs.
    pub async fn wait_until_set(&self) {
        self.is_set.wait_until(|is_set| *is_set).await;
    }

    pub fn is_wrong(&self, member: MemberId) -> bool {
        self.wrong.lock().contains(&member)
    }

    fn mark_wrong_clocks(&self, readings: &Readings, time: Timestamp) {
        let mut wrong = self.wrong.lock();
        for (member, reading) in readings {
            let (node, offset_ms) = (member.0, reading.system.ms_since(time));
            // The gap between the two limits keeps a clock near the tolerance from moving the leadership repeatedly.
            if offset_ms.abs() > TOLERANCE_MS && wrong.insert(*member) {
                tracing::error!(
                    node,
                    offset_ms,
                    "the system clock of a node disagrees with the majority, and is ignored"
                );
            } else if offset_ms.abs() < TOLERANCE_MS / 2 && wrong.remove(member) {
                tracing::info!(
                    node,
                    "the system clock of a node agrees with the majority again"
                );
            }
        }
    }
}

impl<E: Environment> ReplicaState<E> {
    /// Compares the clocks for as long as the node runs. A node with a wrong clock hands over every group that it leads. It
    /// still takes part in elections, because it may be the only reachable node with the whole log.
    pub(super) async fn follow_majority_time(self: Arc<Self>) {
        loop {
            self.compare_clocks().await;
            if self.clocks.is_wrong(self.member) {
                let replicas = self.running_replicas();
                // A transfer that fails is repeated in the next round.
                join_all(
                    replicas
                        .iter()
                        .map(|replica| replica.transfer_leadership(None)),
                )
                .await;
            }
            let is_set = self.clocks.is_set.get();
            sleep::<E>(if is_set { INTERVAL } else { RETRY_PAUSE }).await;
        }
    }

    /// Returns whether the clock is set. The founder of a cluster has set it alone, so new voters cause a new comparison.
    pub async fn has_compared_clocks(&self) -> bool {
        let voters = self.status().voters;
        if *self.clocks.voters.lock() != voters {
            self.compare_clocks().await;
        }
        self.clocks.is_set.get()
    }

    pub(super) fn read_clock(&self) -> Reading {
        Reading {
            system: self.environment.system_time(),
            server: self.clocks.is_set.get().then(|| self.environment.now()),
        }
    }

    async fn compare_clocks(&self) {
        let (voters, readings) = (self.status().voters, self.read_all_clocks().await);
        let of_voters = voters.iter().filter_map(|voter| readings.get(voter));
        let mut sorted = Vec::from_iter(of_voters.map(|reading| reading.system));
        sorted.sort_unstable();
        let median = majority_time::median(&sorted, voters.len());
        if let (None, Some(own)) = (median, readings[&self.member].server) {
            return self.clocks.mark_wrong_clocks(&readings, own);
        }
        let time = median
            .or_else(|| readings.values().find_map(|reading| reading.server))
            .or_else(|| majority_time::most_plausible(&sorted, voters.len(), self.last_write()?));
        match time {
            Some(time) => self.set_clock(time, voters, &readings),
            None => return,
        }
        self.clocks.is_set.set(true);
    }

    /// Adopts the cluster's time. If the majority's clocks have jumped together, the jump must last, as on a single node.
    fn set_clock(&self, mut time: Timestamp, voters: BTreeSet<MemberId>, readings: &Readings) {
        self.clocks.mark_wrong_clocks(readings, time);
        let mut in_use = readings.values().filter_map(|reading| reading.server);
        let is_in_use = in_use.any(|other| other.ms_since(time).abs() <= TOLERANCE_MS);
        let are_voters_new =
            std::mem::replace(&mut *self.clocks.voters.lock(), voters.clone()) != voters;
        let mut jumps = self.clocks.jumps.lock();
        if is_in_use
            || are_voters_new
            || jumps.accepts(time.ms_since(self.environment.now()), self.uptime())
        {
            *jumps = JumpFilter::default();
            if !self.clocks.is_wrong(self.member) {
                time = readings[&self.member].system;
            }
            self.environment.set_time(time);
        }
    }

    /// Returns the readings of this node and of the members that respond, as of now.
    async fn read_all_clocks(&self) -> Readings {
        let request = Request::Call {
            name: Request::READ_CLOCK.to_owned(),
            is_for_leader: false,
            request: Bytes::new(),
        };
        let (peers, sent_at) = (self.other_peers(), self.uptime());
        let asking = peers.iter().map(|peer| async {
            let response = timeout::<E, _>(
                ROUND_TRIP_MAX,
                self.peers.request::<Reading>(peer, &request),
            )
            .await;
            let (reading, took) = (response?.ok()?, self.uptime() - sent_at);
            // A process that was paused finds the response before it notices the timeout.
            (took <= ROUND_TRIP_MAX).then_some((peer.member, reading, sent_at + took / 2))
        });
        let mut readings = Readings::new();
        for (member, reading, read_at) in join_all(asking).await.into_iter().flatten() {
            let age_ms = (self.uptime() - read_at).as_millis() as u64;
            let (system, server) = (
                reading.system.plus_ms(age_ms),
                reading.server.map(|time| time.plus_ms(age_ms)),
            );
            readings.insert(member, Reading { system, server });
        }
        readings.insert(self.member, self.read_clock());
        readings
    }

    fn last_write(&self) -> Option<Timestamp> {
        let last_seq = LastSeqs::read(&self.store.snapshot()).ok()?.highest();
        Some(Timestamp::from_unix_ms(last_seq.unix_ms()))
    }
}
