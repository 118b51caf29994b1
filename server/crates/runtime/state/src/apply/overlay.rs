//! Applies the statements of an open transaction to an overlay, which only that transaction reads.
//!
//! The overlay gets the same rows, keys and index entries as a commit would store, so every reader works on it
//! unchanged. It gets no topic messages, and subscribers see nothing of it.

use kalam_model::{
    IndexDef, PROVISIONAL_SEQ_MIN, Rejection, SeqId, SeqRange, TableWrite, WriteOutcome,
};
use kalam_store::index::request_sweep;
use kalam_store::{Batch, ReadLog, Reader as _, Slice, Snapshot, cold_tier};

use super::ApplyError;
use super::foreign_keys::ReferenceChecks;
use super::index::PostingBudget;
use super::rows::{SliceWriter, outcome};
use crate::catalog::Catalog;
use crate::error::Error;

/// The postings of an overlay, which take about 12 MB of the transaction's memory. Beyond them, its searches read the rows.
const POSTINGS: PostingBudget = PostingBudget {
    additions: 32_768,
    removals: 32_768,
};

/// The first seq of an overlay. The lower provisional seqs belong to the recorded writes of a schema transaction, whose
/// snapshot can be below the overlay.
const FIRST_SEQ: SeqId = SeqId(PROVISIONAL_SEQ_MIN.0 + (1 << 32));

/// A snapshot with the uncommitted writes of a transaction on top. A clone takes constant time and does not see later
/// writes, so a savepoint is a clone.
#[derive(Clone)]
pub struct Overlay {
    snapshot: Snapshot,
    /// The provisional seq of the next mutation.
    next_seq: SeqId,
    postings: PostingBudget,
}

/// The time at which unique indexes and foreign keys are checked. Primary keys are always checked immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConstraintChecks {
    /// After each statement, and again at the commit.
    Immediate,
    /// Like `Immediate`, except for DEFERRABLE foreign keys.
    AsDeclared,
    /// Only at the commit.
    Deferred,
}

impl Overlay {
    /// Creates an overlay without writes. It records its reads if the snapshot has a [`ReadLog`].
    #[must_use]
    pub const fn new(snapshot: Snapshot) -> Self {
        Self {
            snapshot,
            next_seq: FIRST_SEQ,
            postings: POSTINGS,
        }
    }

    /// Returns the committed rows together with the writes so far.
    #[must_use]
    pub const fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Returns the memory of the writes and of the read log.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.snapshot.pending_bytes() + self.snapshot.read_log().map_or(0, ReadLog::memory_bytes)
    }

    /// Applies the writes of one statement atomically, and returns their provisional seqs. The mutations need no old
    /// rows, but the delete of a cold row needs its key.
    pub fn apply(
        &mut self,
        catalog: &Catalog,
        writes: &[TableWrite],
        checks: ConstraintChecks,
    ) -> Result<Result<WriteOutcome, Rejection>, Error> {
        let (mut batch, first) = (Batch::over(&self.snapshot), self.next_seq);
        match write_statement(
            &mut batch,
            catalog,
            writes,
            first,
            checks,
            &mut self.postings,
        ) {
            Ok(next) => {
                let slice_of = |write: &TableWrite| Slice::new(write.table, &write.scope);
                self.snapshot = batch.into_snapshot(writes.iter().map(slice_of));
                self.next_seq = next;
                Ok(Ok(outcome(first, next)))
            }
            Err(ApplyError::Rejected(rejection)) => Ok(Err(rejection)),
            Err(ApplyError::Failed(error)) => Err(error),
        }
    }
}

/// Applies the writes of one statement, whose seqs start at `first`. Returns the next unused seq.
fn write_statement(
    batch: &mut Batch,
    catalog: &Catalog,
    writes: &[TableWrite],
    first: SeqId,
    checks: ConstraintChecks,
    postings: &mut PostingBudget,
) -> Result<SeqId, ApplyError> {
    let (mut next, mut references) = (first, ReferenceChecks::new(first));
    for write in writes {
        if checks != ConstraintChecks::Deferred {
            references.collect(catalog.foreign_keys(), &*batch, write, next)?;
        }
        next = write_slice(batch, catalog, write, (first, next), checks, postings)?;
    }
    if checks == ConstraintChecks::AsDeclared {
        references.skip_deferrable();
    }
    references.verify(&*batch)?;
    Ok(next)
}

/// Applies the mutations of one slice. Takes the statement's first seq and the next unused seq, and returns the next
/// unused seq afterwards.
fn write_slice(
    batch: &mut Batch,
    catalog: &Catalog,
    write: &TableWrite,
    (first, mut next): (SeqId, SeqId),
    checks: ConstraintChecks,
    postings: &mut PostingBudget,
) -> Result<SeqId, ApplyError> {
    let number = write.table;
    let table = catalog.table_by_number(number);
    let table = table.ok_or(Rejection::NoSuchTable { table: number })?;
    if table.def.schema_version != write.schema_version {
        return Err(Rejection::SchemaChanged { table: number }.into());
    }
    let slice = Slice::new(number, &write.scope);
    let readable = table.indexes.iter().filter(|index| !index.is_outdated());
    let indexes = Vec::from_iter(readable.map(|index| IndexDef::clone(index)));
    let mut target = SliceWriter::new(&table.layouts, &slice, &indexes, first);
    // A replaced cold row keeps its index entries, which readers ignore as stale (I15).
    target.omits_old_rows = true;
    target.indexes.postings = *postings;
    for mutation in &write.mutations {
        target.apply(batch, mutation.clone(), next, next.0 - first.0)?;
        next.0 += 1;
    }
    *postings = target.indexes.postings;
    if target.indexes.deferred.is_some() {
        request_sweep(batch, &slice, &write.scope, next, target.indexes.deferred)?;
    }
    if target.is_truncated {
        cold_tier::take_segments(batch, &slice, SeqRange::ALL)?;
    }
    if checks != ConstraintChecks::Deferred {
        target.indexes.check(batch)?;
    }
    Ok(next)
}
