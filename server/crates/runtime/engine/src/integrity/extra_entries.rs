//! Finds the primary key entries and index entries that belong to no row.

use kalam_model::{IndexDef, IndexEntry, IndexValues, Row, RowKey};
use kalam_segment::block_on;

use super::{Report, SliceCheck, ViolationKind};
use kalam_store::hot_tier::{self, RangeScan};
use kalam_store::{Direction, Error, Family, KeyRange, Lookup, index};

/// The number of entries whose cold rows are fetched together.
const PAGE_ENTRIES: usize = 1_024;

impl SliceCheck<'_> {
    /// Reports the entries beyond the `expected` ones, of an index or else of the primary key. Stale entries are allowed if the
    /// slice `awaits_sweep` (I15).
    pub(super) fn find_extra_entries(
        &self,
        report: &mut Report,
        index: Option<&IndexDef>,
        expected: u64,
        awaits_sweep: bool,
    ) -> Result<(), Error> {
        let mut stored = 0;
        self.visit_entries(report, index, awaits_sweep, |_, page| {
            stored += page.len() as u64;
            Ok(())
        })?;
        if stored == expected {
            return Ok(());
        }
        let mut lookup = Lookup::new(self.reader());
        let kind = index.map_or(ViolationKind::PrimaryKey, |_| ViolationKind::Index);
        self.visit_entries(report, index, awaits_sweep, |report, page| {
            let seqs = Vec::from_iter(page.iter().map(|entry| entry.seq));
            for (at, entry) in page.iter().enumerate() {
                let row = block_on(lookup.by_seq(entry.seq, &seqs[at + 1..]))?;
                let is_expected = match index {
                    Some(def) if self.is_marked(def, &entry.key, entry.seq)? => {
                        entry.values.bytes == index::markers::VALUES
                    }
                    _ => row.is_some_and(|row| self.is_entry_of(index, entry, &row)),
                };
                if !is_expected {
                    let name = index.map(|index| index.name.as_str());
                    report.add(kind, name, Some(&entry.key), "the entry belongs to no row");
                }
            }
            Ok(())
        })
    }

    fn is_entry_of(&self, index: Option<&IndexDef>, entry: &IndexEntry, row: &Row) -> bool {
        self.layouts.key_of(row).as_ref() == Some(&entry.key)
            && index.is_none_or(|index| {
                index::entries_of(index, self.layouts.current(), row)
                    .any(|values| values.bytes == entry.values.bytes)
            })
    }

    fn visit_entries(
        &self,
        report: &mut Report,
        index: Option<&IndexDef>,
        skips_stale: bool,
        mut visit: impl FnMut(&mut Report, &[IndexEntry]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let prefix = self.slice.keys_prefix(index.map(|index| index.number));
        let bounds = KeyRange::default().under(&prefix);
        let mut scan = RangeScan::new(self.snapshot, Family::Keys, bounds, Direction::Forward);
        let mut page = Vec::new();
        while !report.is_stopped() {
            let Some((stored, value)) = scan.next()? else {
                return visit(report, &page);
            };
            let (seq, value) = hot_tier::split_seq(value)?;
            let parts = index::split_entry(&stored[prefix.len()..], value)?;
            let key = RowKey(parts.key.to_vec());
            if skips_stale && hot_tier::live_seq(self.snapshot, &self.slice, &key)? != Some(seq) {
                continue;
            }
            let values = IndexValues {
                bytes: parts.values.to_vec(),
                ..IndexValues::default()
            };
            page.push(IndexEntry { values, key, seq });
            if page.len() == PAGE_ENTRIES {
                visit(report, &std::mem::take(&mut page))?;
            }
        }
        Ok(())
    }
}
