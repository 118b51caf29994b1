//! Fetches the rows of a block's first table: in the order of a key or index, from a list of candidates, or with a scan.

mod ranked;

use kalam_link_core::SeqId;
use kalam_model::{Restriction, Row, SeqRange};
use kalam_sql::plain_query::{BoundQuery, RequiredRows, RowOrder, Rows};
use kalam_store::{Direction, SliceReader, TopNScan, TopNStrategy};

use super::block_runner::{Access, BlockRunner, FetchError, unreadable};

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
    /// The joined rows that have passed the filter.
    matching: Rows,
}

impl<'f, 'a, 'q> RowFetcher<'f, 'a, 'q> {
    pub const fn new(
        runner: &'f mut BlockRunner<'a>,
        query: &'f mut BoundQuery<'q>,
        table: usize,
    ) -> Self {
        Self {
            reader: &runner.readers[table],
            runner,
            query,
            table,
            examined: 0,
            matching: Vec::new(),
        }
    }

    /// Fetches as many matching rows as the block needs.
    pub async fn fetch(mut self) -> Result<Rows, FetchError> {
        if let Some(column) = self.query.searched_column() {
            return Box::pin(self.fetch_ranked(column)).await;
        }
        let table = &self.runner.tables[self.table];
        let RequiredRows {
            restrictions,
            order,
            rows,
        } = self.query.required_rows(&table.def);
        let selector = self.runner.selector(self.table, &restrictions)?;
        let rows_left = self.runner.rows_max - self.runner.rows_read;
        let seqs = Restriction::seqs(&restrictions, &table.def);
        let is_served = |one: &Restriction| matches!(selector.serving(one.column), Ok(Some(_)));
        let route = match &order {
            // Following a key or an index stops at the first match, whereas a list has all candidates.
            RowOrder::Any if rows <= rows_left && restrictions.iter().any(is_served) => {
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
            TopNStrategy::Sorted(first) => self.walk(*first).await?,
            TopNStrategy::Listed(listed) => {
                self.runner.spend_steps(listed.seqs.len())?;
                let mut listed_seqs: Vec<_> = listed
                    .seqs
                    .iter()
                    .copied()
                    .filter(|seq| seqs.contains(*seq))
                    .collect();
                if direction == Direction::Reverse {
                    listed_seqs.reverse();
                }
                self.runner.accesses[self.table] = Access::Listed(listed.via);
                self.read_listed(&listed_seqs, rows_needed).await?;
            }
            TopNStrategy::Scan
                if self.reader.policy_filter().is_some() || !self.query.may_scan() =>
            {
                return Err(FetchError::NeedsPlanner);
            }
            TopNStrategy::Scan => {
                self.runner.accesses[self.table] = Access::Scan;
                let range = self.scan_range(seqs, direction, rows_needed)?;
                self.scan(range, direction, rows_needed).await?;
            }
        }
        Ok(self.matching)
    }

    async fn walk(&mut self, mut first: TopNScan) -> Result<(), FetchError> {
        loop {
            let seqs = first.next_visible_seqs().await?;
            if seqs.is_empty() {
                self.runner.accesses[self.table] = Access::Sorted(first.via);
                return Ok(());
            }
            let rows = self.live_rows(&seqs).await?;
            // Even a row that a condition discards can show that all ties have been read.
            let last = rows.last().filter(|_| self.query.has_conditions()).cloned();
            let mut counted = None;
            for (seq, row) in self.runner.matching(self.query, rows).await? {
                // A row counts once, and keeps all of its joined rows, because later sort columns may order those.
                if counted != Some(seq) && first.reaches(&row) {
                    first.count(&row);
                    counted = Some(seq);
                }
                if counted == Some(seq) {
                    self.matching.push((seq, row));
                }
            }
            if let Some((_, last)) = last {
                first.reaches(&last);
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
        direction: Direction,
        rows_needed: usize,
    ) -> Result<ScanRange, FetchError> {
        let Some(cold) = self.reader.cold_part(seqs)? else {
            return Ok(ScanRange::All(seqs));
        };
        let may_end_early = rows_needed <= self.runner.rows_max;
        let is_cheap = cold.is_local && cold.rows <= self.runner.rows_max as u64;
        if !self.runner.columns[self.table].is_empty()
            && (is_cheap || (may_end_early && !self.query.has_conditions()))
        {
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
        let mut scan = self.reader.rows(seqs, direction)?;
        let mut may_be_too_large = rows_needed > self.runner.rows_max;
        while self.matching.len() < rows_needed {
            let count = self.next_count(rows_needed).min(SCAN_BATCH_ROWS);
            let mut rows = Vec::with_capacity(count);
            while rows.len() < count
                && let Some((seq, row)) = scan.next().await.map_err(unreadable)?
            {
                self.runner.spend(1, row.memory_bytes())?;
                rows.push((seq, row));
            }
            self.examined += rows.len();
            // Counting rows is much cheaper than reading them and then falling back. Small tables skip the count.
            if rows.len() == SCAN_BATCH_ROWS
                && std::mem::take(&mut may_be_too_large)
                && self.reader.has_more_hot_rows(seqs, self.runner.rows_max)?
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
        let discarded = self.examined.saturating_sub(self.matching.len());
        (rows_needed - self.matching.len()).saturating_add(discarded)
    }

    async fn keep_matching(&mut self, rows: Rows) -> Result<(), FetchError> {
        let mut rows = self.runner.matching(self.query, rows).await?;
        if self.matching.is_empty() {
            self.matching = rows;
        } else {
            self.matching.append(&mut rows);
        }
        Ok(())
    }

    /// Reads the live rows among `seqs`.
    async fn live_rows(&mut self, seqs: &[SeqId]) -> Result<Rows, FetchError> {
        let mut rows = Vec::with_capacity(seqs.len());
        let fetched = seqs.iter().zip(self.read(seqs).await?);
        rows.extend(fetched.filter_map(|(seq, row)| Some((*seq, row?))));
        Ok(rows)
    }

    async fn read(&mut self, seqs: &[SeqId]) -> Result<Vec<Option<Row>>, FetchError> {
        self.examined += seqs.len();
        self.runner.read(self.table, seqs).await
    }
}
