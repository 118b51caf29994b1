//! Updates the result of a `count` query from the changed rows alone. One chat message changes the unread count of
//! every member, and re-executing each of those queries would cost far more than sending the results.
//!
//! The query must count the rows of its first table, and may join other tables by primary key. Without `count` and
//! GROUP BY it is then a simple query, which shows what one row adds to the result. Everything else that this needs, the
//! policy filter and the joined rows, is read by the last execution. A change to any of that re-executes the query.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_direct_read::{BoundQuery, JoinOrder};
use kalam_engine::{Catalog, IdGenerator, ReadView};
use kalam_link_core::{SeqId, UserId, Value};
use kalam_model::{
    Change, ChangeKind, Field, Namespace, PolicyFilter, PolicyPurpose, Row, RowKey, TableKind,
    Timestamp,
};
use kalam_query_runtime::Error;
use kalam_sql::ast::{
    self, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, GroupByExpr, Ident, SelectItem,
    SetExpr,
};
use kalam_sql::query_shape::QueryShape;
use kalam_sql::{EvalContext, ScanBudget};
use kalam_store::Lookup;
use kalam_store::key_encoding::{encode_key, encode_tuple};
use serde_json::Value as Json;

use super::result_columns::expression_of;
use crate::prepared::direct_plan::DirectPlan;
use crate::request::statement_env::StatementEnv;

/// The maximum memory of the groups, and of the rows of each joined table. An update copies all groups, and does not
/// wait for its user's turn.
const BYTES_MAX: usize = 128 << 10;

/// The maximum number of keys that are remembered for each joined table. Every execution reads them again.
const JOINED_KEYS_MAX: usize = 256;

/// The maximum number of expression nodes that one update evaluates.
const NODES_MAX: usize = 100_000;

/// A `count` query with its current result.
pub(super) struct Counters {
    /// The query that returns, for each counted row, its group's values and the argument of each `count`.
    rows: DirectPlan,
    /// Whether each result column is a count.
    is_count: Vec<bool>,
    is_grouped: bool,
    /// For each joined table, the keys that changed rows have referred to, each with its row if it exists.
    joined: Vec<BTreeMap<RowKey, Option<Row>>>,
    /// `None` if only an execution can produce the next result.
    current: Option<CurrentCounts>,
}

/// The last result, and the permissions under which it was counted.
struct CurrentCounts {
    user: UserId,
    policy_filter: Option<Arc<PolicyFilter>>,
    groups: BTreeMap<Vec<u8>, Row>,
}

impl Counters {
    /// Returns `None` unless the query has the supported form. `fields` are its columns, which must include every
    /// grouped expression.
    pub(super) fn compile(
        catalog: &Catalog,
        namespace: &Namespace,
        query: &ast::Query,
        fields: &[Field],
    ) -> Option<Self> {
        let mut query = query.clone();
        query.order_by = None;
        let (SetExpr::Select(select), None) = (&mut *query.body, &query.limit_clause) else {
            return None;
        };
        let ungrouped = GroupByExpr::Expressions(Vec::new(), Vec::new());
        let is_grouped = select.group_by != ungrouped;
        select.group_by = ungrouped;
        let mut is_count = Vec::new();
        for (column, item) in select.projection.iter_mut().enumerate() {
            let selected = expression_of(item)?;
            let counted = counted(selected);
            is_count.push(counted.is_some());
            let expr = counted.unwrap_or_else(|| selected.clone());
            let alias = Ident::new(format!("_column_{column}"));
            *item = SelectItem::ExprWithAlias { expr, alias };
        }
        let rows = DirectPlan::compile_in(JoinOrder::Written, catalog, namespace, &query);
        let plain = rows.query.as_ref().ok()?;
        // The shape excludes a search, and any other aggregate would combine the rows.
        QueryShape::of(&query)
            .filter(|_| is_count.contains(&true) && plain.is_simple && plain.keeps_every_row())?;
        let (first, others) = rows.tables.split_first()?;
        let is_self_join = (others.iter()).any(|table| table.def.number == first.def.number);
        let has_same_types = (rows.fields().iter().zip(fields).zip(&is_count))
            .all(|((own, field), is_count)| *is_count || own.data_type == field.data_type);
        // The expiry of a row is no change, so it could not be subtracted.
        let has_stream = (rows.tables.iter()).any(|table| table.def.kind == TableKind::Stream);
        let joined = vec![BTreeMap::new(); others.len()];
        (has_same_types && !is_self_join && !has_stream).then_some(Self {
            rows,
            is_count,
            is_grouped,
            joined,
            current: None,
        })
    }

    /// Starts again from the result of an execution. The joined rows are read in its view, so that they become
    /// dependencies of the result.
    pub(super) async fn reset(
        &mut self,
        env: &StatementEnv<'_>,
        view: &ReadView,
        result: &[Row],
    ) -> Result<(), Error> {
        self.current = None;
        let Some(plain) = self
            .rows
            .query
            .as_ref()
            .ok()
            .filter(|_| fits(result.iter()))
        else {
            return Ok(());
        };
        let permissions = env.permissions(view);
        let filter = permissions.policy_filter(&self.rows.tables[0].def, PolicyPurpose::Read);
        let policy_filter = env.read_with_deadline(filter).await?;
        // Such a filter reads storage, and would keep the snapshot open.
        if (policy_filter.as_deref()).is_some_and(PolicyFilter::has_large_sets) {
            return Ok(());
        }
        for join in 0..self.joined.len() {
            let keys = Vec::from_iter(std::mem::take(&mut self.joined[join]).into_keys());
            if keys.is_empty() {
                continue;
            }
            let reader = permissions.reader(&self.rows.tables[join + 1], env.now);
            let reader = env.read_with_deadline(reader).await?;
            let mut lookup = Lookup::new(reader.of_columns(Arc::clone(&plain.columns[join + 1])));
            let mut bytes = 0;
            for (index, key) in keys.iter().enumerate() {
                let found = lookup.by_key(key, &keys[index + 1..]);
                let row = env.read_with_deadline(found).await?.map(|(_, row)| row);
                bytes += row.as_ref().map_or(0, Row::memory_bytes);
                if bytes > BYTES_MAX {
                    break;
                }
                self.joined[join].insert(key.clone(), row);
            }
        }
        let groups = result.iter().map(|row| (self.group_of(row), row.clone()));
        self.current = Some(CurrentCounts {
            user: env.caller.user.clone(),
            policy_filter,
            groups: groups.collect(),
        });
        Ok(())
    }

    /// Applies changes and returns the new result. Returns `None` if the query must be executed instead, which also
    /// reports any error.
    pub(super) fn update(
        &mut self,
        changes: &[Arc<Change>],
        params: &[Json],
        ids: &IdGenerator,
    ) -> Option<Vec<Row>> {
        let mut current = self.current.take()?;
        let (plain, table) = (self.rows.query.as_ref().ok()?, &self.rows.tables[0].def);
        let is_counted = |change: &Arc<Change>| {
            change.table.number == table.number
                && change.table.schema_version == table.schema_version
        };
        if !changes.iter().all(is_counted) || changes.len() * plain.nodes > NODES_MAX {
            return None;
        }
        let context = EvalContext {
            routine_results: None,
            // The query is deterministic, so it uses neither the time nor the ids.
            now: Timestamp::default(),
            user: &current.user,
            params,
            rounded: None,
            ids,
            budget: ScanBudget::new(ScanBudget::SMALL),
        };
        let query = plain.bind(&context).ok()?;
        for (seq, row, step) in changes.iter().flat_map(|change| versions(change)) {
            // The query's expressions never see a hidden row (I16).
            if let Some(filter) = &current.policy_filter
                && !filter.allows(&row.0).ok()?
            {
                continue;
            }
            if let Some(row) = matching_row(&query, &mut self.joined, seq, row)? {
                let cell = |column| query.cell(column, seq, &row).ok().map(Cow::into_owned);
                let values = (0..self.is_count.len()).map(cell).collect::<Option<_>>()?;
                self.count(&mut current.groups, &Row(values), step)?;
            }
        }
        let rows =
            fits(current.groups.values()).then(|| current.groups.values().cloned().collect());
        self.current = Some(current);
        rows
    }

    /// Adds `step` to the counts of a row's group. Returns `None` if the group may no longer exist.
    fn count(&self, groups: &mut BTreeMap<Vec<u8>, Row>, row: &Row, step: i64) -> Option<()> {
        let empty_group = || {
            let start = |(value, is_count): (&Value, &bool)| {
                if *is_count {
                    Value::BigInt(0)
                } else {
                    value.clone()
                }
            };
            Row(row.0.iter().zip(&self.is_count).map(start).collect())
        };
        let group = groups.entry(self.group_of(row)).or_insert_with(empty_group);
        let mut has_rows = step > 0 || !self.is_grouped;
        for (column, value) in row.0.iter().enumerate() {
            if let (true, Value::BigInt(count)) = (self.is_count[column], &mut group.0[column]) {
                *count += step * i64::from(!value.is_null());
                has_rows |= *count > 0;
            }
        }
        has_rows.then_some(())
    }

    fn group_of(&self, row: &Row) -> Vec<u8> {
        let columns = row.0.iter().zip(&self.is_count);
        encode_tuple(columns.filter_map(|(value, is_count)| (!is_count).then_some(value)))
    }
}

/// Returns the expression whose non-NULL values `expr` counts, if it is a plain call of `count`.
fn counted(expr: &Expr) -> Option<Expr> {
    let Expr::Function(function) = expr else {
        return None;
    };
    let FunctionArguments::List(list) = &function.args else {
        return None;
    };
    let [FunctionArg::Unnamed(argument)] = list.args.as_slice() else {
        return None;
    };
    // The text has any DISTINCT, FILTER or OVER.
    let is_plain = (function.to_string()).eq_ignore_ascii_case(&format!("count({argument})"));
    match argument {
        FunctionArgExpr::Wildcard if is_plain => Some(Expr::value(ast::Value::Boolean(true))),
        FunctionArgExpr::Expr(argument) if is_plain => Some(argument.clone()),
        _ => None,
    }
}

/// Returns the row versions that a change adds (1) and removes (-1). The new version comes first, so that an update
/// does not empty its group.
fn versions(change: &Change) -> impl Iterator<Item = (SeqId, &Row, i64)> {
    let (new, old) = match &change.kind {
        ChangeKind::Insert { new } => (Some(new), None),
        ChangeKind::Update { old_seq, old, new } => (Some(new), Some((*old_seq, old, -1))),
        ChangeKind::Delete { old_seq, old } => (None, Some((*old_seq, old, -1))),
    };
    new.map(|new| (change.seq, new, 1)).into_iter().chain(old)
}

/// Joins and filters a row of the first table. The inner `None` means that the row is not counted. The outer `None`
/// means that this is unknown, for example because a joined row has not been read. The next execution then reads it.
fn matching_row(
    query: &BoundQuery<'_>,
    joined: &mut [BTreeMap<RowKey, Option<Row>>],
    seq: SeqId,
    row: &Row,
) -> Option<Option<Row>> {
    let (mut rows, mut bytes_left) = (vec![(seq, row.clone())], usize::MAX);
    query.filter_first_source(&mut rows, 0).ok()?;
    for (source, known) in (1..).zip(joined) {
        let Some((_, row)) = rows.pop() else { break };
        let values = query.join_key(source, seq, &row).ok()?;
        let key = values.and_then(|values| encode_key(&Vec::from_iter(&values)));
        if let Some(key) = key.as_ref().filter(|key| !known.contains_key(*key)) {
            if known.len() >= JOINED_KEYS_MAX {
                known.clear();
            }
            known.insert(key.clone(), None);
            return None;
        }
        let matched = key.and_then(|key| known[&key].as_ref()).into_iter();
        (query.join(source, (seq, row), matched, &mut rows, &mut bytes_left)).ok()?;
    }
    Some(rows.pop().map(|(_, row)| row))
}

fn fits<'a>(rows: impl Iterator<Item = &'a Row>) -> bool {
    rows.map(Row::memory_bytes).sum::<usize>() <= BYTES_MAX
}
