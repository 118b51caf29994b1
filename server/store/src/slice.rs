//! The rows of one slice in one snapshot, wherever they lie. Queries, conditional writes and live loads read through this
//! alone, and get rows in seq order: segments without their dead rows, then RocksDB. Nothing is merged by key (I14).
//!
//! A reader with a permit gives nothing of the other rows: no key, seq, tombstone or count, and no filter sees them (I16).
//!
//! Without a permit, a future that meets only hot rows is ready when it is first polled. None needs a runtime.

mod access_path;
mod cold;
mod decode;
mod hot;
mod index_selection;
mod lookup;
mod policy_check;
mod rebatch;
mod row_search;
mod scan;
mod scan_request;
mod top_n;

use std::ops::Bound;
use std::sync::Arc;

use kalam_model::{
    Permit, Row, RowKey, Segment, SeqId, SeqRange, TableKind, TableOptions, Timestamp,
};

pub use index_selection::{Finder, LISTED_ROWS_MAX, Listed, Route, Via};
pub use lookup::Lookup;
pub(crate) use policy_check::Permitted;
pub use row_search::RowSearch;
pub use scan::{Batches, Rows};
pub use scan_request::{Bounds, Columns, Filter, FilterError, Wanted};
pub use top_n::FirstRows;

use crate::error::Error;
use crate::hot::{Direction, KeyRange, KeyScan, Tombstone};
use crate::key::Slice;
use crate::layout::Layouts;
use crate::snapshot::Snapshot;
use crate::{row_codec, stream};

/// The rows of a range that are in files.
#[derive(Clone, Copy, Debug)]
pub struct ColdPart {
    pub rows: u64,
    /// Whether all files are on this machine's own storage.
    pub is_local: bool,
    /// The rest of the range, which is newer.
    pub hot: SeqRange,
}

/// Rows of a segment that one part of a parallel scan reads, about.
const PART_ROWS: u64 = 65_536;

/// Hot rows that are searched for together. Their blocks stay in memory meanwhile, however large.
const SEARCHED_AT_ONCE: usize = 64;

/// Rows that are listed for a reader with a permit: 8 MB of seqs. Beyond that a scan of the table costs about the same.
const PERMITTED_ROWS_LISTED_MAX: usize = 1 << 20;

/// Reads one slice.
#[derive(Clone)]
pub struct SliceReader {
    snapshot: Snapshot,
    layouts: Arc<Layouts>,
    slice: Slice,
    /// Of a STREAM table: rows below it have expired.
    stream_floor: Option<SeqId>,
    /// What is read of rows that come one by one; `None` is all.
    columns: Option<Arc<[usize]>>,
    permitted: Option<Permitted>,
}

impl SliceReader {
    /// `now` decides which rows of a STREAM table have expired.
    #[must_use]
    pub fn new(snapshot: &Snapshot, layouts: &Arc<Layouts>, slice: Slice, now: Timestamp) -> Self {
        let table = layouts.current();
        Self {
            snapshot: snapshot.clone(),
            layouts: Arc::clone(layouts),
            slice,
            stream_floor: (table.kind == TableKind::Stream)
                .then(|| stream::floor_of(&table.options, now)),
            columns: None,
            permitted: None,
        }
    }

    /// Gives only the rows that a permit for reading admits, if there is one. Seqs that it is asked for must be its own.
    #[must_use]
    pub fn within(mut self, permit: Option<Arc<Permit>>) -> Self {
        self.permitted = permit.map(|permit| Permitted {
            permit,
            layouts: Arc::clone(&self.layouts),
        });
        self
    }

    #[must_use]
    pub fn permit(&self) -> Option<&Permit> {
        self.permitted.as_ref().map(|permitted| &*permitted.permit)
    }

    /// Up to how many rows it pays to list them rather than to scan.
    #[must_use]
    pub const fn listed_rows_max(&self) -> usize {
        if self.permitted.is_some() {
            PERMITTED_ROWS_LISTED_MAX
        } else {
            LISTED_ROWS_MAX
        }
    }

    /// Gives rows in which all other columns are NULL. `columns` are in rising order.
    #[must_use]
    pub fn of_columns(self, columns: Arc<[usize]>) -> Self {
        Self {
            columns: Some(columns),
            ..self
        }
    }

    #[must_use]
    pub fn slice(&self) -> &Slice {
        &self.slice
    }

    /// The live version of a key. Keys are always in RocksDB.
    pub fn seq_of(&self, key: &RowKey) -> Result<Option<SeqId>, Error> {
        match crate::hot::live_seq(&self.snapshot, &self.slice, key)? {
            Some(_) if !self.admits_key(key)? => Ok(None),
            seq => Ok(seq),
        }
    }

    /// How many rows the slice has, if no more than `rows_max`. It is not known of a STREAM table, which has no keys to count,
    /// nor with a permit.
    pub fn few_rows(&self, rows_max: usize) -> Result<Option<usize>, Error> {
        if self.permitted.is_some() {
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

    /// The segments that a scan of the range goes through.
    pub fn segments(&self, seqs: SeqRange) -> Result<Vec<Segment>, Error> {
        crate::cold::segments(&self.snapshot, &self.slice, seqs)
    }

    /// What a scan of the range has to read beyond RocksDB; `None` if nothing.
    pub fn cold_part(&self, seqs: SeqRange) -> Result<Option<ColdPart>, Error> {
        let segments = self.segments(seqs)?;
        Ok((!segments.is_empty()).then(|| ColdPart {
            rows: segments.iter().map(|segment| segment.rows).sum(),
            is_local: segments
                .iter()
                .all(|segment| segment.place.storage == TableOptions::LOCAL_STORAGE),
            hot: crate::cold::hot_part(seqs, &segments),
        }))
    }

    /// Whether the range has more hot rows than that, found without decoding any. Rows of STREAM tables do not count.
    pub fn has_more_hot_rows(&self, seqs: SeqRange, rows: usize) -> Result<bool, Error> {
        let are_more = |hot: &crate::cold::HotRows| hot.rows > rows as u64;
        Ok(
            crate::cold::hot_rows(&self.snapshot, &self.slice, seqs, are_more)?
                .as_ref()
                .is_some_and(are_more),
        )
    }

    /// The first deletes after a seq.
    pub fn tombstones(&self, mut after: SeqId, limit: usize) -> Result<Vec<Tombstone>, Error> {
        let mut found = Vec::new();
        loop {
            let seqs = (Bound::Excluded(after), Bound::Unbounded);
            let page = crate::hot::tombstones(&self.snapshot, &self.slice, seqs, limit)?;
            let is_last = page.len() < limit;
            for tombstone in page {
                after = tombstone.seq;
                if found.len() < limit && self.admits_key(&tombstone.key)? {
                    found.push(tombstone);
                }
            }
            if is_last || found.len() == limit {
                return Ok(found);
            }
        }
    }

    /// The rows of different seqs, as far as they live. Ask for many at once: a page of a segment is then decoded once.
    /// `None` if they have more than `bytes_max` bytes. Not for STREAM tables.
    pub async fn rows_at(
        &self,
        seqs: &[SeqId],
        bytes_max: usize,
    ) -> Result<Option<Vec<Option<Row>>>, Error> {
        let (mut rows, mut others, mut bytes) = (Vec::with_capacity(seqs.len()), Vec::new(), 0);
        for seqs in seqs.chunks(SEARCHED_AT_ONCE) {
            for (seq, stored) in
                seqs.iter()
                    .zip(crate::hot::get_many(&self.snapshot, &self.slice, seqs)?)
            {
                match &stored {
                    Some(stored) => bytes += stored.len(),
                    None => others.push(*seq),
                }
                if bytes > bytes_max {
                    return Ok(None);
                }
                rows.push(stored.map(|stored| self.decode(&stored)).transpose()?);
            }
        }
        if !others.is_empty() {
            let mut found = Box::pin(cold::rows_at(self, others, bytes_max - bytes)).await?;
            bytes += found.values().map(Row::encoded_bytes).sum::<usize>();
            for (seq, row) in seqs.iter().zip(&mut rows) {
                *row = row.take().or_else(|| found.remove(seq));
            }
        }
        Ok((bytes <= bytes_max).then_some(rows))
    }

    /// Rows one by one.
    pub fn rows(&self, seqs: SeqRange, direction: Direction) -> Result<Rows, Error> {
        self.rows_among(None, seqs, direction)
    }

    /// The same, but rows that are not listed may be left out.
    pub fn rows_among(
        &self,
        listed: Option<&Listed>,
        seqs: SeqRange,
        direction: Direction,
    ) -> Result<Rows, Error> {
        Ok(Rows::new(self.batches(
            self.wanted(),
            listed,
            seqs,
            direction,
        )?))
    }

    /// Some columns of the rows that pass a filter.
    pub fn batches(
        &self,
        wanted: Arc<Wanted>,
        listed: Option<&Listed>,
        seqs: SeqRange,
        direction: Direction,
    ) -> Result<Batches, Error> {
        Batches::new(self, wanted, listed, seqs, direction)
    }

    /// Ranges that can be read at the same time and together have every row of `seqs`, in order. Hot rows are cut into
    /// `hot_parts`. Not for STREAM tables.
    pub fn parts(
        &self,
        wanted: &Wanted,
        seqs: SeqRange,
        hot_parts: u64,
    ) -> Result<Vec<SeqRange>, Error> {
        let segments = self.segments(seqs)?;
        let mut parts = Vec::new();
        for segment in &segments {
            let count = if wanted.only_counts() {
                1
            } else {
                segment.rows.div_ceil(PART_ROWS)
            };
            parts.extend(segment.seqs.intersection(seqs).split(count));
        }
        let hot = crate::cold::hot_part(seqs, &segments);
        let end = |direction| -> Result<_, Error> {
            Ok(hot::HotRows::of_range(self, hot, direction)?
                .next()?
                .map(|(seq, _)| seq))
        };
        if let Some((first, last)) = end(Direction::Forward)?.zip(end(Direction::Reverse)?) {
            parts.extend(SeqRange::new(first, last).split(hot_parts));
        }
        Ok(parts)
    }

    fn admits_key(&self, key: &RowKey) -> Result<bool, Error> {
        let permitted = self.permitted.as_ref();
        permitted.map_or(Ok(true), |permitted| permitted.admits_key(key))
    }

    fn admits_stored(&self, bytes: &[u8]) -> Result<bool, Error> {
        let permitted = self.permitted.as_ref();
        permitted.map_or(Ok(true), |permitted| permitted.admits_stored(bytes))
    }

    /// What rows are made of: their columns, then `_seq`.
    fn wanted(&self) -> Arc<Wanted> {
        let table = self.layouts.current();
        match &self.columns {
            Some(columns) => Wanted::of_columns([&columns[..], &[table.columns.len()]].concat()),
            None => Wanted::everything(table),
        }
    }

    fn decode(&self, bytes: &[u8]) -> Result<Row, Error> {
        match &self.columns {
            Some(columns) => row_codec::decode_partly(&self.layouts, bytes, columns),
            None => row_codec::decode(&self.layouts, bytes),
        }
    }

    fn hot_row(&self, seq: SeqId) -> Result<Option<Row>, Error> {
        let decode = |bytes: &[u8]| self.decode(bytes);
        match self.stream_floor {
            None => crate::hot::read(&self.snapshot, &self.slice, seq, decode),
            Some(floor) if seq < floor => Ok(None),
            Some(_) => stream::get(&self.snapshot, &self.slice, self.layouts.ttls(), seq)?
                .as_deref()
                .map(decode)
                .transpose(),
        }
    }
}
