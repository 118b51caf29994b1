//! Keeps constraints in step with the columns that ALTER TABLE changes. `apply` rejects a new type that breaks a foreign
//! key.

use kalam_engine::Table;
use kalam_model::{ColumnId, ConstraintRule, DataType, TableDef};
use kalam_query_runtime::Error;
use kalam_sql::CheckCondition;

use super::unique_constraints;

/// Fails if a constraint uses the column.
pub(crate) fn check_drop_column(table: &Table, column: ColumnId) -> Result<(), Error> {
    let rules = table.def.constraints.iter();
    let rules = rules.filter(|one| one.rule.columns().contains(&column));
    let unique = unique_constraints(table).filter(|index| index.has_column(column));
    let mut names = (rules.map(|one| &one.name)).chain(unique.map(|index| &index.name));
    names
        .next()
        .map_or(Ok(()), |name| Err(needed_by(table, name)))
}

/// Rewrites the CHECK constraints of `new`, the next version of `table`, for renamed columns. Fails if the new type of a
/// column could change the result of a condition.
pub(crate) fn follow_column_changes(table: &Table, new: &mut TableDef) -> Result<(), Error> {
    let old = &table.def;
    let mut constraints = new.constraints.clone();
    for constraint in &mut constraints {
        let ConstraintRule::Check { sql, columns } = &mut constraint.rule else {
            continue;
        };
        // The FLOAT 0.1 is greater than the DOUBLE 0.1.
        let becomes_double = |id: &ColumnId| {
            let types = [old.column(*id), new.column(*id)].map(|one| one.map(|one| one.data_type));
            types == [Some(DataType::Float), Some(DataType::Double)]
        };
        *sql = CheckCondition::follow_renames(sql, old, new)?;
        if columns.iter().any(becomes_double) || CheckCondition::compile(sql, new).is_err() {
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
