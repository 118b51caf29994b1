//! Checks the rows that a statement writes against the table's CHECK constraints, and interprets the foreign key
//! violations that `apply` finds. The schema version of a write guarantees that its rows met the current CHECKs.

use kalam_engine::Table;
use kalam_model::{ForeignKeyViolation, Row, TableNumber};
use kalam_query_runtime::Error;
use kalam_query_runtime::error::constraint::ConstraintError;

use crate::request::statement_env::StatementEnv;

/// Fails if a row violates a CHECK constraint. `number` is its 1-based position among the rows of an INSERT.
pub fn check_row(table: &Table, row: &Row, number: Option<u64>) -> Result<(), Error> {
    if table.def.constraints.is_empty() {
        return Ok(());
    }
    for (name, condition) in table.checks()? {
        if !condition.allows(&row.0)? {
            return Err(Error::from(ConstraintError::Check {
                table: table.def.id.clone(),
                name: name.clone(),
                row: number,
            }));
        }
    }
    Ok(())
}

/// Computes the generated columns of a row, and checks their NOT NULL constraints.
#[inline]
pub fn generate_columns(env: &StatementEnv<'_>, table: &Table, row: &mut Row) -> Result<(), Error> {
    let generated = table.generated()?;
    if generated.is_empty() {
        return Ok(());
    }
    table.generate(row, &env.eval())?;
    match generated
        .iter()
        .find(|(at, _)| row.0[*at].is_null() && !table.def.accepts_null(&table.def.columns[*at]))
    {
        Some((at, _)) => Err(Error::NullColumn {
            column: table.def.columns[*at].name.clone(),
            row: None,
        }),
        None => env.check_time(),
    }
}

/// Returns `Ok` if a retry may succeed after a foreign key of the table `child` has rejected a write, and the client's
/// error otherwise.
pub fn foreign_key_rejection(
    env: &StatementEnv<'_>,
    child: TableNumber,
    constraint: &str,
    violation: ForeignKeyViolation,
) -> Result<(), Error> {
    let catalog = env.state.engine.catalog();
    let mut links = catalog.foreign_keys().of(child).iter();
    // The constraint may have been dropped since.
    let Some(link) = links.find(|link| link.name == constraint) else {
        return Ok(());
    };
    let def = link.child.current();
    let (table, name) = (def.id.clone(), constraint.to_owned());
    Err(Error::from(match violation {
        // The next attempt finds the children that were added after this one had read them.
        ForeignKeyViolation::StillReferenced if link.on_delete.changes_children() => return Ok(()),
        ForeignKeyViolation::ValuesChanged if link.on_update.changes_children() => return Ok(()),
        _ if !env.caller.can_see(def) => ConstraintError::HiddenTable,
        ForeignKeyViolation::MissingParent { mutation } => ConstraintError::MissingParent {
            table,
            name,
            row: mutation + 1,
        },
        ForeignKeyViolation::StillReferenced | ForeignKeyViolation::ValuesChanged => {
            ConstraintError::StillReferenced { table, name }
        }
        ForeignKeyViolation::Truncated => ConstraintError::Truncated { table, name },
    }))
}
