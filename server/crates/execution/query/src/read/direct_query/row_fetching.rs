//! Fetches the rows of a block's first table: in the order of a key or index, from a list of candidates, or with a scan.

mod nearest;
mod ranked;

use kalam_direct_read::{BoundQuery, RequiredRows, RowOrder, Rows};
use kalam_model::{Restriction, Row, SeqRange};
use kalam_store::{Direction, IndexSelector, RowRef, SliceReader, TopNScan, TopNStrategy};

use super::Fallback;
use super::block_runner::{
    Access, BlockRunner, FetchError, has_path, memory_bytes, unreadable, why_unlisted,
};
use super::buffered_table::buffered_rows;

/// The number of scanned rows that are joined and filtered together.
pub(super) const SCAN_BATCH_ROWS: usize = 256;

/// The range of sequence numbers that a scan may cover.
#[derive(Clone, Copy)]
enum ScanRange {
    All(SeqRange),
    /// Only the hot tier. If it has too few matching rows, the query falls back to the planner.
    Newest(SeqRange),
}

/// The state of reading a block's first table once.
pub(super) struct RowFetcher<'f, 'a, 'q> {
    runner: &'f mut BlockRunner<'a>,
    query: &'f mut BoundQuery<'q>,
    table: usize,
    reader: &'a SliceReader,
    /// The number of the table's rows that have been read.
    examined: usize,
    /// A bit for each column in which all rows that are read have the same value.
    constant_columns: u64,
    /// The joined rows that have passed the filter.
    matching: Rows,
    /// In a long run, the memory of the rows of enclosing blocks and of `matching`.
    retained_bytes: usize,
}

impl<'f, 'a, 'q> RowFetcher<'f, 'a, 'q> {
    pub const fn new(
        runner: &'f mut BlockRunner<'a>,
        query: &'f mut BoundQuery<'q>,
        table: usize,
    ) -> Self {
        Self {
            reader: &runner.readers[table],
            retained_bytes: runner.budget.working_bytes(),
            runner,
            query,
            table,
            examined: 0,
            constant_columns: 0,
            matching: Vec::new(),
        }
    }

    /// Fetches as many matching rows as the block needs.
    pub async fn fetch(mut self) -> Result<Rows, FetchError> {
        if let Some(column) = self.query.searched_column() {
            return Box::pin(self.fetch_ranked(column)).await;
        }
        if self.query.nearest_rows().is_some() && Box::pin(self.fetch_nearest()).await? {
            return Ok(self.matching);
        }
        let table = &self.runner.tables[self.table];
        let RequiredRows {
            restrictions,
            order,
            rows,
        } = self.query.required_rows(&table.def);
        let selector = self.runner.selector(self.table, &restrictions)?;
        let rows_left = self.runner.budget.listed_rows_max();
        let seqs = Restriction::seqs(&restrictions, &table.def);
        // Following an order that the restrictions do not narrow could read the whole table for each outer row.
        let is_listed =
            |one: &Restriction| Restriction::values(&restrictions, one.column).is_some();
        let is_buffered = self.runner.is_buffered(self.table)
            || (self.runner.budget.is_unlimited()
                && restrictions.iter().any(is_listed)
                && !has_path(selector)
                && self.buffer_if_repeated(selector).await?);
        let route = match &order {
            _ if is_buffered => TopNStrategy::Scan,
            // Following a key or an index stops at the first match, whereas a list has all candidates.
            RowOrder::Any if rows <= rows_left && has_path(selector) => {
                selector.first_visible(&[], rows, rows_left).await?
            }
            RowOrder::Columns(order) if rows <= rows_left => {
                selector.first_visible(order, rows, rows_left).await?
            }
            _ => selector
                .list_visible(rows_left)
                .await?
                .map_or(TopNStrategy::Scan, TopNStrategy::Listed),
        };
        let (direction, rows_needed) = match order {
            RowOrder::Any | RowOrder::OldestFirst => (Direction::Forward, rows),
            RowOrder::NewestFirst => (Direction::Reverse, rows),
            RowOrder::Columns(_) => (Direction::Forward, usize::MAX),
        };
        match route {
            TopNStrategy::Sorted(first) => self.walk(first).await?,
            TopNStrategy::Listed(listed) => {
                self.runner.budget.spend_steps(listed.seqs.len())?;
                self.runner.accesses[self.table] = Access::Listed(listed.via.clone());
                self.constant_columns = listed.constant_columns;
                let mut found = listed.into_rows();
                found.retain(|row| seqs.contains(row.seq));
                if direction == Direction::Reverse {
                    found.reverse();
                }
                self.read_listed(&found, rows_needed).await?;
            }
            TopNStrategy::Scan if self.buffer_if_repeated(selector).await? => {
                Box::pin(self.read_buffered(&restrictions, direction, rows_needed)).await?;
            }
            TopNStrategy::Scan => {
                let range = self.scan_range(selector, seqs, direction, rows_needed)?;
                self.runner.accesses[self.table] = Access::Scan;
                Box::pin(self.scan(range, direction, rows_needed)).await?;
            }
        }
        Ok(self.matching)
    }

    async fn walk(&mut self, mut first: Box<TopNScan>) -> Result<(), FetchError> {
        self.constant_columns = first.constant_columns;
        // Even a row that a condition discards can show that all ties have been read.
        let needs_last = first.reads_ties() && self.query.has_conditions();
        while let found @ [_, ..] = &first.next_rows().await?[..] {
            let rows = self.live_rows(found).await?;
            let last = rows.last().filter(|_| needs_last).cloned();
            let (mut rows, mut counted) = (self.filter(rows).await?, None);
            rows.retain(|(seq, row)| {
                // A row counts once, and keeps all of its joined rows, because later sort columns may order those.
                if counted != Some(*seq) && first.reaches(row) {
                    first.count(row);
                    counted = Some(*seq);
                }
                counted == Some(*seq)
            });
            self.keep(rows)?;
            if let Some((_, last)) = last {
                first.reaches(&last);
            }
        }
        self.runner.accesses[self.table] = if first.is_covering() {
            Access::Covered(first.via)
        } else {
            Access::Sorted(first.via)
        };
        Ok(())
    }

    async fn read_listed(
        &mut self,
        mut found: &[RowRef],
        rows_needed: usize,
    ) -> Result<(), FetchError> {
        while !found.is_empty() && self.matching.len() < rows_needed {
            let (next, rest) = found.split_at(self.next_count(rows_needed).min(found.len()));
            let rows = self.live_rows(next).await?;
            self.keep_matching(rows).await?;
            found = rest;
        }
        Ok(())
    }

    async fn buffer_if_repeated(
        &mut self,
        selector: IndexSelector<'_>,
    ) -> Result<bool, FetchError> {
        Ok(self.query.is_repeated()
            && Box::pin(self.runner.buffer(self.query, self.table, selector)).await?)
    }

    async fn read_buffered(
        &mut self,
        restrictions: &[Restriction],
        direction: Direction,
        rows_needed: usize,
    ) -> Result<(), FetchError> {
        let indexes = self.runner.buffered_candidates(self.table, restrictions)?;
        let mut indexes = indexes.iter();
        while indexes.len() > 0 && self.matching.len() < rows_needed {
            let count = self.next_count(rows_needed).min(indexes.len());
            self.runner.budget.spend_steps(count)?;
            let buffered = buffered_rows(&self.runner.buffered, self.table);
            let next = (0..count).filter_map(|_| match direction {
                Direction::Forward => indexes.next(),
                Direction::Reverse => indexes.next_back(),
            });
            let rows = Vec::from_iter(next.map(|index| buffered[*index].clone()));
            self.runner.budget.spend(0, memory_bytes(&rows))?;
            self.examined += count;
            self.keep_matching(rows).await?;
        }
        Ok(())
    }

    /// Decides which range a scan of `seqs` may cover. The planner can prune segments by their statistics and count
    /// rows without reading them. A direct scan therefore only reads segments if it needs them anyway, or if they are
    /// small and local.
    fn scan_range(
        &self,
        selector: IndexSelector<'_>,
        seqs: SeqRange,
        direction: Direction,
        rows_needed: usize,
    ) -> Result<ScanRange, FetchError> {
        if self.runner.budget.is_unlimited() {
            return Ok(ScanRange::All(seqs));
        }
        if self.reader.policy_filter().is_some() || !self.query.may_scan() {
            return Err(why_unlisted(selector).into());
        }
        let Some(cold) = self.reader.cold_part(seqs)? else {
            return Ok(ScanRange::All(seqs));
        };
        let may_end_early = rows_needed <= self.runner.budget.rows_max();
        let is_cheap = cold.is_local && cold.rows <= self.runner.budget.rows_max() as u64;
        if !self.runner.columns[self.table].is_empty()
            && (is_cheap || (may_end_early && !self.query.has_conditions()))
        {
            Ok(ScanRange::All(seqs))
        } else if may_end_early && direction == Direction::Reverse {
            Ok(ScanRange::Newest(cold.hot))
        } else {
            Err(Fallback::ColdScan.into())
        }
    }

    async fn scan(
        &mut self,
        range: ScanRange,
        direction: Direction,
        rows_needed: usize,
    ) -> Result<(), FetchError> {
        let (ScanRange::All(seqs) | ScanRange::Newest(seqs)) = range;
        let mut scan = self.reader.rows(seqs, direction)?;
        let mut may_be_too_large = rows_needed > self.runner.budget.rows_max();
        while self.matching.len() < rows_needed {
            let count = self.next_count(rows_needed).min(SCAN_BATCH_ROWS);
            let mut rows = Vec::with_capacity(count);
            while rows.len() < count
                && let Some((seq, row)) = scan.next().await.map_err(unreadable)?
            {
                self.runner.budget.spend(1, row.memory_bytes())?;
                rows.push((seq, row));
            }
            self.examined += rows.len();
            // Counting rows is much cheaper than reading them and then falling back. Small tables skip the count.
            if rows.len() == SCAN_BATCH_ROWS
                && std::mem::take(&mut may_be_too_large)
                && self
                    .reader
                    .has_more_hot_rows(seqs, self.runner.budget.rows_max())?
            {
                return Err(Fallback::TooManyRows.into());
            }
            if rows.is_empty() {
                return if matches!(range, ScanRange::All(_)) {
                    Ok(())
                } else {
                    Err(Fallback::ColdScan.into())
                };
            }
            self.keep_matching(rows).await?;
        }
        Ok(())
    }

    /// Returns how many rows to read next: the number still missing, plus the number discarded so far.
    fn next_count(&self, rows_needed: usize) -> usize {
        let discarded = self.examined.saturating_sub(self.matching.len());
        let count = (rows_needed - self.matching.len()).saturating_add(discarded);
        count.min(self.runner.budget.batch_rows_max())
    }

    async fn keep_matching(&mut self, rows: Rows) -> Result<(), FetchError> {
        let rows = self.filter(rows).await?;
        Ok(self.keep(rows)?)
    }

    /// Joins and filters rows of the table.
    fn filter(&mut self, rows: Rows) -> impl Future<Output = Result<Rows, FetchError>> {
        (self.runner).matching(self.query, rows, self.constant_columns)
    }

    /// Adds the matching rows of a batch, and releases the memory of its other rows.
    fn keep(&mut self, mut rows: Rows) -> Result<(), Fallback> {
        self.runner.budget.recount(|| {
            self.retained_bytes += memory_bytes(&rows);
            self.retained_bytes
        })?;
        if self.matching.is_empty() {
            self.matching = rows;
        } else {
            self.matching.append(&mut rows);
        }
        Ok(())
    }

    /// Reads the live rows among `found`.
    async fn live_rows(&mut self, found: &[RowRef]) -> Result<Rows, FetchError> {
        let mut rows = Vec::with_capacity(found.len());
        let fetched = found.iter().zip(self.read(found).await?);
        rows.extend(fetched.filter_map(|(found, row)| Some((found.seq, row?))));
        Ok(rows)
    }

    fn read(
        &mut self,
        found: &[RowRef],
    ) -> impl Future<Output = Result<Vec<Option<Row>>, FetchError>> {
        self.examined += found.len();
        self.runner.read(self.table, found)
    }
}
