//! Runs plain queries that read few rows without the planner. This is called a direct read.
//!
//! Nothing is sent until the result is complete. A query that reads too much, or whose expressions fail, can therefore
//! fall back to the planner with the same snapshot and time. The client cannot tell which path produced the result.

mod block_runner;
mod column_scan;
mod nested_loop;
mod row_fetching;

use std::borrow::Cow;
use std::sync::Arc;

use futures::FutureExt as _;
use kalam_engine::{ReadView, Table};
use kalam_link_core::value::FieldFlag;
use kalam_link_core::{SeqId, Value, append_cell};
use kalam_model::Row;
use kalam_planner::Error;
use kalam_planner::output::result::{self, StatementResult};
use kalam_sql::ast;
use kalam_sql::plain_query::{BoundQuery, PlainQuery, Rows, Shapes};
use kalam_store::SliceReader;

use crate::prepared::direct_plan::DirectPlan;
use crate::request::statement_env::StatementEnv;
use block_runner::{Access, BYTES_MAX, BlockRunner, FetchError};

/// The maximum number of expression nodes that one query evaluates over all rows, which takes a few milliseconds.
const NODES_MAX: usize = 500_000;

/// The steps that nested loops may take, for each row that a query may read.
const STEPS_PER_ROW: usize = 2;

/// The maximum number of rows whose distances are computed here if the planner could use a vector index instead.
const NEAREST_ROWS_MAX: usize = 128;

/// The rows of a direct read, before the result columns are computed.
pub(crate) struct DirectRows<'a> {
    plan: &'a DirectPlan,
    query: BoundQuery<'a>,
    rows: Rows,
    accesses: Vec<Access>,
    rows_read: usize,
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
    /// Reads the rows of `query`, which this plan was compiled from. Returns `None` if the query must fall back to the
    /// planner, which includes the case of a hidden table.
    pub async fn run(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
        query: &ast::Query,
    ) -> Result<Option<DirectRows<'_>>, Error> {
        let read = async { self.bind(env, read_view).await?.fetch(env, query).await };
        env.read_with_deadline(read.map(unless_planned)).await
    }

    /// Like [`run`](Self::run), but returns the encoded result.
    pub async fn result(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
        query: &ast::Query,
    ) -> Result<Option<StatementResult>, Error> {
        let read = async {
            let read = self.bind(env, read_view).await?;
            if let Some(result) = column_scan::try_encode(&read, env)? {
                return Ok(result);
            }
            read.fetch(env, query)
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
        query: &ast::Query,
    ) -> Result<Option<Vec<Vec<Value>>>, Error> {
        if !self
            .query
            .as_ref()
            .is_some_and(PlainQuery::has_only_columns)
        {
            return Ok(None);
        }
        Ok(self
            .run(env, read_view, query)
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
            .filter(|_| rows_max > 0 && !self.has_other_types())
            .ok_or(FetchError::NeedsPlanner)?;
        // Each probe of a slice on another node would block the thread for a round trip.
        let store = env.state.engine.store();
        if plain.shapes == Shapes::All && store.remote_group_of(&env.caller.user).is_some() {
            return Err(FetchError::NeedsPlanner);
        }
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
            rows_max: rows_max.min(NODES_MAX / plain.nodes).max(1),
        })
    }

    /// Has the planner validate the query and supply its fields. A query that the planner rejects must not succeed here, or
    /// it would start failing once its tables are large enough to need the planner.
    async fn describe(&self, env: &StatementEnv<'_>, query: &ast::Query) -> Result<(), FetchError> {
        // The planner reads keys to choose a plan, and those reads must not become dependencies of a transaction.
        let read_view = ReadView::now(&env.state.engine);
        if !self.is_current(&read_view.catalog) {
            return Err(FetchError::NeedsPlanner);
        }
        let context = super::context_at(env, read_view);
        match env.state.planner.fields(env.caller, query, &context).await {
            Ok(fields) => self.set_fields(fields),
            Err(error @ Error::Killed) => return Err(error.into()),
            Err(_) => return Err(FetchError::NeedsPlanner),
        }
        Ok(())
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
    async fn fetch(
        mut self,
        env: &StatementEnv<'_>,
        query: &ast::Query,
    ) -> Result<DirectRows<'a>, FetchError> {
        let mut runner = BlockRunner {
            tables: &self.plan.tables,
            columns: &self.plain.columns,
            readers: &self.readers,
            row_caching: self.plan.row_caching,
            rows_max: self.rows_max,
            rows_read: 0,
            bytes_left: BYTES_MAX,
            steps_left: (self.plain.shapes == Shapes::All).then_some(self.rows_max * STEPS_PER_ROW),
            accesses: vec![Access::Unread; self.readers.len()],
        };
        let rows = runner.run(&mut self.query).await?;
        // This comes last, so that a query that falls back is planned only once.
        if !self.plan.is_described() {
            Box::pin(self.plan.describe(env, query)).await?;
        }
        if self.plan.has_other_types() {
            return Err(FetchError::NeedsPlanner);
        }
        Ok(DirectRows {
            plan: self.plan,
            query: self.query,
            rows,
            accesses: runner.accesses,
            rows_read: runner.rows_read,
        })
    }
}

impl DirectRows<'_> {
    /// Encodes the result. Returns `None` if an expression fails, so that the query falls back to the planner.
    fn into_result(self, env: &StatementEnv<'_>) -> Result<Option<StatementResult>, Error> {
        const CELL_BYTES: usize = 32;
        let (count, fields) = (self.rows.len() as u64, self.plan.fields().len());
        let mut encoded = Vec::with_capacity(self.rows.len() * fields * CELL_BYTES);
        env.result_budget.check(count, 0)?;
        for (seq, row) in &self.rows {
            for field in 0..fields {
                let Ok(cell) = self.query.cell(field, *seq, row) else {
                    return Ok(None);
                };
                // The planner may have derived the flag from the parameters of the execution that it described.
                if cell.is_null()
                    && self.plan.fields()[field]
                        .flags
                        .contains(&FieldFlag::NotNull)
                {
                    return Ok(None);
                }
                encoded.push(if field == 0 { b'[' } else { b',' });
                append_cell(&env.meta.bytes.apply(&cell), &mut encoded);
                env.result_budget.check_bytes(encoded.len())?;
            }
            encoded.extend_from_slice(b"],");
        }
        encoded.pop();
        Ok(Some(result::encoded_rows(
            &env.caller.user,
            self.plan.columns(),
            encoded,
            count,
        )))
    }

    /// Computes the result. Returns `None` if an expression fails.
    pub fn values(&self) -> Option<Vec<Vec<Value>>> {
        let cells = |(seq, row): &(SeqId, Row)| {
            (0..self.plan.fields().len())
                .map(|field| self.query.cell(field, *seq, row).map(Cow::into_owned).ok())
                .collect()
        };
        self.rows.iter().map(cells).collect()
    }

    /// Describes how the rows were found, for EXPLAIN.
    pub fn explanation(&self) -> String {
        let describe = |(table, access): (&Arc<Table>, &Access)| {
            let id = &table.def.id;
            match access {
                Access::Unread => format!("table={id}, not read"),
                Access::Scan => format!("table={id}, scan"),
                Access::Listed(via) => format!("table={id}, {via}"),
                Access::Sorted(via) => format!("table={id}, {via}, in order"),
                Access::JoinedByKey => format!("joined_by_key={id}"),
            }
        };
        let tables = Vec::from_iter(self.plan.tables.iter().zip(&self.accesses).map(describe));
        format!(
            "DirectRead: {}, rows_read={}",
            tables.join(", "),
            self.rows_read
        )
    }
}
