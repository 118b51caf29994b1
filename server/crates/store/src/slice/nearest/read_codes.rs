//! Reads the codes of a vector index, from the cache if possible.
//!
//! A cached list stays usable after a few writes. The codes of newer rows are computed from those rows. The codes of deleted
//! rows remain, and are stale entries like any other (I15).

use std::ops::ControlFlow;

use kalam_model::{DataType, IndexDef, SeqId, SeqRange, Value};
use kalam_search::quantization;
use kalam_segment::yield_now;

use crate::error::Error;
use crate::hot_tier::{Direction, KeyRange};
use crate::search_cache::{CodeList, SliceVersion};
use crate::slice::SliceReader;
use crate::slice::entry_scan::EntryScan;

/// The number of new or deleted rows after which a cached list is loaded again.
const CHANGED_ROWS_MAX: usize = 128;

/// The size of the cached codes between two yields, which takes a few milliseconds.
const BYTES_PER_YIELD: usize = 8 << 20;

type Visit<'a> = dyn FnMut(SeqId, &[u8]) + Send + 'a;

/// A reader for the codes of one index in one slice.
pub(super) struct CodeReader<'a> {
    /// A reader without policies, because all users share the cache.
    reader: SliceReader,
    index: &'a IndexDef,
    column: usize,
    code_bytes: usize,
    /// The rows to visit, in ascending order. `None` includes hidden rows.
    among: Option<&'a [SeqId]>,
}

impl<'a> CodeReader<'a> {
    pub fn new(
        reader: &SliceReader,
        index: &'a IndexDef,
        among: Option<&'a [SeqId]>,
    ) -> Result<Self, Error> {
        let table = reader.layouts.current();
        let indexed = index
            .positions(table)
            .map(|column| (column, table.columns[column].data_type))
            .next();
        let Some((column, DataType::Embedding(dimensions))) = indexed else {
            return Err(Error::corrupt("vector index", "has no EMBEDDING column"));
        };
        let mut reader = reader
            .clone()
            .with_policy_filter(None)
            .of_columns([column].into());
        reader.snapshot = reader.snapshot.without_read_log();
        Ok(Self {
            reader,
            index,
            column,
            code_bytes: quantization::code_bytes(dimensions as usize),
            among,
        })
    }

    /// Visits each code once, in any order.
    pub async fn visit(&self, visit: &mut Visit<'_>) -> Result<(), Error> {
        let cache = &self.reader.snapshot.store_state().search_cache;
        match cache
            .codes
            .get(&(self.reader.slice.clone(), self.index.number))
        {
            Some(cached) if self.is_usable(cached.version)? => {
                self.visit_cached(&cached, visit).await;
                self.visit_rows_after(cached.version.seq, visit).await
            }
            _ => self.visit_stored(visit).await,
        }
    }

    pub fn is_usable(&self, version: SliceVersion) -> Result<bool, Error> {
        let (reader, newer) = (&self.reader, SeqRange::ALL.after(version.seq));
        Ok(
            version.is_recent(&reader.snapshot, &reader.slice, CHANGED_ROWS_MAX)?
                && reader.cold_part(newer)?.is_none()
                && !reader.has_more_hot_rows(newer, CHANGED_ROWS_MAX)?,
        )
    }

    async fn visit_cached(&self, cached: &CodeList, visit: &mut Visit<'_>) {
        let mut codes: Box<dyn Iterator<Item = _> + Send> = match self.among {
            Some(seqs) => Box::new(
                seqs.iter()
                    .filter_map(|seq| Some((*seq, cached.get(*seq)?))),
            ),
            None => Box::new(cached.iter()),
        };
        let count = BYTES_PER_YIELD / self.code_bytes;
        while codes
            .by_ref()
            .take(count)
            .inspect(|(seq, code)| visit(*seq, code))
            .count()
            == count
        {
            yield_now().await;
        }
    }

    async fn visit_rows_after(&self, seq: SeqId, visit: &mut Visit<'_>) -> Result<(), Error> {
        let mut rows = self
            .reader
            .rows(SeqRange::ALL.after(seq), Direction::Forward)?;
        while let Some((seq, row)) = rows.next().await? {
            if let (true, Value::Embedding(vector)) = (self.includes(seq), &row.0[self.column]) {
                visit(seq, &quantization::encode(vector));
            }
        }
        Ok(())
    }

    /// Reads the index entries, and caches them if they fit.
    async fn visit_stored(&self, visit: &mut Visit<'_>) -> Result<(), Error> {
        let SliceReader {
            snapshot, slice, ..
        } = &self.reader;
        let (cache, version) = (
            &snapshot.store_state().search_cache,
            SliceVersion::of(snapshot, slice)?,
        );
        let permit = self
            .reader
            .has_only_live_entries()?
            .then(|| cache.try_begin_load())
            .flatten();
        let mut loaded = permit
            .is_some()
            .then(|| CodeList::new(version, self.code_bytes));
        let mut scan = EntryScan::new(
            &self.reader,
            slice.entries_prefix(self.index.number),
            vec![KeyRange::default()],
        );
        scan.visit(|seq, entry| {
            if entry.payload.len() != self.code_bytes {
                return Err(Error::corrupt("vector index entry", "has the wrong length"));
            }
            if self.includes(seq) {
                visit(seq, entry.payload);
            }
            match &mut loaded {
                Some(list) if cache.has_room_for(list) => list.push(seq, entry.payload),
                _ => loaded = None,
            }
            Ok(ControlFlow::Continue(()))
        })
        .await?;
        if let Some(list) = loaded {
            cache
                .codes
                .insert((slice.clone(), self.index.number), list.finish());
        }
        Ok(())
    }

    fn includes(&self, seq: SeqId) -> bool {
        self.among
            .is_none_or(|seqs| seqs.binary_search(&seq).is_ok())
    }
}
