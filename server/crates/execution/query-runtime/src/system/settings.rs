//! `system.settings`: the server's configuration, without secrets.

use kalam_link_core::{DataType, Value};

use super::context::SystemContext;
use super::{Rows, SYSTEM, SystemTable, text};
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "settings",
    columns: &[
        ("name", DataType::Text),
        ("value", DataType::Text),
        ("description", DataType::Text),
        ("category", DataType::Text),
        ("origin", DataType::Text),
    ],
    rows: Rows::All(rows),
};

fn rows(context: &SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let settings = context.facts.settings.iter();
    Ok(settings
        .map(|setting| {
            [
                &setting.name,
                &setting.value,
                &setting.description,
                &setting.category,
                &setting.origin,
            ]
            .into_iter()
            .map(text)
            .collect()
        })
        .collect())
}
