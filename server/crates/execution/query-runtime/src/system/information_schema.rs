//! `information_schema`: the tables, views and columns that the caller may see, in the format of the SQL standard.

use std::collections::BTreeSet;

use kalam_link_core::{DataType, Value};
use kalam_model::{ColumnType, DeclaredType, Identity};
use kalam_store::arrow_types::DECLARED_METADATA;

use super::context::SystemContext;
use super::{INFORMATION_SCHEMA, Rows, SystemTable, count, number, optional_text, text};
use crate::error::Error;
use crate::output::json_encoding;

/// The name of the only catalog.
pub(super) const CATALOG: &str = "kalamdb";

pub(super) const TABLES: SystemTable = SystemTable {
    namespace: INFORMATION_SCHEMA,
    name: "tables",
    columns: &[
        ("table_catalog", DataType::Text),
        ("table_schema", DataType::Text),
        ("table_name", DataType::Text),
        ("table_type", DataType::Text),
    ],
    rows: Rows::All(tables),
};

pub(super) const SCHEMATA: SystemTable = SystemTable {
    namespace: INFORMATION_SCHEMA,
    name: "schemata",
    columns: &[
        ("catalog_name", DataType::Text),
        ("schema_name", DataType::Text),
    ],
    rows: Rows::All(schemata),
};

pub(super) const COLUMNS: SystemTable = SystemTable {
    namespace: INFORMATION_SCHEMA,
    name: "columns",
    columns: &[
        ("table_catalog", DataType::Text),
        ("table_schema", DataType::Text),
        ("table_name", DataType::Text),
        ("column_name", DataType::Text),
        ("ordinal_position", DataType::BigInt),
        ("column_default", DataType::Text),
        ("is_nullable", DataType::Text),
        ("data_type", DataType::Text),
        ("character_maximum_length", DataType::BigInt),
        ("numeric_precision", DataType::BigInt),
        ("numeric_scale", DataType::BigInt),
        ("identity_generation", DataType::Text),
    ],
    rows: Rows::All(columns),
};

/// Returns the namespace, name and type of every table and view that the caller may see.
fn visible_tables(context: &SystemContext<'_>) -> Vec<(String, String, &'static str)> {
    let caller = context.caller;
    let tables = context
        .catalog
        .tables()
        .filter(|table| caller.can_see(&table.def))
        .map(|table| (&table.def.id, "BASE TABLE"));
    let views = context
        .catalog
        .views()
        .filter(|view| (context.sees_view)(view));
    let own = tables.chain(views.map(|view| (&view.id, "VIEW")));
    let own = own.map(|(id, kind)| (id.namespace.to_string(), id.name.to_string(), kind));
    let system_tables = super::visible_names(caller);
    own.chain(
        system_tables
            .map(|(namespace, name)| (namespace.to_owned(), name.to_owned(), "SYSTEM VIEW")),
    )
    .collect()
}

fn tables(context: &SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let row =
        |(namespace, name, kind)| vec![text(CATALOG), text(namespace), text(name), text(kind)];
    Ok(visible_tables(context).into_iter().map(row).collect())
}

fn schemata(context: &SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let mut names = visible_tables(context)
        .into_iter()
        .map(|(namespace, ..)| namespace)
        .collect::<BTreeSet<_>>();
    if context.caller.role.is_admin() {
        names.extend(
            context
                .catalog
                .namespaces()
                .map(|namespace| namespace.name.to_string()),
        );
    }
    Ok(names
        .into_iter()
        .map(|name| vec![text(CATALOG), text(name)])
        .collect())
}

fn columns(context: &SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let mut rows = Vec::new();
    for table in context
        .catalog
        .tables()
        .filter(|table| context.caller.can_see(&table.def))
    {
        for (index, column) in table.def.visible_columns().iter().enumerate() {
            rows.push(column_row(&ColumnDescription {
                namespace: table.def.id.namespace.as_str(),
                table: &table.def.id.name,
                name: &column.name,
                position: index + 1,
                default: column.default.as_deref(),
                nullable: column.nullable,
                type_name: type_name(&column.column_type()),
                data_type: column.data_type,
                max_chars: column.max_chars,
                identity: table.def.identity(column),
            }));
        }
    }
    for view in context.catalog.views() {
        if !(context.sees_view)(view) {
            continue;
        }
        // Skip a view that a schema change has broken, because its columns cannot be determined.
        let Ok(schema) = (context.view_schema)(view) else {
            continue;
        };
        let (namespace, table) = (view.id.namespace.as_str(), &view.id.name);
        // A computed array is reported as JSON.
        let is_array_column = |index| {
            schema
                .field(index)
                .metadata()
                .contains_key(DECLARED_METADATA)
                && schema.field(index).data_type().is_nested()
        };
        for field in json_encoding::fields_of(&schema) {
            let mut described = ColumnDescription::bare(
                namespace,
                table,
                &field.name,
                field.index,
                field.data_type,
            );
            if let Some(declared) = field
                .declared
                .clone()
                .filter(|own| own.enum_type().is_some() || is_array_column(field.index))
            {
                described.type_name = type_name(&ColumnType::declared(field.data_type, declared));
            }
            rows.push(column_row(&described));
        }
    }
    for (namespace, name) in super::visible_names(context.caller) {
        let columns = super::find(namespace, name).map_or(&[][..], |table| table.columns);
        for (index, (column, data_type)) in columns.iter().enumerate() {
            rows.push(column_row(&ColumnDescription::bare(
                namespace, name, column, index, *data_type,
            )));
        }
    }
    Ok(rows)
}

/// Returns the SQL name of a type. An enum is shown with its labels as JSON strings, from which clients generate types.
#[must_use]
pub fn type_name(of: &ColumnType) -> String {
    match &of.declared {
        Some(DeclaredType::Array(element)) => type_name(element) + "[]",
        Some(DeclaredType::Enum(own)) if own.is_citext() => DataType::Text.to_string(),
        Some(DeclaredType::Enum(own)) => {
            let labels = own
                .labels
                .iter()
                .map(|label| serde_json::json!(label).to_string());
            format!("ENUM({})", Vec::from_iter(labels).join(","))
        }
        _ => of.to_string(),
    }
}

/// A column of a table, view or system table.
struct ColumnDescription<'a> {
    namespace: &'a str,
    table: &'a str,
    name: &'a str,
    position: usize,
    default: Option<&'a str>,
    nullable: bool,
    type_name: String,
    data_type: DataType,
    max_chars: Option<u32>,
    identity: Option<Identity>,
}

impl<'a> ColumnDescription<'a> {
    /// Describes a column for which only the name and type are known.
    fn bare(
        namespace: &'a str,
        table: &'a str,
        name: &'a str,
        index: usize,
        data_type: DataType,
    ) -> Self {
        Self {
            namespace,
            table,
            name,
            position: index + 1,
            default: None,
            nullable: true,
            type_name: data_type.to_string(),
            data_type,
            max_chars: None,
            identity: None,
        }
    }
}

fn column_row(column: &ColumnDescription<'_>) -> Vec<Value> {
    let (precision, scale) = match column.data_type {
        DataType::Decimal { precision, scale } => (number(precision), number(scale)),
        DataType::SmallInt => (number(16), number(0)),
        DataType::Int => (number(32), number(0)),
        DataType::BigInt => (number(64), number(0)),
        _ => (Value::Null, Value::Null),
    };
    vec![
        text(CATALOG),
        text(column.namespace),
        text(column.table),
        text(column.name),
        count(column.position),
        optional_text(column.default),
        text(if column.nullable { "YES" } else { "NO" }),
        text(&column.type_name),
        column.max_chars.map_or(Value::Null, number),
        precision,
        scale,
        optional_text(column.identity.map(|kind| match kind {
            Identity::Always => "ALWAYS",
            Identity::ByDefault => "BY DEFAULT",
        })),
    ]
}
