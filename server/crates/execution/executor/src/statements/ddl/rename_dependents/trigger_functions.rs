//! Keeps triggers working through the rename of a column. A name that a function's body loses would fail every write.

use std::collections::BTreeSet;

use kalam_model::{RoutineDef, TableId};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::code_pieces;
use kalam_sql::sql_text::identifier;

use super::new_name::{NewName, is_name};
use crate::statements::ddl::definition_change::ChangeBuilder;

/// Renames `NEW.column` and `OLD.column` in the functions of the table's triggers.
pub(super) fn follow(builder: &mut ChangeBuilder<'_>, name: &NewName<'_>) -> Result<(), Error> {
    let functions = BTreeSet::from_iter(name.old.triggers.iter().map(|one| &one.function));
    for def in functions
        .into_iter()
        .filter_map(|id| name.catalog.routine(id))
    {
        let (starts, pieces) = code_pieces(&def.body);
        let mut body = def.body.clone();
        for at in (0..pieces.len()).rev() {
            if is_name(pieces[at], name.from) && is_row_field(&pieces[..at]) {
                body.replace_range(
                    starts[at]..starts[at] + pieces[at].len(),
                    &identifier(name.to),
                );
            }
        }
        if body == def.body {
            continue;
        }
        let needs_old_name = name.catalog.tables().any(|other| {
            other.def.number != name.old.number
                && other.def.column_index(name.from).is_some()
                && other.def.triggers.iter().any(|one| one.function == def.id)
        });
        if needs_old_name {
            let hint = "another table shares the function: give this table's trigger a copy with CREATE OR REPLACE TRIGGER first";
            return Err(breaks(&def.id, name, hint));
        }
        builder.put_routine(RoutineDef {
            body,
            ..RoutineDef::clone(def)
        });
    }
    Ok(())
}

/// Fails if a routine that any trigger runs may name the column in another way. `skipped` are the routines that follow the rename.
pub(super) fn check_statements(
    env: &StatementEnv<'_>,
    name: &NewName<'_>,
    mut skipped: BTreeSet<TableId>,
) -> Result<(), Error> {
    let triggers = name.catalog.tables().flat_map(|table| &table.def.triggers);
    let enabled = triggers.filter(|one| !one.is_disabled);
    let mut pending = Vec::from_iter(enabled.map(|one| one.function.clone()));
    let has_column = |id: &&TableId| {
        (name.catalog.table(id)).is_some_and(|table| table.def.column_index(name.from).is_some())
    };
    while let Some(id) = pending.pop() {
        if !skipped.insert(id.clone()) {
            continue;
        }
        let Some((def, uses)) = env.state.routines.lookup(name.catalog, &id) else {
            continue;
        };
        let used = uses
            .reads
            .iter()
            .chain(uses.writes.iter().map(|(table, _)| table));
        let owners = Vec::from_iter(used.filter(has_column));
        // After `r := NEW`, a field that no other table explains is the column.
        let may_copy_row =
            owners.is_empty() && name.old.triggers.iter().any(|one| one.function == id);
        let (_, pieces) = code_pieces(&def.body);
        let is_column = |at: usize| {
            let before = &pieces[..at];
            is_name(pieces[at], name.from)
                && !is_row_field(before)
                && (owners.contains(&&name.old.id) || (may_copy_row && before.ends_with(&["."])))
        };
        if (0..pieces.len()).any(is_column) {
            let hint = "only NEW and OLD follow a rename: replace the function with a version that has the new name first";
            return Err(breaks(&id, name, hint));
        }
        pending.extend(uses.calls.iter().cloned());
    }
    Ok(())
}

/// Returns whether a function's body has `NEW.column` or `OLD.column`.
pub(crate) fn reads_row_field(def: &RoutineDef, column: &str) -> bool {
    let (_, pieces) = code_pieces(&def.body);
    (0..pieces.len()).any(|at| is_name(pieces[at], column) && is_row_field(&pieces[..at]))
}

/// Returns whether the piece after `before` is a field of NEW or OLD.
fn is_row_field(before: &[&str]) -> bool {
    matches!(before, [.., row, "."] if is_name(row, "new") || is_name(row, "old"))
}

fn breaks(function: &TableId, name: &NewName<'_>, hint: &'static str) -> Error {
    let message = format!(
        "the rename would break a trigger, because `{function}` uses the column '{}'",
        name.from
    );
    kalam_sql::Error::invalid_with_hint(message, hint).into()
}
