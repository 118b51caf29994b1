//! Fetches many rows by sequence number: from the row cache, then from RocksDB, then from segments.

use std::collections::BTreeSet;

use kalam_model::{Row, SeqId};

use super::{SliceReader, scan_cold_tier};
use crate::error::Error;
use crate::row_cache::{ColumnSet, SliceCache};
use crate::{hot_tier, row_codec};

/// The number of hot rows fetched in one multi-get. Their blocks stay pinned in memory meanwhile, however large they
/// are.
const MULTI_GET_ROWS: usize = 64;

impl SliceReader {
    /// Fetches the live rows with these distinct sequence numbers. Returns `None` if they total more than `bytes_max`
    /// bytes. Not for STREAM tables.
    ///
    /// Pass many sequence numbers in one call, so that each page of a segment is decoded only once.
    pub async fn rows_at(
        &self,
        seqs: &[SeqId],
        bytes_max: usize,
    ) -> Result<Option<Vec<Option<Row>>>, Error> {
        Fetch::new(self, None, seqs, bytes_max).run().await
    }

    /// Like [`rows_at`](Self::rows_at), with the row cache. The sequence numbers must come from this reader's keys or index
    /// entries, because only those show that a cached version is still live.
    pub async fn rows_of_entries(
        &self,
        seqs: &[SeqId],
        bytes_max: usize,
    ) -> Result<Option<Vec<Option<Row>>>, Error> {
        Fetch::new(self, self.row_cache()?, seqs, bytes_max)
            .run()
            .await
    }

    /// Returns the row cache if every entry of the slice refers to a committed, live row.
    fn row_cache(&self) -> Result<Option<SliceCache<'_>>, Error> {
        // All transactions use the same provisional sequence numbers.
        if !self.has_only_live_entries()? {
            return Ok(None);
        }
        let cache = &self.snapshot.store_state().row_cache;
        Ok(cache.of(&self.slice, self.layouts.current().schema_version))
    }

    /// Returns the columns that the reader decodes or its policies check. `None` means all columns.
    fn needed_columns(&self) -> Option<impl Iterator<Item = &usize>> {
        let checked = self.policy_filter().filter(|_| self.checks_whole_rows());
        let checked = checked.into_iter().flat_map(|filter| filter.columns());
        Some(self.columns.as_deref()?.iter().chain(checked))
    }

    /// Returns the needed columns as a set, if a set can hold them.
    fn needed_column_set(&self) -> Option<ColumnSet> {
        self.needed_columns()
            .map_or(Some(ColumnSet::ALL), ColumnSet::of)
    }
}

/// The state of one fetch. Each step takes the positions in `seqs` that are still missing.
struct Fetch<'a> {
    reader: &'a SliceReader,
    cache: Option<SliceCache<'a>>,
    seqs: &'a [SeqId],
    rows: Vec<Option<Row>>,
    /// The encoded size of the visible rows so far.
    bytes: usize,
    bytes_max: usize,
}

impl<'a> Fetch<'a> {
    fn new(
        reader: &'a SliceReader,
        cache: Option<SliceCache<'a>>,
        seqs: &'a [SeqId],
        bytes_max: usize,
    ) -> Self {
        Self {
            reader,
            cache,
            seqs,
            rows: vec![None; seqs.len()],
            bytes: 0,
            bytes_max,
        }
    }

    async fn run(mut self) -> Result<Option<Vec<Option<Row>>>, Error> {
        let uncached = self.read_cached()?;
        let cold = self.read_hot(&uncached)?;
        if !cold.is_empty() && self.fits() {
            Box::pin(self.read_cold(&cold)).await?;
        }
        Ok(self.fits().then_some(self.rows))
    }

    fn read_cached(&mut self) -> Result<Vec<usize>, Error> {
        let Some(cache) = self.cache else {
            return Ok(Vec::from_iter(0..self.seqs.len()));
        };
        let columns = self.reader.needed_column_set().unwrap_or(ColumnSet::ALL);
        cache.read(self.seqs, columns, |position, row| self.add(position, row))
    }

    fn read_hot(&mut self, positions: &[usize]) -> Result<Vec<usize>, Error> {
        let (reader, mut missing) = (self.reader, Vec::new());
        for positions in positions.chunks(MULTI_GET_ROWS) {
            if !self.fits() {
                break;
            }
            let seqs = self.seqs_at(positions);
            let found = hot_tier::get_many(&reader.snapshot, &reader.slice, &seqs)?;
            for (&position, row) in positions.iter().zip(found) {
                let Some(row) = row else {
                    missing.push(position);
                    continue;
                };
                self.add(position, &row)?;
                if let Some(cache) = self.cache {
                    cache.insert(self.seqs[position], ColumnSet::ALL, &row);
                }
            }
        }
        Ok(missing)
    }

    async fn read_cold(&mut self, positions: &[usize]) -> Result<(), Error> {
        let mut reader = self.reader.clone();
        if let Some(columns) = self.reader.needed_columns() {
            reader = reader.of_columns(BTreeSet::from_iter(columns).into_iter().copied().collect());
        }
        let (seqs, bytes_left) = (self.seqs_at(positions), self.bytes_max - self.bytes);
        let mut found = scan_cold_tier::rows_at(&reader, seqs, bytes_left).await?;
        let cache = self.cache.zip(reader.needed_column_set());
        for &position in positions {
            let seq = self.seqs[position];
            let Some(row) = found.remove(&seq) else {
                continue;
            };
            if let Some((cache, columns)) = cache {
                cache.insert(seq, columns, &row_codec::encode(&reader.layouts, &row)?);
            }
            self.bytes += row.encoded_bytes();
            self.rows[position] = Some(row);
        }
        Ok(())
    }

    /// Decodes a row, unless it is hidden or exceeds the size limit.
    fn add(&mut self, position: usize, row: &[u8]) -> Result<(), Error> {
        if !self.reader.hides_fetched(row)? {
            self.bytes += row.len();
            if self.fits() {
                self.rows[position] = Some(self.reader.decode(row)?);
            }
        }
        Ok(())
    }

    fn seqs_at(&self, positions: &[usize]) -> Vec<SeqId> {
        positions
            .iter()
            .map(|position| self.seqs[*position])
            .collect()
    }

    const fn fits(&self) -> bool {
        self.bytes <= self.bytes_max
    }
}
