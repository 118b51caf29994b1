//! Runs the blocks of a direct read, and enforces the limits of the whole statement.
//!
//! It runs on a thread that all requests share, so it falls back to the planner when it has done too much work.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use kalam_engine::Table;
use kalam_link_core::{ErrorCode, SeqId};
use kalam_model::{Restriction, Row};
use kalam_planner::Error;
use kalam_sql::plain_query::{BoundQuery, Relation, Rows, Stage};
use kalam_store::{AccessMethod, IndexSelector, SliceReader};

use super::row_fetching::RowFetcher;
use crate::prepared::direct_plan::RowCaching;

/// The memory limit for the fetched and joined rows.
pub(super) const BYTES_MAX: usize = 16 << 20;

/// The cost of running a subquery or an index lookup for one row. Joining two rows costs one step.
const PROBE_STEPS: usize = 4;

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

/// The way in which a table's rows were last found, for EXPLAIN.
#[derive(Clone, Default)]
pub(super) enum Access {
    #[default]
    Unread,
    Scan,
    Listed(AccessMethod),
    Sorted(AccessMethod),
    JoinedByKey,
}

/// The readers of one direct read, and the work that it may still do.
///
/// Its methods take a block by exclusive reference, so that their futures are `Send`.
pub(super) struct BlockRunner<'a> {
    pub tables: &'a [Arc<Table>],
    /// The columns to read from each table.
    pub columns: &'a [Arc<[usize]>],
    pub readers: &'a [SliceReader],
    pub row_caching: RowCaching,
    pub rows_max: usize,
    /// The number of rows read from all tables.
    pub rows_read: usize,
    pub bytes_left: usize,
    /// The budget for work that repeats for each row, whether or not it reads more rows.
    /// `None` for a simple query, whose work is proportional to the rows that it reads.
    pub steps_left: Option<usize>,
    pub accesses: Vec<Access>,
}

impl<'a> BlockRunner<'a> {
    /// Returns the final working rows of a block.
    pub async fn run(&mut self, query: &mut BoundQuery<'_>) -> Result<Rows, FetchError> {
        let one_row = || vec![(SeqId::ZERO, Row(Vec::new()))];
        for subquery in 0..query.subquery_count() {
            let mut no_row = Row(Vec::new());
            if !query.is_correlated(subquery) {
                self.probe(1)?;
                (self.run_subquery(query, subquery, SeqId::ZERO, &no_row)).await?;
            }
            if query.stage_of(subquery) == Some(Stage::Start) {
                query.store_subquery(subquery, SeqId::ZERO, &mut no_row)?;
            }
        }
        let mut rows = match query.sources()[0].relation {
            Relation::Table(table) => RowFetcher::new(self, query, table).fetch().await?,
            Relation::Subquery(subquery) => {
                let rows = query.subquery_rows(subquery);
                self.spend_steps(rows.len())?;
                self.spend(0, rows.iter().map(Row::memory_bytes).sum())?;
                let rows = Vec::from_iter(rows.iter().map(|row| (SeqId::ZERO, row.clone())));
                self.matching(query, rows).await?
            }
            Relation::OneRow => self.matching(query, one_row()).await?,
        };
        self.add_subqueries(query, Stage::Group, &mut rows).await?;
        let mut rows = query.group(rows)?;
        self.add_subqueries(query, Stage::Sort, &mut rows).await?;
        let mut rows = query.sort_and_limit(rows)?;
        self.add_subqueries(query, Stage::Output, &mut rows).await?;
        Ok(rows)
    }

    /// Joins and filters rows of the first source.
    pub async fn matching(
        &mut self,
        query: &mut BoundQuery<'_>,
        mut rows: Rows,
    ) -> Result<Rows, FetchError> {
        query.filter_first_source(&mut rows)?;
        for source in 1..query.sources().len() {
            rows = Box::pin(self.join(query, source, rows)).await?;
        }
        self.add_subqueries(query, Stage::Filter, &mut rows).await?;
        query.filter_joined(&mut rows)?;
        Ok(rows)
    }

    /// Adds the values of a stage's subqueries to the rows.
    async fn add_subqueries(
        &mut self,
        query: &mut BoundQuery<'_>,
        stage: Stage,
        rows: &mut Rows,
    ) -> Result<(), FetchError> {
        for subquery in 0..query.subquery_count() {
            if query.stage_of(subquery) != Some(stage) {
                continue;
            }
            let is_correlated = query.is_correlated(subquery);
            self.probe(if is_correlated { rows.len() } else { 0 })?;
            for (seq, row) in &mut *rows {
                if is_correlated {
                    self.run_subquery(query, subquery, *seq, row).await?;
                }
                query.store_subquery(subquery, *seq, row)?;
            }
        }
        Ok(())
    }

    /// Runs a subquery for one row. The future is boxed because the call is recursive.
    pub fn run_subquery<'f>(
        &'f mut self,
        query: &'f mut BoundQuery<'_>,
        subquery: usize,
        seq: SeqId,
        row: &'f Row,
    ) -> BoxFuture<'f, Result<(), FetchError>> {
        Box::pin(async move {
            tokio::task::coop::consume_budget().await;
            let rows = self.run(query.start_subquery(subquery, seq, row)?).await?;
            Ok(query.finish_subquery(subquery, &rows)?)
        })
    }

    /// Returns the selector that finds the rows of a table.
    pub fn selector<'s>(
        &mut self,
        table: usize,
        restrictions: &'s [Restriction],
    ) -> Result<IndexSelector<'s>, FetchError>
    where
        'a: 's,
    {
        let selector = IndexSelector {
            reader: &self.readers[table],
            indexes: &self.tables[table].indexes,
            restrictions,
        };
        // Other access paths may visit any number of hidden rows, and falling back after a limit would reveal how many
        // there are (I16).
        if !selector.is_confined_by_policies()? {
            return Err(FetchError::NeedsPlanner);
        }
        if self.steps_left.is_some() {
            let seeks = match selector.reader.policy_filter() {
                None => seeks(restrictions),
                Some(filter) => (filter.narrow(restrictions).iter())
                    .map(|part| seeks(&part.restrictions))
                    .fold(0, usize::saturating_add),
            };
            // The probe has paid for the first.
            self.spend_steps(seeks.clamp(1, self.rows_max) - 1)?;
        }
        Ok(selector)
    }

    /// Reads rows by sequence number. A row is `None` if it is hidden or no longer live.
    pub async fn read(
        &mut self,
        table: usize,
        seqs: &[SeqId],
    ) -> Result<Vec<Option<Row>>, FetchError> {
        // The keys of a joined table may belong to hidden rows, which must not count (I16).
        let reader = &self.readers[table];
        let may_be_hidden = reader.checks_whole_rows();
        self.spend(if may_be_hidden { 0 } else { seqs.len() }, 0)?;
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

    pub const fn spend(&mut self, rows: usize, bytes: usize) -> Result<(), FetchError> {
        self.rows_read += rows;
        if self.rows_read > self.rows_max || bytes > self.bytes_left {
            return Err(FetchError::NeedsPlanner);
        }
        self.bytes_left -= bytes;
        Ok(())
    }

    /// Pays for a batch of probes in advance, so that too large a batch falls back without wasting any work.
    pub fn probe(&mut self, count: usize) -> Result<(), FetchError> {
        self.spend_steps(count * PROBE_STEPS)
    }

    pub fn spend_steps(&mut self, steps: usize) -> Result<(), FetchError> {
        if let Some(left) = &mut self.steps_left {
            *left = left.checked_sub(steps).ok_or(FetchError::NeedsPlanner)?;
        }
        Ok(())
    }
}

/// Returns an upper bound on the key ranges that restrictions select: one for each combination of listed values.
fn seeks(restrictions: &[Restriction]) -> usize {
    let columns = BTreeSet::from_iter(restrictions.iter().map(|one| one.column));
    let lists =
        (columns.into_iter()).filter_map(|column| Restriction::values(restrictions, column));
    lists.map(<[_]>::len).fold(1, usize::saturating_mul)
}

/// Falls back to the planner if a file is corrupt or missing, because the planner may not need that file.
pub(super) fn unreadable(error: kalam_store::Error) -> FetchError {
    if error.code() == ErrorCode::DataCorrupt {
        FetchError::NeedsPlanner
    } else {
        error.into()
    }
}
