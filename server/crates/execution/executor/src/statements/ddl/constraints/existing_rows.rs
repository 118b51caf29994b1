//! Searches the rows of every scope, in both tiers, for one that violates a new constraint. The result reveals nothing
//! else about the rows (I8).

use std::sync::Arc;
use std::time::Instant;

use kalam_engine::Error::Conflict;
use kalam_engine::{Catalog, ReadView, Table};
use kalam_model::{Constraint, ConstraintRule, Row, Scope, TableDef, TableNumber};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::error::constraint::ConstraintError;
use kalam_sql::CheckCondition;
use kalam_store::foreign_key::ParentLookup;
use kalam_store::{AllSlicesSearch, Slice, Snapshot};

/// Fails if a row of `table` violates the constraint, or with the engine's `Conflict` if the table has been altered.
pub(crate) async fn check(
    env: &StatementEnv<'_>,
    table: &Table,
    constraint: &Constraint,
) -> Result<(), Error> {
    let (ReadView { snapshot, catalog }, def) = (ReadView::now(&env.state.engine), &table.def);
    let current = catalog.table_by_number(def.number);
    if current.is_none_or(|current| current.def.schema_version != def.schema_version) {
        return Err(Conflict.into());
    }
    let ids = constraint.rule.columns().iter();
    let mut columns = Vec::from_iter(ids.filter_map(|id| def.position_of(*id)));
    columns.sort_unstable();
    let (test, deadline) = (RowTest::of(&constraint.rule, def, &catalog)?, env.deadline);
    if let RowTest::HasParent(parent, _) = &test {
        // A key lookup does not note its table. Without the lock, a parent could be deleted before the commit.
        snapshot.note_use_of(*parent);
    }
    let search = AllSlicesSearch {
        snapshot,
        layouts: Arc::clone(&table.layouts),
        columns: columns.into(),
        now: env.now,
    };
    let run = move || {
        search.finds(|scope, row| {
            Ok(!test.passes(&search.snapshot, scope, row)? || Instant::now() > deadline)
        })
    };
    let was_stopped = env.blocking(run).await?;
    env.check_time()?;
    if was_stopped {
        return Err(Error::from(ConstraintError::ExistingRows {
            table: def.id.clone(),
            name: constraint.name.clone(),
            kind: constraint.rule.kind(),
        }));
    }
    Ok(())
}

/// The test that each row must pass.
pub(crate) enum RowTest {
    Check(CheckCondition),
    HasParent(TableNumber, ParentLookup),
}

impl RowTest {
    pub fn of(rule: &ConstraintRule, def: &TableDef, catalog: &Catalog) -> Result<Self, Error> {
        match rule {
            ConstraintRule::Check { sql, .. } => {
                Ok(Self::Check(CheckCondition::compile(sql, def)?))
            }
            ConstraintRule::ForeignKey(key) => {
                let parent = catalog.table_by_number(key.parent).ok_or(Conflict)?;
                let indexes = Vec::from_iter(parent.indexes.iter().map(AsRef::as_ref));
                let lookup = ParentLookup::new(key, def, &parent.def, &indexes).ok_or(Conflict)?;
                Ok(Self::HasParent(key.parent, lookup))
            }
            ConstraintRule::PrimaryKey => Err(Error::internal("a primary key was validated")),
        }
    }

    pub fn passes(
        &self,
        snapshot: &Snapshot,
        scope: Option<&Scope>,
        row: &Row,
    ) -> Result<bool, kalam_store::Error> {
        match self {
            // A condition that fails counts as a violation, because its error could quote another user's value.
            Self::Check(condition) => Ok(condition.allows(&row.0) == Ok(true)),
            Self::HasParent(parent, lookup) => match scope.zip(lookup.key_of(row)) {
                Some((scope, key)) => lookup.exists(snapshot, &Slice::new(*parent, scope), &key),
                None => Ok(true),
            },
        }
    }
}
