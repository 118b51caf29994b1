//! Sends this node's commands to the leader's log, and waits for their results.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::member::PROTOCOL;
use kalam_model::{ApplyResult, Command, MemberId, MetaCommand, Rejection};
use kalam_state::Error;
use kalam_state::cluster::{JobResult, Leader, Term};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::ReplicaState;
use crate::environment::{Environment, sleep};
use crate::proposal::{Commands, Proposal, ProposalId, Sender};
use crate::send_queue::CommandOutcome;
use crate::transport::messages::{DraftRequest, ForwardedProposal, Purpose, TrafficClass};
use crate::types::LeaderId;

/// The maximum total size of the commands that have no result yet. Further callers wait.
const UNANSWERED_BYTES_MAX: usize = 128 << 20;

/// The least that a command counts towards [`UNANSWERED_BYTES_MAX`], which also bounds the number of commands.
const COMMAND_BYTES_MIN: usize = 4 << 10;

/// How often a caller yields before it queues its command. Tokio resumes it after the other ready requests, so a busy
/// node queues its commands in bursts, which share a proposal. An idle node resumes the caller immediately.
const BATCHING_YIELDS: usize = 3;

/// How often the commands' time limits are checked.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(250);

/// The pause before another attempt to reach the same leader.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(50);

pub(super) fn new_budget() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(UNANSWERED_BYTES_MAX))
}

impl<E: Environment> ReplicaState<E> {
    pub async fn propose(self: &Arc<Self>, command: Command) -> Result<ApplyResult, Error> {
        let (encoded, may_change_permissions) =
            (command.encode(), may_change_permissions(&command));
        let is_rotation = matches!(command, Command::Meta(MetaCommand::RotateRefresh { .. }));
        let rows_to_draft = self.rows_to_draft(&command, encoded.len());
        drop(command);
        let bytes = encoded.len().clamp(COMMAND_BYTES_MIN, UNANSWERED_BYTES_MAX) as u32;
        let budget = Arc::clone(&self.command_budget)
            .acquire_many_owned(bytes)
            .await
            .map_err(|_| Error::ShuttingDown)?;
        let (result, index) = match rows_to_draft {
            Some(rows) => self.submit_after_drafts(encoded, budget, rows).await?,
            None => self.submit(encoded, budget).await?,
        };
        let has_changed_permissions = match &result {
            // Reusing a refresh token revokes its family.
            ApplyResult::Rejected(rejection) => {
                is_rotation && *rejection == Rejection::RefreshReused
            }
            _ => may_change_permissions,
        };
        if has_changed_permissions {
            let waited = self.run(|state| async move {
                state.wait_until_applied_everywhere(index).await;
                Ok(())
            });
            waited.await.map_err(|_| Error::OutcomeUnknown)?;
        }
        Ok(result)
    }

    async fn submit(&self, encoded: Vec<u8>, budget: OwnedSemaphorePermit) -> CommandOutcome {
        for _ in 0..BATCHING_YIELDS {
            tokio::task::yield_now().await;
        }
        let outcome = self.send_queue.submit(encoded, budget, self.uptime());
        outcome.await.map_err(|_| Error::ShuttingDown)?
    }

    /// Submits a large write once the members have drafted it. The task continues if the caller goes away, because it
    /// must release its reservation.
    async fn submit_after_drafts(
        self: &Arc<Self>,
        encoded: Vec<u8>,
        budget: OwnedSemaphorePermit,
        rows: u64,
    ) -> CommandOutcome {
        let (state, (reply, outcome)) = (Arc::clone(self), oneshot::channel());
        self.environment.spawn(async move {
            let commands = Commands::join(std::slice::from_ref(&encoded));
            let reserved = state.draft_everywhere(commands, rows).await;
            let outcome = state.submit(encoded, budget).await;
            let index = outcome.as_ref().map_or(0, |(_, index)| *index);
            let _ = reply.send(outcome);
            if let Some((leader, time)) = reserved {
                let release = DraftRequest::Release { time, index };
                state.ask_for_draft(leader, release).await;
            }
        });
        outcome.await.map_err(|_| Error::OutcomeUnknown)?
    }

    /// Appends a job's commands as one entry, unless the term has ended.
    pub(super) async fn propose_as_leader(
        &self,
        term: Term,
        commands: Commands,
    ) -> Result<Vec<JobResult>, Error> {
        self.renew_lease().await;
        let (number, outcome) = self.send_queue.submit_job(self.uptime());
        if self.leading_term.get() != Some(term) {
            return Err(Error::NotLeader);
        }
        let proposal = Proposal {
            at: self.time_of_entry(None, &commands),
            sender: Sender::Job { number },
            commands,
            protocol: Some(PROTOCOL),
        };
        let leader = LeaderId {
            term: term.0,
            node_id: self.id,
        };
        self.raft
            .write(proposal)
            .with_leader(leader)
            .await
            .map_err(|_| Error::ShuttingDown)?;
        let (results, snapshot) = outcome.await.map_err(|_| Error::ShuttingDown)??;
        Ok(results
            .into_iter()
            .map(|result| (result, Some(snapshot.clone())))
            .collect())
    }

    /// Appends a member's proposal. A node that is not the leader drops it, and the member resends it.
    pub(super) async fn append(
        &self,
        member: MemberId,
        id: ProposalId,
        commands: Commands,
    ) -> io::Result<()> {
        self.clocks.wait_until_set().await;
        // openraft also drops proposals until a majority has acknowledged a new leader. The resend would take a second.
        let leader = self.leader.get();
        if self.is_leader() {
            tokio::select! {
                biased;
                _ = self.leading_term.wait_until(Option::is_some) => {}
                () = self.leader_changed(leader) => {}
            }
        }
        self.renew_lease().await;
        let proposal = Proposal {
            at: self.time_of_entry(Some(member), &commands),
            sender: Sender::Member(member, id),
            commands,
            protocol: Some(PROTOCOL),
        };
        self.raft.write(proposal).await.map_err(io::Error::other)
    }

    /// Sends the queued commands for as long as the node runs. Every new leader, broken connection or stall starts over
    /// with the oldest proposal in flight.
    pub(super) async fn send_proposals(self: Arc<Self>) {
        loop {
            let leader = self.leader.get();
            let sending = async {
                match leader {
                    Some(leader) => drop(self.send_to(leader).await),
                    None => std::future::pending().await,
                }
                sleep::<E>(RETRY_PAUSE).await;
            };
            tokio::select! {
                biased;
                () = self.leader_changed(leader) => {}
                () = self.resend.notified() => {}
                () = sending => {}
            }
        }
    }

    /// Sends proposals to one leader until the connection fails.
    async fn send_to(&self, leader: Leader) -> io::Result<()> {
        let mut connection = None;
        if leader.member != self.member {
            let peer = self.peer(leader.member).ok_or(io::ErrorKind::NotFound)?;
            connection = Some(
                self.peers
                    .connect(&peer, Purpose::Propose, Some(TrafficClass::Data))
                    .await?,
            );
        }
        let mut sent = 0;
        loop {
            while let Some((id, commands)) = self.send_queue.next_proposal(sent, self.uptime()) {
                match &mut connection {
                    Some(connection) => {
                        connection
                            .send::<ForwardedProposal>(&(id, commands))
                            .await?
                    }
                    None => self.append(self.member, id, commands).await?,
                }
                sent = id.number;
            }
            match &mut connection {
                Some(connection) => tokio::select! {
                    biased;
                    () = connection.closed() => return Ok(()),
                    () = self.send_queue.ready.notified() => {}
                },
                None => self.send_queue.ready.notified().await,
            }
        }
    }

    pub(super) async fn expire_proposals(self: Arc<Self>) {
        loop {
            if self.send_queue.is_idle() {
                self.send_queue.busy.notified().await;
            }
            let progress = self.peers.links.progress();
            sleep::<E>(EXPIRY_INTERVAL).await;
            if self.peers.links.progress() != progress {
                self.send_queue.record_slow_transfer(self.uptime());
            }
            if self.send_queue.expire(self.uptime()) {
                self.resend.notify_one();
            }
        }
    }
}

/// Returns whether a command can change the catalog, an account, an API key or a session, all of which members use
/// with a read index that is up to [`PERMISSIONS_AGE_MAX`] old.
pub(super) fn may_change_permissions(command: &Command) -> bool {
    use MetaCommand as M;
    let Command::Meta(command) = command.without_audit() else {
        return matches!(command, Command::Transaction(_));
    };
    !matches!(
        command,
        M::PutLastSeen { .. }
            | M::PutRefreshFamily { .. }
            | M::RotateRefresh { .. }
            | M::Audit { .. }
            | M::SaveQuery { .. }
            | M::ForgetQueries { .. }
            | M::Member(_)
            | M::ReserveSerials { .. }
    )
}
