//! Delays the response to a change of permissions until no member can authenticate a request without that change.
//!
//! A member authenticates with a read index that is at most [`PERMISSIONS_AGE_MAX`] old. It must therefore either apply the change, or
//! have no such read index.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use kalam_model::MemberId;
use kalam_state::cluster::{PERMISSIONS_AGE_MAX, RaftRole};
use parking_lot::Mutex;

use super::ReplicaState;
use super::propose::RETRY_PAUSE;
use crate::environment::{Environment, sleep, timeout};
use crate::transport::messages::Request;

/// The uptime at which each member last asked this replica for a read index.
pub(super) type ReadIndexRequests = Mutex<BTreeMap<MemberId, Duration>>;

impl<E: Environment> ReplicaState<E> {
    /// Waits until each member has applied the entry at `index`, or its read index is too old.
    pub(super) async fn wait_until_applied_everywhere(&self, index: u64) {
        let (peers, request) = (self.other_peers(), Request::WaitUntilApplied { index });
        let pending = Mutex::new(BTreeSet::from_iter(peers.iter().map(|peer| peer.member)));
        let confirmations = peers.iter().map(|peer| async {
            if self.peers.request::<()>(peer, &request).await.is_err() {
                std::future::pending::<()>().await;
            }
            pending.lock().remove(&peer.member);
        });
        let expiry = async {
            loop {
                sleep::<E>(RETRY_PAUSE).await;
                let expired = self
                    .ask_for_expired_readers(index)
                    .await
                    .unwrap_or_default();
                if pending.lock().is_subset(&expired) {
                    return;
                }
            }
        };
        let waiting = async {
            tokio::select! {
                biased;
                _ = join_all(confirmations) => {}
                () = expiry => {}
            }
        };
        timeout::<E, _>(PERMISSIONS_AGE_MAX, waiting).await;
    }

    async fn ask_for_expired_readers(&self, index: u64) -> Option<BTreeSet<MemberId>> {
        let leader = self.leader.get().filter(|_| self.group.is_main())?.member;
        if leader == self.member {
            return Some(self.expired_readers(index));
        }
        let peer = self.peer(leader)?;
        self.peers
            .request(&peer, &Request::ExpiredReaders { index })
            .await
            .ok()
    }

    /// Returns the silent members that cannot have a recent read index below `index`. Only a leader that has applied the entry
    /// knows any: every later leader has that entry, and earlier leaders gave out their last read index before its election.
    pub(super) fn expired_readers(&self, index: u64) -> BTreeSet<MemberId> {
        let (status, now) = (self.status(), self.uptime());
        let is_expired = |time: Duration| now >= time + PERMISSIONS_AGE_MAX;
        let is_informed = status.role == RaftRole::Leader
            && status.applied >= Some(index)
            && self.leading_term.get() == Some(status.term)
            && is_expired(*self.leader_since.lock());
        let requests = self.read_index_requests.lock();
        let expired = status.followers.iter().filter(|(member, progress)| {
            is_informed
                && !self.is_responsive(progress)
                && requests.get(member).copied().is_none_or(is_expired)
        });
        expired.map(|(member, _)| *member).collect()
    }
}
