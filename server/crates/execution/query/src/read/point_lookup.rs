//! Runs a SELECT by primary key without the planner.
//!
//! Any query that this module does not fully support falls back to the planner. Both paths return the same results.

use std::sync::Arc;

use kalam_engine::{Catalog, ReadView, Table};
use kalam_link_core::{SeqId, Value};
use kalam_model::{Row, RowKey, TableKind};
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::{EncodedColumns, StatementResult};
use kalam_sql::ast::{self, SetExpr};
use kalam_sql::query_shape::QueryShape;
use kalam_sql::{EvalContext, Limit, ScanBudget};
use kalam_store::RowCaching;

use crate::prepared::dml_plan::{PlanKind, PointSelect, TablePlan};
use crate::prepared::primary_key_filter::KeyFilter;
use crate::prepared::row_projection::{RowProjection, mentions_seq};
use crate::prepared::statement_cache::Prepared;
use crate::request::long_polls;
use crate::request::statement_env::StatementEnv;
use crate::write_set::FoundRow;

/// The amount of SQL text that takes as long to parse as one key takes to look up.
const KEY_COST_BYTES: usize = 32;

/// The number of rows that are fetched together, unless they exceed `FETCH_BYTES_MAX`. A lookup of more keys bypasses the row
/// cache.
const FETCH_ROWS: usize = 1_024;
const FETCH_BYTES_MAX: usize = 4 << 20;

/// A primary key lookup whose table and keys are resolved.
struct PointRead {
    table: Arc<Table>,
    keys: Vec<RowKey>,
    plan: Arc<TablePlan>,
}

/// Runs a SELECT as a primary key lookup. Returns `None` if it is not one, or if the table is missing or hidden.
#[inline]
pub(crate) async fn select(
    env: &StatementEnv<'_>,
    read_view: &ReadView,
    prepared: &Prepared,
    query: &ast::Query,
) -> Result<Option<StatementResult>, Error> {
    let Some(read) = PointRead::open(env, &read_view.catalog, prepared, query)? else {
        return Ok(None);
    };
    let PlanKind::Select(select) = &read.plan.kind else {
        return Ok(None);
    };
    let columns = select.output.columns();
    let mut out = env.row_writer(&columns, 1);
    let found = read
        .run(env, read_view, |output, row, seq, context| {
            output.write(row, seq, context, &mut out)
        })
        .await?;
    Ok(found.map(|_| out.finish()))
}

/// Like [`select`], but returns values. It reads only one key, because these rows do not count towards the query memory.
pub(super) async fn values(
    env: &StatementEnv<'_>,
    read_view: &ReadView,
    prepared: &Prepared,
    query: &ast::Query,
) -> Result<Option<(EncodedColumns, Vec<Vec<Value>>)>, Error> {
    let read = PointRead::open(env, &read_view.catalog, prepared, query)?;
    let Some(read) = read.filter(|read| read.keys.len() == 1) else {
        return Ok(None);
    };
    let mut rows = Vec::new();
    let columns = read
        .run(env, read_view, |output, row, seq, context| {
            rows.push(output.values(row, seq, context, env)?);
            Ok(())
        })
        .await?;
    Ok(columns.map(|columns| (columns, rows)))
}

impl PointRead {
    /// Resolves the table and keys of a query, or returns `None` if it is not a primary key lookup.
    fn open(
        env: &StatementEnv<'_>,
        catalog: &Catalog,
        prepared: &Prepared,
        query: &ast::Query,
    ) -> Result<Option<Self>, Error> {
        let Some(id) = prepared.only_table(&env.namespace, query) else {
            return Ok(None);
        };
        let Some((table, _)) = table_lookup::readable(catalog, env.caller, id) else {
            return Ok(None);
        };
        let plan = prepared.plan(table, env.time_zone(), || Ok(compile(query, table)))?;
        let PlanKind::Select(select) = &plan.kind else {
            return Ok(None);
        };
        let Some(keys) = select.key.keys(env)? else {
            return Ok(None);
        };
        if let Some(limit) = select.limit
            && limit
                .rows(env.params)
                .is_none_or(|rows| rows < keys.len() as u64)
        {
            return Ok(None);
        }
        Ok(Some(Self {
            table: Arc::clone(table),
            keys,
            plan,
        }))
    }

    /// Visits the rows that satisfy the filter. Returns the result columns, or `None` if the query must fall back to the
    /// planner.
    #[inline]
    async fn run(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
        mut visit: impl FnMut(&RowProjection, &Row, SeqId, &EvalContext<'_>) -> Result<(), Error>,
    ) -> Result<Option<EncodedColumns>, Error> {
        let PlanKind::Select(select) = &self.plan.kind else {
            return Ok(None);
        };
        let reader = env.permissions(read_view).reader(&self.table, env.now);
        let mut reader = env.read_with_deadline(reader).await?;
        if self.keys.len() <= FETCH_ROWS {
            reader.use_row_cache(RowCaching::KeysAndRows);
        }
        let mut found = long_polls::parse(self.keys.len() * KEY_COST_BYTES, || {
            let found = self
                .keys
                .iter()
                .filter_map(|key| reader.find(key).transpose());
            found.collect::<Result<Vec<_>, _>>()
        })?;
        // Return rows in `_seq` order, like every other read path.
        found.sort_unstable_by_key(|row| row.seq);
        // All rows share one small budget, because they are evaluated on a thread that all requests share.
        let context = env.eval_within(ScanBudget::SMALL);
        let (mut rest, mut count) = (&found[..], FETCH_ROWS);
        while !rest.is_empty() {
            let (next, later) = rest.split_at(count.min(rest.len()));
            let bytes_max = if next.len() == 1 {
                usize::MAX
            } else {
                FETCH_BYTES_MAX
            };
            let Some(rows) = env
                .read_with_deadline(reader.rows_of(next, bytes_max))
                .await?
            else {
                count = next.len().div_ceil(4);
                continue;
            };
            for (found, row) in next.iter().zip(rows) {
                let Some(row) = reader.row_of_key(row)? else {
                    continue;
                };
                let found = FoundRow::stored((found.seq, row));
                env.check_time()?;
                let seq = found.seq_for(select.uses_seq)?;
                let visited = match select.key.accepts(&found, &context) {
                    Ok(true) => visit(&select.output, &found.row, seq, &context),
                    other => other.map(drop),
                };
                match visited {
                    // A parameter has a type that only the planner handles, or the filter compares too much text.
                    Err(Error::Sql(error)) if error.needs_planner() => return Ok(None),
                    other => other?,
                }
            }
            rest = later;
            if !rest.is_empty() {
                tokio::task::yield_now().await;
            }
        }
        Ok(Some(select.output.columns()))
    }
}

/// Compiles a plain query on one table.
fn compile(query: &ast::Query, table: &Arc<Table>) -> TablePlan {
    let select = match query.body.as_ref() {
        SetExpr::Select(select) if table.def.kind != TableKind::Stream => {
            point_select(query, select, table)
        }
        _ => None,
    };
    TablePlan {
        table: Arc::clone(table),
        kind: select.map_or(PlanKind::OtherSelect, PlanKind::Select),
    }
}

fn point_select(query: &ast::Query, select: &ast::Select, table: &Table) -> Option<PointSelect> {
    let (_, alias) = QueryShape::of(query)
        .filter(|_| query.order_by.is_none())?
        .tables
        .pop()?;
    let limit = match &query.limit_clause {
        Some(clause) => Some(Limit::of(clause)?),
        None => None,
    };

    // Ignore errors here. The planner finds the same errors, and reports them in the context of the whole query.
    let key = KeyFilter::compile(select.selection.as_ref()?, table, alias.as_deref()).ok()??;
    let output = RowProjection::compile(&select.projection, &table.def, alias.as_deref()).ok()?;
    output.is_plain(&select.projection).then_some(PointSelect {
        key,
        output,
        uses_seq: mentions_seq(select),
        limit,
    })
}
