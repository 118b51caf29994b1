//! The state machine of a schema transaction, which applies each command to the transaction's overlay and records it.
//! `transaction` applies the recorded commands at the commit.

use std::sync::Arc;

use kalam_model::{
    ApplyResult, Command, GroupLayout, RaftGroup, RecordedCommand, SeqId, WriteCommand,
    is_provisional,
};
use kalam_store::system_records::{COUNTERS, TABLE_COUNTER};
use kalam_store::{Batch, Snapshot};

use super::schema_lock::raise_next_number;
use super::topic_sources::DeferredMessages;
use super::{Applier, ApplyError};
use crate::error::Error;

impl Applier {
    /// Loads a state machine that owns the rows of all groups, and that the schema lock does not restrict. Its sequence numbers
    /// continue after `last_seq`, which must be provisional.
    pub fn load_private(snapshot: &Snapshot, last_seq: SeqId) -> Result<Self, Error> {
        let mut applier = Self {
            layout: GroupLayout::default(),
            lock: None,
            last_seq,
            last_seq_stored: last_seq,
            ..Self::load_group(snapshot, RaftGroup::MAIN)?
        };
        Arc::make_mut(&mut applier.catalog).make_private();
        Ok(applier)
    }

    /// Applies a command and its follow-up commands, and returns the form in which the commit repeats it. After a rejection or an
    /// error, the caller must discard the batch and the state machine.
    ///
    /// `next_number` is the lowest table or index number that the transaction has not used. It must survive a rollback to a
    /// savepoint, because staged data does.
    pub fn record(
        &mut self,
        batch: &mut Batch,
        mut command: Command,
        next_number: &mut u64,
    ) -> Result<(ApplyResult, Option<RecordedCommand>), Error> {
        if let Command::Write(write) = &mut command {
            match self.restore_prefixes(batch, write) {
                Ok(()) => {}
                Err(ApplyError::Rejected(why)) => return Ok((ApplyResult::Rejected(why), None)),
                Err(ApplyError::Failed(error)) => return Err(error),
            }
            // The tables are locked, so no read can be stale.
            *write = WriteCommand {
                time: write.time,
                writes: std::mem::take(&mut write.writes),
                packs_rows: write.packs_rows,
                detects_appends: write.detects_appends,
                ..WriteCommand::default()
            };
        }
        let first_number = raise_next_number(batch, *next_number)?;
        // Only the commit stores topic messages.
        self.deferred_messages = Some(DeferredMessages::new());
        let applied = self.apply_with_follow_up(batch, command.clone());
        self.deferred_messages = None;
        let applied = applied.map_err(|failure| failure.error)?;
        let first_seq = match &applied {
            ApplyResult::Rejected(_) => return Ok((applied, None)),
            ApplyResult::Written(outcome) => outcome.first_seq,
            _ => SeqId::ZERO,
        };
        *next_number = COUNTERS.get(batch, TABLE_COUNTER)?.unwrap_or(first_number);
        let recorded = RecordedCommand {
            command,
            next_number: first_number,
            first_seq,
        };
        Ok((applied, Some(recorded)))
    }

    /// Returns false in a schema transaction, which leaves the keys of a dropped table or index to its commit. Finding those keys
    /// would read every user group, and fail while one is lost.
    pub(super) fn deletes_dropped_data(&self) -> bool {
        !is_provisional(self.last_seq)
    }
}
