//! Runs plain queries that read few rows without the planner. This is called a direct read.
//!
//! Nothing is sent until the result is complete. A query that reads too much, or whose expressions fail, can therefore
//! fall back to the planner with the same snapshot and time. The client cannot tell which path produced the result.

mod block_runner;
mod budget;
mod buffered_table;
mod column_scan;
mod long_run;
mod nested_loop;
mod row_fetching;

use std::sync::Arc;

use futures::FutureExt as _;
use kalam_direct_read::{BoundQuery, PlainQuery, Rows};
use kalam_engine::ReadView;
use kalam_link_core::Value;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_store::{NearestSearch, SliceReader};

use super::fallback::Fallback;
use crate::prepared::direct_plan::DirectPlan;
use crate::request::statement_env::StatementEnv;
pub(super) use block_runner::FetchError;
use block_runner::{Access, BlockRunner};
use budget::Budget;
pub(super) use long_run::{LongRead, RowLimit};

/// The maximum number of expression nodes that one query evaluates over all rows, which takes a few milliseconds.
const NODES_MAX: usize = 500_000;

/// The average memory of a row from which the size of a result is computed in advance.
const LARGE_ROW_BYTES: usize = 512;

/// The outcome of a direct read that has not failed.
pub(crate) type Attempt<T> = Result<T, Fallback>;

/// The rows of a direct read, before the result columns are computed.
pub(crate) struct DirectRows<'a> {
    plan: &'a DirectPlan,
    query: BoundQuery<'a>,
    rows: Rows,
    accesses: Vec<Access>,
    rows_read: usize,
    /// Whether the result's buffer would have to grow several times.
    has_large_rows: bool,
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
    /// Reads the rows of the query.
    pub(crate) async fn run(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
    ) -> Result<Attempt<DirectRows<'_>>, Error> {
        let read = async { self.bind(env, read_view).await?.fetch().await };
        env.read_with_deadline(read.map(into_attempt)).await
    }

    /// Like [`run`](Self::run), but returns the encoded result, and the number of rows that were read.
    pub(crate) async fn result(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
    ) -> Result<Attempt<(StatementResult, usize)>, Error> {
        let read = async {
            let mut read = self.bind(env, read_view).await?;
            read.query
                .encode_array_bytes_as(env.meta.settings.array_bytes);
            if let Some(result) = column_scan::try_encode(&read, env)? {
                let rows_read = result.row_count as usize;
                return Ok((result, rows_read));
            }
            let rows = read.fetch().await?;
            let rows_read = rows.rows_read;
            Ok((rows.into_result(env)?, rows_read))
        };
        env.read_with_deadline(read.map(into_attempt)).await
    }

    /// Like [`run`](Self::run), but returns values. The query falls back unless the consumer `accepts` its columns.
    pub(crate) async fn values(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
        accepts: fn(&PlainQuery) -> bool,
    ) -> Result<Attempt<Vec<Vec<Value>>>, Error> {
        if self.query.as_ref().is_ok_and(|plain| !accepts(plain)) {
            return Ok(Err(Fallback::ComputedColumn));
        }
        Ok((self.run(env, read_view).await?).and_then(|rows| rows.values()))
    }

    async fn bind(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
    ) -> Result<BoundRead<'_>, FetchError> {
        let (plain, mut rows_max) = (self.compiled()?, env.state.limits.direct_rows_max);
        if rows_max == 0 {
            return Err(Fallback::Disabled.into());
        }
        // Each probe of a slice on another node would block the thread for a round trip.
        let store = env.state.engine.store();
        if !plain.is_simple
            && !self.tables.is_empty()
            && store.remote_group_of(&env.caller.user).is_some()
        {
            return Err(Fallback::Remote.into());
        }
        // More rows are quicker to search with their vector index than to compare exactly.
        if plain
            .nearest_column()
            .is_some_and(|column| self.tables[0].search_index(column).is_some())
        {
            rows_max = rows_max.min(NearestSearch::ROWS_MIN - 1);
        }
        let mut readers = self.readers(env, read_view, plain).await?;
        for (reader, probes) in readers.iter_mut().zip(&self.probes) {
            reader.use_probes(probes);
            reader.use_row_cache(self.row_caching);
        }
        Ok(BoundRead {
            plan: self,
            plain,
            readers,
            query: plain.bind(&env.eval())?,
            rows_max: rows_max.min(NODES_MAX / plain.nodes).max(1),
        })
    }

    fn compiled(&self) -> Result<&Arc<PlainQuery>, Fallback> {
        (self.query.as_ref()).map_err(|obstacle| Fallback::Unsupported(obstacle.clone()))
    }

    async fn readers(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
        plain: &PlainQuery,
    ) -> Result<Vec<SliceReader>, FetchError> {
        let mut readers = Vec::with_capacity(self.tables.len());
        for (table, columns) in self.tables.iter().zip(&plain.columns) {
            if !env.caller.can_see(&table.def) {
                return Err(Fallback::Hidden.into());
            }
            let reader = env.permissions(read_view).reader(table, env.now).await;
            let reader = reader.map_err(|error| FetchError::Failed(error.into()))?;
            readers.push(reader.of_columns(Arc::clone(columns)));
        }
        Ok(readers)
    }
}

fn into_attempt<T>(outcome: Result<T, FetchError>) -> Result<Attempt<T>, Error> {
    match outcome {
        Ok(value) => Ok(Ok(value)),
        Err(FetchError::Fallback(fallback)) => Ok(Err(fallback)),
        Err(FetchError::Failed(error)) => Err(error),
    }
}

impl<'a> BoundRead<'a> {
    async fn fetch(mut self) -> Result<DirectRows<'a>, FetchError> {
        let (plan, budget) = (
            self.plan,
            Budget::short(self.rows_max, self.plain.is_simple),
        );
        let mut runner = BlockRunner::new(&plan.tables, self.plain, &self.readers, budget);
        let rows = runner.run(&mut self.query).await?;
        Ok(DirectRows {
            plan,
            query: self.query,
            rows,
            accesses: runner.accesses,
            rows_read: runner.budget.rows_read(),
            has_large_rows: runner.budget.working_bytes()
                > runner.budget.rows_read() * LARGE_ROW_BYTES,
        })
    }
}

impl DirectRows<'_> {
    fn into_result(self, env: &StatementEnv<'_>) -> Result<StatementResult, FetchError> {
        env.result_budget.check(self.rows.len() as u64, 0)?;
        let columns = self.plan.columns();
        let mut out = env.row_writer(&columns, self.rows.len());
        if self.has_large_rows {
            out.reserve(block_runner::memory_bytes(&self.rows));
        }
        for (seq, row) in &self.rows {
            out.begin_row()?;
            for index in 0..columns.len() {
                let computed;
                let cell = match self.query.column_cell(index, row) {
                    Some(value) => value,
                    None => {
                        computed = self.query.cell(index, *seq, row)?;
                        &*computed
                    }
                };
                out.value(index, cell)?;
            }
            out.end_row();
        }
        Ok(out.finish())
    }

    /// Computes the result.
    pub fn values(&self) -> Attempt<Vec<Vec<Value>>> {
        let outputs = self
            .rows
            .iter()
            .map(|(seq, row)| self.query.outputs(*seq, row));
        Ok(outputs.collect::<Result<_, _>>()?)
    }

    /// Describes how the rows were found, for EXPLAIN.
    pub fn explanation(&self) -> String {
        block_runner::explanation(
            "DirectRead",
            &self.plan.tables,
            &self.accesses,
            self.rows_read,
        )
    }
}
