//! Prepares the reads of a transaction for its commit.

use kalam_model::{GroupId, Read, SeqId};
use kalam_store::Reader as _;
use kalam_store::system_records::LAST_SEQ;

use super::Engine;
use crate::apply::Overlay;
use crate::error::Error;
use crate::injected_bugs::InjectedBug;

/// The cluster level from which `apply` validates reads.
const VALIDATION_LEVEL: u32 = 3;

impl Overlay {
    /// Returns `as_of` and `reads` for the command that commits all writes of this overlay. Lookups of the keys that
    /// the command writes are left out, because its mutations validate them.
    ///
    /// # Errors
    ///
    /// [`Error::UpgradeIncomplete`] if rows must be validated and a member of the cluster cannot do that. Memberships
    /// alone are then not validated, as in that member's release.
    pub fn reads(&self, engine: &Engine) -> Result<(SeqId, Vec<Read>), Error> {
        const NO_READS: (SeqId, Vec<Read>) = (SeqId::ZERO, Vec::new());
        let Some(log) = self.snapshot().read_log() else {
            return Ok(NO_READS);
        };
        let mut reads = log.summarize(self.snapshot())?;
        if engine.injected_bugs().has(InjectedBug::RangesNotValidated) {
            reads.retain(|read| !matches!(read, Read::Rows(rows) if !rows.ranges.is_empty()));
        }
        if reads.is_empty() {
            return Ok(NO_READS);
        }
        match engine.require_level(VALIDATION_LEVEL, "SERIALIZABLE") {
            Err(Error::UpgradeIncomplete { .. }) if !log.tracks_everything() => {
                return Ok(NO_READS);
            }
            checked => checked?,
        }
        let as_of = LAST_SEQ.get(self.snapshot(), &GroupId::LOCAL)?;
        Ok((as_of.unwrap_or_default(), reads))
    }
}
