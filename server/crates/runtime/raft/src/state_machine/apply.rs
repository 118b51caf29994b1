//! Applies committed entries with the engine's `Applier`, publishes their effects and returns the results of this
//! node's commands.

use std::io;
use std::iter::Peekable;
use std::ops::ControlFlow;
use std::sync::Arc;

use kalam_model::{ApplyResult, Command, MemberCommand, MetaCommand};
use kalam_state::cluster::MarkedSnapshot;
use kalam_state::{Applier, Draft, Drafter};
use kalam_store::{Batch, Store, raft_groups};

use super::{ExpectedWrite, Outputs};
use crate::environment::{Environment, InjectedBug};
use crate::proposal::{Proposal, Sender};
use crate::records::{AppliedState, MembershipRecord, Position};
use crate::types::{Entry, Payload, member_id, node_id};

/// The state of one group's task on the `kalam-apply` thread.
pub(super) struct Worker<E> {
    pub environment: Arc<E>,
    pub store: Store,
    pub applier: Applier,
    pub state: AppliedState,
    pub outputs: Outputs,
    /// The token and log index of each `MemberCommand::Mark` in the current commit.
    pub marks: Vec<(u64, u64)>,
    /// Whether the placements may have changed since they were published.
    pub has_member_changes: bool,
    /// The write whose draft `drafter` has.
    pub expected: Option<ExpectedWrite>,
    pub drafter: Drafter,
}

/// The results of a proposal that this node has sent.
struct OwnResults {
    sender: Sender,
    results: Vec<ApplyResult>,
    index: u64,
}

impl<E: Environment> Worker<E> {
    /// Applies entries, and returns the index of the first one that must be [held](super::hold), if any. After an error the node
    /// must stop, because it would otherwise differ from the other replicas.
    pub fn apply(&mut self, entries: &[Entry]) -> io::Result<Option<u64>> {
        // An earlier attempt or a fetched snapshot can cover some of the entries.
        let last = self.state.last.map(|last| last.index);
        let applied = entries.partition_point(|entry| Some(entry.log_id.index) <= last);
        let mut entries = entries[applied..].iter().peekable();
        while entries.len() > 0 {
            let own = match self.commit_some(&mut entries)? {
                ControlFlow::Continue(own) => own,
                ControlFlow::Break(held) => return Ok(Some(held)),
            };
            self.publish_position()?;
            for OwnResults {
                sender,
                results,
                index,
            } in own
            {
                match sender {
                    Sender::Member(_, id) => self.outputs.send_queue.complete(id, results, index),
                    Sender::Relay { .. } => {}
                    Sender::Job { number } => {
                        self.outputs
                            .send_queue
                            .complete_job(number, results, self.store.snapshot())
                    }
                }
            }
        }
        Ok(None)
    }

    /// Tells the replica how far the group has come. The entry comes last, so its waiters see the rest.
    pub fn publish_position(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.has_member_changes) {
            let snapshot = self.store.latest_snapshot();
            let placements = raft_groups::placements(&snapshot).map_err(io::Error::other)?;
            self.outputs.shared.placements.set(placements.into());
        }
        if self.applier.group().is_main() {
            self.outputs.shared.layout.set(self.applier.layout());
        }
        self.outputs.outbox.set(Arc::clone(self.applier.outbox()));
        self.outputs.applied.set(self.state.last);
        Ok(())
    }

    /// Applies entries in one commit, and publishes the commit.
    ///
    /// The commit ends after a change to the catalog, because a reader must not find rows of a schema version that is
    /// not published yet. It also ends after an entry of one of this node's jobs, which gets a snapshot as of that entry.
    /// So does a marked entry. An entry with a draft has a commit to itself.
    ///
    /// If an entry must be held, this commits nothing and breaks with the entry's index.
    fn commit_some<'a>(
        &mut self,
        entries: &mut Peekable<impl Iterator<Item = &'a Entry>>,
    ) -> io::Result<ControlFlow<u64, Vec<OwnResults>>> {
        let mut draft = entries.peek().and_then(|entry| self.take_draft(entry));
        let has_draft = draft.is_some();
        let live = Arc::clone(&self.outputs.live);
        let _collecting = live.begin_commit(&mut self.applier);
        let (mut batch, mut own) = (self.store.batch(), Vec::new());
        while let Some(entry) = entries.next_if(|entry| !self.expects(entry)) {
            let results = self.apply_entry(&mut batch, entry, draft.take())?;
            if self.applier.take_outdated_condition() && self.must_hold(entry) {
                self.discard_uncommitted()?;
                return Ok(ControlFlow::Break(entry.log_id.index));
            }
            let is_own_job = matches!(
                results,
                Some(OwnResults {
                    sender: Sender::Job { .. },
                    ..
                })
            );
            own.extend(results);
            let needs_snapshot = is_own_job || !self.marks.is_empty();
            if needs_snapshot || has_draft || self.applier.has_changed_catalog() {
                break;
            }
        }
        let effects = self.applier.finish(&mut batch);
        self.state.write_position(&mut batch, self.applier.group());
        self.drafter.record_commit(&batch);
        live.state.before_commit(&self.store, &effects);
        self.environment.commit(batch)?;
        live.committed(effects);
        for (token, log_index) in self.marks.drain(..) {
            let snapshot = self.store.snapshot();
            let marked = MarkedSnapshot {
                log_index,
                snapshot,
            };
            self.outputs
                .marked
                .add(token, self.environment.now(), marked);
        }
        Ok(ControlFlow::Continue(own))
    }

    fn apply_entry(
        &mut self,
        batch: &mut Batch,
        entry: &Entry,
        draft: Option<Draft>,
    ) -> io::Result<Option<OwnResults>> {
        let position = Position::from(entry.log_id);
        debug_assert!(
            self.state
                .last
                .is_none_or(|last| last.index < position.index),
            "I18: a log entry is applied again"
        );
        self.state.last = Some(position);
        match &entry.payload {
            Payload::Blank => Ok(None),
            Payload::Normal(proposal) => self.apply_proposal(batch, position, proposal, draft),
            Payload::Membership(membership) => {
                let membership = MembershipRecord::from(membership);
                // A member can return to a user group, and its old proposals must still be skipped then.
                if self.applier.group().is_main() {
                    self.state
                        .proposals
                        .retain(|member, _| membership.addresses.contains_key(&node_id(*member)));
                }
                self.state.membership = Some((position, membership));
                self.state.write_membership(batch, self.applier.group());
                Ok(None)
            }
        }
    }

    fn apply_proposal(
        &mut self,
        batch: &mut Batch,
        position: Position,
        proposal: &Proposal,
        draft: Option<Draft>,
    ) -> io::Result<Option<OwnResults>> {
        let origin = match proposal.sender {
            Sender::Job { .. } | Sender::Relay { .. } => member_id(position.leader),
            Sender::Member(member, id) => {
                let last = self
                    .state
                    .proposals
                    .get(&member)
                    .copied()
                    .unwrap_or_default();
                let is_next = id.follows(last)
                    || self
                        .environment
                        .injects(InjectedBug::ProposalNumbersIgnored);
                if !is_next || !self.state.includes(member) {
                    return Ok(None);
                }
                self.state.proposals.insert(member, id);
                member
            }
        };
        let results = match draft {
            Some(draft) => {
                // The entry is the first of its commit, so the batch is still empty.
                let (result, filled) = self.applier.adopt(draft).map_err(io::Error::other)?;
                *batch = filled;
                vec![result]
            }
            None => self.apply_commands(batch, position, proposal)?,
        };
        let own = OwnResults {
            sender: proposal.sender,
            results,
            index: position.index,
        };
        Ok((origin == self.outputs.member).then_some(own))
    }

    fn apply_commands(
        &mut self,
        batch: &mut Batch,
        position: Position,
        proposal: &Proposal,
    ) -> io::Result<Vec<ApplyResult>> {
        let time = if self.environment.injects(InjectedBug::ApplyReadsClock) {
            self.environment.now()
        } else {
            proposal.at
        };
        let (mut results, was_split) = (Vec::new(), self.applier.layout().is_split());
        for mut command in proposal.commands.decode()? {
            command.set_write_time(time);
            self.has_member_changes |= matches!(
                command.without_audit(),
                Command::Meta(MetaCommand::Member(_))
            );
            if let Command::Meta(MetaCommand::Member(MemberCommand::Mark { token })) = &command {
                self.marks.push((*token, position.index));
            }
            if let Command::Relay(relay) = &mut command
                && self.environment.injects(InjectedBug::RelayNumbersIgnored)
            {
                relay.first = self.applier.outbox().received_from(relay.from);
            }
            let result = self.applier.apply_with_follow_up(batch, command);
            results.push(result.map_err(|failure| io::Error::other(failure.error))?);
        }
        if !was_split && let Some((_, membership)) = &self.state.membership {
            for group in self.applier.layout().user_groups() {
                AppliedState::write_initial(
                    batch,
                    group,
                    Position::first(position.leader),
                    membership.clone(),
                );
            }
        }
        Ok(results)
    }
}
