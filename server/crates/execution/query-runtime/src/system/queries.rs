//! `system.queries`: the running queries. Administrators see all queries, and other users their own.

use kalam_link_core::{DataType, Value};

use super::per_node_rows::NodeContext;
use super::{Rows, SYSTEM, SystemTable, optional_text, text, time};
use crate::cluster::node_ids::own_id;
use crate::context::running_queries::QueryInfo;
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "queries",
    columns: &[
        ("query_id", DataType::Text),
        ("user_id", DataType::Text),
        ("as_user", DataType::Text),
        ("query", DataType::Text),
        ("status", DataType::Text),
        ("started_at", DataType::DateTime),
        ("request_id", DataType::Text),
        ("node_id", DataType::Text),
    ],
    rows: Rows::PerNode(rows),
};

fn rows(context: &NodeContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let row = |query: QueryInfo| {
        let status = if query.token.is_cancelled() {
            "cancelling"
        } else {
            "running"
        };
        vec![
            text(query.id),
            text(query.user.as_str()),
            optional_text(query.as_user.as_ref().map(|user| user.as_str())),
            text(query.sql),
            text(status),
            time(query.started_at),
            optional_text(query.request_id),
            text(own_id(context.engine).to_string()),
        ]
    };
    let visible = context.queries.visible_to(context.caller);
    Ok(visible.into_iter().map(row).collect())
}
