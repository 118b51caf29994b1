//! `system.api_keys` and the rows of SHOW API KEYS. Neither includes the keys or their hashes.

use kalam_link_core::{DataType, Value};
use kalam_model::Timestamp;
use kalam_store::{Snapshot, system_records};

use super::{Rows, SYSTEM, SystemTable, optional_time, text, time};
use crate::error::Error;

pub const COLUMNS: &[(&str, DataType)] = &[
    ("name", DataType::Text),
    ("user_id", DataType::Text),
    ("key_id", DataType::Text),
    ("status", DataType::Text),
    ("expires_at", DataType::DateTime),
    ("created_at", DataType::DateTime),
    ("created_by", DataType::Text),
];

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "api_keys",
    columns: COLUMNS,
    rows: Rows::All(|context| rows(&context.snapshot, context.now)),
};

/// Returns one row per API key, sorted by name.
pub fn rows(snapshot: &Snapshot, now: Timestamp) -> Result<Vec<Vec<Value>>, Error> {
    let mut keys = system_records::API_KEYS.all(snapshot)?;
    keys.sort_by(|one, other| one.name.cmp(&other.name));
    let mut rows = Vec::with_capacity(keys.len());
    for key in keys {
        let account = system_records::USERS.get(snapshot, &key.user)?;
        let status = key.status(account.as_ref(), now);
        rows.push(vec![
            text(key.name),
            text(key.user.as_str()),
            text(key.id),
            text(status.as_str()),
            optional_time(key.expires_at),
            time(key.created_at),
            text(key.created_by.as_str()),
        ]);
    }
    Ok(rows)
}
