//! `system.queries`: the running queries. Administrators see all queries, and other users their own.

use kalam_link_core::{DataType, Value};

use super::context::SystemContext;
use super::{Rows, SYSTEM, SystemTable, optional_text, text, time};
use crate::context::running_queries::{QueryInfo, RunningQueries};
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
    ],
    rows: Rows::All(rows),
};

fn rows(context: &SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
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
        ]
    };
    let queries = context.state.config().get_extension::<RunningQueries>();
    let queries = queries.ok_or(Error::internal("the list of running queries is missing"))?;
    let visible = queries.visible_to(context.caller);
    Ok(visible.into_iter().map(row).collect())
}
