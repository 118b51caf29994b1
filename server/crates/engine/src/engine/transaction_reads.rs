//! Prepares the reads of a transaction for its commit.

use kalam_model::Read;
use kalam_store::{LastSeqs, Reader as _};

use super::Engine;
use crate::apply::Overlay;
use crate::error::Error;
use crate::injected_bugs::InjectedBug;

/// The cluster level from which `apply` validates reads.
const VALIDATION_LEVEL: u32 = 3;

impl Overlay {
    /// Returns the snapshot's sequence numbers, and the reads that this overlay's commit must validate. Lookups of the keys that
    /// the command writes are left out, because its mutations validate them.
    ///
    /// # Errors
    ///
    /// [`Error::UpgradeIncomplete`] if rows must be validated and a member of the cluster cannot do that. Memberships
    /// alone are then not validated, as in that member's release.
    pub fn reads(&self, engine: &Engine) -> Result<(LastSeqs, Vec<Read>), Error> {
        let Some(log) = self.snapshot().read_log() else {
            return Ok(Default::default());
        };
        let mut reads = log.summarize(self.snapshot())?;
        if engine.injected_bugs().has(InjectedBug::RangesNotValidated) {
            reads.retain(|read| !matches!(read, Read::Rows(rows) if !rows.ranges.is_empty()));
        }
        if reads.is_empty() {
            return Ok(Default::default());
        }
        match engine.require_level(VALIDATION_LEVEL, "SERIALIZABLE") {
            Err(Error::UpgradeIncomplete { .. }) if !log.tracks_everything() => {
                return Ok(Default::default());
            }
            checked => checked?,
        }
        Ok((
            LastSeqs::read_for(self.snapshot(), reads.iter().map(Read::scope))?,
            reads,
        ))
    }
}
