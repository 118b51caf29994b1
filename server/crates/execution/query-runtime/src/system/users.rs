//! `system.users`: all accounts, including deleted ones, without their secrets.

use std::sync::Arc;

use kalam_engine::Engine;
use kalam_link_core::{DataType, Value};
use kalam_model::{Role, Timestamp, UserRecord};
use kalam_store::system_records;

use super::context::SystemContext;
use super::paged_table::{self, OpenPages};
use super::{Rows, SYSTEM, SystemTable, number, optional_text, optional_time, text, time};

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "users",
    columns: &[
        ("user_id", DataType::Text),
        ("username", DataType::Text),
        ("role", DataType::Text),
        ("email", DataType::Text),
        ("auth_type", DataType::Text),
        ("storage_mode", DataType::Text),
        ("storage_id", DataType::Text),
        ("created_at", DataType::DateTime),
        ("updated_at", DataType::DateTime),
        ("last_seen", DataType::DateTime),
        ("deleted_at", DataType::DateTime),
        ("failed_login_attempts", DataType::BigInt),
        ("locked_until", DataType::DateTime),
        ("oauth_issuer", DataType::Text),
        ("oauth_subject", DataType::Text),
        ("impersonation", DataType::Text),
        ("email_verified", DataType::Boolean),
        ("default_table_type", DataType::Text),
        ("purged_at", DataType::DateTime),
        ("user_rows", DataType::Text),
        ("can_impersonate", DataType::Boolean),
    ],
    rows: Rows::Pages(open),
};

fn open(context: &SystemContext<'_>) -> OpenPages {
    let (engine, now) = (Arc::clone(context.engine), context.now);
    let snapshot = context.snapshot.clone();
    Arc::new(move || {
        let engine = Arc::clone(&engine);
        engine.live().record_last_seen();
        paged_table::of_records(&system_records::USERS, &snapshot, move |user| {
            row(user, &engine, now)
        })
    })
}

fn row(user: UserRecord, engine: &Engine, now: Timestamp) -> Vec<Value> {
    let login = engine.users().account_login_state(&user, now);
    let last_seen = engine.users().last_seen(&user);
    let impersonation = (user.role == Role::Service || user.denies_impersonation()).then(|| {
        match user.denies_impersonation() {
            true => "denied",
            false => "allowed",
        }
    });
    let link = user.authentication.link();
    let user_rows = user.user_rows().map(kalam_model::UserRowsSetting::as_str);
    vec![
        text(user.id.as_str()),
        text(user.id.as_str()),
        text(user.role.as_str()),
        optional_text(user.email),
        text(user.authentication.as_str()),
        text("table"),
        optional_text(user.storage_id),
        time(user.created_at),
        time(user.updated_at),
        optional_time(last_seen),
        optional_time(user.deleted_at),
        number(login.failed_attempts),
        optional_time(login.locked_until),
        optional_text(link.map(|link| &link.issuer)),
        optional_text(link.map(|link| &link.subject)),
        optional_text(impersonation),
        Value::Boolean(user.is_email_verified),
        optional_text(user.default_table_type),
        optional_time(user.purged_at),
        optional_text(user_rows),
        Value::Boolean(user.role >= Role::Service && !user.is_isolated),
    ]
}
