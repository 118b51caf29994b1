//! Converts topic messages to rows with the current columns of their table.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_engine::{Engine, Table};
use kalam_link_core::cell::value_from_cell;
use kalam_model::topic::{Message, Operation, Payload};
use kalam_model::{
    ColumnDef, DataType, DeclaredType, ErrorCode, Field, ServerError, TableDef, TableId, Value,
};
use kalam_store::widen;
use serde_json::Value as Json;

use crate::error::Error;

const MESSAGE_COLUMNS: [(&str, DataType); 4] = [
    ("_user", DataType::Text),
    ("_op", DataType::Text),
    ("_at", DataType::DateTime),
    ("_offset", DataType::BigInt),
];

/// The contents of the table `batch` in one run.
pub struct BatchRows {
    table: Arc<Table>,
    pub rows: Vec<Vec<Value>>,
}

impl BatchRows {
    /// Fails if a schedule cannot read the topic, even if there are no messages.
    pub fn new(engine: &Engine, topic: &TableId, messages: Vec<Message>) -> Result<Self, Error> {
        let table = source_table(engine, topic)?;
        let rows = messages.into_iter().map(|message| row(&table, &message));
        let rows = rows.collect::<Option<_>>().ok_or_else(|| {
            let reason = format!("the message is not a full row of `{}`", table.def.id);
            ServerError::new(ErrorCode::InvalidInput, reason)
        })?;
        Ok(Self { table, rows })
    }

    #[must_use]
    pub fn fields(&self) -> Vec<Field> {
        let own = self.table.def.columns.iter().map(|column| {
            let declared = column.declared.clone().filter(DeclaredType::is_in_results);
            (column.name.as_str(), column.data_type, declared)
        });
        own.chain(MESSAGE_COLUMNS.map(|(name, data_type)| (name, data_type, None)))
            .enumerate()
            .map(|(index, (name, data_type, declared))| Field {
                declared,
                ..Field::new(name, data_type, index)
            })
            .collect()
    }
}

fn source_table(engine: &Engine, id: &TableId) -> Result<Arc<Table>, Error> {
    let (topic, catalog) = (engine.topic(id)?, engine.catalog());
    let sources = &topic.sources;
    let requirement = match sources
        .first()
        .and_then(|first| catalog.table_by_number(first.table))
    {
        _ if topic.partitions > 1 => "one partition",
        _ if sources.iter().any(|source| source.payload != Payload::Full) => "full payloads",
        Some(table)
            if sources
                .iter()
                .all(|source| source.table == table.def.number) =>
        {
            return Ok(Arc::clone(table));
        }
        _ => "exactly one source table",
    };
    Err(Error::UnfitTopic {
        topic: id.to_string(),
        requirement,
    })
}

fn row(table: &Table, message: &Message) -> Option<Vec<Value>> {
    let mut cells: BTreeMap<&str, Json> = serde_json::from_str(&message.payload).ok()?;
    cells.remove("_seq");
    let written = schema_version(table, message, &cells)?;
    let mut row = Vec::with_capacity(table.def.columns.len() + MESSAGE_COLUMNS.len());
    for column in &table.def.columns {
        row.push(
            match written.columns.iter().find(|old| old.id == column.id) {
                Some(old) => match cells.get(old.name.as_str()) {
                    Some(cell) => value_from_cell(cell, column.data_type).ok()?,
                    None => Value::Null,
                },
                None => widen(column.initial.clone(), column.data_type)?,
            },
        );
    }
    row.extend([
        Value::Text(message.user.as_str().to_owned()),
        Value::Text(message.operation.as_str().to_owned()),
        Value::DateTime(message.at.0),
        Value::BigInt(message.offset.cast_signed()),
    ]);
    Some(row)
}

/// Finds the definition with which a message was written. The message has only names, so its time decides between
/// definitions with the same names, as after a column was dropped and added again.
fn schema_version<'a>(
    table: &'a Table,
    message: &Message,
    cells: &BTreeMap<&str, Json>,
) -> Option<&'a Arc<TableDef>> {
    let name = message.table.split_once('.')?;
    let are_cells = |columns: Vec<&ColumnDef>| {
        columns.len() == cells.len()
            && (columns.iter()).all(|column| cells.contains_key(column.name.as_str()))
    };
    // The delete of a purge has only the key.
    let is_key = |def: &TableDef| {
        message.operation == Operation::Delete
            && are_cells(def.key_indexes().map(|index| &def.columns[index]).collect())
    };
    let mut matching = table.history.iter().filter(|def| {
        (def.id.namespace.as_str(), &*def.id.name) == name
            && (are_cells(def.columns.iter().collect()) || is_key(def))
    });
    let newest = matching.clone().rfind(|def| def.updated_at <= message.at);
    newest.or_else(|| matching.next())
}
