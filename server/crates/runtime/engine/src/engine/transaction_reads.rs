//! Prepares the reads of a transaction for its commit.

use kalam_model::Read;
use kalam_state::{Error, InjectedBug, Overlay};
use kalam_store::{LastSeqs, Reader as _};

use super::Engine;

impl Engine {
    /// Returns the snapshot's sequence numbers, and the reads that the overlay's commit must validate. Lookups of the keys that
    /// the command writes are left out, because its mutations validate them.
    pub fn reads_to_validate(&self, overlay: &Overlay) -> Result<(LastSeqs, Vec<Read>), Error> {
        let Some(log) = overlay.snapshot().read_log() else {
            return Ok(Default::default());
        };
        let mut reads = log.summarize(overlay.snapshot())?;
        if self.injected_bugs().has(InjectedBug::RangesNotValidated) {
            reads.retain(|read| !matches!(read, Read::Rows(rows) if !rows.ranges.is_empty()));
        }
        if reads.is_empty() {
            return Ok(Default::default());
        }
        Ok((
            LastSeqs::read_for(overlay.snapshot(), reads.iter().map(Read::scope))?,
            reads,
        ))
    }
}
