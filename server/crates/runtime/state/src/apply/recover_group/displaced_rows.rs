//! Defines the table that keeps the recovered rows which do not fit their table. Their primary key is NULL, too long or taken
//! by a newer row, or they have missed a rewrite.
//!
//! It is an ordinary USER table without a key or constraints, so quotas, exports and erasures cover it.

use std::sync::Arc;

use kalam_model::constraint::default_name;
use kalam_model::{ColumnDef, TableDef, TableId, TableNumber, TableOptions, Timestamp, Value};

use crate::catalog::{Catalog, Table};

/// Returns the tables that recoveries have created for the rows of `source`.
pub(super) fn tables_of<'a>(
    catalog: &'a Catalog,
    source: &TableDef,
) -> impl Iterator<Item = &'a Arc<Table>> + use<'a> {
    let comment = Some(comment_for(source));
    catalog
        .tables()
        .filter(move |table| table.def.comment == comment)
}

/// Returns the name and the access rules of `current`, with the columns of the `stored` rows.
pub(super) fn shape(current: &TableDef, stored: &TableDef) -> TableDef {
    TableDef {
        columns: stored.visible_columns().to_vec(),
        ..current.clone()
    }
}

/// Returns such a table that has the current columns of `source`.
pub(super) fn find<'a>(catalog: &'a Catalog, source: &TableDef) -> Option<&'a Arc<Table>> {
    let wanted = define(catalog, source, Timestamp::default());
    tables_of(catalog, source).find(|table| {
        let def = &table.def;
        def.kind == wanted.kind && def.columns == wanted.columns
    })
}

/// Returns the definition of a new such table, with a free name.
pub(super) fn define(catalog: &Catalog, source: &TableDef, now: Timestamp) -> TableDef {
    let mut ids = (0_u32..u32::MAX).filter_map(|number| {
        let label = match number {
            0 => "displaced".to_owned(),
            _ => format!("displaced{number}"),
        };
        let name = default_name(&source.id.name, &[], &label);
        TableId::new(source.id.namespace.clone(), &name).ok()
    });
    let unconstrained = |column: &ColumnDef| ColumnDef {
        nullable: true,
        default: None,
        initial: Value::Null,
        // The rewrite may have replaced an enum type that was then dropped.
        declared: column.declared.clone().filter(|own| {
            own.enum_type()
                .is_none_or(|own| own.is_citext() || catalog.enum_type(&own.id) == Some(own))
        }),
        ..column.clone()
    };
    let mut def = TableDef {
        number: TableNumber(0),
        id: ids
            .find(|id| !catalog.is_taken(id))
            .expect("some name is free"),
        kind: source.kind,
        columns: source.columns.iter().map(unconstrained).collect(),
        primary_key: Vec::new(),
        options: TableOptions {
            storage_id: source.options.storage_id.clone(),
            use_user_storage: source.options.use_user_storage,
            retention_seconds: source.options.retention_seconds,
            write_level: source.options.write_level,
            write_level_is_set: source.options.write_level_is_set,
            ..TableOptions::default()
        },
        // An empty list hides every row from the role `user`.
        policies: source.policies.as_ref().map(|_| Vec::new()),
        schema_version: 1,
        next_column: source.next_column,
        comment: Some(comment_for(source)),
        created_at: now,
        updated_at: now,
        constraints: Vec::new(),
        triggers: Vec::new(),
    };
    def.add_hidden_key();
    def
}

fn comment_for(source: &TableDef) -> String {
    format!("Recovered rows that do not fit {}", source.id)
}
