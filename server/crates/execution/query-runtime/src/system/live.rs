//! `system.live` and its alias `system.live_queries`: the open subscriptions.
//!
//! Administrators see all subscriptions, and users see their own. Services see all except those of other services that
//! deny impersonation, because query text can contain data.

use kalam_engine::Engine;
use kalam_engine::live::LiveInfo;
use kalam_link_core::{DataType, Role, Value};
use kalam_model::{Caller, Timestamp};

use super::per_node_rows::NodeContext;
use super::{Rows, SYSTEM, SystemTable, optional_time, text, time, unsigned};
use crate::cluster::node_ids::{own_id, public_id};
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "live",
    columns: &[
        ("live_id", DataType::Text),
        ("connection_id", DataType::Text),
        ("subscription_id", DataType::Text),
        ("namespace_id", DataType::Text),
        ("table_name", DataType::Text),
        ("user_id", DataType::Text),
        ("query", DataType::Text),
        ("options", DataType::Json),
        ("status", DataType::Text),
        ("created_at", DataType::DateTime),
        ("last_update", DataType::DateTime),
        ("changes", DataType::BigInt),
        ("node_id", DataType::Text),
        ("last_ping_at", DataType::DateTime),
        ("queue_depth", DataType::BigInt),
        ("last_seq", DataType::BigInt),
    ],
    rows: Rows::PerNode(rows),
};

pub(super) const QUERIES: SystemTable = SystemTable {
    name: "live_queries",
    ..TABLE
};

/// Returns the subscriptions that the caller may see.
pub fn visible(engine: &Engine, caller: &Caller) -> Result<Vec<LiveInfo>, Error> {
    if caller.role == Role::User || engine.users().is_isolated(caller)? {
        return Ok(engine.live().list_of(&caller.user));
    }
    if caller.role.is_admin() {
        return Ok(engine.live().list());
    }
    let mut visible = Vec::new();
    for info in engine.live().list() {
        let owner = engine.users().get(&info.user_id)?;
        if !owner.is_some_and(|owner| caller.is_denied_by(&owner)) {
            visible.push(info);
        }
    }
    Ok(visible)
}

fn rows(context: &NodeContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let node = own_id(context.engine).to_string();
    let row = |info: LiveInfo| {
        vec![
            text(public_id(context.engine, &info.live_id)),
            text(public_id(context.engine, &info.connection_id)),
            text(info.subscription_id),
            text(info.namespace_id),
            text(info.table_name),
            text(info.user_id.as_str()),
            text(info.query),
            Value::Json(info.options),
            text(info.status),
            time(Timestamp::from_unix_ms(info.created_at_ms)),
            optional_time(info.last_update_ms.map(Timestamp::from_unix_ms)),
            unsigned(info.changes),
            text(&node),
            optional_time(info.last_ping_at_ms.map(Timestamp::from_unix_ms)),
            unsigned(info.queue_depth),
            unsigned(info.last_seq.0),
        ]
    };
    let found = visible(context.engine, context.caller)?;
    Ok(found.into_iter().map(row).collect())
}
