//! Sweeps out the stale index entries that large writes leave behind. Until then, such entries cost space
//! and time but do not affect results.

use std::ops::ControlFlow;

use kalam_model::{Command, IndexDef, Scope};
use kalam_state::Error;
use kalam_store::Slice;
use kalam_store::index::IndexEntries;
use kalam_store::system_records::{EmptyKey, SWEEPS, Sweep};
use serde_json::json;

use super::{COMMAND_ENTRIES, IndexWorker, mark_running, record_outcome};
use crate::registry::{Job, JobKind, table_job_parameters};

/// The number of slices that are swept before the thread checks for an index to build.
const SLICES_PER_SWEEP: usize = 16;

impl IndexWorker {
    /// Returns the next few sweep requests that satisfy `is_wanted`, in the groups that this node leads.
    pub(super) fn next_sweeps(&self, is_wanted: fn(&Sweep) -> bool) -> Result<Vec<Sweep>, Error> {
        let (layout, mut sweeps) = (self.proposer.layout(), Vec::new());
        let catalog = self.state.catalog();
        SWEEPS.visit(&self.store.snapshot(), &EmptyKey, |sweep| {
            if is_wanted(&sweep)
                && !catalog.is_locked(sweep.table)
                && self.proposer.leads(layout.group_of(&sweep.scope))
            {
                sweeps.push(sweep);
            }
            if sweeps.len() < SLICES_PER_SWEEP {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        Ok(sweeps)
    }

    /// Sweeps the next few slices. Returns false if there were none.
    pub(super) fn sweep_some(&self) -> Result<bool, Error> {
        let sweeps = self.next_sweeps(|sweep| sweep.deferred.is_none())?;
        let has_work = !sweeps.is_empty();
        for Sweep {
            table,
            scope,
            until,
            ..
        } in sweeps
        {
            if let Some(table) = self.state.catalog().table_by_number(table) {
                let job = self.jobs.add(
                    JobKind::Index,
                    table_job_parameters(&table.def.id, json!({"work": "sweep"})),
                )?;
                mark_running(&job);
                let swept = table
                    .indexes
                    .iter()
                    .try_for_each(|index| self.sweep(&job, index, &scope));
                record_outcome(&job, &swept);
                swept?;
            }
            self.proposer.propose_blocking(Command::EndSweep {
                table,
                scope,
                until,
            })?;
        }
        Ok(has_work)
    }

    fn sweep(&self, job: &Job, index: &IndexDef, scope: &Scope) -> Result<(), Error> {
        let slice = Slice::new(index.table, scope);
        let (entries, mut last) = (IndexEntries::new(&slice, index.number), None);
        loop {
            let snapshot = self.store.snapshot();
            let page = entries.page(&snapshot, last.as_ref(), COMMAND_ENTRIES)?;
            if page.is_empty() {
                return Ok(());
            }
            last = page.last().cloned();
            let mut stale = Vec::new();
            for entry in page {
                if !entries.is_live(&snapshot, &entry)? {
                    stale.push(entry);
                }
            }
            self.propose_entries(job, index, vec![(scope.clone(), stale)])?;
        }
    }
}
