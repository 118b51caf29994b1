//! Gives the rows their entries that were there before an index. Later ones get theirs when they are written.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_model::{Command, IndexDef, IndexEntry, MetaCommand, Scope, SeqRange, Timestamp};
use kalam_segment::wait;
use kalam_store::census::{Census, Having};
use kalam_store::index::{VALUES_BYTES_MAX, values_of};
use kalam_store::{Direction, Slice, SliceReader, Snapshot, cold};

use super::{COMMAND_ENTRIES, Worker, begin, end};
use crate::catalog::Table;
use crate::error::Error;
use crate::job::{Job, JobStatus};

impl Worker {
    /// An index that cannot be built, or whose job is killed, is dropped: none stays half built.
    pub(super) fn build(&self, table: &Table, def: &IndexDef) -> Result<(), Error> {
        let job = self.job_of(table, def)?;
        let (table, index) = (def.table, def.number);
        begin(&job);
        let built = self.fill(&job, def).and_then(|()| {
            self.propose(
                def,
                Command::Meta(MetaCommand::FinishIndex { table, index }),
            )
        });
        // A job that was killed at the last moment has not built its index either.
        let built = built.and_then(|()| {
            job.end(JobStatus::Completed, None)
                .then_some(())
                .ok_or_else(|| Error::JobEnded(job.info().id))
        });
        let mut dropped = Ok(());
        if let Err(error) = &built {
            self.check_open()?;
            tracing::warn!(
                index = def.name,
                error = error.for_administrators(),
                "an index was not built"
            );
            dropped = self
                .proposer
                .propose_blocking(Command::Meta(MetaCommand::DropIndex { table, index }))
                .map(drop);
        }
        end(&job, &built);
        dropped
    }

    fn fill(&self, job: &Job, index: &IndexDef) -> Result<(), Error> {
        let mut census = Census::new(index.table, Having::Keys);
        loop {
            let snapshot = self.store.snapshot();
            let scopes: Vec<_> = census
                .next_page(&snapshot)?
                .into_iter()
                .map(|found| found.scope)
                .collect();
            self.fill_slices(job, index, &snapshot, &scopes)?;
            if scopes.is_empty() {
                return Ok(());
            }
            job.update(|info| info.progress = census.progress());
        }
    }

    fn fill_slices(
        &self,
        job: &Job,
        index: &IndexDef,
        snapshot: &Snapshot,
        scopes: &[Scope],
    ) -> Result<(), Error> {
        let layouts = cold::layouts(snapshot, index.table)?
            .ok_or_else(|| Error::IndexNotFound(index.name.clone()))?;
        let table = layouts.current();
        let columns = Arc::from_iter(BTreeSet::from_iter(
            index.positions(table).chain(table.key_indexes()),
        ));
        let (mut slices, mut count) = (Vec::<(Scope, Vec<IndexEntry>)>::new(), 0);
        for scope in scopes {
            let reader = SliceReader::new(
                snapshot,
                &layouts,
                Slice::new(index.table, scope),
                Timestamp::now(),
            );
            let mut rows = reader
                .of_columns(Arc::clone(&columns))
                .rows(SeqRange::ALL, Direction::Forward)?;
            while let Some((seq, row)) = wait(rows.next())? {
                let mut values = values_of(index, table, &row);
                // Enough for apply to refuse it, if the row still lives then.
                values.bytes.truncate(VALUES_BYTES_MAX + 1);
                values.bytes.shrink_to(VALUES_BYTES_MAX + 1);
                let entry = IndexEntry {
                    values,
                    key: layouts.key_of(&row).unwrap_or_default(),
                    seq,
                };
                match slices.last_mut() {
                    Some((last, entries)) if last == scope => entries.push(entry),
                    _ => slices.push((scope.clone(), vec![entry])),
                }
                count += 1;
                if count % COMMAND_ENTRIES == 0 {
                    self.settle(job, index, std::mem::take(&mut slices))?;
                }
            }
        }
        self.settle(job, index, slices)
    }
}
