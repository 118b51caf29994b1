//! Generates and runs the query that finds the rows of an UPDATE or DELETE which are not given by primary key.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_engine::Table;
use kalam_link_core::{SeqId, Value};
use kalam_model::{Row, TableKind};
use kalam_sql::statement::WriteLimit;
use kalam_sql::{Limit, ast};
use serde_json::Value as Json;

use crate::error::Error;
use crate::prepared::row_projection::SEQ;
use crate::read::source_rows::SourceRows;
use crate::request::statement_env::StatementEnv;
use crate::write_set::WriteSet;
use crate::write_set::policy_checks::RequiredPolicies;

/// The factor by which the query's LIMIT grows when policies have excluded too many of its rows.
const LIMIT_GROWTH: u64 = 8;

/// The largest LIMIT that the planner accepts.
const LIMIT_MAX: u64 = i64::MAX as u64;

/// The ORDER BY and LIMIT of a statement, with its parameter bound.
#[derive(Clone, Copy)]
pub(super) struct RowLimit<'a> {
    pub order_by: &'a [ast::OrderByExpr],
    pub rows: u64,
}

impl<'a> RowLimit<'a> {
    pub fn bind(
        env: &StatementEnv<'_>,
        limit: Option<&'a WriteLimit>,
    ) -> Result<Option<Self>, Error> {
        let Some(limit) = limit else {
            return Ok(None);
        };
        let rows = match limit.rows {
            Limit::Rows(rows) => rows,
            Limit::Parameter(index) => {
                env.params
                    .get(index)
                    .and_then(row_count)
                    .ok_or_else(|| Error::Plan {
                        message: format!("LIMIT ${} must be a non-negative integer", index + 1),
                    })?
            }
        };
        Ok(Some(Self {
            order_by: &limit.order_by,
            rows: rows.min(LIMIT_MAX),
        }))
    }
}

/// Reads a number, or a string of digits, which is how clients send a BIGINT.
fn row_count(param: &Json) -> Option<u64> {
    param.as_u64().or_else(|| param.as_str()?.parse().ok())
}

/// A generated query that finds the rows to update or delete.
pub(super) struct TargetQuery<'a> {
    pub table: &'a Arc<Table>,
    pub alias: Option<&'a str>,
    pub filter: Option<&'a ast::Expr>,
    pub limit: Option<RowLimit<'a>>,
    /// The policies that a row must satisfy. Other rows are skipped, and do not count towards the limit.
    pub required: &'a RequiredPolicies,
    pub needed: NeededColumns,
    /// Extra expressions to compute for each row.
    pub extra: Vec<ast::Expr>,
}

/// The columns to read. A DELETE of many large rows would exceed its memory limit if it read whole rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NeededColumns {
    Rows,
    /// Only the primary key and the columns that policies read. The other columns are NULL.
    Keys,
}

/// A row that the query found, with the values of the extra expressions.
pub(super) struct ScannedRow {
    pub seq: SeqId,
    pub row: Row,
    pub extra: Vec<Value>,
}

/// The remaining rows of a [`TargetQuery`].
///
/// A query applies only the policies for reading. If the other policies exclude some of the rows within its LIMIT, the
/// query runs again on the same snapshot with a higher LIMIT.
pub(super) struct TargetRows<'a> {
    query: TargetQuery<'a>,
    columns: Vec<usize>,
    source: SourceRows,
    /// The LIMIT of the current run.
    source_limit: Option<u64>,
    /// The number of rows that the current run has produced.
    source_rows: u64,
    /// The rows that have been returned.
    returned: BTreeSet<SeqId>,
}

impl TargetRows<'_> {
    /// Returns the next batch of rows, or `None` at the end.
    pub async fn next_batch(
        &mut self,
        env: &StatementEnv<'_>,
    ) -> Result<Option<Vec<ScannedRow>>, Error> {
        while !self.has_reached_limit() {
            if let Some(batch) = self.source.next_batch(env).await? {
                return self.accept(batch).map(Some);
            }
            if self.source_limit != Some(self.source_rows) {
                break;
            }
            self.source_limit = Some(self.source_rows.saturating_mul(LIMIT_GROWTH));
            self.source_rows = 0;
            let query = self.query.select(&self.columns, self.source_limit)?;
            self.source = SourceRows::open(env, &query).await?;
        }
        Ok(None)
    }

    fn has_reached_limit(&self) -> bool {
        let limit = self.query.limit;
        limit.is_some_and(|limit| self.returned.len() as u64 >= limit.rows)
    }

    /// Returns the rows of a batch that are new, satisfy the policies and are within the limit.
    fn accept(&mut self, batch: Vec<Vec<Value>>) -> Result<Vec<ScannedRow>, Error> {
        let is_first_run = self.source_limit == self.query.limit.map(|limit| limit.rows);
        self.source_rows += batch.len() as u64;
        let mut rows = Vec::with_capacity(batch.len());
        for values in batch {
            if self.has_reached_limit() {
                break;
            }
            let scanned = self.scanned_row(values)?;
            if !self.query.required.allows(&scanned.row)? {
                continue;
            }
            if self.returned.insert(scanned.seq) {
                rows.push(scanned);
            } else if is_first_run {
                return Err(Error::internal("a scan returned a row twice"));
            }
        }
        Ok(rows)
    }

    fn scanned_row(&self, mut values: Vec<Value>) -> Result<ScannedRow, Error> {
        let extra = values.split_off(self.columns.len() + 1);
        let mut values = values.into_iter();
        let Some(Value::BigInt(seq)) = values.next() else {
            return Err(Error::internal(
                "a scan returned a row without its sequence number",
            ));
        };
        let mut row = vec![Value::Null; self.query.table.def.columns.len()];
        for (index, value) in self.columns.iter().zip(values) {
            row[*index] = value;
        }
        Ok(ScannedRow {
            seq: SeqId(u64::try_from(seq).unwrap_or_default()),
            row: Row(row),
            extra,
        })
    }
}

impl<'a> TargetQuery<'a> {
    /// Starts the query.
    pub async fn open(
        self,
        env: &StatementEnv<'_>,
        write_set: &WriteSet,
    ) -> Result<TargetRows<'a>, Error> {
        if write_set.has_changed(env.caller, self.table) {
            let id = &self.table.def.id;
            return Err(Error::unsupported(format!(
                "searching `{id}` other than by primary key after writing to it in the same transaction"
            )));
        }
        let (columns, source_limit) = (self.columns(), self.limit.map(|limit| limit.rows));
        let query = self.select(&columns, source_limit)?;
        let source = SourceRows::open(env, &query).await?;
        Ok(TargetRows {
            query: self,
            columns,
            source,
            source_limit,
            source_rows: 0,
            returned: BTreeSet::new(),
        })
    }

    /// Returns the indexes of the columns to read.
    fn columns(&self) -> Vec<usize> {
        let def = &self.table.def;
        // Rows of a STREAM table are deleted by sequence number, so their key is not needed.
        let is_needed = |index: &usize| match self.needed {
            NeededColumns::Rows => true,
            NeededColumns::Keys if self.required.reads_column(*index) => true,
            NeededColumns::Keys => {
                def.kind != TableKind::Stream && def.is_key(def.columns[*index].id)
            }
        };
        (0..def.columns.len()).filter(is_needed).collect()
    }

    /// Builds `SELECT _seq, columns, extra FROM table WHERE filter ORDER BY order LIMIT limit`.
    fn select(&self, columns: &[usize], limit: Option<u64>) -> Result<ast::Query, Error> {
        let id = &self.table.def.id;
        let name = self.alias.unwrap_or(&id.name);
        let alias = self
            .alias
            .map_or_else(String::new, |alias| format!(" AS \"{alias}\""));
        let limit = limit.map_or_else(String::new, |rows| format!(" LIMIT {rows}"));
        let from = format!(
            "SELECT 1 FROM \"{}\".\"{}\"{alias}{limit}",
            id.namespace, id.name
        );
        let mut query = *kalam_sql::parse_query(&from)?;
        let ast::SetExpr::Select(select) = query.body.as_mut() else {
            return Err(Error::internal("SELECT was parsed as something else"));
        };
        let quoted = |name: &str| ast::Ident::with_quote('"', name);
        let column =
            |column: &str| ast::Expr::CompoundIdentifier(vec![quoted(name), quoted(column)]);
        let columns = columns.iter().map(|index| {
            let name = &self.table.def.columns[*index].name;
            ast::SelectItem::UnnamedExpr(column(name))
        });
        let extra =
            self.extra
                .iter()
                .enumerate()
                .map(|(index, expr)| ast::SelectItem::ExprWithAlias {
                    expr: expr.clone(),
                    // The alias cannot collide, because user columns never begin with an underscore.
                    alias: quoted(&format!("_value_{index}")),
                });
        select.projection = std::iter::once(ast::SelectItem::UnnamedExpr(column(SEQ)))
            .chain(columns)
            .chain(extra)
            .collect();
        select.selection = self.filter.cloned();
        let ordered = self.limit.filter(|limit| !limit.order_by.is_empty());
        query.order_by = ordered.map(|limit| ast::OrderBy {
            kind: ast::OrderByKind::Expressions(limit.order_by.to_vec()),
            interpolate: None,
        });
        Ok(query)
    }
}
