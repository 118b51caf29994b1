//! Resolves the columns and tables of a new constraint, and validates it.

use kalam_engine::{Catalog, Table};
use kalam_model::{
    ColumnId, ConstraintRule, DataType, ForeignKey, IndexDef, IndexMethod, IndexOrigin, OnDelete,
    TableDef, TableKind,
};
use kalam_query::prepared::dml_plan;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_sql::CheckCondition;
use kalam_sql::parse::constraint::{NewAction, NewForeignKey, NewRule};
use kalam_sql::parse::index::{CreateIndex, IndexedName};
use kalam_sql::statement::{IfExists, TableRef};
use kalam_sql::time_literals::condition_with_offsets;
use kalam_sql::zone_dependence;

use super::names::Names;
use crate::statements::ddl::indexes;

/// Returns the stored form of a CHECK constraint or a foreign key.
pub(super) fn rule(
    env: &StatementEnv<'_>,
    catalog: &Catalog,
    table: &Table,
    new: &NewRule,
) -> Result<ConstraintRule, Error> {
    match new {
        NewRule::Check(condition) => {
            let condition = condition_with_offsets(condition, &table.def, env.time_zone())?;
            let rule = CheckCondition::define(&condition, &table.def)?;
            if let ConstraintRule::Check { sql, .. } = &rule {
                zone_dependence::check(sql, &table.def, DataType::Boolean, env.time_zone())?;
            }
            Ok(rule)
        }
        NewRule::ForeignKey(key) => {
            let id = table_lookup::table_id(&env.namespace, &key.parent);
            if id.as_ref() == Some(&table.def.id) {
                return foreign_key(table, table, key);
            }
            // A reference can block the deletes and the purge of other users.
            if env.state.engine.users().is_isolated(env.caller)? {
                return Err(kalam_engine::Error::NeedsImpersonationGrant(
                    "reference another table",
                )
                .into());
            }
            let parent =
                table_lookup::visible_table(catalog, env.caller, &env.namespace, &key.parent)?;
            foreign_key(table, &parent, key)
        }
        NewRule::PrimaryKey(_) | NewRule::Unique(_) => {
            Err(Error::internal("a key was defined as a rule"))
        }
    }
}

/// Returns the index of a UNIQUE constraint, without its name.
pub(super) fn unique_index(
    env: &StatementEnv<'_>,
    table: &Table,
    columns: &[String],
) -> Result<IndexDef, Error> {
    index(env, table, columns, IndexOrigin::UniqueConstraint)
}

/// Returns an index that finds the children of a parent.
pub(super) fn foreign_key_index(
    env: &StatementEnv<'_>,
    table: &Table,
    key: &ForeignKey,
    names: &mut Names<'_>,
) -> Result<IndexDef, Error> {
    let columns = names.column_names(&key.columns);
    Ok(IndexDef {
        name: names.of_index(&columns, "fkey"),
        ..index(env, table, &columns, IndexOrigin::ForeignKey)?
    })
}

/// Returns an index that finds the rows of an owner.
pub(super) fn owner_index(
    env: &StatementEnv<'_>,
    table: &Table,
    owner: ColumnId,
    names: &mut Names<'_>,
) -> Result<IndexDef, Error> {
    let columns = names.column_names(&[owner]);
    Ok(IndexDef {
        name: names.of_index(&columns, "owner"),
        ..index(env, table, &columns, IndexOrigin::OwnerColumn)?
    })
}

fn index(
    env: &StatementEnv<'_>,
    table: &Table,
    columns: &[String],
    origin: IndexOrigin,
) -> Result<IndexDef, Error> {
    let ascending = |name: &String| IndexedName {
        name: name.clone(),
        is_descending: false,
    };
    let statement = CreateIndex {
        name: None,
        table: TableRef {
            namespace: None,
            name: table.def.id.name.to_string(),
        },
        columns: columns.iter().map(ascending).collect(),
        included: Vec::new(),
        declared: None,
        is_unique: origin == IndexOrigin::UniqueConstraint,
        if_exists: IfExists::Fail,
        method: IndexMethod::BTree,
    };
    Ok(IndexDef {
        origin,
        ..indexes::definition(table, &statement, env.now)?
    })
}

fn foreign_key(
    child: &Table,
    parent: &Table,
    new: &NewForeignKey,
) -> Result<ConstraintRule, Error> {
    check_table_types(&child.def, &parent.def)?;
    if parent.def.options.retention_seconds.is_some() {
        return Err(Error::Unsupported {
            what: format!(
                "a foreign key to `{}`, which has RETENTION_SECONDS,",
                parent.def.id
            ),
            hint: Some("remove that option, and schedule a DELETE instead".to_owned()),
        });
    }
    if parent.def.has_hidden_key() && new.parent_columns.is_empty() {
        let reason = "it has no primary key, so a foreign key must name its unique columns";
        return Err(Error::definition(&parent.def.id, reason));
    }
    let (written, key) = (column_ids(child, &new.columns)?, &parent.def.primary_key);
    let mut referenced = column_ids(parent, &new.parent_columns)?;
    if referenced.is_empty() {
        referenced.clone_from(key);
    }
    let is_key = referenced.len() == key.len() && key.iter().all(|id| referenced.contains(id));
    if written.len() != referenced.len() {
        let reason = format!(
            "the foreign key has {} column(s), but references {} of `{}`",
            written.len(),
            referenced.len(),
            parent.def.id
        );
        return Err(Error::definition(&child.def.id, reason));
    }
    let mut pairs = Vec::from_iter(written.into_iter().zip(referenced));
    pairs.sort_by_key(|(_, referenced)| key.iter().position(|id| is_key && id == referenced));
    for &pair in &pairs {
        check_column_types(&child.def, &parent.def, pair)?;
    }
    let columns = Vec::from_iter(pairs.iter().map(|pair| pair.0));
    let defined = ForeignKey {
        on_delete: action(child, &columns, &new.on_delete)?,
        on_update: new.on_update.clone(),
        columns,
        parent: parent.def.number,
        deferral: new.deferral,
        unique_columns: Vec::from_iter(pairs.iter().filter(|_| !is_key).map(|pair| pair.1)),
    };
    if !defined.has_unique_parent(parent.indexes.iter().map(AsRef::as_ref)) {
        let reason = "no primary key, UNIQUE constraint or plain unique index has exactly the referenced columns";
        return Err(Error::definition(&parent.def.id, reason));
    }
    Ok(ConstraintRule::ForeignKey(defined))
}

fn check_table_types(child: &TableDef, parent: &TableDef) -> Result<(), Error> {
    let hint = match (child.kind, parent.kind) {
        (TableKind::User, TableKind::User) | (TableKind::Shared, TableKind::Shared) => {
            return Ok(());
        }
        (TableKind::Stream, _) | (_, TableKind::Stream) => {
            "rows of a STREAM table expire on their own: use USER or SHARED tables"
        }
        _ => {
            "both tables must have the same type: use CREATE SHARED TABLE for both, with a policy that limits users to their rows"
        }
    };
    Err(Error::Unsupported {
        what: format!(
            "a foreign key from the {} table `{}` to the {} table `{}`",
            child.kind, child.id, parent.kind, parent.id
        ),
        hint: Some(hint.to_owned()),
    })
}

fn check_column_types(
    child: &TableDef,
    parent: &TableDef,
    (column, referenced): (ColumnId, ColumnId),
) -> Result<(), Error> {
    match child.column(column).zip(parent.column(referenced)) {
        Some((column, key)) if !ForeignKey::can_reference(column, key) => {
            let reason = format!(
                "column '{}' of type {} cannot reference column '{}' of type {}",
                column.name,
                column.column_type(),
                key.name,
                key.column_type()
            );
            Err(Error::definition(&child.id, reason))
        }
        _ => Ok(()),
    }
}

fn action(child: &Table, columns: &[ColumnId], new: &NewAction) -> Result<OnDelete, Error> {
    let named = match new {
        NewAction::NoAction => return Ok(OnDelete::NoAction),
        NewAction::Restrict => return Ok(OnDelete::Restrict),
        NewAction::Cascade => return Ok(OnDelete::Cascade),
        NewAction::SetNull(names) => column_ids(child, names)?,
    };
    if !named.iter().all(|id| columns.contains(id)) {
        let reason = "ON DELETE SET NULL names a column that is not part of the foreign key";
        return Err(Error::definition(&child.def.id, reason));
    }
    let mut nulled = columns.to_vec();
    nulled.retain(|id| named.is_empty() || named.contains(id));
    if nulled.iter().any(|id| child.def.is_key(*id)) {
        return Err(Error::Unsupported {
            what: "ON DELETE SET NULL for a column of the primary key".to_owned(),
            hint: Some("use CASCADE, or name the other columns: SET NULL (column)".to_owned()),
        });
    }
    Ok(OnDelete::SetNull(nulled))
}

fn column_ids(table: &Table, names: &[String]) -> Result<Vec<ColumnId>, Error> {
    let mut ids = Vec::new();
    for name in names {
        let id = table.def.columns[dml_plan::column(name, table)?].id;
        if ids.contains(&id) {
            return Err(Error::duplicate_column(name));
        }
        ids.push(id);
    }
    Ok(ids)
}
