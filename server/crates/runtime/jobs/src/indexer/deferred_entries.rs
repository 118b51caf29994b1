//! Adds the full-text entries that a large write has deferred. Searches of its slice read all rows until then, so this work
//! does not pause as sweeps do.

use kalam_model::{Command, Scope, SeqRange, TableNumber};
use kalam_state::Error;
use kalam_store::cold_tier;
use kalam_store::system_records::{INDEX_COPIES, Sweep};
use serde_json::json;

use super::{IndexWorker, mark_running, record_outcome};
use crate::registry::{JobKind, table_job_parameters};

impl IndexWorker {
    /// Completes the next few slices. A slice that fails does not stop the others.
    pub(super) fn add_deferred_entries(&self) -> Result<(), Error> {
        let mut outcome = Ok(());
        for Sweep {
            table,
            scope,
            deferred,
            ..
        } in self.next_sweeps(|sweep| sweep.deferred.is_some())?
        {
            if let Some(rows) = deferred {
                outcome = outcome.and(self.complete_slice(table, scope, rows));
            }
        }
        outcome
    }

    fn complete_slice(
        &self,
        table: TableNumber,
        scope: Scope,
        rows: SeqRange,
    ) -> Result<(), Error> {
        // The catalog can be older than the write, so the definitions come from the database.
        let (snapshot, group) = (
            self.store.cluster_snapshot(),
            self.proposer.layout().group_of(&scope),
        );
        if let Some(layouts) = cold_tier::layouts(&snapshot, table)? {
            let mut indexes = INDEX_COPIES.under(&snapshot, &(group.data(), table))?;
            indexes.retain(|index| {
                index.method.analyzer().is_some() && !index.analyzer_version.is_first()
            });
            let parameters =
                table_job_parameters(&layouts.current().id, json!({"work": "deferred"}));
            let job = self.jobs.add(JobKind::Index, parameters)?;
            mark_running(&job);
            let added = indexes.iter().try_for_each(|index| {
                match self.index_rows(&job, index, &scope, rows) {
                    Err(Error::IndexNotFound(_)) => Ok(()),
                    added => added,
                }
            });
            record_outcome(&job, &added);
            added?;
        }
        let last = rows.last;
        self.proposer
            .propose_blocking(Command::EndDeferredIndexing { table, scope, last })?;
        // More slices may be waiting.
        self.state.indexer.wake();
        Ok(())
    }
}
