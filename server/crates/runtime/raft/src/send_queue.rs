//! This node's commands, from their submission until they are applied. This module does no I/O.
//!
//! All waiting commands become one numbered proposal. The state machine applies a member's proposals only in the order
//! of their numbers, so the node may resend them whenever it is in doubt, and each is still applied once.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kalam_model::ApplyResult;
use kalam_state::Error;
use kalam_store::Snapshot;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot};

use crate::proposal::{Commands, ProposalId};

/// The size at which a proposal takes no further command.
pub(crate) const PROPOSAL_BYTES_MAX: usize = 1 << 20;

/// The maximum number of proposals that were sent and are not applied yet. Two overlap one proposal's
/// replication with the next one's. More only make the proposals smaller, and each costs an fsync on every node.
const IN_FLIGHT_MAX: usize = 2;

/// How long an operation waits for a leader before it fails without having been sent.
pub(crate) const LEADER_WAIT_MAX: Duration = Duration::from_secs(5);

/// How long a sent command waits to be applied before its outcome is reported as unknown.
const RESULT_WAIT_MAX: Duration = Duration::from_secs(10);

/// The time without progress after which the proposals in flight are resent. One more such period is allowed for every
/// `RESEND_BYTES` in flight.
const RESEND_AFTER: Duration = Duration::from_secs(1);
const RESEND_BYTES: usize = 4 << 20;

/// The further periods for more than `SLOW_TRANSFER_BYTES_MIN` in flight, because a link needs time to report a slow transfer.
const SLOW_TRANSFER_PERIODS: usize = 2;
const SLOW_TRANSFER_BYTES_MIN: usize = 64 << 10;

/// The lowest transfer rate for which the time limits of a proposal are extended. The limit matters if the leader has dropped
/// the proposal, and the slow transfers are those of others.
const TRANSFER_BYTES_PER_SECOND_MIN: usize = 16 << 10;

/// The result of a command, and the log index at which it was applied.
pub(crate) type CommandOutcome = Result<(ApplyResult, u64), Error>;

/// The results of a job's commands, and a snapshot of the database right after them.
pub(crate) type JobOutcome = Result<(Vec<ApplyResult>, Snapshot), Error>;

/// The unanswered commands of this node. Times are measured from the start of the node.
pub(crate) struct SendQueue {
    run: u64,
    state: Mutex<State>,
    /// Signalled when [`next_proposal`](Self::next_proposal) may have something new to return.
    pub ready: Notify,
    /// Signalled when the queue stops being [idle](Self::is_idle).
    pub busy: Notify,
}

#[derive(Default)]
struct State {
    queued: VecDeque<Queued>,
    in_flight: VecDeque<InFlight>,
    last_number: u64,
    /// The oldest proposal in flight, and the time since which it has been the oldest without being resent.
    waiting_since: (u64, Duration),
    jobs: BTreeMap<u64, (Duration, oneshot::Sender<JobOutcome>)>,
    last_job: u64,
    is_closed: bool,
}

/// A caller that waits for the result of a command.
struct Waiter {
    reply: oneshot::Sender<CommandOutcome>,
    /// The command's share of the memory for unanswered commands.
    _budget: OwnedSemaphorePermit,
}

/// A command that has not been sent.
struct Queued {
    command: Vec<u8>,
    waiter: Waiter,
    since: Duration,
}

/// A proposal that was sent at least once.
struct InFlight {
    number: u64,
    commands: Commands,
    /// One waiter per command. Empty once they have timed out.
    waiters: Vec<Waiter>,
    first_sent: Duration,
    /// The time at which the waiters time out.
    deadline: Duration,
}

impl SendQueue {
    pub fn new(run: u64) -> Self {
        Self {
            run,
            state: Mutex::default(),
            ready: Notify::new(),
            busy: Notify::new(),
        }
    }

    pub const fn run(&self) -> u64 {
        self.run
    }

    /// Queues an encoded command. The receiver fails if the queue is closed before the command is sent.
    pub fn submit(
        &self,
        command: Vec<u8>,
        budget: OwnedSemaphorePermit,
        now: Duration,
    ) -> oneshot::Receiver<CommandOutcome> {
        let (reply, outcome) = oneshot::channel();
        let mut state = self.state.lock();
        self.signal_if_idle(&state);
        if !state.is_closed {
            state.queued.push_back(Queued {
                command,
                waiter: Waiter {
                    reply,
                    _budget: budget,
                },
                since: now,
            });
        }
        let can_send = state.in_flight.len() < IN_FLIGHT_MAX;
        drop(state);
        if can_send {
            self.ready.notify_one();
        }
        outcome
    }

    /// Returns the proposal to send after number `sent`: one that is in flight already, or a new one. Start each
    /// connection with 0.
    pub fn next_proposal(&self, sent: u64, now: Duration) -> Option<(ProposalId, Commands)> {
        let mut state = self.state.lock();
        if state
            .in_flight
            .back()
            .is_none_or(|last| last.number <= sent)
        {
            state.create_proposal(now);
        }
        let next = state
            .in_flight
            .iter()
            .find(|proposal| proposal.number > sent)?;
        Some((
            ProposalId {
                run: self.run,
                number: next.number,
            },
            next.commands.clone(),
        ))
    }

    /// Returns the results of a proposal that this node has applied at `index`.
    pub fn complete(&self, id: ProposalId, results: Vec<ApplyResult>, index: u64) {
        for proposal in self.remove_up_to(id) {
            if proposal.number == id.number && proposal.waiters.len() == results.len() {
                for (waiter, result) in proposal.waiters.into_iter().zip(results) {
                    // The caller may have gone away. The command remains applied.
                    let _ = waiter.reply.send(Ok((result, index)));
                }
                return;
            }
            fail_as_unknown(proposal.waiters);
        }
    }

    /// Gives up the proposals up to `id`, which an installed snapshot covers. Their results are not known.
    pub fn skip_up_to(&self, id: ProposalId) {
        self.remove_up_to(id)
            .into_iter()
            .for_each(|proposal| fail_as_unknown(proposal.waiters));
    }

    fn remove_up_to(&self, id: ProposalId) -> Vec<InFlight> {
        let mut state = self.state.lock();
        let is_covered = |proposal: &&InFlight| id.run == self.run && proposal.number <= id.number;
        let count = state.in_flight.iter().take_while(is_covered).count();
        let removed = state.in_flight.drain(..count).collect();
        if !state.queued.is_empty() {
            self.ready.notify_one();
        }
        removed
    }

    /// Registers a job's proposal, and returns its number.
    pub fn submit_job(&self, now: Duration) -> (u64, oneshot::Receiver<JobOutcome>) {
        let (reply, outcome) = oneshot::channel();
        let mut state = self.state.lock();
        self.signal_if_idle(&state);
        state.last_job += 1;
        let number = state.last_job;
        if !state.is_closed {
            state.jobs.insert(number, (now, reply));
        }
        (number, outcome)
    }

    pub fn complete_job(&self, number: u64, results: Vec<ApplyResult>, snapshot: Snapshot) {
        if let Some((_, reply)) = self.state.lock().jobs.remove(&number) {
            let _ = reply.send(Ok((results, snapshot)));
        }
    }

    /// Fails the proposals of all jobs, because this node's term as leader has ended.
    pub fn fail_jobs(&self) {
        for (_, reply) in std::mem::take(&mut self.state.lock().jobs).into_values() {
            let _ = reply.send(Err(Error::NotLeader));
        }
    }

    /// Restarts the time limits of the proposals in flight, if they are large enough to be the slow transfer that has just advanced.
    /// A resend would start that transfer over, or put a second copy into the log.
    pub fn record_slow_transfer(&self, now: Duration) {
        let mut state = self.state.lock();
        let may_be_in_transit = |proposal: &InFlight| {
            let seconds = proposal.commands.bytes() / TRANSFER_BYTES_PER_SECOND_MIN;
            now < proposal.first_sent + Duration::from_secs(seconds as u64)
        };
        if state.in_flight.iter().any(may_be_in_transit) {
            // The next hop of the proposal takes a moment to count as slow.
            state.waiting_since.1 = now + RESEND_AFTER;
            for proposal in &mut state.in_flight {
                proposal.deadline = now + RESULT_WAIT_MAX;
            }
        }
    }

    /// Fails the commands that have waited too long. Returns whether the proposals in flight should be resent.
    pub fn expire(&self, now: Duration) -> bool {
        let mut state = self.state.lock();
        while let Some(queued) = state
            .queued
            .pop_front_if(|queued| queued.since + LEADER_WAIT_MAX <= now)
        {
            let _ = queued.waiter.reply.send(Err(Error::NoLeader));
        }
        for proposal in &mut state.in_flight {
            if proposal.deadline <= now {
                // Later proposals wait for this number, so it is still sent, but without its commands.
                proposal.commands = Commands::default();
                fail_as_unknown(std::mem::take(&mut proposal.waiters));
            }
        }
        for (_, (_, reply)) in state
            .jobs
            .extract_if(.., |_, (since, _)| *since + RESULT_WAIT_MAX <= now)
        {
            let _ = reply.send(Err(Error::OutcomeUnknown));
        }
        state.is_resend_due(now)
    }

    /// Fails all waiting commands, and all that are submitted later.
    pub fn close(&self) {
        let closed = State {
            is_closed: true,
            ..State::default()
        };
        let state = std::mem::replace(&mut *self.state.lock(), closed);
        state
            .in_flight
            .into_iter()
            .for_each(|proposal| fail_as_unknown(proposal.waiters));
    }

    /// Returns whether every command of this run has been applied, or never will be.
    pub fn is_idle(&self) -> bool {
        self.state.lock().is_idle()
    }

    fn signal_if_idle(&self, state: &State) {
        if state.is_idle() {
            self.busy.notify_one();
        }
    }

    pub fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }
}

impl State {
    fn is_idle(&self) -> bool {
        self.queued.is_empty() && self.in_flight.is_empty() && self.jobs.is_empty()
    }

    fn create_proposal(&mut self, now: Duration) {
        if self.queued.is_empty() || self.in_flight.len() >= IN_FLIGHT_MAX {
            return;
        }
        let (mut commands, mut waiters, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some(next) = self
            .queued
            .pop_front_if(|next| bytes == 0 || bytes + next.command.len() <= PROPOSAL_BYTES_MAX)
        {
            bytes += next.command.len();
            commands.push(next.command);
            waiters.push(next.waiter);
        }
        self.last_number += 1;
        self.in_flight.push_back(InFlight {
            number: self.last_number,
            commands: Commands::join(&commands),
            waiters,
            first_sent: now,
            deadline: now + RESULT_WAIT_MAX,
        });
    }

    fn is_resend_due(&mut self, now: Duration) -> bool {
        let Some(oldest) = self.in_flight.front().map(|proposal| proposal.number) else {
            return false;
        };
        let bytes: usize = self
            .in_flight
            .iter()
            .map(|proposal| proposal.commands.bytes())
            .sum();
        let further = SLOW_TRANSFER_PERIODS * usize::from(bytes > SLOW_TRANSFER_BYTES_MIN);
        let periods = u32::try_from(1 + further + bytes / RESEND_BYTES).unwrap_or(u32::MAX);
        let (number, since) = self.waiting_since;
        let is_due = number == oldest && since + RESEND_AFTER * periods <= now;
        if is_due || number != oldest {
            self.waiting_since = (oldest, now);
        }
        is_due
    }
}

fn fail_as_unknown(waiters: Vec<Waiter>) {
    for waiter in waiters {
        let _ = waiter.reply.send(Err(Error::OutcomeUnknown));
    }
}

#[cfg(test)]
mod tests;
