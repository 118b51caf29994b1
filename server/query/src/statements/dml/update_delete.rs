//! Evaluates UPDATE and DELETE. The affected rows are found by primary key if possible, and by a query otherwise.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::execution::memory_pool::MemoryReservation;
use kalam_engine::Table;
use kalam_link_core::{SeqId, Value};
use kalam_model::{PolicyPurpose, Row, RowKey, TableKind};
use kalam_sql::ast;
use kalam_sql::statement::{self, Cell};
use kalam_sql::{RowValues, ScanBudget};

use super::{ComputedValues, PendingResult, apply_assignments};
use crate::error::Error;
use crate::prepared::dml_plan::{Delete, Update, ValueSource};
use crate::prepared::primary_key_filter::KeyFilter;
use crate::prepared::row_projection::SEQ;
use crate::read;
use crate::request::statement_env::StatementEnv;
use crate::write_set::policy_checks::{RequiredPolicies, UpdatePolicies};
use crate::write_set::{FoundRow, SliceId, WriteSet, key_of};

pub(crate) async fn update(
    env: &StatementEnv<'_>,
    statement: &statement::Update,
    table: &Arc<Table>,
    plan: &Update,
    write_set: &mut WriteSet,
    id: SliceId,
) -> Result<PendingResult, Error> {
    let UpdatePolicies { before, after } = UpdatePolicies::of(env, write_set, &table.def).await?;
    let changes = match changes_by_key(env, table, plan, &before, write_set, id).await {
        Ok(Some(changes)) => changes,
        // A parameter turned out to have a type that only the planner handles.
        Ok(None) | Err(Error::Sql(kalam_sql::Error::NeedsPlanner(_))) => {
            let write_set = &*write_set;
            let scan = |extra| {
                Box::pin(changes_by_scan(
                    env, statement, table, plan, &before, write_set, extra,
                ))
            };
            match scan(ScanComputes::PlannedOnly).await {
                Err(Error::Sql(kalam_sql::Error::NeedsPlanner(_))) => {
                    scan(ScanComputes::All).await?
                }
                other => other?,
            }
        }
        Err(error) => return Err(error),
    };
    let mut pending = PendingResult::new("Updated", &plan.returning);
    for Change { key, base, new } in changes {
        after.check(table, &new)?;
        let count = pending.append(&plan.returning, env, &new, None)?;
        let row_id = write_set.put(id, key, base, Some(new))?;
        pending.count(count, row_id);
    }
    Ok(pending)
}

/// The new version of an updated row, with the version that it replaces.
struct Change {
    key: RowKey,
    base: Option<SeqId>,
    new: Row,
}

/// The SET values that the scan computes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ScanComputes {
    /// Only the expressions that need the planner.
    PlannedOnly,
    /// Every expression.
    All,
}

async fn changes_by_key(
    env: &StatementEnv<'_>,
    table: &Table,
    plan: &Update,
    required: &RequiredPolicies,
    write_set: &mut WriteSet,
    id: SliceId,
) -> Result<Option<Vec<Change>>, Error> {
    let mut budget = write_set.budget();
    by_key(
        env,
        plan.key.as_ref(),
        required,
        write_set,
        id,
        |key, found| {
            let values = RowValues::new(&found.row.0, found.seq_for(plan.uses_seq)?);
            let new = apply_assignments(
                env,
                table,
                &plan.assignments,
                &plan.defaults,
                &values,
                ComputedValues::None,
                &mut budget,
            )?;
            Ok(Change {
                key,
                base: found.seq,
                new,
            })
        },
    )
    .await
}

async fn changes_by_scan(
    env: &StatementEnv<'_>,
    statement: &statement::Update,
    table: &Arc<Table>,
    plan: &Update,
    required: &RequiredPolicies,
    write_set: &WriteSet,
    extra: ScanComputes,
) -> Result<Vec<Change>, Error> {
    let planned = plan
        .assignments
        .iter()
        .zip(&statement.assignments)
        .filter_map(
            |((_, source), assignment)| match (source, &assignment.value) {
                (ValueSource::Planned, Cell::Expr(expr)) => Some(expr.clone()),
                (ValueSource::Expr(_), Cell::Expr(expr)) if extra == ScanComputes::All => {
                    Some(expr.clone())
                }
                _ => None,
            },
        );
    let scan = TargetQuery {
        table,
        alias: statement.alias.as_deref(),
        filter: statement.filter.as_ref(),
        required,
        needed: NeededColumns::Rows,
        extra: planned.collect(),
    };
    let (rows, _memory) = scan.rows(env, write_set).await?;
    let mut budget = write_set.budget();
    let change = |scanned: ScannedRow| {
        let values = RowValues::new(&scanned.row.0, scanned.seq);
        let planned = match extra {
            ScanComputes::PlannedOnly => ComputedValues::PlannedOnly(&scanned.extra),
            ScanComputes::All => ComputedValues::All(&scanned.extra),
        };
        let new = apply_assignments(
            env,
            table,
            &plan.assignments,
            &plan.defaults,
            &values,
            planned,
            &mut budget,
        )?;
        Ok(Change {
            key: key_of(table, &scanned.row)?,
            base: Some(scanned.seq),
            new,
        })
    };
    rows.into_iter().map(change).collect()
}

pub(crate) async fn delete(
    env: &StatementEnv<'_>,
    statement: &statement::Delete,
    table: &Arc<Table>,
    plan: &Delete,
    write_set: &mut WriteSet,
    id: SliceId,
) -> Result<PendingResult, Error> {
    let mut pending = PendingResult::new("Deleted", &plan.returning);
    let required = &RequiredPolicies::of(
        env,
        write_set,
        &table.def,
        &[PolicyPurpose::Read, PolicyPurpose::Delete],
    )
    .await?;
    let mut bytes = 0;
    let deleted = by_key(
        env,
        plan.key.as_ref(),
        required,
        write_set,
        id,
        |key, mut found| {
            if plan.returning.is_empty() {
                found.row = Row::default();
            }
            bytes += found.row.encoded_bytes() as u64;
            let bytes_max = env.state.limits.query_memory_bytes;
            if bytes > bytes_max {
                return Err(Error::QueryMemory { bytes_max });
            }
            Ok((key, found))
        },
    )
    .await?;
    if let Some(deleted) = deleted {
        for (key, found) in deleted {
            let count = pending.append(&plan.returning, env, &found.row, found.seq)?;
            let row_id = write_set.put(id, key, found.seq, None)?;
            pending.count(count, row_id);
        }
        return Ok(pending);
    }
    let alias = statement.alias.as_deref();
    let scan = TargetQuery {
        table,
        alias,
        filter: statement.filter.as_ref(),
        required,
        needed: if plan.returning.is_empty() {
            NeededColumns::Keys
        } else {
            NeededColumns::Rows
        },
        extra: Vec::new(),
    };
    let (rows, _memory) = Box::pin(scan.rows(env, write_set)).await?;
    for row in rows {
        let count = pending.append(&plan.returning, env, &row.row, Some(row.seq))?;
        let row_id = if table.def.kind == TableKind::Stream {
            write_set.remove_seq(id, row.seq)?
        } else {
            write_set.put(id, key_of(table, &row.row)?, Some(row.seq), None)?
        };
        pending.count(count, row_id);
    }
    Ok(pending)
}

/// Looks up the rows that a filter selects by primary key, and maps them with `each`. Returns `None` if a scan is
/// required.
async fn by_key<T>(
    env: &StatementEnv<'_>,
    filter: Option<&KeyFilter>,
    required: &RequiredPolicies,
    write_set: &mut WriteSet,
    id: SliceId,
    mut each: impl FnMut(RowKey, FoundRow) -> Result<T, Error>,
) -> Result<Option<Vec<T>>, Error> {
    let Some(filter) = filter else {
        return Ok(None);
    };
    let Some(keys) = filter.keys(env)? else {
        return Ok(None);
    };
    let context = env.eval_within(ScanBudget::SMALL);
    let mut rows = Vec::with_capacity(keys.len());
    let mut keys = keys.into_iter();
    while let Some(key) = keys.next() {
        env.check_time()?;
        let found = env
            .read_with_deadline(write_set.find(id, &key, keys.as_slice()))
            .await?;
        let found = match found {
            Some(found) if required.allows(&found.row)? => found,
            _ => continue,
        };
        match filter.accepts(&found, &context) {
            Ok(true) => rows.push(each(key, found)?),
            Ok(false) => {}
            Err(Error::Sql(error)) if error.needs_planner() => return Ok(None),
            Err(error) => return Err(error),
        }
    }
    Ok(Some(rows))
}

/// A generated query that finds the rows to update or delete.
struct TargetQuery<'a> {
    table: &'a Arc<Table>,
    alias: Option<&'a str>,
    filter: Option<&'a ast::Expr>,
    /// The policies that a row must satisfy. Other rows are skipped.
    required: &'a RequiredPolicies,
    needed: NeededColumns,
    /// Extra expressions to compute for each row.
    extra: Vec<ast::Expr>,
}

/// The columns to read. A DELETE of many large rows would exceed its memory limit if it read whole rows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NeededColumns {
    Rows,
    /// Only the primary key and the columns that policies read. The other columns are NULL.
    Keys,
}

/// A row that the query found, with the values of the extra expressions.
struct ScannedRow {
    seq: SeqId,
    row: Row,
    extra: Vec<Value>,
}

impl TargetQuery<'_> {
    /// Runs `SELECT _seq, columns, extra FROM table WHERE filter`. Keep the returned reservation for as long as the
    /// rows.
    async fn rows(
        &self,
        env: &StatementEnv<'_>,
        write_set: &WriteSet,
    ) -> Result<(Vec<ScannedRow>, Option<MemoryReservation>), Error> {
        if write_set.has_changed(env.caller, self.table) {
            let id = &self.table.def.id;
            return Err(Error::unsupported(format!(
                "searching `{id}` other than by primary key after writing to it in the same transaction"
            )));
        }
        let columns = self.columns();
        let query = self.query(&columns)?;
        let (found, memory) = read::values(env, &query).await?;
        let mut seen = BTreeSet::new();
        let mut rows = Vec::with_capacity(found.len());
        for mut values in found {
            let extra = values.split_off(columns.len() + 1);
            let mut values = values.into_iter();
            let Some(Value::BigInt(seq)) = values.next() else {
                return Err(Error::internal(
                    "a scan returned a row without its sequence number",
                ));
            };
            let seq = SeqId(u64::try_from(seq).unwrap_or_default());
            if !seen.insert(seq) {
                return Err(Error::internal("a scan returned a row twice"));
            }
            let mut row = vec![Value::Null; self.table.def.columns.len()];
            for (index, value) in columns.iter().zip(values) {
                row[*index] = value;
            }
            let row = Row(row);
            if self.required.allows(&row)? {
                rows.push(ScannedRow { seq, row, extra });
            }
        }
        Ok((rows, memory))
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

    fn query(&self, columns: &[usize]) -> Result<ast::Query, Error> {
        let id = &self.table.def.id;
        let name = self.alias.unwrap_or(&id.name);
        let alias = self
            .alias
            .map_or_else(String::new, |alias| format!(" AS \"{alias}\""));
        let from = format!("SELECT 1 FROM \"{}\".\"{}\"{alias}", id.namespace, id.name);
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
        Ok(query)
    }
}
