//! Reads the codes of a vector index, from the cache if possible.
//!
//! Cached codes stay usable after writes. A search computes the codes of newer rows from those rows, and appends them to the
//! cache. The codes of deleted and replaced rows remain, and are stale entries like any other (I15).

use std::ops::ControlFlow;
use std::sync::Arc;

use kalam_model::{DataType, IndexDef, IndexNumber, SeqId, SeqRange, Value};
use kalam_search::quantization::{self, CodeList, Estimator, Shortlist};
use kalam_segment::yield_now;

use crate::error::Error;
use crate::hot_tier::{Direction, KeyRange};
use crate::key_encoding::Slice;
use crate::search_cache::{CodePart, CodeParts, CodeTotals, SearchCache, SliceVersion};
use crate::slice::SliceReader;
use crate::slice::entry_scan::EntryScan;

/// Computing a code from its row takes about as long as loading this many codes from the index.
const LOADS_PER_ENCODING: usize = 16;

/// The limits on the number of new or deleted rows that one search catches up with, instead of loading the index again.
const CATCH_UP_ROWS_MIN: usize = 128;
const CATCH_UP_ROWS_MAX: usize = 4_096;

/// The number of changes for which a part is appended. Every search reads fewer changes again.
const PART_CHANGES_MIN: usize = 16;

/// Any change may leave a stale code. The index is loaded again after one change for this many loaded codes, but not before
/// [`CATCH_UP_ROWS_MAX`] changes.
const CODES_PER_CHANGE: usize = 4;

/// The size of the cached codes between two yields, which takes at most a few milliseconds.
const BYTES_PER_YIELD: usize = 8 << 20;

/// The cached codes that a snapshot can use.
pub(super) struct CachedCodes {
    all_parts: CodeParts,
    /// The number of parts that the snapshot includes, which is at least 1.
    included: usize,
    /// The number of rows that the snapshot has deleted since the last of those parts.
    deletes: usize,
}

impl CachedCodes {
    pub fn last(&self) -> &CodePart {
        &self.all_parts[self.included - 1]
    }

    /// Returns a lower bound on the number of the slice's rows. An appended row may have replaced another.
    pub fn rows_min(&self) -> usize {
        let loaded = self.all_parts[0].codes.rows();
        loaded.saturating_sub(self.last().totals.deletes + self.deletes)
    }
}

/// A reader for the codes of one index in one slice.
pub(super) struct CodeReader<'a> {
    /// A reader without policies, because all users share the cache.
    reader: SliceReader,
    index: &'a IndexDef,
    column: usize,
    dimensions: usize,
    /// The rows to scan, in ascending order. `None` includes hidden rows.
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
            dimensions: dimensions as usize,
            among,
        })
    }

    /// Adds each code once to `shortlist`, and returns the number of codes.
    pub async fn scan(&self, query: &Estimator, shortlist: &mut Shortlist) -> Result<usize, Error> {
        let Some(cached) = self.cached()? else {
            return self.scan_stored(query, shortlist).await;
        };
        let mut parts = cached.all_parts[..cached.included].to_vec();
        let newest = self.catch_up(&cached).await?;
        let is_worth_caching = newest.codes.rows() + cached.deletes >= PART_CHANGES_MIN
            && cached.included == cached.all_parts.len()
            && self
                .cache()
                .has_room_for(cached.last().totals, &newest.codes)
            && self.reader.has_only_live_entries()?;
        parts.push(newest);
        if is_worth_caching {
            // An entry that has been evicted or erased meanwhile stays absent.
            let _ = self
                .cache()
                .codes
                .replace(self.key(), parts.as_slice().into(), false);
        }
        Ok(self.scan_parts(&parts, query, shortlist).await)
    }

    /// Returns the cached codes, unless loading the index again is better.
    pub fn cached(&self) -> Result<Option<CachedCodes>, Error> {
        let (reader, all_parts) = (&self.reader, self.cache().codes.get(&self.key()));
        let Some(all_parts) = all_parts.filter(|_| !reader.snapshot.is_private()) else {
            return Ok(None);
        };
        let now = SliceVersion::of(&reader.snapshot, &reader.slice)?.seq;
        let included = all_parts.partition_point(|part| part.version.seq <= now);
        let Some(last) = all_parts[..included].last() else {
            return Ok(None);
        };
        let (loaded, newer) = (
            all_parts[0].codes.rows(),
            SeqRange::ALL.after(last.version.seq),
        );
        let rows_max = (loaded / LOADS_PER_ENCODING).clamp(CATCH_UP_ROWS_MIN, CATCH_UP_ROWS_MAX);
        let changes = last.totals.codes - loaded + last.totals.deletes;
        if changes > CATCH_UP_ROWS_MAX.max(loaded / CODES_PER_CHANGE)
            || reader.cold_part(newer)?.is_some()
            || reader.has_more_hot_rows(newer, rows_max)?
        {
            return Ok(None);
        }
        let deletes = last
            .version
            .deletes_since(&reader.snapshot, &reader.slice, rows_max)?;
        Ok(deletes.map(|deletes| CachedCodes {
            all_parts,
            included,
            deletes,
        }))
    }

    /// Computes the codes of the rows that are newer than the cached codes. They may be uncommitted.
    async fn catch_up(&self, cached: &CachedCodes) -> Result<Arc<CodePart>, Error> {
        let (reader, last) = (&self.reader, cached.last());
        let mut rows = reader.rows(SeqRange::ALL.after(last.version.seq), Direction::Forward)?;
        let mut codes = CodeList::new(self.dimensions);
        while let Some((seq, row)) = rows.next().await? {
            if let Value::Embedding(vector) = &row.0[self.column] {
                codes.push(seq.0, &quantization::encode(vector));
                if codes.rows().is_multiple_of(CATCH_UP_ROWS_MIN) {
                    yield_now().await;
                }
            }
        }
        let mut totals = last.totals;
        totals.deletes += cached.deletes;
        let version = SliceVersion::of(&reader.snapshot, &reader.slice)?;
        Ok(CodePart::new(version, codes, totals))
    }

    async fn scan_parts(
        &self,
        parts: &[Arc<CodePart>],
        query: &Estimator,
        shortlist: &mut Shortlist,
    ) -> usize {
        let step = BYTES_PER_YIELD / quantization::code_bytes(self.dimensions);
        let (mut among, mut count) = (self.among, 0);
        for (number, part) in (1..).zip(parts) {
            // The last part also has the provisional seqs of a transaction.
            let own = among.as_mut().and_then(|seqs| {
                let end =
                    seqs.partition_point(|seq| *seq <= part.version.seq || number == parts.len());
                seqs.split_off(..end)
            });
            let codes = &part.codes;
            let rows = own.map_or(codes.rows(), <[SeqId]>::len);
            for start in (0..rows).step_by(step) {
                let (chunk, before) = (start..rows.min(start + step), count);
                count += chunk.len();
                match own {
                    Some(seqs) => (seqs[chunk].iter().filter_map(|seq| codes.position(seq.0)))
                        .for_each(|at| codes.scan(at..at + 1, query, shortlist)),
                    None => codes.scan(chunk, query, shortlist),
                }
                if count / step > before / step {
                    yield_now().await;
                }
            }
        }
        count
    }

    /// Reads the index entries, and caches them if they fit.
    async fn scan_stored(
        &self,
        query: &Estimator,
        shortlist: &mut Shortlist,
    ) -> Result<usize, Error> {
        let (reader, cache) = (&self.reader, self.cache());
        let version = SliceVersion::of(&reader.snapshot, &reader.slice)?;
        let permit = reader
            .has_only_live_entries()?
            .then(|| cache.try_begin_load())
            .flatten();
        let (mut codes, mut is_complete, mut count) =
            (CodeList::new(self.dimensions), permit.is_some(), 0);
        let prefix = reader.slice.entries_prefix(self.index.number);
        let mut scan = EntryScan::new(reader, prefix, vec![KeyRange::default()]);
        scan.visit(|seq, entry| {
            if entry.payload.len() != quantization::code_bytes(self.dimensions) {
                return Err(Error::corrupt("vector index entry", "has the wrong length"));
            }
            codes.push(seq.0, entry.payload);
            if self.includes(seq) {
                codes.scan(codes.rows() - 1..codes.rows(), query, shortlist);
                count += 1;
            }
            is_complete &= cache.has_room_for(CodeTotals::default(), &codes);
            if !is_complete {
                codes.clear();
            }
            Ok(ControlFlow::Continue(()))
        })
        .await?;
        if is_complete {
            let part = CodePart::new(version, codes, CodeTotals::default());
            cache.codes.insert(self.key(), Arc::new([part]));
        }
        Ok(count)
    }

    fn cache(&self) -> &SearchCache {
        &self.reader.snapshot.store_state().search_cache
    }

    fn key(&self) -> (Slice, IndexNumber) {
        (self.reader.slice.clone(), self.index.number)
    }

    fn includes(&self, seq: SeqId) -> bool {
        self.among
            .is_none_or(|seqs| seqs.binary_search(&seq).is_ok())
    }
}
