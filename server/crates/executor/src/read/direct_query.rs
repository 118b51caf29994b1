//! Runs plain queries that read few rows without the planner. This is called a direct read.
//!
//! Nothing is sent until the result is complete. A query that reads too much, or whose expressions fail, can therefore
//! fall back to the planner with the same snapshot and time. The client cannot tell which path produced the result.

mod column_scan;
mod row_fetching;

use std::borrow::Cow;
use std::sync::Arc;

use futures::FutureExt as _;
use kalam_engine::ReadView;
use kalam_link_core::{SeqId, Value, append_cell};
use kalam_model::Row;
use kalam_planner::Error;
use kalam_planner::output::result::{self, StatementResult};
use kalam_sql::plain_query::{BoundQuery, PlainQuery};
use kalam_store::SliceReader;

use crate::prepared::direct_plan::DirectPlan;
use crate::request::statement_env::StatementEnv;
use row_fetching::{FetchError, RowFetcher, Trace};

/// The maximum number of expression nodes that one query evaluates over all rows, which takes a few milliseconds.
const NODES_MAX: usize = 500_000;

/// The maximum number of rows whose distances are computed here if the planner could use a vector index instead.
const NEAREST_ROWS_MAX: usize = 128;

/// The rows of a direct read, before the result columns are computed.
pub(crate) struct DirectRows<'a> {
    plan: &'a DirectPlan,
    query: BoundQuery<'a>,
    rows: Vec<(SeqId, Row)>,
    trace: Trace,
}

/// A direct read that is ready to fetch its rows.
struct BoundRead<'a> {
    plan: &'a DirectPlan,
    plain: &'a PlainQuery,
    query: BoundQuery<'a>,
    /// One reader per table.
    readers: Vec<SliceReader>,
    rows_max: usize,
}

impl DirectPlan {
    /// Reads the rows. Returns `None` if the query must fall back to the planner, which includes the case of a hidden
    /// table.
    pub async fn run(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
    ) -> Result<Option<DirectRows<'_>>, Error> {
        let read = async { self.bind(env, read_view).await?.fetch().await };
        env.read_with_deadline(read.map(unless_planned)).await
    }

    /// Like [`run`](Self::run), but returns the encoded result.
    pub async fn result(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
    ) -> Result<Option<StatementResult>, Error> {
        let read = async {
            let read = self.bind(env, read_view).await?;
            if let Some(result) = column_scan::try_encode(&read, env)? {
                return Ok(result);
            }
            read.fetch()
                .await?
                .into_result(env)?
                .ok_or(FetchError::NeedsPlanner)
        };
        env.read_with_deadline(read.map(unless_planned)).await
    }

    /// Like [`run`](Self::run), but returns values. It only handles queries that select table columns, because only the
    /// planner knows the Arrow types of other expressions.
    pub async fn values(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
    ) -> Result<Option<Vec<Vec<Value>>>, Error> {
        if !self
            .query
            .as_ref()
            .is_some_and(PlainQuery::has_only_columns)
        {
            return Ok(None);
        }
        Ok(self
            .run(env, read_view)
            .await?
            .and_then(|rows| rows.values()))
    }

    async fn bind(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
    ) -> Result<BoundRead<'_>, FetchError> {
        let mut rows_max = env.state.limits.direct_rows_max;
        let plain = self
            .query
            .as_ref()
            .filter(|_| rows_max > 0)
            .ok_or(FetchError::NeedsPlanner)?;
        if plain
            .nearest_column()
            .is_some_and(|column| self.tables[0].search_index(column).is_some())
        {
            rows_max = rows_max.min(NEAREST_ROWS_MAX);
        }
        let mut readers = Vec::with_capacity(self.tables.len());
        for (table, columns) in self.tables.iter().zip(&plain.columns) {
            if !env.caller.can_see(&table.def) {
                return Err(FetchError::NeedsPlanner);
            }
            let reader = env.permissions(read_view).reader(table, env.now).await;
            let reader = reader.map_err(|error| FetchError::Failed(error.into()))?;
            readers.push(reader.of_columns(Arc::clone(columns)));
        }
        let query = plain.bind(&env.eval())?;
        Ok(BoundRead {
            plan: self,
            plain,
            query,
            readers,
            rows_max: rows_max.min(NODES_MAX / plain.nodes),
        })
    }
}

/// Converts the fallback to the planner into `None`.
fn unless_planned<T>(outcome: Result<T, FetchError>) -> Result<Option<T>, Error> {
    match outcome {
        Ok(value) => Ok(Some(value)),
        Err(FetchError::NeedsPlanner) => Ok(None),
        Err(FetchError::Failed(error)) => Err(error),
    }
}

impl<'a> BoundRead<'a> {
    async fn fetch(mut self) -> Result<DirectRows<'a>, FetchError> {
        let fetcher = RowFetcher::new(
            &mut self.query,
            &self.readers,
            self.rows_max,
            self.plan.row_caching,
        );
        let table = &self.plan.tables[0];
        let (rows, trace) = match self.plain.searched_column() {
            Some(column) => Box::pin(fetcher.fetch_ranked(table, column)).await?,
            None => fetcher.fetch(table, &self.plain.columns[0]).await?,
        };
        Ok(DirectRows {
            plan: self.plan,
            rows: self.query.finish(rows)?,
            query: self.query,
            trace,
        })
    }
}

impl DirectRows<'_> {
    /// Encodes the result. Returns `None` if an expression fails, so that the query falls back to the planner.
    fn into_result(self, env: &StatementEnv<'_>) -> Result<Option<StatementResult>, Error> {
        const CELL_BYTES: usize = 32;
        let (count, fields) = (self.rows.len() as u64, self.plan.columns.len());
        let mut encoded = Vec::with_capacity(self.rows.len() * fields * CELL_BYTES);
        env.result_budget.check(count, 0)?;
        for (seq, row) in &self.rows {
            for field in 0..fields {
                let Ok(cell) = self.query.cell(field, *seq, row) else {
                    return Ok(None);
                };
                encoded.push(if field == 0 { b'[' } else { b',' });
                append_cell(&env.meta.bytes.apply(&cell), &mut encoded);
                env.result_budget.check_bytes(encoded.len())?;
            }
            encoded.extend_from_slice(b"],");
        }
        encoded.pop();
        Ok(Some(result::encoded_rows(
            &env.caller.user,
            self.plan.columns.clone(),
            encoded,
            count,
        )))
    }

    /// Computes the result. Returns `None` if an expression fails.
    pub fn values(&self) -> Option<Vec<Vec<Value>>> {
        let cells = |(seq, row): &(SeqId, Row)| {
            (0..self.plan.columns.len())
                .map(|field| self.query.cell(field, *seq, row).map(Cow::into_owned).ok())
                .collect()
        };
        self.rows.iter().map(cells).collect()
    }

    /// Describes how the rows were found, for EXPLAIN.
    pub fn explanation(&self) -> String {
        let Trace {
            via,
            is_sorted,
            rows_read,
        } = &self.trace;
        let mut parts = vec![format!("DirectRead: table={}", self.plan.tables[0].def.id)];
        parts.push(
            via.as_ref()
                .map_or_else(|| "scan".to_owned(), ToString::to_string),
        );
        parts.extend(is_sorted.then(|| "in order".to_owned()));
        parts.extend(
            self.plan.tables[1..]
                .iter()
                .map(|table| format!("joined_by_key={}", table.def.id)),
        );
        format!("{}, rows_read={rows_read}", parts.join(", "))
    }
}
