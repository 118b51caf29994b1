//! SUBSCRIBE TO, KILL LIVE QUERY and KILL SESSION.
//!
//! A subscription's rows are only delivered over the WebSocket. SUBSCRIBE TO checks that the caller may subscribe, and
//! returns the message that the client must send there.

use std::sync::Arc;

use kalam_engine::Table;
use kalam_engine::live::check_limit;
use kalam_link_core::message::SubscriptionRequest;
use kalam_link_core::{DataType, SubscriptionId, Value};
use kalam_model::Action;
use kalam_query::derived;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::cluster::node_ids::public_id;
use kalam_query_runtime::names::{table_lookup, visibility};
use kalam_query_runtime::output::result::{self, StatementResult};
use kalam_query_runtime::{Error, system};
use kalam_sql::{IdSource as _, LiveSelect, Subscription};

/// The path of the WebSocket endpoint.
const PATH: &str = "/v1/ws";

pub(super) const COLUMNS: &[(&str, DataType)] = &[
    ("status", DataType::Text),
    ("ws_url", DataType::Text),
    ("subscription", DataType::Json),
    ("message", DataType::Text),
];

/// Validates a subscription and returns the message that starts it.
pub(crate) async fn subscribe(
    env: &StatementEnv<'_>,
    select: &LiveSelect,
) -> Result<StatementResult, Error> {
    let mut params = env.params.to_vec();
    if let Some(rounded) = env.meta.rounded {
        rounded.replace_with_strings(&mut params);
    }
    let sql = match row_by_row_sql(env, select, &params) {
        Err(Error::Sql(kalam_sql::Error::NotRowByRow(_)) | Error::IsView { .. }) => {
            derived::checked_sql(env, &select.query).await?
        }
        sql => sql?,
    };
    let request = SubscriptionRequest {
        id: SubscriptionId::new(env.state.ids.ulid(env.now)),
        sql,
        params: (!params.is_empty()).then_some(params),
        options: Some(select.options),
    };
    let request = serde_json::to_string(&request).map_err(Error::library)?;
    let origin = env
        .meta
        .ws_origin
        .map_or(String::new(), |origin| origin.to_string());
    let fields = result::fields(COLUMNS);
    let row = vec![
        Value::Text("ready".to_owned()),
        Value::Text(format!("{origin}{PATH}")),
        Value::Json(request),
        Value::Text("send `subscription` in a subscribe message over the WebSocket".to_owned()),
    ];
    Ok(result::rows(&env.caller.user, fields, &[row]))
}

/// Validates a subscription that is evaluated row by row, and returns its SELECT with a qualified table name.
fn row_by_row_sql(
    env: &StatementEnv<'_>,
    select: &LiveSelect,
    params: &[serde_json::Value],
) -> Result<String, Error> {
    let subscription = select.clone().row_by_row()?;
    let table = subscribed_table(env, &subscription)?;
    check_limit(&subscription.bind(&table.def, params, &env.caller.user)?)?;
    Ok(subscription.to_select(env.namespace.as_str()))
}

fn subscribed_table(
    env: &StatementEnv<'_>,
    subscription: &Subscription,
) -> Result<Arc<Table>, Error> {
    let catalog = env.state.engine.catalog();
    let reference = &subscription.table;
    let id = table_lookup::table_id(&env.namespace, reference);
    if let Some(id) = &id {
        if let Some(view) = catalog.view(id)
            && visibility::sees_view(&catalog, env.caller, view)
        {
            return Err(Error::IsView {
                name: id.to_string(),
            });
        }
        let is_system = id.namespace.as_str() == system::SYSTEM;
        if is_system
            && env.caller.role.is_admin()
            && let Some(table) = env.state.engine.live().system_table(&id.name)
        {
            return Ok(table);
        }
        if system::sees(env.caller, id.namespace.as_str(), &id.name) {
            return Err(Error::unsupported(format!("a subscription to `{id}`")));
        }
    }
    table_lookup::visible_table(&catalog, env.caller, &env.namespace, reference)
}

/// Closes a subscription. Users may close their own subscriptions, and administrators any. A subscription that the
/// caller cannot see in `system.live` is reported as not found.
pub(crate) async fn kill(env: &StatementEnv<'_>, id: &str) -> Result<StatementResult, Error> {
    let not_found = || Error::LiveQueryNotFound { id: id.to_owned() };
    let (local_id, owner) = system::live::visible(&env.state.engine, env.caller)?
        .into_iter()
        .find(|info| public_id(&env.state.engine, &info.live_id) == id)
        .map(|info| (info.live_id, info.user_id))
        .ok_or_else(not_found)?;
    let is_own = owner == env.caller.user;
    if !is_own && !env.caller.may(Action::Administer) {
        return Err(Error::permission_denied("kill live queries of other users"));
    }
    if !is_own {
        env.audit("KILL_LIVE_QUERY", owner.as_str(), "success")
            .await?;
    }
    if !env.state.engine.live().kill(&local_id) {
        return Err(not_found());
    }
    Ok(env.message(format!("Live query killed: {id}")))
}

/// Closes a socket that the caller can see in `system.sessions`. Its client may reconnect.
pub(crate) async fn kill_session(
    env: &StatementEnv<'_>,
    id: &str,
) -> Result<StatementResult, Error> {
    let engine = &env.state.engine;
    let session = system::sessions::visible(engine, env.caller)
        .find(|session| public_id(engine, &session.session_id) == id)
        .ok_or_else(|| kalam_engine::Error::NotFound {
            kind: "session",
            name: id.to_owned(),
        })?;
    if let Some(owner) = session.user_id.filter(|owner| *owner != env.caller.user) {
        env.audit("KILL_SESSION", owner.as_str(), "success").await?;
    }
    engine.live().kill_session(&session.session_id);
    Ok(env.message(format!("Session killed: {id}")))
}
