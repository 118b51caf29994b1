//! `system.sessions`: the open connections. Administrators see all connections, and other users their own.

use kalam_engine::Engine;
use kalam_engine::live::SessionInfo;
use kalam_link_core::{DataType, Value};
use kalam_model::{Caller, Timestamp};

use super::per_node_rows::NodeContext;
use super::{Rows, SYSTEM, SystemTable, optional_text, text, time};
use crate::cluster::node_ids::{own_id, public_id};
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "sessions",
    columns: &[
        ("session_id", DataType::Text),
        ("user_id", DataType::Text),
        ("state", DataType::Text),
        ("client_addr", DataType::Text),
        ("transport", DataType::Text),
        ("opened_at", DataType::DateTime),
        ("last_seen_at", DataType::DateTime),
        ("node_id", DataType::Text),
    ],
    rows: Rows::PerNode(rows),
};

fn rows(context: &NodeContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let row = |session: SessionInfo| {
        vec![
            text(public_id(context.engine, &session.session_id)),
            optional_text(session.user_id.as_ref().map(|user| user.as_str())),
            text(session.state),
            optional_text(session.client_addr),
            text(session.transport),
            time(Timestamp::from_unix_ms(session.opened_at_ms)),
            time(Timestamp::from_unix_ms(session.last_seen_at_ms)),
            text(own_id(context.engine).to_string()),
        ]
    };
    Ok(visible(context.engine, context.caller).map(row).collect())
}

pub fn visible(engine: &Engine, caller: &Caller) -> impl Iterator<Item = SessionInfo> {
    engine
        .live()
        .sessions()
        .into_iter()
        .filter(|session| caller.role.is_admin() || session.user_id.as_ref() == Some(&caller.user))
}
