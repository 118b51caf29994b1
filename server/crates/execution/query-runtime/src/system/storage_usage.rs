//! `system.storage_usage`: what each account holds on disk and in this node's memory, and its quota. Administrators see all
//! accounts, and other users see their own. Hot rows are counted by scanning them.

use std::sync::Arc;

use kalam_engine::{Catalog, Engine};
use kalam_link_core::{DataType, Value};
use kalam_model::{Timestamp, UserRecord};
use kalam_store::Snapshot;
use kalam_store::storage_usage::StorageUsage;
use kalam_store::system_records::USERS;

use super::context::SystemContext;
use super::paged_table::{OpenPages, Pages};
use super::{Rows, SYSTEM, SystemTable, text, unsigned};
use crate::error::Error;

/// The number of accounts per page. The statement can be cancelled between pages.
const PAGE_USERS: usize = 16;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "storage_usage",
    columns: &[
        ("user_id", DataType::Text),
        ("used_bytes", DataType::BigInt),
        ("hot_bytes", DataType::BigInt),
        ("cold_bytes", DataType::BigInt),
        ("quota_bytes", DataType::BigInt),
        ("file_bytes", DataType::BigInt),
        ("response_bytes", DataType::BigInt),
        ("topic_bytes", DataType::BigInt),
        ("deleted_file_bytes", DataType::BigInt),
        ("retained_limit_bytes", DataType::BigInt),
        ("connections", DataType::BigInt),
        ("subscription_bytes", DataType::BigInt),
        ("queued_bytes", DataType::BigInt),
        ("filter_ms", DataType::BigInt),
        ("unowned_bytes", DataType::BigInt),
    ],
    rows: Rows::Pages(open),
};

/// The state from which one statement's rows are computed.
#[derive(Clone)]
struct UsageReader {
    engine: Arc<Engine>,
    catalog: Arc<Catalog>,
    snapshot: Snapshot,
    now: Timestamp,
}

fn open(context: &SystemContext<'_>) -> OpenPages {
    let reader = UsageReader {
        engine: Arc::clone(context.engine),
        catalog: Arc::clone(&context.catalog),
        snapshot: context.snapshot.clone(),
        now: context.now,
    };
    let only_user = (!context.caller.role.is_admin()).then(|| context.caller.user.clone());
    Arc::new(move || -> Pages {
        let (reader, mut cursor) = (reader.clone(), Vec::new());
        match only_user.clone() {
            Some(user) => Box::new(std::iter::once_with(move || {
                reader.rows(USERS.get(&reader.snapshot, &user)?)
            })),
            None => Box::new(std::iter::from_fn(move || {
                match USERS.next_page(&reader.snapshot, &mut cursor, PAGE_USERS) {
                    Ok(users) if users.is_empty() => None,
                    Ok(users) => Some(reader.rows(users)),
                    Err(error) => Some(Err(error.into())),
                }
            })),
        }
    })
}

impl UsageReader {
    fn rows(&self, users: impl IntoIterator<Item = UserRecord>) -> Result<Vec<Vec<Value>>, Error> {
        let mut rows = Vec::new();
        for user in users.into_iter().filter(|user| user.purged_at.is_none()) {
            let tables = self.catalog.tables().map(|table| &*table.def);
            let usage = StorageUsage::measure(&self.snapshot, tables, &user.id, self.now)?;
            let retained = self.engine.retained_usage(&self.snapshot, &user.id)?;
            let live = self.engine.ledgers().usage_of(&user.id);
            rows.push(vec![
                text(user.id.as_str()),
                unsigned(usage.total_bytes()),
                unsigned(usage.hot_bytes),
                unsigned(usage.cold_bytes),
                self.engine.quota_bytes(&user).map_or(Value::Null, unsigned),
                unsigned(usage.file_bytes),
                unsigned(retained.response_bytes),
                unsigned(retained.topic_bytes),
                unsigned(retained.deleted_file_bytes),
                (self.engine.retained_bytes_max(&user)).map_or(Value::Null, unsigned),
                unsigned(live.connections as u64),
                unsigned(live.subscription_bytes as u64),
                unsigned(live.queued_bytes as u64),
                unsigned(live.filter_time.as_millis() as u64),
                unsigned(self.engine.unowned_bytes(&user.id)),
            ]);
        }
        Ok(rows)
    }
}
