//! The storage part of CHECK DATABASE: compares the rows of a slice with its segments, primary key entries, index entries and
//! uploads (I5, I14, I15, I20). The caller checks each row against the table's constraints.
//!
//! Each row must have its entries. If the slice then has more entries than the rows account for, a second scan finds them.

mod duplicates;
mod extra_entries;
mod report;
mod scopes;

use std::sync::Arc;

use kalam_model::{
    ErrorCode, IndexDef, IndexState, IndexValues, Row, RowKey, SeqId, SeqRange, Timestamp, UploadId,
};
use kalam_segment::{block_on, read_in_parts};

pub use report::{Report, Violation, ViolationKind};
pub use scopes::StoredScopes;

use kalam_store::index::{self, IndexEntries, markers};
use kalam_store::system_records::{SWEEPS, Sweep};
use kalam_store::{
    Direction, Error, Family, Layouts, Reader as _, RowScan, Slice, SliceReader, Snapshot,
    cold_tier, hot_tier, row_codec, uploads,
};

/// The check of one slice of a USER or SHARED table. Its methods block.
pub struct SliceCheck<'a> {
    pub snapshot: &'a Snapshot,
    pub layouts: &'a Arc<Layouts>,
    pub indexes: &'a [Arc<IndexDef>],
    pub slice: Slice,
}

/// A callback that checks a row and its key against further rules.
pub type CheckRow<'a> = dyn Fn(&mut Report, &RowKey, &Row) -> Result<(), Error> + 'a;

impl SliceCheck<'_> {
    /// Reports the slice's violations. Unreadable data is a violation too, and ends the check of the slice.
    pub fn run(&self, report: &mut Report, check_row: &CheckRow<'_>) -> Result<(), Error> {
        match self.compare(report, check_row) {
            Err(error) if error.code() == ErrorCode::DataCorrupt => {
                report.add(ViolationKind::Storage, None, None, error.to_string());
                Ok(())
            }
            other => other,
        }
    }

    fn compare(&self, report: &mut Report, check_row: &CheckRow<'_>) -> Result<(), Error> {
        self.check_tiers(report)?;
        hot_tier::check_bases(self.snapshot, &self.slice)?;
        let sweep = SWEEPS.get(self.snapshot, &self.slice)?;
        let ready = Vec::from_iter(self.indexes_in(IndexState::Ready));
        let (mut keys, mut entries) = (0, vec![0; ready.len()]);
        let mut rows = self.rows()?;
        while !report.is_stopped()
            && let Some((seq, row)) = block_on(rows.next())?
        {
            report.rows += 1;
            let key = self.layouts.key_of(&row).unwrap_or_default();
            let message = match hot_tier::live_seq(self.snapshot, &self.slice, &key)? {
                Some(live) if live == seq => None,
                Some(_) => Some("the key refers to another version of the row"),
                None => Some("the row has no primary key entry"),
            };
            if let Some(message) = message {
                report.add(ViolationKind::PrimaryKey, None, Some(&key), message);
                continue;
            }
            keys += 1;
            for (index, count) in ready.iter().zip(&mut entries) {
                *count += self.check_entries(report, index, sweep.as_ref(), (&key, seq, &row))?;
            }
            self.check_files(report, &key, &row)?;
            check_row(report, &key, &row)?;
        }
        self.find_extra_entries(report, None, keys, false)?;
        for (index, count) in ready.into_iter().zip(entries) {
            self.find_extra_entries(report, Some(index), count, sweep.is_some())?;
        }
        (self.indexes_in(IndexState::Rebuilding))
            .filter(|index| index.is_unique)
            .try_for_each(|index| self.find_duplicates(report, index, keys))
    }

    /// Fails unless each sequence number belongs to one segment, or else to the hot tier. A scan relies on that.
    ///
    /// Also verifies each segment's file, which a scan may find in the cache. A member can lack a copy without any fault, so
    /// another member's intact copy is enough.
    fn check_tiers(&self, report: &Report) -> Result<(), Error> {
        let segments = cold_tier::segments(self.snapshot, &self.slice, SeqRange::ALL)?;
        if !segments.is_sorted_by(|one, next| one.seqs.last < next.seqs.first) {
            return Err(Error::corrupt("slice", "has segments that overlap"));
        }
        if let Some(last) = segments.last() {
            let cold = SeqRange::new(SeqId::ZERO, last.seqs.last);
            if cold_tier::hot_rows(self.snapshot, &self.slice, cold, |_| true)?.is_some() {
                return Err(Error::corrupt("slice", "has a hot row among its cold rows"));
            }
        }
        for segment in segments.iter().take_while(|_| !report.is_stopped()) {
            let storage = cold_tier::storage(self.snapshot, &segment.place.storage)?;
            let part_bytes = storage.part_bytes() as u64;
            block_on(read_in_parts(&storage, segment, part_bytes, |_| {
                Ok::<(), Error>(())
            }))?;
        }
        Ok(())
    }

    /// Checks that the index has the entries of a live row. Returns the number of those that are stored.
    fn check_entries(
        &self,
        report: &mut Report,
        index: &IndexDef,
        sweep: Option<&Sweep>,
        (key, seq, row): (&RowKey, SeqId, &Row),
    ) -> Result<u64, Error> {
        if self.is_marked(index, key, seq)? {
            return Ok(1);
        }
        let entries = IndexEntries::new(&self.slice, index.number);
        let deferred = sweep.and_then(|sweep| sweep.deferred);
        let is_deferred =
            index.method.analyzer().is_some() && deferred.is_some_and(|rows| rows.contains(seq));
        let (mut found, mut message) = (0, None);
        for values in index::entries_of(index, self.layouts.current(), row) {
            let stored_key = entries.stored_key(&values, key);
            let is_equal = self.snapshot.read(Family::Keys, &stored_key, |value| {
                let (stored_seq, value) = hot_tier::split_seq(value)?;
                let payload = index::split_entry(&stored_key, value)?.payload;
                (stored_seq == seq)
                    .then(|| self.has_payload(index, &values, row, payload))
                    .transpose()
            })?;
            match is_equal.flatten() {
                Some(true) => found += 1,
                Some(false) => {
                    (found, message) = (found + 1, Some("the entry differs from its row"))
                }
                None if is_deferred => {}
                None => message = Some("the index lacks an entry of the row"),
            }
            if values.is_exclusive
                && (entries.find(self.snapshot, &values, |other| other.seq < seq)?).is_some()
            {
                duplicates::report_duplicate(report, index, key);
            }
        }
        if let Some(message) = message {
            report.add(ViolationKind::Index, Some(&index.name), Some(key), message);
        }
        Ok(found)
    }

    /// Returns whether a row version has a marker that searches can use instead of its postings.
    fn is_marked(&self, index: &IndexDef, key: &RowKey, seq: SeqId) -> Result<bool, Error> {
        if index.method.analyzer().is_none() {
            return Ok(false);
        }
        let entries = IndexEntries::new(&self.slice, index.number);
        let Some(marker) = entries.marker(self.snapshot, key)? else {
            return Ok(false);
        };
        Ok(marker.seq == seq
            && marker.weight <= markers::weight_of(self.snapshot, &self.slice)?
            && hot_tier::get(self.snapshot, &self.slice, seq)?.is_some())
    }

    /// Returns whether a stored payload agrees with the row. The row in a covering entry is optional, and can have an older layout.
    fn has_payload(
        &self,
        index: &IndexDef,
        values: &IndexValues,
        row: &Row,
        payload: &[u8],
    ) -> Result<bool, Error> {
        if index.included.is_empty() || payload.is_empty() {
            return Ok(payload == values.payload);
        }
        let (table, covered) = (
            self.layouts.current(),
            row_codec::decode(self.layouts, payload)?,
        );
        Ok((0..row.0.len()).all(|at| !index.covers(table, at) || covered.0[at] == row.0[at]))
    }

    fn check_files(&self, report: &mut Report, key: &RowKey, row: &Row) -> Result<(), Error> {
        let table = self.layouts.current();
        for (position, column) in table.file_columns() {
            let id = UploadId::of_value(&row.0[position]);
            let message = if uploads::attachment(self.snapshot, &self.slice, key, column)? != id {
                "the value and the attached file differ".to_owned()
            } else if let Some(id) = id
                && let Some(damage) = self.find_file_damage(id)?
            {
                damage
            } else {
                continue;
            };
            let name = &table.columns[position].name;
            report.add(ViolationKind::File, Some(name), Some(key), message);
        }
        Ok(())
    }

    /// Reads an uploaded file, and describes its damage. The description names the file, so two files that were removed during
    /// two passes are different violations.
    fn find_file_damage(&self, id: UploadId) -> Result<Option<String>, Error> {
        let Some(upload) = uploads::get(self.snapshot, &self.slice, id)? else {
            return Ok(Some("the file has no record".to_owned()));
        };
        let Some(file) = uploads::open(self.snapshot, upload)? else {
            return Ok(Some("the upload of the file is unfinished".to_owned()));
        };
        match file.read_verified(file.storage.part_bytes(), |_| Ok::<(), Error>(())) {
            Err(error) if error.code() == ErrorCode::DataCorrupt => Ok(Some(error.to_string())),
            other => other.map(|()| None),
        }
    }

    fn indexes_in(&self, state: IndexState) -> impl Iterator<Item = &IndexDef> {
        let indexes = self.indexes.iter().map(Arc::as_ref);
        indexes.filter(move |index| index.state == state)
    }

    fn reader(&self) -> SliceReader {
        SliceReader::new(
            self.snapshot,
            self.layouts,
            self.slice.clone(),
            Timestamp::default(),
        )
    }

    fn rows(&self) -> Result<RowScan, Error> {
        self.reader().rows(SeqRange::ALL, Direction::Forward)
    }
}
