//! Runs the blocks of a direct read, and their subqueries.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use kalam_direct_read::{BoundQuery, PlainQuery, Relation, Rows, Stage};
use kalam_engine::Table;
use kalam_link_core::{ErrorCode, SeqId};
use kalam_model::{AllowedValues, Restriction, Row};
use kalam_query_runtime::Error;
use kalam_store::{AccessMethod, IndexSelector, RowRef, SliceReader};

use super::Fallback;
use super::budget::Budget;
use super::buffered_table::BufferedTables;
use super::row_fetching::RowFetcher;

/// The reason why a direct read stopped without a result.
pub(crate) enum FetchError {
    Fallback(Fallback),
    Failed(Error),
}

impl From<Fallback> for FetchError {
    fn from(fallback: Fallback) -> Self {
        Self::Fallback(fallback)
    }
}

impl From<Error> for FetchError {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl From<kalam_sql::Error> for Fallback {
    fn from(error: kalam_sql::Error) -> Self {
        Self::Evaluation(Box::new(error))
    }
}

impl From<kalam_sql::Error> for FetchError {
    fn from(error: kalam_sql::Error) -> Self {
        Self::Fallback(error.into())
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
    Buffered,
    Listed(AccessMethod),
    Sorted(AccessMethod),
    /// Like `Sorted`, with the values from the entries of a covering index.
    Covered(AccessMethod),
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
    pub budget: Budget<'a>,
    pub buffered: BufferedTables,
    pub accesses: Vec<Access>,
    /// The last error of a value that may never be read.
    pub deferred_error: Option<Box<kalam_sql::Error>>,
}

impl<'a> BlockRunner<'a> {
    pub fn new(
        tables: &'a [Arc<Table>],
        query: &'a PlainQuery,
        readers: &'a [SliceReader],
        budget: Budget<'a>,
    ) -> Self {
        Self {
            tables,
            columns: &query.columns,
            readers,
            budget,
            buffered: BufferedTables::new(),
            accesses: vec![Access::Unread; readers.len()],
            deferred_error: None,
        }
    }

    /// Returns the final working rows of a block.
    pub async fn run(&mut self, query: &mut BoundQuery<'_>) -> Result<Rows, FetchError> {
        let mut no_row = [(SeqId::ZERO, Row(Vec::new()))];
        self.budget.checkpoint(query).await?;
        self.add_values(query, Stage::Start, &mut no_row).await?;
        for subquery in query.first_subqueries() {
            self.budget.probe(1)?;
            (self.run_subquery(query, subquery, SeqId::ZERO, &no_row[0].1)).await?;
        }
        let before = self.budget.working_bytes();
        let mut rows = match query.sources()[0].relation {
            Relation::Table(table) => RowFetcher::new(self, query, table).fetch().await?,
            Relation::Subquery(only) => self.read_subqueries(query, only..only + 1).await?,
            Relation::Union(count) => self.read_subqueries(query, 0..count).await?,
            Relation::Function(function) => {
                let rows = Box::pin(self.join_function(query, 0, function, no_row.into())).await?;
                self.matching(query, rows, 0).await?
            }
            Relation::OneRow => self.matching(query, no_row.into(), 0).await?,
        };
        self.add_values(query, Stage::Group, &mut rows).await?;
        let mut rows = query.group(rows)?;
        self.budget.recount(|| before + memory_bytes(&rows))?;
        self.add_values(query, Stage::Sort, &mut rows).await?;
        let mut rows = query.sort_and_limit(rows)?;
        self.add_values(query, Stage::Output, &mut rows).await?;
        Ok(rows)
    }

    /// Joins and filters the rows of the subqueries that are a block's first source.
    async fn read_subqueries(
        &mut self,
        query: &mut BoundQuery<'_>,
        subqueries: std::ops::Range<usize>,
    ) -> Result<Rows, FetchError> {
        let mut rows = Vec::new();
        for row in subqueries.flat_map(|subquery| query.subquery_rows(subquery)) {
            self.budget.spend_steps(1)?;
            self.budget.spend(0, row.memory_bytes())?;
            rows.push((SeqId::ZERO, row.clone()));
        }
        self.matching(query, rows, 0).await
    }

    /// Joins and filters rows of the first source. `constant_columns` has a bit for each column in which they are all equal.
    pub async fn matching(
        &mut self,
        query: &mut BoundQuery<'_>,
        mut rows: Rows,
        constant_columns: u64,
    ) -> Result<Rows, FetchError> {
        self.budget.checkpoint(query).await?;
        query.filter_first_source(&mut rows, constant_columns)?;
        for source in 1..query.sources().len() {
            rows = Box::pin(self.join(query, source, rows)).await?;
        }
        self.add_values(query, Stage::Filter, &mut rows).await?;
        query.filter_joined(&mut rows)?;
        Ok(rows)
    }

    /// Adds the computed values that a stage reads to the rows.
    async fn add_values(
        &mut self,
        query: &mut BoundQuery<'_>,
        stage: Stage,
        rows: &mut [(SeqId, Row)],
    ) -> Result<(), FetchError> {
        for (value, subquery) in query.values_of(stage) {
            self.budget.probe(subquery.map_or(0, |_| rows.len()))?;
            for (seq, row) in &mut *rows {
                let ran = match subquery {
                    Some(subquery) => self.run_subquery(query, subquery, *seq, row).await,
                    None => Ok(self.budget.checkpoint(query).await?),
                };
                match ran.and_then(|()| Ok(query.store_value(value, *seq, row)?)) {
                    Ok(bytes) => self.budget.spend(0, bytes)?,
                    // Any other run leaves it to the planner to decide whether the value was needed.
                    Err(FetchError::Fallback(Fallback::Evaluation(error)))
                        if self.budget.is_unlimited() && query.store_failure(value, row) =>
                    {
                        let error = Some(error).filter(|error| !error.needs_planner());
                        self.deferred_error = error.or(self.deferred_error.take());
                    }
                    Err(error) => return Err(error),
                }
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
            self.budget.checkpoint(query).await?;
            let Some(inner) = query.start_subquery(subquery, seq, row)? else {
                return Ok(());
            };
            let (is_repeated, before) = (inner.is_repeated(), self.budget.working_bytes());
            let rows = self.run(inner).await;
            self.budget.recount(|| before)?;
            query.finish_subquery(subquery, rows?)?;
            let bytes = || {
                query
                    .subquery_rows(subquery)
                    .iter()
                    .map(Row::memory_bytes)
                    .sum()
            };
            if !is_repeated {
                self.budget.keep(bytes())?;
            } else if !query.is_correlated(subquery) {
                self.budget.recount(|| before + bytes())?;
            }
            Ok(())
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
        if !self.budget.is_unlimited() && !selector.is_confined_by_policies()? {
            return Err(Fallback::Policy.into());
        }
        if self.budget.counts_steps() {
            let seeks = match selector.reader.policy_filter() {
                None => seeks(restrictions),
                Some(filter) => (filter.narrow(restrictions).iter())
                    .map(|part| seeks(&part.restrictions))
                    .fold(0, usize::saturating_add),
            };
            // The probe has paid for the first.
            (self.budget).spend_steps(seeks.clamp(1, self.budget.rows_max()) - 1)?;
        }
        Ok(selector)
    }

    /// Reads the rows that a table's reader has found. A hidden, replaced or deleted row is `None`.
    pub async fn read(
        &mut self,
        table: usize,
        found: &[RowRef],
    ) -> Result<Vec<Option<Row>>, FetchError> {
        // The keys of a joined table may belong to hidden rows, which must not count (I16).
        let reader = &self.readers[table];
        let may_be_hidden = reader.checks_whole_rows();
        (self.budget).spend(if may_be_hidden { 0 } else { found.len() }, 0)?;
        let rows = reader.rows_of(found, self.budget.bytes_left()).await;
        let Some(rows) = rows.map_err(unreadable)? else {
            return Err(Fallback::TooManyBytes.into());
        };
        let visible = if may_be_hidden {
            rows.iter().flatten().count()
        } else {
            0
        };
        (self.budget).spend(visible, rows.iter().flatten().map(Row::memory_bytes).sum())?;
        Ok(rows)
    }
}

pub(super) fn memory_bytes(rows: &[(SeqId, Row)]) -> usize {
    rows.iter().map(|(_, row)| row.memory_bytes()).sum()
}

/// Returns an upper bound on the key ranges that restrictions select: one for each combination of listed values.
fn seeks(restrictions: &[Restriction]) -> usize {
    let is_list =
        |one: &Restriction| matches!(&one.allowed, AllowedValues::OneOf(own) if own.len() != 1);
    if !restrictions.iter().any(is_list) {
        return 1;
    }
    let columns = BTreeSet::from_iter(restrictions.iter().map(|one| one.column));
    let lists =
        (columns.into_iter()).filter_map(|column| Restriction::values(restrictions, column));
    lists.map(<[_]>::len).fold(1, usize::saturating_mul)
}

/// Returns whether a key or an index serves one of the selector's restrictions.
pub(super) fn has_path(selector: IndexSelector<'_>) -> bool {
    let is_served = |one: &Restriction| matches!(selector.serving(one.column), Ok(Some(_)));
    matches!(selector.is_known_to_narrow(), Ok(true)) || selector.restrictions.iter().any(is_served)
}

/// Returns the reason why a selector has listed no rows.
pub(super) fn why_unlisted(selector: IndexSelector<'_>) -> Fallback {
    match selector.reader.policy_filter() {
        _ if has_path(selector) => Fallback::TooManyRows,
        Some(_) => Fallback::Policy,
        None => Fallback::NoIndex,
    }
}

pub(super) fn unreadable(error: kalam_store::Error) -> FetchError {
    if error.code() == ErrorCode::DataCorrupt {
        Fallback::Unreadable(Box::new(error)).into()
    } else {
        error.into()
    }
}

/// Describes how the rows were found, for EXPLAIN.
pub(super) fn explanation(
    title: &str,
    tables: &[Arc<Table>],
    accesses: &[Access],
    rows_read: usize,
) -> String {
    let describe = |(table, access): (&Arc<Table>, &Access)| {
        let id = &table.def.id;
        match access {
            Access::Unread => format!("table={id}, not read"),
            Access::Scan => format!("table={id}, scan"),
            Access::Buffered => format!("table={id}, scan into memory"),
            Access::Listed(via) => format!("table={id}, {via}"),
            Access::Sorted(via) => format!("table={id}, {via}, in order"),
            Access::Covered(via) => format!("table={id}, {via}, in order, covering"),
            Access::JoinedByKey => format!("joined_by_key={id}"),
        }
    };
    let tables = Vec::from_iter(tables.iter().zip(accesses).map(describe));
    let parts = [tables, vec![format!("rows_read={rows_read}")]].concat();
    format!("{title}: {}", parts.join(", "))
}
