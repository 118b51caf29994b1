//! Generates and runs the query that finds the rows of an UPDATE or DELETE which are not given by primary key.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_engine::Table;
use kalam_link_core::quote;
use kalam_link_core::{SeqId, Value};
use kalam_model::{ColumnDef, Row, SeqRange, TableKind};
use kalam_query::prepared::row_projection::{RowProjection, SEQ};
use kalam_query::prepared::target_cache::{TargetCache, TargetKey};
use kalam_query::read::source_rows::SourceRows;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::policy_checks::RequiredPolicies;
use kalam_query_runtime::Error;
use kalam_sql::Zone;
use kalam_sql::ast;
use kalam_sql::statement::{WriteLimit, WriteSources};

use super::joined_returning::JoinedReturning;
use kalam_sql::generated_query::{column, numbered, select_of};

/// The factor by which the query's LIMIT grows when too many of its rows were excluded or repeated.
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
        let rows = limit.rows.rows(env.params).ok_or_else(|| Error::Plan {
            kind: None,
            message: "LIMIT must be a non-negative integer".to_owned(),
        })?;
        Ok(Some(Self {
            order_by: &limit.order_by,
            rows: rows.min(LIMIT_MAX),
        }))
    }
}

/// A generated query that finds the rows to update or delete.
pub(super) struct TargetQuery<'a> {
    pub table: &'a Arc<Table>,
    pub alias: Option<&'a str>,
    pub sources: &'a WriteSources,
    pub filter: Option<&'a ast::Expr>,
    /// The range to which a part of a large write is restricted.
    pub seqs: Option<SeqRange>,
    pub limit: Option<RowLimit<'a>>,
    /// The policies that a row must satisfy. Other rows are skipped, and do not count towards the limit.
    pub required: &'a RequiredPolicies,
    pub needed: NeededColumns,
    /// Extra expressions to compute for each row.
    pub extra: Vec<ast::Expr>,
    pub returning: Option<&'a JoinedReturning<'a>>,
    pub cache: &'a TargetCache,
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
    /// The values of the joined columns that RETURNING reads.
    pub joined: Vec<Value>,
}

/// The remaining rows of a [`TargetQuery`].
///
/// A query applies only the policies for reading. If the other policies exclude some of the rows within its LIMIT, or a
/// join repeats some, the query runs again on the same snapshot with a higher LIMIT.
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
            self.source = (self.query.run(env, &self.columns, self.source_limit)).await?;
        }
        Ok(None)
    }

    fn has_reached_limit(&self) -> bool {
        let limit = self.query.limit;
        limit.is_some_and(|limit| self.returned.len() as u64 >= limit.rows)
    }

    /// Returns the RETURNING list of a statement with a join, compiled for a row that is followed by its
    /// [`joined`](ScannedRow::joined) values.
    pub fn joined_returning(&self, zone: Zone) -> Result<Option<RowProjection>, Error> {
        let Some(returning) = self.query.returning else {
            return Ok(None);
        };
        zone.scope(|| returning.compile(&self.source.fields()[self.joined_start()..]))
            .map(Some)
    }

    /// Gives the extra values of a row the notation and the time zone that their columns need.
    pub fn convert_extra(
        &self,
        zone: Zone,
        row: &mut ScannedRow,
        targets: &[&ColumnDef],
    ) -> Result<(), Error> {
        let fields = &self.source.fields()[1 + self.columns.len()..];
        for ((value, field), column) in row.extra.iter_mut().zip(fields).zip(targets) {
            let computed = std::mem::replace(value, Value::Null);
            let computed = kalam_sql::assign_in_zone(zone, computed, column)?;
            *value = kalam_sql::with_text_form(computed, field.declared.as_ref(), column)?;
        }
        Ok(())
    }

    /// Returns the position of the first joined column in the query's result.
    fn joined_start(&self) -> usize {
        1 + self.columns.len() + self.query.extra.len()
    }

    /// Returns the rows of a batch that are new, satisfy the policies and are within the limit. As in PostgreSQL, a row
    /// that a join matches several times is changed once, with any one of its matches.
    fn accept(&mut self, batch: Vec<Vec<Value>>) -> Result<Vec<ScannedRow>, Error> {
        let is_first_run = self.source_limit == self.query.limit.map(|limit| limit.rows);
        self.source_rows += batch.len() as u64;
        let mut rows = Vec::with_capacity(batch.len());
        for values in batch {
            if self.has_reached_limit() {
                break;
            }
            let seq = seq_of(&values)?;
            if self.returned.contains(&seq) {
                if is_first_run && !self.query.sources.has_join() {
                    return Err(Error::internal("a scan returned a row twice"));
                }
                self.source.discard(&values);
                continue;
            }
            let scanned = self.scanned_row(seq, values);
            if self.query.required.allows(&scanned.row)? {
                self.returned.insert(seq);
                rows.push(scanned);
            }
        }
        Ok(rows)
    }

    fn scanned_row(&self, seq: SeqId, mut values: Vec<Value>) -> ScannedRow {
        let joined = values.split_off(self.joined_start());
        let extra = values.split_off(1 + self.columns.len());
        let mut row = vec![Value::Null; self.query.table.def.columns.len()];
        for (index, value) in self.columns.iter().zip(values.into_iter().skip(1)) {
            row[*index] = value;
        }
        ScannedRow {
            seq,
            row: Row(row),
            extra,
            joined,
        }
    }
}

fn seq_of(values: &[Value]) -> Result<SeqId, Error> {
    match values.first() {
        Some(Value::BigInt(seq)) => Ok(SeqId(u64::try_from(*seq).unwrap_or_default())),
        _ => Err(Error::internal(
            "a scan returned a row without its sequence number",
        )),
    }
}

/// Builds `table._seq >= first AND table._seq <= last AND (filter)`.
fn within(filter: Option<&ast::Expr>, table: &str, seqs: SeqRange) -> ast::Expr {
    use ast::BinaryOperator::{And, GtEq, LtEq};
    let binary = |left: ast::Expr, op, right: ast::Expr| ast::Expr::BinaryOp {
        left: Box::new(left),
        op,
        right: Box::new(right),
    };
    let number = |seq: SeqId| ast::Expr::value(ast::Value::Number(seq.0.to_string(), false));
    let range = binary(
        binary(column(table, SEQ), GtEq, number(seqs.first)),
        And,
        binary(column(table, SEQ), LtEq, number(seqs.last)),
    );
    match filter {
        Some(filter) => binary(range, And, ast::Expr::Nested(Box::new(filter.clone()))),
        None => range,
    }
}

impl<'a> TargetQuery<'a> {
    /// Starts the query.
    pub async fn open(self, env: &StatementEnv<'_>) -> Result<TargetRows<'a>, Error> {
        let (columns, source_limit) = (self.columns(), self.limit.map(|limit| limit.rows));
        let source = self.run(env, &columns, source_limit).await?;
        Ok(TargetRows {
            query: self,
            columns,
            source,
            source_limit,
            source_rows: 0,
            returned: BTreeSet::new(),
        })
    }

    async fn run(
        &self,
        env: &StatementEnv<'_>,
        columns: &[usize],
        limit: Option<u64>,
    ) -> Result<SourceRows, Error> {
        // The joined columns depend on the other tables, and a range is used once.
        if self.returning.is_some() || self.seqs.is_some() {
            return SourceRows::open(env, &self.select(columns, limit)?).await;
        }
        let (read_view, key) = (
            env.read_view(),
            TargetKey {
                columns: columns.to_vec(),
                extra_count: self.extra.len(),
                limit,
            },
        );
        let generate = || self.select(columns, limit);
        let target = env
            .time_zone()
            .scope(|| (self.cache).get(&read_view.catalog, &env.namespace, key, generate))?;
        SourceRows::open_compiled(env, &read_view, &target.query, &target.plan).await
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

    /// Builds `WITH … SELECT _seq, columns, extra, joined FROM table, sources WHERE filter ORDER BY order LIMIT limit`.
    fn select(&self, columns: &[usize], limit: Option<u64>) -> Result<ast::Query, Error> {
        let id = &self.table.def.id;
        let name = self.alias.unwrap_or(&id.name);
        let alias = self.alias.map_or_else(String::new, |alias| {
            format!(" AS {}", quote::identifier(alias))
        });
        let limit = limit.map_or_else(String::new, |rows| format!(" LIMIT {rows}"));
        let from = format!(
            "SELECT 1 FROM {}{alias}{limit}",
            quote::qualified(id.namespace.as_str(), &id.name)
        );
        let mut query = *kalam_sql::parse_query(&from)?;
        query.with = self.sources.with.clone();
        let select = select_of(&mut query)?;
        let names = columns
            .iter()
            .map(|index| &*self.table.def.columns[*index].name);
        let joined = self.returning.map(JoinedReturning::columns);
        let extra = self.extra.iter().cloned().chain(joined.unwrap_or_default());
        select.projection = std::iter::once(SEQ)
            .chain(names)
            .map(|own| ast::SelectItem::UnnamedExpr(column(name, own)))
            .chain(numbered(extra))
            .collect();
        select.from.extend_from_slice(&self.sources.from);
        select.selection = match self.seqs {
            Some(seqs) => Some(within(self.filter, name, seqs)),
            None => self.filter.cloned(),
        };
        let ordered = self.limit.filter(|limit| !limit.order_by.is_empty());
        query.order_by = ordered.map(|limit| ast::OrderBy {
            kind: ast::OrderByKind::Expressions(limit.order_by.to_vec()),
            interpolate: None,
        });
        Ok(query)
    }
}
