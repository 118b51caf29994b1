//! Puts the new names of a table and its columns into the compiled form of a policy.

use kalam_model::{ColumnId, Conjunction, Policy, TableDef, TableNumber};

use crate::check_constraint::CheckCondition;
use crate::error::Error;

/// Updates a policy of the table `owner` from one version of any table to a later one. The texts of its conditions stay as they are.
pub fn follow(
    policy: &mut Policy,
    owner: TableNumber,
    old: &TableDef,
    new: &TableDef,
) -> Result<(), Error> {
    for condition in policy.using.iter_mut().chain(&mut policy.check) {
        follow_in(&mut condition.root, owner == old.number, old, new)?;
    }
    if policy.expansion.tables.remove(&old.id) {
        policy.expansion.tables.insert(new.id.clone());
    }
    Ok(())
}

/// `is_own` says whether `part` is a condition on the renamed table.
fn follow_in(
    part: &mut Conjunction,
    is_own: bool,
    old: &TableDef,
    new: &TableDef,
) -> Result<(), Error> {
    let is_renamed = |id: &ColumnId| {
        (old.column(*id).zip(new.column(*id))).is_some_and(|(old, new)| old.name != new.name)
    };
    if is_own
        && let Some(filter) = &mut part.filter
        && filter.columns.iter().any(is_renamed)
    {
        filter.sql = CheckCondition::follow_renames(&filter.sql, old, new)?;
    }
    for check in &mut part.memberships {
        let reads_table = check.query.reads(old);
        if reads_table {
            check.query.table_id = new.id.clone();
        }
        follow_in(&mut check.query.filter, reads_table, old, new)?;
    }
    let mut operands = part.alternatives.iter_mut().flatten();
    operands.try_for_each(|operand| follow_in(operand, is_own, old, new))
}
