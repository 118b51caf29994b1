//! Checks the unique indexes and foreign keys of an undo row by row. The commit would name no row that the user could keep.

use std::collections::BTreeMap;

use kalam_engine::{ReadView, Table};
use kalam_model::{Row, Scope};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_store::index::{IndexEntries, values_of};
use kalam_store::{Lookup, Slice};

use super::reversal::RowHistory;

const DUPLICATE: &str = "had a unique value that another row has now";
const REFERENCED: &str = "is referenced by a row that remains";

/// Returns the index and the reason of each written row that violates a constraint. `after` has all writes of the undo.
pub(super) async fn find(
    env: &StatementEnv<'_>,
    after: &ReadView,
    rows: &[RowHistory],
) -> Result<Vec<(usize, &'static str)>, Error> {
    let (scope, mut conflicts) = (Scope::User(env.caller.user.clone()), Vec::new());
    let replaced = Vec::from_iter(rows.iter().filter(|row| row.replaced_at().is_some()));
    let mut claimants = BTreeMap::<_, Vec<usize>>::new();
    for (index, row) in rows.iter().enumerate() {
        if row.earlier.is_empty() {
            continue;
        }
        // Only the written row has the values of generated columns and triggers.
        let (table, mut written) = (&row.table, None);
        if !table.indexes.is_empty() || table.def.foreign_keys().next().is_some() {
            let mut stored = Lookup::new(env.permissions(after).reader(table, env.now).await?);
            written = env.read_with_deadline(stored.by_key(&row.key, &[])).await?;
        }
        let written = written.map(|(_, row)| row);
        if let Some(written) = &written
            && let Some(value) = duplicate_value(after, (table, &scope), row, written)?
        {
            claimants.entry(value).or_default().push(index);
            continue;
        }
        if (written.as_ref()).is_some_and(|own| has_replaced_parent(after, row, own, &replaced)) {
            conflicts.push((
                index,
                "references a deleted row whose key another row has now",
            ));
            continue;
        }
        let reason = broken_reference(after, (table, &scope), row, written.as_ref())?;
        conflicts.extend(reason.map(|reason| (index, reason)));
    }
    for mut claimants in claimants.into_values() {
        // Among restored rows with the same value, the one that had it last can get it back.
        if claimants.len() > 1 {
            claimants.sort_by_key(|at| rows[*at].changes[rows[*at].earlier.len() - 1].index);
            claimants.pop();
        }
        conflicts.extend(claimants.into_iter().map(|index| (index, DUPLICATE)));
    }
    // Keeping a parent can resolve the conflicts of its restored children.
    if conflicts.iter().any(|(_, reason)| *reason == REFERENCED) {
        conflicts.retain(|(_, reason)| *reason == REFERENCED);
    }
    Ok(conflicts)
}

/// Returns the number of a unique index and a value in it, if the undo has given the row that value and another row has it too.
fn duplicate_value(
    after: &ReadView,
    (table, scope): (&Table, &Scope),
    row: &RowHistory,
    written: &Row,
) -> Result<Option<(u32, Vec<u8>)>, Error> {
    let own = Slice::new(table.def.number, scope);
    for index in (table.indexes.iter()).filter(|index| index.is_unique) {
        let values = values_of(index, &table.def, written);
        let is_unchanged = (row.current.as_ref())
            .is_some_and(|current| values_of(index, &table.def, current).bytes == values.bytes);
        let entries = IndexEntries::new(&own, index.number);
        if values.is_exclusive
            && !is_unchanged
            && (entries.find(&after.snapshot, &values, |other| other.key != row.key)?).is_some()
        {
            return Ok(Some((index.number.0, values.bytes)));
        }
    }
    Ok(None)
}

/// Returns whether the undo would attach a row to an unrelated parent, which has taken the key of the deleted one.
fn has_replaced_parent(
    after: &ReadView,
    row: &RowHistory,
    written: &Row,
    replaced: &[&RowHistory],
) -> bool {
    let statement = row.changes[row.earlier.len() - 1].statement;
    for link in after.catalog.foreign_keys().of(row.table.def.number) {
        let key = link.to_parent.key_of(written);
        if key.is_none() || key == (row.current.as_ref()).and_then(|own| link.to_parent.key_of(own))
        {
            continue;
        }
        for parent in replaced {
            if parent.table.def.number == link.parent_number()
                && parent.replaced_at() >= Some(statement)
                && key
                    == parent
                        .restored()
                        .and_then(|own| link.to_parent.key_of_parent(own))
            {
                return true;
            }
        }
    }
    false
}

fn broken_reference(
    after: &ReadView,
    (table, scope): (&Table, &Scope),
    row: &RowHistory,
    written: Option<&Row>,
) -> Result<Option<&'static str>, Error> {
    let (links, snapshot) = (after.catalog.foreign_keys(), &after.snapshot);
    let own = Slice::new(table.def.number, scope);
    if let Some(restored) = written {
        for link in links.of(table.def.number) {
            let parents = Slice::new(link.parent_number(), scope);
            if let Some(key) = link.to_parent.key_of(restored)
                && (row.current.as_ref())
                    .and_then(|row| link.to_parent.key_of(row))
                    .as_ref()
                    != Some(&key)
                && !link.to_parent.exists(snapshot, &parents, &key)?
            {
                return Ok(Some("references a row that is deleted"));
            }
        }
    }
    // A cascade would destroy the rows that the user has added since.
    for link in links.referencing(table.def.number) {
        let children = Slice::new(link.child_number(), scope);
        if let Some(key) = (row.current.as_ref()).and_then(|row| link.to_parent.key_of_parent(row))
            && !link.to_parent.exists(snapshot, &own, &key)?
            && !(link
                .to_children
                .scan(&children, &key)?
                .next_page(snapshot, 1)?)
            .is_empty()
        {
            return Ok(Some(REFERENCED));
        }
    }
    Ok(None)
}
