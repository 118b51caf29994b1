//! Checks the rows of one table against its constraints and the accounts. `kalam_engine::integrity` checks how they are stored.

use std::cell::RefCell;
use std::sync::Arc;

use kalam_engine::integrity::{Report, SliceCheck, StoredScopes, ViolationKind};
use kalam_engine::{ReadView, Table};
use kalam_model::{
    ConstraintRule, ConstraintState, Row, RowKey, Scope, TableKind, TableNumber, Timestamp, UserId,
};
use kalam_query_runtime::Error;
use kalam_store::system_records::USERS;
use kalam_store::{AllSlicesSearch, Slice, Snapshot, owned_rows, purges};

use crate::statements::ddl::constraints::existing_rows::RowTest;

type StoreResult<T> = Result<T, kalam_store::Error>;

/// The rules for the rows of one table in one snapshot.
struct TableRules<'a> {
    snapshot: &'a Snapshot,
    table: &'a Table,
    /// The CHECK constraints and foreign keys that all rows must satisfy, which excludes those that are NOT VALID.
    constraints: Vec<(ViolationKind, &'a str, RowTest)>,
}

/// Checks a table, unless it has been dropped. Blocks.
pub(super) fn check(
    view: &ReadView,
    number: TableNumber,
    report: &mut Report,
) -> Result<(), Error> {
    let Some(table) = view.catalog.table_by_number(number) else {
        return Ok(());
    };
    let mut rules = TableRules {
        snapshot: &view.snapshot,
        table,
        constraints: Vec::new(),
    };
    for constraint in &table.def.constraints {
        let kind = match constraint.rule {
            _ if constraint.state != ConstraintState::Valid => continue,
            ConstraintRule::PrimaryKey => continue,
            ConstraintRule::Check { .. } => ViolationKind::Check,
            ConstraintRule::ForeignKey(_) => ViolationKind::ForeignKey,
        };
        let test = RowTest::of(&constraint.rule, &table.def, &view.catalog)?;
        rules.constraints.push((kind, &constraint.name, test));
    }
    Ok(match table.def.kind {
        TableKind::Shared => rules.check_slice(report, &Scope::Shared),
        TableKind::User => rules.check_user_slices(report),
        TableKind::Stream => rules.check_stream(report),
    }?)
}

impl TableRules<'_> {
    fn check_user_slices(&self, report: &mut Report) -> StoreResult<()> {
        let mut scopes =
            StoredScopes::new(self.snapshot, self.table.def.number, &self.table.indexes)?;
        while !report.is_stopped()
            && let Some(scope) = scopes.next_scope()?
        {
            self.check_slice(report, &scope)?;
            if let Scope::User(user) = &scope
                && (USERS.get(self.snapshot, user)?)
                    .is_none_or(|account| account.purged_at.is_some())
            {
                let message = "the table has data of a user who is purged or has no account";
                report.add(ViolationKind::Owner, None, None, message);
            }
        }
        Ok(())
    }

    fn check_slice(&self, report: &mut Report, scope: &Scope) -> StoreResult<()> {
        report.scope = Some(scope.clone());
        let check = SliceCheck {
            snapshot: self.snapshot,
            layouts: &self.table.layouts,
            indexes: &self.table.indexes,
            slice: Slice::new(self.table.def.number, scope),
        };
        check.run(report, &|report, key, row| {
            self.check_row(report, Some(scope), Some(key), row)
        })
    }

    /// Checks the unexpired rows of a STREAM table, which has no keys or indexes.
    fn check_stream(&self, report: &mut Report) -> StoreResult<()> {
        let search = AllSlicesSearch {
            snapshot: self.snapshot.clone(),
            layouts: Arc::clone(&self.table.layouts),
            columns: (0..self.table.def.columns.len()).collect(),
            now: Timestamp::now(),
        };
        let report = RefCell::new(report);
        let stopped = search.finds(|scope, row| {
            let mut report = report.borrow_mut();
            report.rows += 1;
            self.check_row(&mut report, scope, None, row)?;
            Ok(report.is_stopped())
        });
        stopped.map(drop)
    }

    fn check_row(
        &self,
        report: &mut Report,
        scope: Option<&Scope>,
        key: Option<&RowKey>,
        row: &Row,
    ) -> StoreResult<()> {
        let def = &self.table.def;
        for (column, value) in def.columns.iter().zip(&row.0) {
            if value.is_null() && !def.accepts_null(column) {
                report.add(
                    ViolationKind::NotNull,
                    Some(&column.name),
                    key,
                    "the value is NULL",
                );
            }
        }
        for (kind, name, test) in &self.constraints {
            if !test.passes(self.snapshot, scope, row)? {
                report.add(*kind, Some(name), key, "the row violates the constraint");
            }
        }
        if def.options.on_purge.is_some()
            && let Some(owner) = owned_rows::owner_of(def, row)
            && self.has_finished_purge(&owner)?
        {
            let message = format!("the owner '{owner}' is purged");
            report.add(ViolationKind::Owner, None, key, message);
        }
        Ok(())
    }

    fn has_finished_purge(&self, user: &UserId) -> StoreResult<bool> {
        let account = USERS.get(self.snapshot, user)?;
        Ok(account.is_some_and(|account| account.purged_at.is_some())
            && purges::PENDING.get(self.snapshot, user)?.is_none())
    }
}
