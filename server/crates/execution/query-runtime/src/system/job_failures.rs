//! `system.job_failures`: the users for whom an EXECUTE FOR ALL USERS has failed.

use std::sync::Arc;

use kalam_link_core::DataType;
use kalam_store::all_users_jobs::FAILURES;

use super::context::SystemContext;
use super::paged_table::{self, OpenPages};
use super::{Rows, SYSTEM, SystemTable, text};

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "job_failures",
    columns: &[
        ("job_id", DataType::Text),
        ("user_id", DataType::Text),
        ("error_code", DataType::Text),
        ("error_message", DataType::Text),
    ],
    rows: Rows::Pages(open),
};

fn open(context: &SystemContext<'_>) -> OpenPages {
    let snapshot = context.snapshot.clone();
    Arc::new(move || {
        paged_table::of_records(&FAILURES, &snapshot, |failure| {
            vec![
                text(failure.job),
                text(failure.user.as_str()),
                text(failure.error.code.as_str()),
                text(failure.error.message),
            ]
        })
    })
}
