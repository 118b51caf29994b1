//! Extends a command of a restore to the rows that its foreign keys need, in any table.
//!
//! Every command must leave all references intact. A restored row therefore takes its missing parents along, and a
//! deleted row its remaining children. The order of the tables keeps that rare, except in cycles and self-references.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use kalam_engine::{Catalog, ReadView};
use kalam_model::{RowKey, TableNumber};
use kalam_sql::EvalContext;

use super::plan_command::{
    CommandPlan, CommandPlanner, RELATED_BYTES_MAX, RELATED_ROWS_MAX, Wanted,
};
use super::table_pair::TablePair;
use crate::user_data_error::UserDataError;

/// Sorts tables so that parents come before their children, as far as cycles allow.
pub(super) fn sort_parents_first(mut pairs: Vec<TablePair>, catalog: &Catalog) -> Vec<TablePair> {
    let mut sorted = Vec::with_capacity(pairs.len());
    while !pairs.is_empty() {
        let waits = |pair: &TablePair| {
            let mut links = catalog.foreign_keys().of(pair.number()).iter();
            links.any(|link| {
                let parent = link.parent_number();
                parent != pair.number() && pairs.iter().any(|other| other.number() == parent)
            })
        };
        let next = pairs.iter().position(|pair| !waits(pair)).unwrap_or(0);
        sorted.push(pairs.remove(next));
    }
    sorted
}

/// Plans a command that settles at least the first of the `wanted` keys of `pair`. Returns `None` if the related rows do
/// not fit into one command. Blocks.
pub(super) fn plan(
    pairs: &[TablePair],
    pair: &TablePair,
    view: &ReadView,
    context: &EvalContext<'_>,
    wanted: &[&(RowKey, Wanted)],
) -> Result<Option<CommandPlan>, UserDataError> {
    let mut first = CommandPlanner::new(pair, view, context)?;
    let settled = first.settle(wanted)?;
    let mut planners = BTreeMap::from([(pair.number(), first)]);
    loop {
        let mut related = BTreeMap::<(TableNumber, String), Vec<RowKey>>::new();
        for row in planners.values_mut().flat_map(CommandPlanner::take_related) {
            let key = match (
                &row.parent_of,
                pairs.iter().find(|other| other.number() == row.table),
            ) {
                (Some(link), Some(parent)) => parent
                    .saved_parent(link, &row.key)?
                    .ok_or_else(|| pair.broken_reference(&row.constraint))?,
                _ => row.key,
            };
            related
                .entry((row.table, row.constraint))
                .or_default()
                .push(key);
        }
        if related.is_empty() {
            return Ok(Some(CommandPlan::of(planners.into_values(), settled)));
        }
        let sizes = planners.values().map(CommandPlanner::size);
        let (rows, bytes) = sizes.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
        let more_rows: usize = related.values().map(Vec::len).sum();
        if rows + more_rows > RELATED_ROWS_MAX || bytes > RELATED_BYTES_MAX {
            return Ok(None);
        }
        for ((table, constraint), keys) in related {
            let planner = match planners.entry(table) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let other = pairs.iter().find(|other| other.number() == table);
                    let other = other.ok_or_else(|| pair.broken_reference(&constraint))?;
                    new.insert(CommandPlanner::new(other, view, context)?)
                }
            };
            if !planner.restore_related(&keys, &constraint)? {
                return Ok(None);
            }
        }
    }
}
