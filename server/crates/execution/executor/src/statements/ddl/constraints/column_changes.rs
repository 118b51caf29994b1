//! Keeps constraints in step with the columns that ALTER TABLE changes. `apply` rejects a new type that breaks a foreign
//! key.

use kalam_engine::Table;
use kalam_model::{ColumnId, Constraint, ConstraintRule, DataType, TableDef};
use kalam_query_runtime::Error;
use kalam_sql::CheckCondition;

/// Removes the CHECK constraints that use a column from `new`, the next version of `table`. Fails if a foreign key uses the column.
pub(crate) fn drop_checks(
    table: &Table,
    new: &mut TableDef,
    column: ColumnId,
) -> Result<(), Error> {
    let uses_column = |one: &Constraint| one.rule.columns().contains(&column);
    (new.constraints)
        .retain(|one| !(uses_column(one) && matches!(one.rule, ConstraintRule::Check { .. })));
    (new.constraints.iter().find(|one| uses_column(one)))
        .map_or(Ok(()), |one| Err(needed_by(table, &one.name)))
}

/// Returns whether an index or a UNIQUE constraint has the named column.
pub(crate) fn is_indexed(table: &Table, name: &str) -> bool {
    let column = table
        .def
        .column_index(name)
        .map(|at| table.def.columns[at].id);
    column.is_some_and(|id| table.indexes.iter().any(|index| index.has_column(id)))
}

/// Rewrites the CHECK constraints of `new`, the next version of `table`, for renamed columns. Fails if the new type of a
/// column could change the result of a condition.
pub(crate) fn follow_column_changes(table: &Table, new: &mut TableDef) -> Result<(), Error> {
    let old = &table.def;
    let mut constraints = new.constraints.clone();
    for constraint in &mut constraints {
        let ConstraintRule::Check { sql, columns, .. } = &mut constraint.rule else {
            continue;
        };
        // The FLOAT 0.1 is greater than the DOUBLE 0.1.
        let becomes_double = |id: &ColumnId| {
            let types = [old.column(*id), new.column(*id)].map(|one| one.map(|one| one.data_type));
            types == [Some(DataType::Float), Some(DataType::Double)]
        };
        let compiles = CheckCondition::compile(sql, old).is_ok();
        *sql = CheckCondition::follow_renames(sql, old, new)?;
        if columns.iter().any(becomes_double)
            || (compiles && CheckCondition::compile(sql, new).is_err())
        {
            return Err(needed_by(table, &constraint.name));
        }
    }
    new.constraints = constraints;
    Ok(())
}

fn needed_by(table: &Table, constraint: &str) -> Error {
    Error::Engine(kalam_engine::Error::NeededByConstraint {
        constraint: constraint.to_owned(),
        table: table.def.id.clone(),
    })
}
