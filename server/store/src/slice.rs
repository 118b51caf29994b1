//! The rows of one slice in one snapshot, wherever they lie. Queries, conditional writes and live loads read through this
//! alone, and get rows in seq order: segments without their dead rows, then RocksDB. Nothing is merged by key (I14).
//!
//! A future that meets only hot rows is ready when it is first polled. None needs a runtime.

mod cold;
mod decode;
mod hot;
mod lookup;
mod scan;
mod search;
mod wanted;

use std::ops::Bound;
use std::sync::Arc;

use kalam_model::{Row, RowKey, SeqId, SeqRange, TableKind, Timestamp};

pub use lookup::Lookup;
pub use scan::{Batches, Rows};
pub use search::RowSearch;
pub use wanted::{Bounds, Columns, Filter, FilterError, Keys, Wanted};

use crate::error::Error;
use crate::hot::{Direction, KeyRange, KeyScan, Tombstone};
use crate::key::Slice;
use crate::layout::Layouts;
use crate::snapshot::Snapshot;
use crate::{row_codec, stream};

/// Rows of a segment that one part of a parallel scan reads, about.
const PART_ROWS: u64 = 65_536;

/// Reads one slice.
#[derive(Clone)]
pub struct SliceReader {
    snapshot: Snapshot,
    layouts: Arc<Layouts>,
    slice: Slice,
    /// Of a STREAM table: rows below it have expired.
    stream_floor: Option<SeqId>,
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
        }
    }

    #[must_use]
    pub fn slice(&self) -> &Slice {
        &self.slice
    }

    /// The live version of a key. Keys are always in RocksDB.
    pub fn seq_of(&self, key: &RowKey) -> Result<Option<SeqId>, Error> {
        crate::hot::live_seq(&self.snapshot, &self.slice, key)
    }

    /// The live versions of a range of keys, in the order of the keys.
    #[must_use]
    pub fn seqs_of(&self, keys: &KeyRange, direction: Direction) -> KeyScan {
        KeyScan::new(&self.snapshot, &self.slice, keys, direction)
    }

    /// The first deletes after a seq.
    pub fn tombstones(&self, after: SeqId, limit: usize) -> Result<Vec<Tombstone>, Error> {
        crate::hot::tombstones(
            &self.snapshot,
            &self.slice,
            (Bound::Excluded(after), Bound::Unbounded),
            limit,
        )
    }

    /// The rows of different seqs, as far as they live. Ask for many at once: a page of a segment is then decoded once.
    pub async fn rows_at(&self, seqs: &[SeqId]) -> Result<Vec<Option<Row>>, Error> {
        let mut rows = self.hot_rows_at(seqs)?;
        if self.stream_floor.is_none() && rows.iter().any(Option::is_none) {
            let others = seqs
                .iter()
                .zip(&rows)
                .filter(|(_, row)| row.is_none())
                .map(|(seq, _)| *seq)
                .collect();
            let mut found = Box::pin(cold::rows_at(self, others, usize::MAX)).await?;
            for (seq, row) in seqs.iter().zip(&mut rows) {
                *row = row.take().or_else(|| found.remove(seq));
            }
        }
        Ok(rows)
    }

    /// Whole rows, one by one.
    pub fn rows(&self, seqs: SeqRange, direction: Direction) -> Result<Rows, Error> {
        Rows::new(self, seqs, direction)
    }

    /// Some columns of the rows that pass a filter.
    pub fn batches(
        &self,
        wanted: Arc<Wanted>,
        seqs: SeqRange,
        direction: Direction,
    ) -> Result<Batches, Error> {
        Batches::new(self, wanted, seqs, direction)
    }

    /// Ranges that can be read at the same time and together have every row of `seqs`, in order. Hot rows are cut into
    /// `hot_parts`. Not for STREAM tables.
    pub fn parts(
        &self,
        wanted: &Wanted,
        seqs: SeqRange,
        hot_parts: u64,
    ) -> Result<Vec<SeqRange>, Error> {
        let segments = crate::cold::segments(&self.snapshot, &self.slice, seqs)?;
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

    fn hot_rows_at(&self, seqs: &[SeqId]) -> Result<Vec<Option<Row>>, Error> {
        if self.stream_floor.is_some() {
            return seqs.iter().map(|seq| self.hot_row(*seq)).collect();
        }
        let found = crate::hot::get_many(&self.snapshot, &self.slice, seqs)?.into_iter();
        found
            .map(|bytes| {
                bytes
                    .map(|bytes| row_codec::decode(&self.layouts, &bytes))
                    .transpose()
            })
            .collect()
    }

    fn hot_row(&self, seq: SeqId) -> Result<Option<Row>, Error> {
        let decode = |bytes: &[u8]| row_codec::decode(&self.layouts, bytes);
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
