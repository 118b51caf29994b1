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
    /// Whether the connection has closed since.
    is_disconnected: bool,
}

/// The bounds on the moment that a ping describes.
#[derive(Clone, Copy)]
pub(super) struct PingTimes {
    /// The time of this node's last ping that the sender had received.
    pub sent_after: Option<Duration>,
    pub received_at: Duration,
}

impl Contact {
    /// Returns whether the ping is recent enough to rely on. Like the main group's followers, a node waits for two leases, or for one
    /// if the sender has probably exited.
    fn is_current(&self, now: Duration, lease: Duration) -> bool {
        now <= self.times.received_at + lease * if self.is_disconnected { 1 } else { 2 }
    }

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
                is_disconnected: false,
            },
        );
    }

    pub fn record_disconnect(&self, member: MemberId) {
        if let Some(contact) = self.0.lock().get_mut(&member) {
            contact.is_disconnected = true;
        }
    }

    /// Returns the members whose last pings are current, each with the groups of its running replicas.
    pub fn current_replicas(
        &self,
        now: Duration,
        lease: Duration,
    ) -> BTreeMap<MemberId, Vec<RaftGroup>> {
        let contacts = self.0.lock();
        let current = contacts
            .iter()
            .filter(|(_, contact)| contact.is_current(now, lease));
        current
            .map(|(member, contact)| {
                (
                    *member,
                    contact
                        .ping
                        .replicas
                        .iter()
                        .map(|report| report.group)
                        .collect(),
                )
            })
            .collect()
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

    /// Returns the node with the highest term among those whose current pings claim to lead a group.
    pub fn leader(&self, group: RaftGroup, now: Duration, lease: Duration) -> Option<Leader> {
        let claim = |(member, contact): (&MemberId, &Contact)| {
            let report = contact
                .report(group)
                .filter(|report| report.is_leading && contact.is_current(now, lease))?;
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

    pub fn declines_leadership(&self, member: MemberId) -> bool {
        self.0
            .lock()
            .get(&member)
            .is_some_and(|contact| contact.ping.declines_leadership)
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
