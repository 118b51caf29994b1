//! Fetches the rows of a direct read: in the order of a key or index, from a list of candidates, or with a scan.
//!
//! It runs on a thread that all requests share, so it falls back to the planner when it has read too many rows or
//! bytes.

mod ranked;

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use kalam_engine::Table;
use kalam_link_core::{ErrorCode, SeqId};
use kalam_model::{Restriction, Row, RowKey, SeqRange};
use kalam_planner::Error;
use kalam_sql::plain_query::{BoundQuery, RequiredRows, RowOrder};
use kalam_store::{
    AccessMethod, Direction, IndexSelector, SliceReader, TopNScan, TopNStrategy, key_encoding,
};

use crate::prepared::direct_plan::RowCaching;

/// The memory limit for the fetched rows.
pub(super) const BYTES_MAX: usize = 16 << 20;

/// The number of scanned rows that are joined and filtered together.
pub(super) const SCAN_BATCH_ROWS: usize = 256;

/// The reason why a direct read stopped without a result.
pub(super) enum FetchError {
    NeedsPlanner,
    Failed(Error),
}

impl From<Error> for FetchError {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl From<kalam_sql::Error> for FetchError {
    fn from(_: kalam_sql::Error) -> Self {
        Self::NeedsPlanner
    }
}

impl From<kalam_store::Error> for FetchError {
    fn from(error: kalam_store::Error) -> Self {
        Self::Failed(error.into())
    }
}

/// The access path and row count of a direct read, for EXPLAIN.
#[derive(Default)]
pub(super) struct Trace {
    /// The key or index that was used, or `None` for a scan.
    pub via: Option<AccessMethod>,
    pub is_sorted: bool,
    /// The number of rows read from all tables.
    pub rows_read: usize,
}

/// The range of sequence numbers that a scan may cover.
#[derive(Clone, Copy)]
enum ScanRange {
    All(SeqRange),
    /// Only the hot tier. If it has too few matching rows, the query falls back to the planner.
    Newest(SeqRange),
}

type Rows = Vec<(SeqId, Row)>;

/// The state of one direct read: its readers, its remaining budget and the matching rows so far.
pub(super) struct RowFetcher<'a, 'q> {
    /// The query. The reference is exclusive so that the future is `Send`.
    query: &'a mut BoundQuery<'q>,
    /// One reader per table.
    readers: &'a [SliceReader],
    rows_max: usize,
    row_caching: RowCaching,
    bytes_left: usize,
    matching: Rows,
    trace: Trace,
}

impl<'a, 'q> RowFetcher<'a, 'q> {
    pub fn new(
        query: &'a mut BoundQuery<'q>,
        readers: &'a [SliceReader],
        rows_max: usize,
        row_caching: RowCaching,
    ) -> Self {
        Self {
            query,
            readers,
            rows_max,
            row_caching,
            bytes_left: BYTES_MAX,
            matching: Vec::new(),
            trace: Trace::default(),
        }
    }

    /// Fetches as many matching rows as the result needs. `table` is the query's first table, and `columns` are the
    /// columns to read from it.
    pub async fn fetch(
        mut self,
        table: &Table,
        columns: &[usize],
    ) -> Result<(Rows, Trace), FetchError> {
        let RequiredRows {
            restrictions,
            order,
            rows,
        } = self.query.required_rows(&table.def);
        let selector = IndexSelector {
            reader: &self.readers[0],
            indexes: &table.indexes,
            restrictions: &restrictions,
        };
        // Other access paths may visit any number of hidden rows, and falling back after a limit would reveal how many
        // there are (I16).
        if !selector.is_confined_by_policies()? {
            return Err(FetchError::NeedsPlanner);
        }
        let seqs = Restriction::seqs(&restrictions, &table.def);
        let route = match &order {
            RowOrder::Columns(order) if rows <= self.rows_max => {
                selector.first_visible(order, rows, self.rows_max).await?
            }
            _ => selector
                .list_visible(self.rows_max)
                .await?
                .map_or(TopNStrategy::Scan, TopNStrategy::Listed),
        };
        let (direction, rows_needed) = match order {
            RowOrder::OldestFirst => (Direction::Forward, rows),
            RowOrder::NewestFirst => (Direction::Reverse, rows),
            RowOrder::Columns(_) => (Direction::Forward, usize::MAX),
        };
        match route {
            TopNStrategy::Sorted(first) => self.walk(*first).await?,
            TopNStrategy::Listed(listed) => {
                let mut listed_seqs: Vec<_> = listed
                    .seqs
                    .iter()
                    .copied()
                    .filter(|seq| seqs.contains(*seq))
                    .collect();
                if direction == Direction::Reverse {
                    listed_seqs.reverse();
                }
                self.trace.via = Some(listed.via);
                self.read_listed(&listed_seqs, rows_needed).await?;
            }
            TopNStrategy::Scan if self.readers[0].policy_filter().is_some() => {
                return Err(FetchError::NeedsPlanner);
            }
            TopNStrategy::Scan => {
                self.scan(
                    self.scan_range(seqs, columns, direction, rows_needed)?,
                    direction,
                    rows_needed,
                )
                .await?
            }
        }
        Ok((self.matching, self.trace))
    }

    async fn walk(&mut self, mut first: TopNScan) -> Result<(), FetchError> {
        loop {
            let seqs = first.next_visible_seqs().await?;
            if seqs.is_empty() {
                (self.trace.via, self.trace.is_sorted) = (Some(first.via), true);
                return Ok(());
            }
            let rows = self.live_rows(&seqs).await?;
            for (seq, row) in self.joined(rows).await? {
                if first.reaches(&row) && self.query.matches(seq, &row)? {
                    first.count(&row);
                    self.matching.push((seq, row));
                }
            }
        }
    }

    async fn read_listed(
        &mut self,
        mut seqs: &[SeqId],
        rows_needed: usize,
    ) -> Result<(), FetchError> {
        while !seqs.is_empty() && self.matching.len() < rows_needed {
            let (next, rest) = seqs.split_at(self.next_count(rows_needed).min(seqs.len()));
            let rows = self.live_rows(next).await?;
            self.keep_matching(rows).await?;
            seqs = rest;
        }
        Ok(())
    }

    /// Decides which range a scan of `seqs` may cover. The planner can prune segments by their statistics and count
    /// rows without reading them. A direct scan therefore only reads segments if it needs them anyway, or if they are
    /// small and local.
    fn scan_range(
        &self,
        seqs: SeqRange,
        columns: &[usize],
        direction: Direction,
        rows_needed: usize,
    ) -> Result<ScanRange, FetchError> {
        let Some(cold) = self.readers[0].cold_part(seqs)? else {
            return Ok(ScanRange::All(seqs));
        };
        let may_end_early = rows_needed <= self.rows_max;
        let is_cheap = cold.is_local && cold.rows <= self.rows_max as u64;
        if !columns.is_empty() && (is_cheap || (may_end_early && !self.query.has_conditions())) {
            Ok(ScanRange::All(seqs))
        } else if may_end_early && direction == Direction::Reverse {
            Ok(ScanRange::Newest(cold.hot))
        } else {
            Err(FetchError::NeedsPlanner)
        }
    }

    async fn scan(
        &mut self,
        range: ScanRange,
        direction: Direction,
        rows_needed: usize,
    ) -> Result<(), FetchError> {
        let (ScanRange::All(seqs) | ScanRange::Newest(seqs)) = range;
        let mut scan = self.readers[0].rows(seqs, direction)?;
        let mut may_be_too_large = rows_needed > self.rows_max;
        while self.matching.len() < rows_needed {
            let count = self.next_count(rows_needed).min(SCAN_BATCH_ROWS);
            let mut rows = Vec::with_capacity(count);
            while rows.len() < count
                && let Some((seq, row)) = scan.next().await.map_err(unreadable)?
            {
                self.spend(1, row.memory_bytes())?;
                rows.push((seq, row));
            }
            // Counting rows is much cheaper than reading them and then falling back. Small tables skip the count.
            if rows.len() == SCAN_BATCH_ROWS
                && std::mem::take(&mut may_be_too_large)
                && self.readers[0].has_more_hot_rows(seqs, self.rows_max)?
            {
                return Err(FetchError::NeedsPlanner);
            }
            if rows.is_empty() {
                return if matches!(range, ScanRange::All(_)) {
                    Ok(())
                } else {
                    Err(FetchError::NeedsPlanner)
                };
            }
            self.keep_matching(rows).await?;
        }
        Ok(())
    }

    /// Returns how many rows to read next: the number still missing, plus the number discarded so far.
    const fn next_count(&self, rows_needed: usize) -> usize {
        (rows_needed - self.matching.len())
            .saturating_add(self.trace.rows_read - self.matching.len())
    }

    async fn keep_matching(&mut self, rows: Rows) -> Result<(), FetchError> {
        self.matching.reserve(rows.len());
        for (seq, row) in self.joined(rows).await? {
            if self.query.matches(seq, &row)? {
                self.matching.push((seq, row));
            }
        }
        Ok(())
    }

    /// Extends the rows with the columns of the joined tables, and drops the rows that a join eliminates.
    async fn joined(&mut self, mut rows: Rows) -> Result<Rows, FetchError> {
        for join in 0..self.readers.len() - 1 {
            let (match_indexes, seqs) = self.find_matches(join, &rows)?;
            let matched_rows = self.read(join + 1, &seqs).await?;
            for ((seq, mut row), match_index) in
                std::mem::take(&mut rows).into_iter().zip(match_indexes)
            {
                let matched =
                    match_index.and_then(|match_index| matched_rows[match_index].as_ref());
                if self.query.join(join, seq, &mut row, matched)? {
                    self.spend(0, row.memory_bytes())?;
                    rows.push((seq, row));
                }
            }
        }
        Ok(rows)
    }

    /// Looks up the matching row of the joined table for each row. The second list that it returns has the distinct
    /// sequence numbers of the matches, and the first has each row's index into the second.
    fn find_matches(
        &self,
        join: usize,
        rows: &Rows,
    ) -> Result<(Vec<Option<usize>>, Vec<SeqId>), FetchError> {
        let (mut match_indexes, mut seqs, mut known) = (
            Vec::with_capacity(rows.len()),
            Vec::new(),
            HashMap::<RowKey, _>::new(),
        );
        for (seq, row) in rows {
            let key = self
                .query
                .join_key(join, *seq, row)?
                .and_then(|values| key_encoding::encode_key(&Vec::from_iter(&values)));
            match_indexes.push(match key.map(|key| known.entry(key)) {
                None => None,
                Some(Entry::Occupied(entry)) => *entry.get(),
                Some(Entry::Vacant(entry)) => {
                    let matched = self.readers[join + 1].seq_of(entry.key())?;
                    seqs.extend(matched);
                    *entry.insert(matched.map(|_| seqs.len() - 1))
                }
            });
        }
        Ok((match_indexes, seqs))
    }

    /// Reads the live rows among `seqs` from the first table.
    async fn live_rows(&mut self, seqs: &[SeqId]) -> Result<Rows, FetchError> {
        let mut rows = Vec::with_capacity(seqs.len());
        rows.extend(
            seqs.iter()
                .zip(self.read(0, seqs).await?)
                .filter_map(|(seq, row)| Some((*seq, row?))),
        );
        Ok(rows)
    }

    async fn read(&mut self, table: usize, seqs: &[SeqId]) -> Result<Vec<Option<Row>>, FetchError> {
        // The keys of a joined table may belong to hidden rows, which must not count (I16).
        let may_be_hidden = self.readers[table].checks_whole_rows();
        self.spend(if may_be_hidden { 0 } else { seqs.len() }, 0)?;
        let reader = &self.readers[table];
        let rows = match self.row_caching {
            RowCaching::Enabled => reader.rows_of_entries(seqs, self.bytes_left).await,
            RowCaching::Bypassed => reader.rows_at(seqs, self.bytes_left).await,
        };
        let rows = rows.map_err(unreadable)?.ok_or(FetchError::NeedsPlanner)?;
        let visible = if may_be_hidden {
            rows.iter().flatten().count()
        } else {
            0
        };
        self.spend(visible, rows.iter().flatten().map(Row::memory_bytes).sum())?;
        Ok(rows)
    }

    fn spend(&mut self, rows: usize, bytes: usize) -> Result<(), FetchError> {
        self.trace.rows_read += rows;
        if self.trace.rows_read > self.rows_max || bytes > self.bytes_left {
            return Err(FetchError::NeedsPlanner);
        }
        self.bytes_left -= bytes;
        Ok(())
    }
}

/// Falls back to the planner if a file is corrupt or missing, because the planner may not need that file.
fn unreadable(error: kalam_store::Error) -> FetchError {
    if error.code() == ErrorCode::DataCorrupt {
        FetchError::NeedsPlanner
    } else {
        error.into()
    }
}
