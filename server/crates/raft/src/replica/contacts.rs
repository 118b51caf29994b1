//! The last ping from each other node. Times are measured from the start of this node. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kalam_model::{MemberId, RaftGroup};
use kalam_state::cluster::Leader;
use parking_lot::Mutex;

use crate::transport::messages::{Ping, ReplicaReport, Stamp};
use crate::types::{NodeId, member_id};

/// The silence after which nothing waits for a node any more.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(3);

/// The pings that all replicas of a node share.
#[derive(Default)]
pub(super) struct Contacts(Mutex<BTreeMap<MemberId, Contact>>);

/// One node's last ping.
struct Contact {
    ping: Ping,
    times: PingTimes,
}

/// The bounds on the moment that a ping describes.
#[derive(Clone, Copy)]
pub(super) struct PingTimes {
    /// The time of this node's last ping that the sender had received.
    pub sent_after: Option<Duration>,
    pub received_at: Duration,
}

impl Contact {
    fn report(&self, group: RaftGroup) -> Option<ReplicaReport> {
        let replicas = &self.ping.replicas;
        Some(
            replicas[replicas
                .binary_search_by_key(&group, |report| report.group)
                .ok()?],
        )
    }
}

impl Contacts {
    /// Stores a ping that the member `own` has received at `now`.
    pub fn record(&self, from: MemberId, ping: Ping, own: MemberId, now: Stamp) {
        let sent_after = ping
            .echoes
            .get(&own)
            .filter(|echo| echo.run == now.run)
            .map(|echo| echo.uptime);
        self.0.lock().insert(
            from,
            Contact {
                ping,
                times: PingTimes {
                    sent_after,
                    received_at: now.uptime,
                },
            },
        );
    }

    pub fn remove(&self, member: MemberId) {
        self.0.lock().remove(&member);
    }

    pub fn echoes(&self) -> BTreeMap<MemberId, Stamp> {
        self.0
            .lock()
            .iter()
            .map(|(member, contact)| (*member, contact.ping.stamp))
            .collect()
    }

    pub fn times(&self, member: MemberId) -> Option<PingTimes> {
        self.0.lock().get(&member).map(|contact| contact.times)
    }

    /// Returns the last report of a replica, unless its node has stopped it since.
    pub fn report(&self, group: RaftGroup, id: NodeId) -> Option<(ReplicaReport, PingTimes)> {
        let contacts = self.0.lock();
        let contact = contacts.get(&member_id(id))?;
        Some((
            contact.report(group).filter(|report| report.id == id)?,
            contact.times,
        ))
    }

    /// Returns the node with the highest term among those that have claimed to lead a group since this time.
    pub fn leader(&self, group: RaftGroup, since: Duration) -> Option<Leader> {
        let claim = |(member, contact): (&MemberId, &Contact)| {
            let report = contact
                .report(group)
                .filter(|report| report.is_leading && contact.times.received_at >= since)?;
            Some(Leader {
                member: *member,
                term: report.term?,
            })
        };
        self.0
            .lock()
            .iter()
            .filter_map(claim)
            .max_by_key(|leader| leader.term)
    }

    pub fn is_stopping(&self, member: MemberId) -> bool {
        self.0
            .lock()
            .get(&member)
            .is_some_and(|contact| contact.ping.is_stopping)
    }

    /// Returns the running nodes whose disks may have data of a user group.
    pub fn with_user_data(&self, now: Duration) -> BTreeSet<MemberId> {
        let has_data = |contact: &Contact| {
            contact.ping.has_user_data && now < contact.times.received_at + SILENCE_MAX
        };
        self.0
            .lock()
            .iter()
            .filter(|(_, contact)| has_data(contact))
            .map(|(member, _)| *member)
            .collect()
    }
}
