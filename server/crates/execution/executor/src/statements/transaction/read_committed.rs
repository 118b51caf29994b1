//! Lets each statement of an interactive READ COMMITTED transaction see the commits from before it began.
//!
//! Moving the writes to a new snapshot takes time in proportion to their number. A statement therefore runs on the kept view
//! first. Only if a commit has changed what it read does the view advance, and the statement run again.

use std::time::Instant;

use kalam_engine::{Engine, Overlay, ReadView, first_stale_read};
use kalam_query_runtime::Error;
use kalam_sql::parse::transaction::IsolationLevel;
use kalam_store::{ReadLog, Snapshot};

use super::Transaction;
use super::kept_view::KeptView;

/// The writes before a READ COMMITTED statement that runs on a kept view.
pub(crate) struct StatementStart {
    overlay: Overlay,
    /// The length of `Transaction::writes`.
    writes: usize,
    /// The snapshot at the start of the statement, if it may show commits that the kept view lacks.
    newer: Option<Snapshot>,
}

impl StatementStart {
    /// Returns whether a commit between the kept snapshot and the start of the statement has changed what the statement read.
    /// `None` stands for unknown reads.
    pub fn has_missed_commit(
        &self,
        engine: &Engine,
        reads: Option<&ReadLog>,
    ) -> Result<bool, Error> {
        let (Some(newer), Some(log)) = (&self.newer, reads) else {
            return Ok(self.newer.is_some());
        };
        let kept = self.overlay.snapshot();
        if let Some(has_changed) = log.has_changed_keys(kept, newer)? {
            return Ok(has_changed);
        }
        has_stale_reads(engine, &Overlay::new(kept.with_read_log(log)), newer)
    }
}

impl Transaction {
    pub fn is_read_committed(&self) -> bool {
        self.isolation == IsolationLevel::ReadCommitted
    }

    /// Notes the state before the next statement, and records its reads if the kept view can be too old for it. The view of a
    /// rerun never is, because it was taken after the statement began.
    pub fn begin_statement(&self, engine: &Engine, is_rerun: bool) -> Option<StatementStart> {
        let view = self.view.as_ref().filter(|_| self.is_read_committed())?;
        let newest = (!is_rerun).then(|| ReadView::now(engine).snapshot);
        let newer = newest.filter(|newest| newest.may_be_newer_than(view.overlay.snapshot()));
        if newer.is_some() {
            view.log.begin_statement();
        }
        Some(StatementStart {
            overlay: view.overlay.clone(),
            writes: self.writes.len(),
            newer,
        })
    }

    /// Returns the reads since [`begin_statement`](Self::begin_statement), if they are known.
    pub fn end_statement(&self) -> Option<ReadLog> {
        self.view.as_ref()?.log.end_statement()
    }

    /// Returns whether the commit validates all further reads, as it does after FOR UPDATE.
    pub fn validates_all_reads(&self) -> bool {
        (self.view.as_ref()).is_some_and(|view| view.log.tracks_everything())
    }

    /// Discards the writes of the current statement, and moves the earlier writes and the savepoints to a new snapshot. Returns
    /// false, and changes nothing, if a commit has invalidated one of those writes or a read that COMMIT would validate.
    pub fn advance(
        &mut self,
        engine: &Engine,
        start: Option<&StatementStart>,
    ) -> Result<bool, Error> {
        let (Some(kept), Some(start)) = (&self.view, start) else {
            return Ok(false);
        };
        let (taken_at, newest) = (Instant::now(), ReadView::now(engine));
        if has_stale_reads(engine, &start.overlay, &newest.snapshot)? {
            return Ok(false);
        }
        let mut view = KeptView::with_log(newest, taken_at, kept.log.clone());
        let ends = self.savepoints.iter().map(|one| one.checkpoint.writes);
        let (mut overlays, mut applied) = (Vec::new(), 0);
        for end in ends.chain([start.writes]) {
            for one in &self.writes[applied..end] {
                if !one.apply_again(&mut view, one.checks)? {
                    return Ok(false);
                }
            }
            overlays.push(view.overlay.clone());
            applied = end;
        }
        for (savepoint, overlay) in self.savepoints.iter_mut().zip(overlays) {
            savepoint.checkpoint.overlay = Some(overlay);
        }
        self.writes.truncate(start.writes);
        self.view = Some(view);
        Ok(true)
    }
}

/// Returns whether `newest` differs in a read of the overlay's log. Lookups of the keys that the overlay has written are ignored.
fn has_stale_reads(engine: &Engine, overlay: &Overlay, newest: &Snapshot) -> Result<bool, Error> {
    let (as_of, reads) = engine.reads_to_validate(overlay)?;
    Ok(first_stale_read(newest, |scope| as_of.of(scope), &reads)?.is_some())
}
