//! `system.storages`: the storages that can hold the cold tier. `local` always exists.

use kalam_link_core::{DataType, Value};
use kalam_model::{Namespace, PathTemplates, StorageDef, StorageKind, TableOptions};
use kalam_segment::StorageRegistry;
use kalam_store::system_records::STORAGES;

use super::context::SystemContext;
use super::{Rows, SYSTEM, SystemTable, optional_text, optional_time, text, time};
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "storages",
    columns: &[
        ("storage_id", DataType::Text),
        ("storage_name", DataType::Text),
        ("description", DataType::Text),
        ("storage_type", DataType::Text),
        ("base_directory", DataType::Text),
        ("config_json", DataType::Json),
        ("shared_tables_template", DataType::Text),
        ("user_tables_template", DataType::Text),
        ("created_at", DataType::DateTime),
        ("updated_at", DataType::DateTime),
    ],
    rows: Rows::All(rows),
};

fn rows(context: &SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let directory = context
        .engine
        .store()
        .files()
        .ok()
        .and_then(StorageRegistry::local_directory);
    let templates = PathTemplates::default();
    // The default namespace is created with the database and cannot be dropped.
    let default = context.catalog.namespace(&Namespace::default_namespace());
    let created_at = optional_time(default.map(|namespace| namespace.created_at));
    let local = vec![
        text(TableOptions::LOCAL_STORAGE),
        text("Local"),
        text("the server's own disk"),
        text(StorageKind::Filesystem.as_str()),
        optional_text(directory.map(|directory| directory.to_string_lossy())),
        Value::Null,
        text(templates.shared),
        text(templates.user),
        created_at.clone(),
        created_at,
    ];
    Ok([local]
        .into_iter()
        .chain(STORAGES.all(&context.snapshot)?.into_iter().map(row))
        .collect())
}

/// Returns the row for a storage, without its credentials.
fn row(def: StorageDef) -> Vec<Value> {
    let mut config = serde_json::json!(def.config);
    if let Some(keys) = config.as_object_mut() {
        keys.retain(|_, value| !value.is_null());
    }
    vec![
        text(&def.id),
        text(def.name.unwrap_or(def.id)),
        optional_text(def.description),
        text(def.kind.as_str()),
        text(def.base),
        Value::Json(config.to_string()),
        text(def.templates.shared),
        text(def.templates.user),
        time(def.created_at),
        time(def.updated_at),
    ]
}
