//! Rejects DDL that would break a constraint. A constraint depends on its columns. A foreign key also depends on its
//! parent table, on the index that finds the children of a parent, and on the index of the unique columns that it references.
//! An owner column depends on its index too.

use kalam_model::{
    Constraint, ConstraintRule, IndexDef, IndexNumber, IndexState, Rejection, TableDef,
    TableOptions,
};
use kalam_store::{Batch, cluster_records};

use crate::catalog::{Catalog, Table};

/// Returns a table's indexes for [`check_definition`]. A rebuild never drops its index, and may have to wait for a recovery that
/// alters the table.
pub(super) fn dependable_indexes(
    batch: &Batch,
    table: &Table,
) -> Result<Vec<IndexDef>, kalam_store::Error> {
    let mut indexes = Vec::from_iter(table.indexes.iter().map(|index| IndexDef::clone(index)));
    for index in &mut indexes {
        if index.state == IndexState::Rebuilding && !cluster_records::predates(batch, 15)? {
            index.state = IndexState::Ready;
        }
    }
    Ok(indexes)
}

/// Checks the constraints of a new table or a new version, which has these indexes.
pub(super) fn check_definition(
    catalog: &Catalog,
    new: &TableDef,
    indexes: &[&IndexDef],
) -> Result<(), Rejection> {
    if new.options.retention_seconds.is_some() {
        check_drop_table(catalog, new)?;
    }
    let kept = || {
        indexes
            .iter()
            .copied()
            .filter(|index| !index.becomes_key_of(new))
    };
    for link in catalog.foreign_keys().referencing(new.number) {
        let child = link.child.current();
        let mut keys = child
            .foreign_keys()
            .filter(|(_, key)| key.parent == new.number && child.number != new.number);
        if let Some((constraint, _)) = keys.find(|(_, key)| {
            !(key.unique_columns.is_empty()
                || key.fits(child, new) && key.has_unique_parent(kept()))
        }) {
            return Err(needed_by(child, constraint));
        }
    }
    let is_sound = |constraint: &Constraint| match &constraint.rule {
        ConstraintRule::ForeignKey(key) => {
            let fits_parent = match catalog.table_by_number(key.parent) {
                _ if key.parent == new.number => {
                    key.fits(new, new) && key.has_unique_parent(kept())
                }
                Some(parent) => {
                    key.fits(new, &parent.def)
                        && key.has_unique_parent(parent.indexes.iter().map(AsRef::as_ref))
                }
                None => false,
            };
            fits_parent && key.is_indexed(new, indexes.iter().copied())
        }
        rule => rule.columns().iter().all(|id| new.column(*id).is_some()),
    };
    let Some(broken) = new.constraints.iter().find(|one| !is_sound(one)) else {
        return Ok(());
    };
    let stored = catalog.table_by_number(new.number);
    if stored.is_some_and(|stored| stored.def.constraint(&broken.name).is_some()) {
        Err(needed_by(new, broken))
    } else {
        // The parent or the index of a new foreign key was dropped after the statement had found it.
        Err(Rejection::Stale)
    }
}

/// Checks a DROP TABLE. The table's own foreign keys are dropped with it and do not count.
pub(super) fn check_drop_table(catalog: &Catalog, table: &TableDef) -> Result<(), Rejection> {
    for child in catalog
        .tables()
        .filter(|one| one.def.number != table.number)
    {
        let mut keys = child.def.foreign_keys();
        if let Some((constraint, _)) = keys.find(|(_, key)| key.parent == table.number) {
            return Err(needed_by(&child.def, constraint));
        }
    }
    Ok(())
}

pub(super) fn check_drop_index(
    catalog: &Catalog,
    table: &Table,
    index: IndexNumber,
) -> Result<(), Rejection> {
    if let Some(owner) = table.def.owner_to_index() {
        let usable = (table.indexes.iter())
            .filter(|one| one.state != IndexState::Building && one.starts_with(owner));
        if usable.map(|one| one.number).eq([index]) {
            return Err(Rejection::NeededByConstraint {
                constraint: TableOptions::OWNER_CONSTRAINT.to_owned(),
                table: table.def.id.clone(),
            });
        }
    }
    let others = || {
        table
            .indexes
            .iter()
            .map(AsRef::as_ref)
            .filter(|other: &&IndexDef| other.number != index)
    };
    for child in catalog.tables() {
        let mut keys = child.def.foreign_keys();
        if let Some((constraint, _)) =
            keys.find(|(_, key)| key.parent == table.def.number && !key.has_unique_parent(others()))
        {
            return Err(needed_by(&child.def, constraint));
        }
    }
    for (constraint, key) in table.def.foreign_keys() {
        if !key.is_indexed(&table.def, others()) {
            return Err(needed_by(&table.def, constraint));
        }
    }
    Ok(())
}

fn needed_by(table: &TableDef, constraint: &Constraint) -> Rejection {
    Rejection::NeededByConstraint {
        constraint: constraint.name.clone(),
        table: table.id.clone(),
    }
}
