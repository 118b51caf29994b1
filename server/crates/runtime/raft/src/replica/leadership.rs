//! Tracks who leads, starts the leader's duties on this node, and hands the leadership over.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join3;
use kalam_model::MemberId;
use kalam_state::Error;
use kalam_state::cluster::{Leader, Term};
use openraft::async_runtime::WatchReceiver as _;
use openraft::{Instant as _, ServerState};

use super::ReplicaState;
use crate::environment::{Environment, sleep, timeout};
use crate::types::member_id;

/// How long a transfer waits for its target to catch up, and then for the target to be elected.
const TRANSFER_WAIT_MAX: Duration = Duration::from_secs(2);

/// How often a transfer checks whether its target has caught up.
const TRANSFER_POLL_INTERVAL: Duration = Duration::from_millis(10);

impl<E: Environment> ReplicaState<E> {
    /// Publishes every change of the leader.
    pub(super) async fn track_leader(self: Arc<Self>) {
        let mut changes = self.raft.server_metrics();
        loop {
            let leader = {
                let metrics = changes.borrow_and_update();
                let is_stale_self =
                    |id: &u64| *id == metrics.id && metrics.state != ServerState::Leader;
                let id = metrics.current_leader.filter(|id| !is_stale_self(id));
                id.map(|id| Leader {
                    member: member_id(id),
                    term: Term(metrics.vote.leader_id.term),
                })
            };
            if self.leader.set(leader)
                && let Some(leader) = leader
            {
                self.leader_changes.fetch_add(1, Ordering::Relaxed);
                *self.leader_since.lock() = self.uptime();
                if self.group.is_main() {
                    tracing::info!(
                        node = leader.member.0,
                        term = leader.term.0,
                        "the cluster has a new leader"
                    );
                }
            }
            if changes.changed().await.is_err() {
                self.leader.set(None);
                return;
            }
        }
    }

    /// Performs the leader's duties in every term in which this node leads.
    pub(super) async fn lead_when_elected(self: Arc<Self>) {
        loop {
            let leader = self
                .leader
                .wait_until(|leader| leader.is_some_and(|leader| leader.member == self.member))
                .await;
            let term = leader.map(|leader| leader.term).unwrap_or_default();
            tokio::select! {
                biased;
                () = self.leader_changed(leader) => {}
                () = self.send_heartbeats(), if self.group.is_main() => {}
                () = self.lead(term) => {}
            }
            self.leading_term.set(None);
            self.send_queue.fail_jobs();
            self.live.leadership_changed();
        }
    }

    /// Sends the main group's heartbeats. openraft would use one setting for their interval and their time limit.
    async fn send_heartbeats(&self) {
        loop {
            // Raft has stopped if this fails, and the term then ends.
            let _ = self.raft.trigger().heartbeat().await;
            sleep::<E>(self.options.heartbeat()).await;
        }
    }

    /// Sends a heartbeat unless a majority has responded recently, because openraft drops the writes of a leader without a lease.
    pub(super) async fn renew_lease(&self) {
        let is_recent = || {
            self.read_metrics(|metrics| {
                metrics
                    .last_quorum_acked
                    .as_ref()
                    .is_some_and(|at| at.elapsed() < self.options.leader_lease() * 3 / 4)
            })
        };
        if self.is_leader() && !is_recent() {
            self.read_index().await;
        }
    }

    async fn lead(self: &Arc<Self>, term: Term) {
        // A new leader first appends a blank entry. Once that is applied, so are the entries of all earlier terms.
        let own = (term.0, self.id);
        self.applied
            .wait_until(|applied| {
                applied.is_some_and(|applied| (applied.term, applied.leader) >= own)
            })
            .await;
        self.clocks.wait_until_set().await;
        self.leading_term.set(Some(term));
        self.live.leadership_changed();
        if self.group.is_main() {
            join3(
                self.detect_dead_nodes(),
                self.reconcile_membership(),
                self.place_user_groups(),
            )
            .await;
        }
        std::future::pending().await
    }

    /// Hands the leadership to a voter that responds and is up to date. A transfer to any other node would leave the
    /// cluster without a leader until the next election.
    /// Upstream: <https://github.com/databendlabs/openraft/issues/2088>
    pub async fn transfer_leadership(&self, to: Option<MemberId>) -> Result<Leader, Error> {
        let failed = |reason: String| Error::TransferFailed { reason };
        let current = self
            .leader
            .get()
            .filter(|leader| leader.member == self.member)
            .ok_or(Error::NotLeader)?;
        if to == Some(self.member) {
            return Ok(current);
        }
        let status = self.status();
        let (is_voter, mut candidates) = (status.voters.contains(&self.member), status.voters);
        candidates.retain(|voter| *voter != self.member && to.is_none_or(|to| to == *voter));
        if candidates.is_empty() {
            return Err(failed(to.map_or_else(
                || "there is no other voter".to_owned(),
                |to| format!("node {to} is not a voter"),
            )));
        }
        candidates.retain(|voter| !self.clocks.is_wrong(*voter) || !is_voter);
        if candidates.is_empty() {
            return Err(failed(
                "a node whose clock disagrees with the majority cannot lead".to_owned(),
            ));
        }
        let choosing = async {
            loop {
                let followers = self.status().followers.into_iter();
                let ready = followers.filter(|(member, progress)| {
                    candidates.contains(member)
                        && self.is_responsive(progress)
                        && !self.contacts.declines_leadership(*member)
                        && progress.matched >= status.last_log_index
                });
                if let Some((member, _)) = ready.max_by_key(|(_, progress)| progress.matched) {
                    return member;
                }
                sleep::<E>(TRANSFER_POLL_INTERVAL).await;
            }
        };
        let not_ready = || {
            failed(to.map_or_else(
                || "no other voter is reachable and up to date".to_owned(),
                |to| format!("node {to} is unreachable or behind"),
            ))
        };
        let target = timeout::<E, _>(TRANSFER_WAIT_MAX, choosing)
            .await
            .ok_or_else(not_ready)?;
        let id = self.peer(target).ok_or_else(not_ready)?.id;
        *self.handed_over.lock() = Some(current.term);
        self.raft
            .trigger()
            .transfer_leader(id)
            .await
            .map_err(|_| Error::ShuttingDown)?;
        let elected = self
            .leader
            .wait_until(|leader| leader.is_some_and(|leader| leader != current));
        match timeout::<E, _>(TRANSFER_WAIT_MAX + self.options.leader_lease() * 2, elected)
            .await
            .flatten()
        {
            Some(leader)
                if leader.member != self.member && to.is_none_or(|to| to == leader.member) =>
            {
                Ok(leader)
            }
            Some(leader) => Err(failed(format!("node {} won the election", leader.member))),
            None => Err(failed(format!("node {target} was not elected"))),
        }
    }
}
