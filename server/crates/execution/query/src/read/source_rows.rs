//! Reads the rows of a query that another statement consumes. They come in batches, so that an oversized write fails as
//! soon as it reaches its limit, and does not read the remaining rows.

use arrow::array::RecordBatch;
use futures::StreamExt as _;
use kalam_engine::ReadView;
use kalam_link_core::Value;
use kalam_model::Field;
use kalam_query_runtime::output::result::EncodedColumns;
use kalam_query_runtime::output::{arrow_conversion, json_encoding};
use kalam_query_runtime::{Error, OutputMemory, QueryStream};
use kalam_sql::ast;

use super::{pending_seqs, point_lookup};
use crate::prepared::direct_plan::DirectPlan;
use crate::prepared::statement_cache::Prepared;
use crate::request::statement_env::StatementEnv;

/// The number of rows from which other tasks may run before a batch is processed.
const YIELD_ROWS_MIN: usize = 1_024;

/// The remaining rows of a direct read or a planned query.
pub enum SourceRows {
    Direct {
        rows: Option<Vec<Vec<Value>>>,
        columns: EncodedColumns,
    },
    Planned(PlannedRows),
}

impl SourceRows {
    /// Starts a query, as a direct read if possible.
    pub async fn open(env: &StatementEnv<'_>, query: &ast::Query) -> Result<Self, Error> {
        let read_view = env.read_view();
        let plan = env
            .time_zone()
            .scope(|| DirectPlan::compile(&read_view.catalog, &env.namespace, query));
        Self::open_compiled(env, &read_view, query, &plan.without_cached_rows()).await
    }

    /// Like [`open`](Self::open) for a prepared SELECT, which can also run as a primary key lookup.
    pub async fn open_prepared(
        env: &StatementEnv<'_>,
        prepared: &Prepared,
        query: &ast::Query,
    ) -> Result<Self, Error> {
        let read_view = env.read_view();
        if let Some((columns, rows)) =
            point_lookup::values(env, &read_view, prepared, query).await?
        {
            return Ok(Self::Direct {
                rows: Some(rows),
                columns,
            });
        }
        let plan = prepared.direct(&read_view.catalog, &env.namespace, env.time_zone(), query);
        Box::pin(Self::open_compiled(env, &read_view, query, &plan)).await
    }

    /// Like [`open`](Self::open), with a plan that is current in `read_view`.
    pub async fn open_compiled(
        env: &StatementEnv<'_>,
        read_view: &ReadView,
        query: &ast::Query,
        plan: &DirectPlan,
    ) -> Result<Self, Error> {
        pending_seqs::check(env, query)?;
        Ok(
            match plan
                .values(env, read_view, |plain| !plain.has_client_values)
                .await?
            {
                Ok(rows) => Self::Direct {
                    rows: Some(rows),
                    columns: plan.columns(),
                },
                Err(fallback) => {
                    let rows = plan.fall_back(env, read_view, query, fallback);
                    Self::Planned(PlannedRows::new(env, Box::pin(rows).await?))
                }
            },
        )
    }

    /// Returns the next batch of rows, or `None` at the end.
    pub async fn next_batch(
        &mut self,
        env: &StatementEnv<'_>,
    ) -> Result<Option<Vec<Vec<Value>>>, Error> {
        match self {
            Self::Direct { rows, .. } => Ok(rows.take()),
            Self::Planned(rows) => rows.next_batch(env).await,
        }
    }

    /// Returns the row of a query that has exactly one.
    pub async fn single_row(&mut self, env: &StatementEnv<'_>) -> Result<Vec<Value>, Error> {
        let mut row = None;
        while let Some(mut batch) = self.next_batch(env).await? {
            row = batch.pop().or(row);
        }
        row.ok_or_else(|| Error::internal("a query for one row returned none"))
    }

    pub fn fields(&self) -> &[Field] {
        match self {
            Self::Direct { columns, .. } => columns,
            Self::Planned(rows) => &rows.query.fields,
        }
    }

    /// Releases the query memory of a row that the statement does not keep.
    pub fn discard(&self, row: &[Value]) {
        if let Self::Planned(rows) = self {
            rows.memory.shrink(arrow_conversion::row_bytes(row));
        }
    }
}

/// The remaining rows of a planned query. Dropping it cancels the query.
pub struct PlannedRows {
    query: QueryStream,
    /// The remaining parts of the current batch.
    parts: std::vec::IntoIter<RecordBatch>,
    /// The query memory of all rows returned so far, which the statement keeps in some form.
    memory: OutputMemory,
}

impl PlannedRows {
    fn new(env: &StatementEnv<'_>, query: QueryStream) -> Self {
        Self {
            query,
            parts: Vec::new().into_iter(),
            memory: env.state.runner.output_memory(env.caller),
        }
    }

    /// Returns the next batch of rows, or `None` at the end.
    pub async fn next_batch(
        &mut self,
        env: &StatementEnv<'_>,
    ) -> Result<Option<Vec<Vec<Value>>>, Error> {
        let part = loop {
            if let Some(part) = self.parts.next() {
                break part;
            }
            let Some(batch) = self.query.stream.next().await else {
                return Ok(None);
            };
            let row_bytes_max = env.state.limits.streamed_row_bytes_max();
            self.parts = json_encoding::split_batch(batch?, row_bytes_max)?.into_iter();
        };
        if part.num_rows() >= YIELD_ROWS_MIN {
            tokio::task::yield_now().await;
        }
        // The query's own timeout excludes the time that its reader takes.
        env.check_time()?;
        let rows = arrow_conversion::rows_of(&self.query.fields, &part)?;
        let bytes = rows.iter().map(|row| arrow_conversion::row_bytes(row));
        self.memory.try_grow(bytes.sum())?;
        Ok(Some(rows))
    }
}
