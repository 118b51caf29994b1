//! Rejects DDL that would break a row-level security policy. A policy depends on columns, on the tables that its
//! subqueries read, and on the index that finds a user's rows in those tables.

use kalam_model::{ColumnId, Condition, IndexNumber, MemberQuery, Policy, Rejection, TableDef};

use crate::catalog::{Catalog, Table};

/// Checks an ALTER TABLE from `stored` to `new`. Conditions are also stored as SQL text, so the columns that they use
/// must keep their names and types.
pub(super) fn check_alter(
    catalog: &Catalog,
    stored: &TableDef,
    new: &TableDef,
) -> Result<(), Rejection> {
    let name_and_type = |table: &TableDef, id| {
        let column = &table.columns[table.position_of(id)?];
        Some((column.name.clone(), column.data_type))
    };
    let changes = |id: ColumnId| name_and_type(stored, id) != name_and_type(new, id);
    for policy in new.each_policy() {
        if policy
            .conditions()
            .flat_map(Condition::columns)
            .any(changes)
        {
            return Err(needed_by(new, policy));
        }
        let is_new = !stored.each_policy().any(|old| old == policy);
        if is_new && !policy.member_queries().all(|query| can_run(catalog, query)) {
            return Err(Rejection::Stale);
        }
    }
    reject_if(catalog, |_, query| {
        query.reads(stored) && query.columns().any(changes)
    })
}

/// Checks a DROP TABLE. The table's own policies are dropped with it and do not count.
pub(super) fn check_drop_table(catalog: &Catalog, table: &TableDef) -> Result<(), Rejection> {
    reject_if(catalog, |owner, query| {
        owner.number != table.number && query.reads(table)
    })
}

/// Checks a RENAME TO. A subquery names its table, also in its SQL text.
pub(super) fn check_rename(catalog: &Catalog, table: &TableDef) -> Result<(), Rejection> {
    reject_if(catalog, |_, query| query.reads(table))
}

pub(super) fn check_drop_index(
    catalog: &Catalog,
    table: &Table,
    index: IndexNumber,
) -> Result<(), Rejection> {
    let mut without = table.clone();
    without.indexes.retain(|other| other.number != index);
    reject_if(catalog, |_, query| {
        let loses_index = |column| table.is_indexed_by(column) && !without.is_indexed_by(column);
        query.reads(&table.def) && query.user_column().is_some_and(loses_index)
    })
}

fn can_run(catalog: &Catalog, query: &MemberQuery) -> bool {
    catalog.table_by_number(query.table).is_some_and(|table| {
        query.user_column().is_none_or(|id| table.is_indexed_by(id))
            && query
                .columns()
                .all(|id| table.def.position_of(id).is_some())
    })
}

/// Rejects the change if `breaks` returns true for any subquery. It is also passed the table whose policy contains the
/// subquery.
fn reject_if(
    catalog: &Catalog,
    breaks: impl Fn(&TableDef, &MemberQuery) -> bool,
) -> Result<(), Rejection> {
    for Table { def, .. } in catalog.tables().map(AsRef::as_ref) {
        for policy in def.each_policy() {
            if policy.member_queries().any(|query| breaks(def, query)) {
                return Err(needed_by(def, policy));
            }
        }
    }
    Ok(())
}

fn needed_by(table: &TableDef, policy: &Policy) -> Rejection {
    Rejection::NeededByPolicy {
        policy: policy.name.clone(),
        table: table.id.clone(),
    }
}
