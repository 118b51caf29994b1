//! `system.saved_queries` and `system.query_history`. Every caller sees only their own rows, regardless of role.

use kalam_link_core::{DataType, Value};
use kalam_model::{QueryList, SavedQuery};
use kalam_store::system_records;

use super::context::SystemContext;
use super::{Rows, SYSTEM, SystemTable, text, time};
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "saved_queries",
    columns: &[
        ("name", DataType::Text),
        ("query", DataType::Text),
        ("parameters", DataType::Json),
        ("saved_at", DataType::DateTime),
    ],
    rows: Rows::All(|context| rows(context, QueryList::Saved)),
};

pub(super) const HISTORY: SystemTable = SystemTable {
    name: "query_history",
    rows: Rows::All(|context| rows(context, QueryList::History)),
    ..TABLE
};

fn rows(context: &SystemContext<'_>, list: QueryList) -> Result<Vec<Vec<Value>>, Error> {
    let row = |query: SavedQuery| {
        vec![
            text(query.name),
            text(query.text),
            query.parameters.map_or(Value::Null, Value::Json),
            time(query.saved_at),
        ]
    };
    Ok(system_records::QUERIES
        .under(&context.snapshot, &(&context.caller.user, list))?
        .into_iter()
        .map(row)
        .collect())
}
