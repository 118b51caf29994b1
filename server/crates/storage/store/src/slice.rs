//! Reads the rows of one slice in one snapshot, from both tiers. Queries, conditional writes and the initial snapshots
//! of subscriptions all read through this module. Rows come in sequence number order: first the segments without their
//! dead rows, then RocksDB. No merge by key is needed (I14).
//!
//! A reader with a [`PolicyFilter`] reveals nothing about hidden rows: no key, sequence number, tombstone or count.
//! Query filters never see those rows either (I16). [`SliceReader::seq_of`] is an exception if the filter reads columns
//! outside the primary key.
//!
//! In a transaction, a reader records what it reads in the snapshot's [`ReadLog`].
//!
//! The futures need no runtime. Without a policy filter, a future that reads only hot rows is ready on its first poll.

mod access_path;
mod alter_table_check;
mod decode_hot_rows;
mod entry_scan;
mod fetch_rows;
mod index_selection;
mod lookup;
mod nearest;
mod path_scan;
mod policy_check;
mod ranked_search;
mod rebatch_to_conceal_hidden_rows;
mod scan;
mod scan_cold_tier;
mod scan_hot_tier;
mod scan_json;
mod scan_request;
mod search_all_slices;
mod top_n;
mod verify_candidates;

use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use kalam_model::{
    IndexNumber, PolicyFilter, Row, RowKey, Segment, SeqId, SeqRange, TableKind, TableOptions,
    Timestamp,
};

pub use alter_table_check::RowSearch;
pub use index_selection::{
    AccessMethod, CandidateRows, IndexSelector, LISTED_ROWS_MAX, Probes, TopNStrategy,
};
pub use lookup::Lookup;
pub use nearest::NearestSearch;
pub use path_scan::RowRef;
use policy_check::PolicyCheck;
pub use ranked_search::RankedRows;
pub use scan::{BatchScan, RowScan};
pub use scan_json::JsonScan;
pub use scan_request::{ColumnBatch, FilterError, PruningBounds, ScanFilter, ScanRequest};
pub use search_all_slices::AllSlicesSearch;
pub use top_n::TopNScan;

use crate::db::{Family, Reader as _};
use crate::error::Error;
use crate::hot_tier::{Direction, KeyRange, KeyScan, Tombstone};
use crate::key_encoding::Slice;
use crate::read_log::ReadLog;
use crate::row_layout::Layouts;
use crate::snapshot::Snapshot;
use crate::system_records::{SCHEMAS, SWEEPS};
use crate::{row_codec, stream_table};

/// A summary of the cold rows in a range.
#[derive(Clone, Copy, Debug)]
pub struct ColdPart {
    pub rows: u64,
    /// True if all segments are in the storage `local`.
    pub is_local: bool,
    /// The rest of the range, which holds the newer, hot rows.
    pub hot: SeqRange,
}

/// The approximate number of segment rows in one part of a parallel scan.
const PART_ROWS: u64 = 65_536;

/// The maximum number of candidate rows for a reader with a policy filter, which take 24 MB to list. Beyond
/// that, a table scan costs about the same.
const POLICY_LISTED_ROWS_MAX: usize = 1 << 20;

/// The parts of the row cache that a reader uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RowCaching {
    KeysAndRows,
    /// Only keys and index entries. This suits a write, which usually replaces the rows that it has read.
    Keys,
}

/// A reader for one slice in one snapshot.
#[derive(Clone)]
pub struct SliceReader {
    snapshot: Snapshot,
    layouts: Arc<Layouts>,
    slice: Slice,
    /// For a STREAM table, the sequence number below which rows have expired.
    stream_floor: Option<SeqId>,
    /// The columns to decode when rows are read one by one. `None` means all columns.
    columns: Option<Arc<[usize]>>,
    policy_check: Option<PolicyCheck>,
    caches_rows: bool,
    /// False if the reader does not use the row cache, or if the slice has uncommitted or remote keys.
    caches_keys: bool,
    probes: Option<Arc<Probes>>,
    /// Set when a query would have used an index that the snapshot cannot read.
    lacks_index: OnceLock<()>,
    /// An index that is known to be readable. This and the next fields save a lookup for each probe of a nested loop.
    readable_index: OnceLock<IndexNumber>,
    has_only_live_entries: OnceLock<bool>,
    has_current_keys: OnceLock<bool>,
}

impl SliceReader {
    /// Creates a reader. `now` determines which rows of a STREAM table have expired.
    #[must_use]
    pub fn new(snapshot: &Snapshot, layouts: &Arc<Layouts>, slice: Slice, now: Timestamp) -> Self {
        let table = layouts.current();
        snapshot.note_use_of(table.number);
        Self {
            snapshot: snapshot.clone(),
            layouts: Arc::clone(layouts),
            slice,
            stream_floor: (table.kind == TableKind::Stream)
                .then(|| stream_table::floor_of(&table.options, now)),
            columns: None,
            policy_check: None,
            caches_rows: false,
            caches_keys: false,
            probes: None,
            lacks_index: OnceLock::new(),
            readable_index: OnceLock::new(),
            has_only_live_entries: OnceLock::new(),
            has_current_keys: OnceLock::new(),
        }
    }

    /// Restricts the reader to the rows that `filter` allows, if there is one. Lookups by sequence number may not be
    /// checked, so callers must only pass sequence numbers that this reader returned.
    #[must_use]
    pub fn with_policy_filter(mut self, filter: Option<Arc<PolicyFilter>>) -> Self {
        self.policy_check = filter.map(|filter| PolicyCheck::new(filter, &self.layouts));
        self
    }

    #[must_use]
    pub fn policy_filter(&self) -> Option<&PolicyFilter> {
        self.policy_check
            .as_ref()
            .map(|policy_check| &*policy_check.filter)
    }

    /// Returns whether the policy filter reads columns outside the primary key. Keys and index entries then do not show
    /// whether their rows are hidden.
    #[must_use]
    pub const fn checks_whole_rows(&self) -> bool {
        matches!(&self.policy_check, Some(check) if !check.is_key_only)
    }

    /// Returns the largest number of candidate rows for which listing them is cheaper than a scan.
    #[must_use]
    pub const fn listed_rows_max(&self) -> usize {
        if self.key_check().is_some() {
            POLICY_LISTED_ROWS_MAX
        } else {
            LISTED_ROWS_MAX
        }
    }

    /// Makes the reader decode only `columns`, which must be in ascending order. The other values are NULL.
    #[must_use]
    pub fn of_columns(self, columns: Arc<[usize]>) -> Self {
        Self {
            columns: Some(columns),
            ..self
        }
    }

    /// Makes the reader use the row cache. A large read should not, because it would displace many small ones.
    pub fn use_row_cache(&mut self, caching: RowCaching) {
        self.caches_rows = caching == RowCaching::KeysAndRows;
        self.caches_keys = self.snapshot.has_only_stored_keys(&self.slice);
    }

    /// Makes the reader remember its choices of access paths. All readers that share `probes` must have the same table
    /// definition, indexes and columns.
    pub fn use_probes(&mut self, probes: &Arc<Probes>) {
        self.probes = Some(Arc::clone(probes));
    }

    #[must_use]
    pub fn slice(&self) -> &Slice {
        &self.slice
    }

    /// Returns false if the definition has a primary key that was added after the snapshot, whose entries then still
    /// contain the hidden key. Only scans are possible in that case.
    #[inline]
    fn has_current_keys(&self) -> Result<bool, Error> {
        let Some(version) = self.layouts.key_version else {
            return Ok(true);
        };
        if let Some(known) = self.has_current_keys.get() {
            return Ok(*known);
        }
        let group = crate::raft_groups::owner(&self.snapshot, &self.slice)?;
        let key = SCHEMAS.key(&(group, self.slice.table(), version));
        let copy = self.snapshot.read(Family::Meta, &key, |_| Ok(()))?;
        Ok(*self.has_current_keys.get_or_init(|| copy.is_some()))
    }

    /// Fails if the snapshot predates the table's primary key.
    #[inline]
    pub fn require_current_keys(&self) -> Result<(), Error> {
        if self.has_current_keys()? {
            return Ok(());
        }
        let table = self.layouts.current().id.to_string();
        Err(Error::SnapshotPredatesKey { table })
    }

    /// Returns the sequence number of the row that [`find`](Self::find) returns.
    pub fn seq_of(&self, key: &RowKey) -> Result<Option<SeqId>, Error> {
        Ok(self.find(key)?.map(|found| found.seq))
    }

    /// Counts the slice's rows if there are at most `rows_max`. Always returns `None` for a STREAM table, which has no
    /// keys to count, and for a reader with a policy filter.
    pub fn count_rows_up_to(&self, rows_max: usize) -> Result<Option<usize>, Error> {
        if self.policy_check.is_some() {
            return Ok(None);
        }
        let keys = KeyScan::new(
            &self.snapshot,
            self.slice.prefix(),
            &KeyRange::default(),
            Direction::Forward,
        );
        let rows = keys
            .take(rows_max + 1)
            .try_fold(0, |rows, seq| seq.map(|_| rows + 1))?;
        Ok((rows <= rows_max && self.stream_floor.is_none()).then_some(rows))
    }

    /// Estimates the size of a row from the first hot rows, or else from the segments. Returns a constant for a reader
    /// with a policy filter, because plans must not depend on hidden rows (I16).
    pub fn typical_row_bytes(&self) -> Result<usize, Error> {
        const SAMPLE_ROWS: u64 = 32;
        const ASSUMED_BYTES: u64 = 128;
        if self.policy_check.is_some() {
            return Ok(ASSUMED_BYTES as usize);
        }
        let is_enough = |hot: &crate::cold_tier::HotRun| hot.rows >= SAMPLE_ROWS;
        let bytes = match crate::cold_tier::hot_rows(
            &self.snapshot,
            &self.slice,
            SeqRange::ALL,
            is_enough,
        )? {
            Some(hot) => hot.bytes / hot.rows,
            // Segments are compressed, so their size is only a lower bound.
            None => {
                let segments = self.segments(SeqRange::ALL)?;
                let sizes = segments
                    .iter()
                    .map(|segment| segment.bytes / segment.rows.max(1));
                sizes.min().unwrap_or(0).max(ASSUMED_BYTES)
            }
        };
        Ok(bytes as usize)
    }

    /// Returns the segments that overlap the range.
    pub fn segments(&self, seqs: SeqRange) -> Result<Vec<Segment>, Error> {
        crate::cold_tier::segments(&self.snapshot, &self.slice, seqs)
    }

    /// Summarizes the segments that a scan of the range has to read. Returns `None` if there are none.
    pub fn cold_part(&self, seqs: SeqRange) -> Result<Option<ColdPart>, Error> {
        let segments = self.segments(seqs)?;
        Ok((!segments.is_empty()).then(|| ColdPart {
            rows: segments.iter().map(|segment| segment.rows).sum(),
            is_local: segments
                .iter()
                .all(|segment| segment.place.storage == TableOptions::LOCAL_STORAGE),
            hot: crate::cold_tier::hot_part(seqs, &segments),
        }))
    }

    /// Returns whether the range has more than `rows` hot rows, without decoding any. Rows of STREAM tables are not
    /// counted.
    pub fn has_more_hot_rows(&self, seqs: SeqRange, rows: usize) -> Result<bool, Error> {
        let are_more = |hot: &crate::cold_tier::HotRun| hot.rows > rows as u64;
        Ok(
            crate::cold_tier::hot_rows(&self.snapshot, &self.slice, seqs, are_more)?
                .as_ref()
                .is_some_and(are_more),
        )
    }

    /// Returns the first `limit` tombstones after a sequence number. A reader that
    /// [checks whole rows](Self::checks_whole_rows) returns none, because a tombstone has only the key of its row.
    pub fn tombstones(&self, mut after: SeqId, limit: usize) -> Result<Vec<Tombstone>, Error> {
        let mut found = Vec::new();
        if self.checks_whole_rows() {
            return Ok(found);
        }
        loop {
            let seqs = (Bound::Excluded(after), Bound::Unbounded);
            let page = crate::hot_tier::tombstones(&self.snapshot, &self.slice, seqs, limit)?;
            let is_last = page.len() < limit;
            for tombstone in page {
                after = tombstone.seq;
                if found.len() < limit && self.allows_key(&tombstone.key)? {
                    found.push(tombstone);
                }
            }
            if is_last || found.len() == limit {
                return Ok(found);
            }
        }
    }

    /// Scans a range row by row.
    pub fn rows(&self, seqs: SeqRange, direction: Direction) -> Result<RowScan, Error> {
        self.rows_among(None, seqs, direction)
    }

    /// Scans a range row by row. Rows that are not in `listed` may be skipped. This reader must have listed them.
    pub fn rows_among(
        &self,
        listed: Option<&CandidateRows>,
        seqs: SeqRange,
        direction: Direction,
    ) -> Result<RowScan, Error> {
        Ok(RowScan::new(self.batches(
            self.scan_request(),
            listed,
            seqs,
            direction,
        )?))
    }

    /// Scans a range in columnar batches, with the projection and filter of `request`.
    pub fn batches(
        &self,
        request: Arc<ScanRequest>,
        listed: Option<&CandidateRows>,
        seqs: SeqRange,
        direction: Direction,
    ) -> Result<BatchScan, Error> {
        // The search that listed the rows has recorded its ranges.
        if listed.is_none() {
            self.record_whole_read();
        }
        BatchScan::new(self, request, listed, seqs, direction)
    }

    /// Splits `seqs` into ordered ranges that can be scanned in parallel and together cover all its rows. The hot rows
    /// are split into `hot_parts` ranges. Not for STREAM tables.
    pub fn parts(
        &self,
        request: &ScanRequest,
        seqs: SeqRange,
        hot_parts: u64,
    ) -> Result<Vec<SeqRange>, Error> {
        // An empty slice has no part whose scan would record it.
        self.record_whole_read();
        let segments = self.segments(seqs)?;
        let mut parts = Vec::new();
        for segment in &segments {
            let count = if request.only_counts() {
                1
            } else {
                segment.rows.div_ceil(PART_ROWS)
            };
            parts.extend(segment.seqs.intersection(seqs).split(count));
        }
        let hot = crate::cold_tier::hot_part(seqs, &segments);
        let end = |direction| -> Result<_, Error> {
            Ok(scan_hot_tier::HotRows::of_range(self, hot, direction)?
                .next()?
                .map(|(seq, _)| seq))
        };
        if let Some((first, last)) = end(Direction::Forward)?.zip(end(Direction::Reverse)?) {
            parts.extend(SeqRange::new(first, last).split(hot_parts));
        }
        Ok(parts)
    }

    /// Returns the log that records the rows that are read.
    fn read_log(&self) -> Option<&ReadLog> {
        let log = self.snapshot.read_log();
        log.filter(|log| log.records_rows())
    }

    /// Records that the result depends on every row of the slice.
    fn record_whole_read(&self) {
        if let Some(log) = self.read_log() {
            log.add_slice(&self.slice);
        }
    }

    /// Returns whether every index entry of the slice refers to a committed, live row (I15).
    fn has_only_live_entries(&self) -> Result<bool, Error> {
        let Self {
            snapshot, slice, ..
        } = self;
        if let Some(known) = self.has_only_live_entries.get() {
            return Ok(*known);
        }
        let awaits_sweep = SWEEPS.get(snapshot, slice)?.is_some();
        let are_live = !awaits_sweep && snapshot.may_cache(slice);
        Ok(*self.has_only_live_entries.get_or_init(|| are_live))
    }

    /// Returns the policy check if it can be applied to keys and index entries.
    const fn key_check(&self) -> Option<&PolicyCheck> {
        match &self.policy_check {
            Some(check) if check.is_key_only => Some(check),
            _ => None,
        }
    }

    /// Returns false if the key alone shows that its row is hidden.
    fn allows_key(&self, key: &RowKey) -> Result<bool, Error> {
        self.key_check()
            .map_or(Ok(true), |check| check.allows_key(key))
    }

    /// Returns whether a row that was fetched by sequence number is hidden, although its key did not show that.
    fn hides_fetched(&self, bytes: &[u8]) -> Result<bool, Error> {
        Ok(self.checks_whole_rows() && !self.allows_stored(bytes)?)
    }

    fn allows_stored(&self, bytes: &[u8]) -> Result<bool, Error> {
        let policy_check = self.policy_check.as_ref();
        policy_check.map_or(Ok(true), |policy_check| policy_check.allows_stored(bytes))
    }

    /// Returns the scan request for reading rows: the reader's columns, followed by `_seq`.
    fn scan_request(&self) -> Arc<ScanRequest> {
        let table = self.layouts.current();
        match &self.columns {
            Some(columns) => {
                ScanRequest::of_columns([&columns[..], &[table.columns.len()]].concat())
            }
            None => ScanRequest::everything(table),
        }
    }

    fn decode(&self, bytes: &[u8]) -> Result<Row, Error> {
        match &self.columns {
            Some(columns) => row_codec::decode_partly(&self.layouts, bytes, columns),
            None => row_codec::decode(&self.layouts, bytes),
        }
    }

    fn hot_row(&self, seq: SeqId) -> Result<Option<Row>, Error> {
        let decode = |bytes: &[u8]| -> Result<Option<Row>, Error> {
            let is_visible = !self.hides_fetched(bytes)?;
            is_visible.then(|| self.decode(bytes)).transpose()
        };
        let row = match self.stream_floor {
            None => crate::hot_tier::read(&self.snapshot, &self.slice, seq, decode)?,
            Some(floor) if seq < floor => None,
            Some(_) => stream_table::get(&self.snapshot, &self.slice, self.layouts.ttls(), seq)?
                .as_deref()
                .map(decode)
                .transpose()?,
        };
        Ok(row.flatten())
    }
}
