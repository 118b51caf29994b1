//! `system.audit_log`: privileged actions, oldest first.

use std::sync::Arc;

use kalam_link_core::{DataType, Value};
use kalam_model::AuditRecord;
use kalam_store::system_records;

use super::context::SystemContext;
use super::paged_table::{self, OpenPages};
use super::{Rows, SYSTEM, SystemTable, optional_text, text, time};

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "audit_log",
    columns: &[
        ("audit_id", DataType::Text),
        ("timestamp", DataType::DateTime),
        ("actor_user_id", DataType::Text),
        ("actor_username", DataType::Text),
        ("as_user", DataType::Text),
        ("action", DataType::Text),
        ("target", DataType::Text),
        ("result", DataType::Text),
        ("details", DataType::Text),
        ("ip_address", DataType::Text),
        ("request_id", DataType::Text),
    ],
    rows: Rows::Pages(open),
};

fn open(context: &SystemContext<'_>) -> OpenPages {
    let snapshot = context.snapshot.clone();
    Arc::new(move || {
        let mut same_time = (0, 0_u32);
        paged_table::of_records(&system_records::AUDIT, &snapshot, move |record| {
            same_time = if same_time.0 == record.at.0 {
                (record.at.0, same_time.1 + 1)
            } else {
                (record.at.0, 0)
            };
            row(format!("{}-{}", same_time.0, same_time.1), record)
        })
    })
}

fn row(id: String, record: AuditRecord) -> Vec<Value> {
    vec![
        text(id),
        time(record.at),
        text(record.actor.as_str()),
        text(record.actor.as_str()),
        optional_text(record.as_user.as_ref().map(|user| user.as_str())),
        text(record.action),
        text(record.target),
        text(record.result),
        optional_text(record.details),
        optional_text(record.address),
        optional_text(record.request_id),
    ]
}
