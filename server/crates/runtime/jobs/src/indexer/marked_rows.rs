//! Gives marked rows their postings once their text has stopped growing. Until then, each search analyzes that text.

use std::time::{Duration, Instant};

use kalam_model::{ApplyResult, Command, Timestamp};
use kalam_state::Error;
use kalam_store::Slice;
use kalam_store::index::IndexEntries;
use kalam_store::system_records::{INDEX_COPIES, MARKED_SLICES, MarkedSlice};

use super::IndexWorker;

/// The time without an append after which a row is indexed, and the time between two searches for such rows.
const IDLE_MS: u64 = 2_000;

impl IndexWorker {
    /// Indexes the idle rows of the groups that this node leads. Returns the time until that is due again.
    pub(super) fn index_idle_rows_if_due(&self, due_at: &mut Instant) -> Result<Duration, Error> {
        if Instant::now() >= *due_at {
            let layout = self.proposer.layout();
            let mut slices = MARKED_SLICES.all(&self.store.snapshot())?;
            slices.retain(|marked| self.proposer.leads(layout.group_of(&marked.scope)));
            if slices.is_empty() {
                return Ok(Duration::MAX);
            }
            *due_at = Instant::now() + Duration::from_millis(IDLE_MS);
            slices
                .iter()
                .try_for_each(|marked| self.index_idle_rows(marked))?;
        }
        Ok(due_at.saturating_duration_since(Instant::now()))
    }

    fn index_idle_rows(&self, marked: &MarkedSlice) -> Result<(), Error> {
        let (table, scope) = (marked.table, marked.scope.clone());
        let (slice, group) = (
            Slice::new(table, &scope),
            self.proposer.layout().group_of(&scope),
        );
        let (snapshot, mut markers) = (self.store.snapshot(), Vec::new());
        for index in INDEX_COPIES.under(&snapshot, &(group.data(), table))? {
            if index.method.analyzer().is_some() {
                markers.extend(IndexEntries::new(&slice, index.number).markers(&snapshot)?);
            }
        }
        drop(snapshot);
        let now_ms = Timestamp::now().unix_ms();
        let seqs = markers.iter().map(|marker| marker.seq);
        let last = seqs.filter(|seq| seq.unix_ms() + IDLE_MS <= now_ms).max();
        // The command also corrects the weight that a dropped index or table has left.
        if last.is_none()
            && markers.iter().map(|marker| marker.weight).sum::<u32>() >= marked.weight
        {
            return Ok(());
        }
        let last = last.unwrap_or_default();
        let command = Command::IndexMarkedRows { table, scope, last };
        loop {
            self.check_open()?;
            if self.proposer.propose_blocking(command.clone())? != ApplyResult::Unfinished {
                return Ok(());
            }
        }
    }
}
