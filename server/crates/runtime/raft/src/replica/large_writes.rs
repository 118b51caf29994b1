//! Keeps a large write from blocking the log while it is applied.
//!
//! Before the write is proposed, the leader reserves a time for it, and every member drafts it with that time. Other
//! writes get earlier times and overtake it. If a step fails, the write is proposed all the same, and the members without
//! a draft apply it like any other.

use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, join_all, select};
use kalam_model::presence::PresenceCommand;
use kalam_model::{Command, MemberId, Timestamp};
use kalam_state::{DraftTimes, Drafter};
use kalam_store::system_records::LAST_SEQ;

use super::ReplicaState;
use crate::environment::{Environment, sleep, timeout};
use crate::proposal::Commands;
use crate::send_queue::PROPOSAL_BYTES_MAX;
use crate::state_machine::ExpectedWrite;
use crate::transport::messages::{DraftRequest, DraftSlot, Refusal, Request, Response};

/// How long a reservation and a draft wait for their write, and a write for its reservation and for its own draft.
const DRAFT_WAIT_MAX: Duration = Duration::from_secs(10);

/// The leader's reservations of times, of which one is valid at a time.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Reservations {
    current: Option<Reservation>,
    /// The log index of the previous large write. A draft that started before that index would be invalid.
    previous_index: u64,
}

/// The times that the leader has promised to a member's large write.
#[derive(Clone, Copy, PartialEq)]
struct Reservation {
    member: MemberId,
    times: DraftTimes,
    /// The size of the write's proposal, by which the leader recognises it. `None` once it has been appended.
    bytes: Option<usize>,
    /// The uptime at which the reservation expires.
    until: Duration,
}

impl<E: Environment> ReplicaState<E> {
    /// Returns the number of rows of a write that should be drafted. Such a write has a proposal to itself.
    pub(super) fn rows_to_draft(&self, command: &Command, bytes: usize) -> Option<u64> {
        let Command::Write(write) = command else {
            return None;
        };
        Drafter::rows_if_large(write).filter(|_| bytes > PROPOSAL_BYTES_MAX)
    }

    /// Has all members draft a write. Returns the leader that has reserved its time, and that time.
    pub(super) async fn draft_everywhere(
        &self,
        commands: Commands,
        rows: u64,
    ) -> Option<(MemberId, Timestamp)> {
        let (leader, bytes) = (self.leader.get()?, commands.bytes());
        let slot = tokio::select! {
            biased;
            () = self.leader_changed(Some(leader)) => None,
            slot = self.ask_for_draft(leader.member, DraftRequest::Reserve { rows, bytes }) => slot,
        }?;
        let start = |member| {
            let commands = commands.clone();
            self.ask_for_draft(member, DraftRequest::Start { commands, slot })
        };
        let peers = self.other_peers();
        let others = join_all(peers.iter().map(|peer| start(peer.member)));
        let (started, own) = (self.uptime(), start(self.member));
        match select(pin!(own), pin!(others)).await {
            // A member that takes more than twice as long as this node is not waited for.
            Either::Left((_, others)) => {
                drop(timeout::<E, _>(self.uptime() - started, others).await)
            }
            Either::Right((_, own)) => drop(own.await),
        }
        Some((leader.member, slot.time))
    }

    /// Sends a request to a member, which may be this node. Returns the slot that it responds with, if any.
    pub(super) async fn ask_for_draft(
        &self,
        member: MemberId,
        request: DraftRequest,
    ) -> Option<DraftSlot> {
        let response = async {
            if member == self.member {
                return self.serve_draft(member, request).await.ok();
            }
            let (peer, request) = (self.peer(member)?, Request::Draft(request));
            self.peers.request(&peer, &request).await.ok()
        };
        timeout::<E, _>(DRAFT_WAIT_MAX, response).await??
    }

    pub(super) async fn serve_draft(
        &self,
        member: MemberId,
        request: DraftRequest,
    ) -> Response<Option<DraftSlot>> {
        match request {
            DraftRequest::Reserve { rows, bytes } => {
                return self.reserve(member, rows, bytes).await.map(Some);
            }
            DraftRequest::Start { commands, slot } => {
                self.wait_until_applied(slot.after_index).await;
                let (drafts, time) = (self.drafts.clone(), slot.time);
                self.environment.spawn(async move {
                    sleep::<E>(DRAFT_WAIT_MAX).await;
                    drafts.expire(time).await;
                });
                self.drafts.build(ExpectedWrite { commands, time }).await;
            }
            DraftRequest::Release { time, index } => self.reservations.update(|reservations| {
                let current = &mut reservations.current;
                current.take_if(|current| current.times.write == time);
                reservations.previous_index = reservations.previous_index.max(index);
            }),
        }
        Ok(None)
    }

    /// Waits until no other reservation is valid, and reserves a time.
    async fn reserve(&self, member: MemberId, rows: u64, bytes: usize) -> Response<DraftSlot> {
        self.clocks.wait_until_set().await;
        while self.is_leader() {
            let last_seq = LAST_SEQ.get(&self.store.snapshot(), &self.group.data());
            let last_seq = last_seq.map_err(Refusal::failed)?.unwrap_or_default();
            let times = DraftTimes::new(rows, self.environment.now(), last_seq);
            let (now, bytes) = (self.uptime(), Some(bytes));
            let reserved = self.reservations.update(|reservations| {
                if let Some(other) = reservations.current.filter(|other| other.until > now) {
                    return Err(other);
                }
                reservations.current = Some(Reservation {
                    member,
                    times,
                    bytes,
                    until: now + DRAFT_WAIT_MAX,
                });
                Ok(DraftSlot {
                    time: times.write,
                    after_index: reservations.previous_index,
                })
            });
            let other = match reserved {
                Ok(slot) => return Ok(slot),
                Err(other) => other,
            };
            let changed = |reservations: &Reservations| reservations.current != Some(other);
            timeout::<E, _>(other.until - now, self.reservations.wait_until(changed)).await;
        }
        Err(Refusal::NotLeader)
    }

    /// Returns the time of an entry that this node appends as the leader. `member` is `None` for a job's entry.
    pub(super) fn time_of_entry(&self, member: Option<MemberId>, commands: &Commands) -> Timestamp {
        let now = self.environment.now();
        self.reservations.update(|reservations| {
            let is_waiting = |it: &&mut Reservation| it.bytes.is_some() && it.until > self.uptime();
            match reservations.current.as_mut().filter(is_waiting) {
                Some(it) if member == Some(it.member) && it.bytes == Some(commands.bytes()) => {
                    it.bytes = None;
                    it.times.write
                }
                Some(it) if now > it.times.others_max => self.time_of_late(it.times, commands, now),
                _ => now,
            }
        })
    }

    /// Returns the time of an entry that overtakes a draft after the draft's expected commit.
    fn time_of_late(&self, times: DraftTimes, commands: &Commands, now: Timestamp) -> Timestamp {
        let catalog = self.live.state.catalog();
        // The state machine reports commands that cannot be decoded.
        (commands.decode().into_iter().flatten())
            .filter_map(|command| match command {
                Command::Write(write) | Command::Presence(PresenceCommand::Write { write, .. }) => {
                    Some(times.of_other(&write, now, &catalog))
                }
                _ => None,
            })
            .fold(times.others_max, Timestamp::max)
    }
}
