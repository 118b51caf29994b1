//! Looks up rows one at a time, by key or by sequence number. Reading a cold row prefetches the upcoming ones, because
//! decoding a page costs the same for one row as for all of them.

use std::collections::BTreeMap;

use kalam_model::{Row, RowKey, SeqId};

use super::SliceReader;
use super::scan_cold_tier::{self, SeqSelection};
use crate::error::Error;

/// The maximum number of rows to prefetch. `AHEAD_BYTES` limits their size.
const AHEAD_ROWS: usize = 1_024;
const AHEAD_BYTES: usize = 4 << 20;

/// A reader for single rows of a slice, with prefetching.
pub struct Lookup {
    reader: SliceReader,
    /// The sequence numbers last requested from segments, each with its row if it is live there.
    fetched: BTreeMap<SeqId, Option<Row>>,
    /// The number of rows to prefetch. It is reduced when the rows turn out to be too large.
    ahead_rows: usize,
    /// The oldest version that was found in the hot tier. All later ones are hot too (I14).
    oldest_hot: Option<SeqId>,
}

impl SliceReader {
    /// Checks the result of fetching the row of a primary key. Only a hidden row may be missing.
    pub fn row_of_key(&self, row: Option<Row>) -> Result<Option<Row>, Error> {
        match row {
            None if !self.checks_whole_rows() => {
                Err(Error::corrupt("key entry", "refers to a missing row"))
            }
            row => Ok(row),
        }
    }
}

impl Lookup {
    #[must_use]
    pub fn new(reader: SliceReader) -> Self {
        Self {
            reader,
            fetched: BTreeMap::new(),
            ahead_rows: AHEAD_ROWS,
            oldest_hot: None,
        }
    }

    #[must_use]
    pub fn reader(&self) -> &SliceReader {
        &self.reader
    }

    /// Returns the live row with this key. `upcoming` lists the keys that will be requested next.
    #[inline]
    pub async fn by_key(
        &mut self,
        key: &RowKey,
        upcoming: &[RowKey],
    ) -> Result<Option<(SeqId, Row)>, Error> {
        let Some(seq) = self.reader.seq_of(key)? else {
            return Ok(None);
        };
        let mut row = self.prefetched_or_hot(seq)?;
        let may_be_hidden = self.reader.checks_whole_rows();
        if row.is_none() && !(may_be_hidden && self.fetched.contains_key(&seq)) {
            let mut seqs = Vec::new();
            for key in upcoming.iter().take(self.ahead_rows) {
                seqs.extend(self.reader.seq_of(key)?);
            }
            row = Box::pin(self.fetch(seq, &seqs)).await?;
        }
        debug_assert!(
            match row.as_ref().zip(self.reader.policy_filter()) {
                Some((row, filter)) if self.reader.columns.is_none() => filter.allows(&row.0)?,
                _ => true,
            },
            "I16: a lookup has returned a hidden row"
        );
        Ok(self.reader.row_of_key(row)?.map(|row| (seq, row)))
    }

    /// Returns the row with this sequence number if it is live. `upcoming` lists the sequence numbers that will be
    /// requested next.
    pub async fn by_seq(&mut self, seq: SeqId, upcoming: &[SeqId]) -> Result<Option<Row>, Error> {
        match self.prefetched_or_hot(seq)? {
            None if !self.fetched.contains_key(&seq) => Box::pin(self.fetch(seq, upcoming)).await,
            row => Ok(row),
        }
    }

    /// Returns those of the live `versions` that are in segments, in ascending order. A write must pass their old rows
    /// or keys to `apply`.
    pub fn cold_of(&self, versions: impl Iterator<Item = SeqId>) -> Result<Vec<SeqId>, Error> {
        let SliceReader {
            snapshot, slice, ..
        } = &self.reader;
        let versions = Vec::from_iter(versions);
        // Listing segments needs an iterator, which costs several point reads.
        let Some(&oldest) = versions.iter().min() else {
            return Ok(versions);
        };
        if self.oldest_hot.is_some_and(|hot| hot <= oldest)
            || crate::hot_tier::read(snapshot, slice, oldest, |_| Ok(()))?.is_some()
        {
            return Ok(Vec::new());
        }
        let versions = SeqSelection::listed(versions);
        let segments = crate::cold_tier::segments(snapshot, slice, versions.span())?;
        Ok(segments
            .iter()
            .filter_map(|segment| versions.listed_in(segment.seqs))
            .flatten()
            .copied()
            .collect())
    }

    fn prefetched_or_hot(&mut self, seq: SeqId) -> Result<Option<Row>, Error> {
        if let Some(Some(row)) = self.fetched.get(&seq) {
            return Ok(Some(row.clone()));
        }
        let row = self.reader.hot_row(seq)?;
        if row.is_some() && self.oldest_hot.is_none_or(|hot| seq < hot) {
            self.oldest_hot = Some(seq);
        }
        Ok(row)
    }

    async fn fetch(&mut self, seq: SeqId, upcoming: &[SeqId]) -> Result<Option<Row>, Error> {
        loop {
            let mut requested = [&upcoming[..upcoming.len().min(self.ahead_rows)], &[seq]].concat();
            let found =
                scan_cold_tier::rows_at(&self.reader, requested.clone(), AHEAD_BYTES).await?;
            if found.values().map(Row::encoded_bytes).sum::<usize>() > AHEAD_BYTES {
                // The search stopped early, so nothing is known about the other sequence numbers.
                requested.clear();
                self.ahead_rows = found.len() / 2;
            }
            self.fetched = requested.into_iter().map(|seq| (seq, None)).collect();
            self.fetched
                .extend(found.into_iter().map(|(seq, row)| (seq, Some(row))));
            if let Some(row) = self.fetched.get(&seq) {
                return Ok(row.clone());
            }
        }
    }
}
