//! Checks that every foreign key holds once a user's rows are restored, so that a restore that cannot succeed changes
//! nothing. Skipped and omitted tables, and added columns, keep their current values, which may reference rows that the restore deletes.

use kalam_engine::{ForeignKeyLink, Job, ReadView};
use kalam_model::Scope;
use kalam_model::{ConstraintState, SeqRange, TableId, UserId};
use kalam_segment::block_on;
use kalam_store::Direction;
use kalam_store::Slice;

use super::table_pair::{TablePair, reader};
use crate::user_data_error::UserDataError;

/// Checks the validated foreign keys from and to the restored tables. Blocks.
pub(super) fn check(
    pairs: &[TablePair],
    omitted: &[TableId],
    view: &ReadView,
    user: &UserId,
    job: &Job,
) -> Result<(), UserDataError> {
    for table in view.catalog.tables() {
        for link in view.catalog.foreign_keys().of(table.def.number) {
            let constraint = table.def.constraint(&link.name);
            if constraint.is_some_and(|one| one.state == ConstraintState::Valid) {
                check_link(link, pairs, omitted, view, user, job)?;
            }
        }
    }
    Ok(())
}

fn check_link(
    link: &ForeignKeyLink,
    pairs: &[TablePair],
    omitted: &[TableId],
    view: &ReadView,
    user: &UserId,
    job: &Job,
) -> Result<(), UserDataError> {
    let pair_of = |table| pairs.iter().find(|pair| pair.number() == table);
    let (child, parent) = (pair_of(link.child_number()), pair_of(link.parent_number()));
    let Some(restored) = child.or(parent) else {
        return Ok(());
    };
    let parent = parent.filter(|parent| parent.has_saved_parents(link));
    let parents = Slice::new(link.parent_number(), &Scope::User(user.clone()));
    let exists = |key| match parent {
        Some(parent) => parent.saved_parent(link, &key).map(|found| found.is_some()),
        None => Ok(link.to_parent.exists(&view.snapshot, &parents, &key)?),
    };
    // The table whose values come from the backup.
    let saved = child.filter(|child| {
        let constraint = child.table.def.constraint(&link.name);
        constraint.is_some_and(|one| child.has_saved_columns(one))
    });
    let (children, seqs) = match saved {
        Some(saved) => (saved.backup.clone(), saved.unexpired),
        None => (reader(&view.snapshot, &link.child, user), SeqRange::ALL),
    };
    let mut rows = children.rows(seqs, Direction::Forward)?;
    while let Some((_, mut row)) = block_on(rows.next())? {
        if job.is_finished() {
            return Err(UserDataError::Cancelled);
        }
        match (saved, child) {
            (Some(saved), _) => row = saved.convert(row)?.1,
            (None, Some(child)) if !child.has_saved_row(&child.key_of(&row)?)? => continue,
            (None, _) => {}
        }
        if let Some(key) = link.to_parent.key_of(&row)
            && !exists(key)?
        {
            let ends = [link.child_number(), link.parent_number()];
            let mut ends = ends
                .iter()
                .filter_map(|end| view.catalog.table_by_number(*end));
            return Err(match ends.find(|end| omitted.contains(&end.def.id)) {
                Some(other) => restored.violation(format!(
                    "a row would lack the parent that the foreign key '{}' references: restore `{}` too",
                    link.name, other.def.id
                )),
                None => restored.broken_reference(&link.name),
            });
        }
    }
    Ok(())
}
