//! Finds the duplicates of a unique index that is being rebuilt. The duplicates keep such an index from getting its entries, so
//! the rows are compared with each other.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};

use kalam_model::{IndexDef, RowKey};
use kalam_segment::block_on;

use super::{Report, SliceCheck, ViolationKind};
use kalam_store::{Error, index};

/// The number of rows whose hashes are in memory together, which takes about 35 MB. More rows need several scans.
const ROWS_PER_SCAN: u64 = 1 << 20;

impl SliceCheck<'_> {
    pub(super) fn find_duplicates(
        &self,
        report: &mut Report,
        index: &IndexDef,
        row_count: u64,
    ) -> Result<(), Error> {
        let (scans, hasher) = (row_count.div_ceil(ROWS_PER_SCAN), RandomState::new());
        for scan in 0..scans {
            let (mut rows, mut seen) = (self.rows()?, HashSet::new());
            while !report.is_stopped()
                && let Some((_, row)) = block_on(rows.next())?
            {
                let values = index::values_of(index, self.layouts.current(), &row);
                // With 128 bits, different values do not collide.
                let hash = [0, 1].map(|half: u8| hasher.hash_one((half, &values.bytes)));
                if values.is_exclusive && hash[0] % scans == scan && !seen.insert(hash) {
                    report_duplicate(
                        report,
                        index,
                        &self.layouts.key_of(&row).unwrap_or_default(),
                    );
                }
            }
        }
        Ok(())
    }
}

pub(super) fn report_duplicate(report: &mut Report, index: &IndexDef, key: &RowKey) {
    let message = "an older row has the same values";
    report.add(ViolationKind::Unique, Some(&index.name), Some(key), message);
}
