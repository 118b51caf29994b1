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
use kalam_sql::{IdSource as _, Subscription};

use crate::error::Error;
use crate::names::{table_lookup, visibility};
use crate::output::result::{self, Answer};
use crate::request::statement_env::Call;
use crate::system;

/// The path of the WebSocket endpoint.
const PATH: &str = "/v1/ws";

/// Validates a subscription and returns the message that starts it.
pub(crate) fn subscribe(call: &Call<'_>, subscription: &Subscription) -> Result<Answer, Error> {
    let table = subscribed_table(call, subscription)?;
    let mut params = call.params.to_vec();
    if let Some(rounded) = call.meta.rounded {
        rounded.write_out(&mut params);
    }
    let query = subscription.bind(&table.def, &params, &call.caller.user)?;
    check_limit(&query)?;
    let request = SubscriptionRequest {
        id: SubscriptionId::new(call.inner.ids.ulid(call.now)),
        sql: subscription.to_select(call.namespace.as_str()),
        params: (!params.is_empty()).then_some(params),
        options: Some(subscription.options),
    };
    let request = serde_json::to_string(&request).map_err(Error::foreign)?;
    let origin = call
        .meta
        .ws_origin
        .map_or(String::new(), |origin| origin.to_string());
    let fields = result::fields(&[
        ("status", DataType::Text),
        ("ws_url", DataType::Text),
        ("subscription", DataType::Json),
        ("message", DataType::Text),
    ]);
    let row = vec![
        Value::Text("ready".to_owned()),
        Value::Text(format!("{origin}{PATH}")),
        Value::Json(request),
        Value::Text("send `subscription` in a subscribe message over the WebSocket".to_owned()),
    ];
    Ok(result::rows(&call.caller.user, fields, &[row]))
}

fn subscribed_table(call: &Call<'_>, subscription: &Subscription) -> Result<Arc<Table>, Error> {
    let catalog = call.inner.engine.catalog();
    let reference = &subscription.table;
    let id = table_lookup::table_id(&call.namespace, reference);
    if let Some(id) = &id {
        if let Some(view) = catalog.view(id)
            && visibility::sees_view(&catalog, call.caller, view)
        {
            return Err(Error::IsView {
                name: id.to_string(),
            });
        }
        let is_system = id.namespace.as_str() == system::SYSTEM;
        if is_system
            && call.caller.role.is_admin()
            && let Some(table) = call.inner.engine.live().served_table(&id.name)
        {
            return Ok(table);
        }
        if system::sees(call.caller, id.namespace.as_str(), &id.name) {
            return Err(Error::unsupported(format!("a subscription to `{id}`")));
        }
    }
    table_lookup::visible_table(&catalog, call.caller, &call.namespace, reference)
}

/// Closes a subscription. Users may close their own subscriptions, and administrators any. A subscription that the
/// caller cannot see in `system.live` is reported as not found.
pub(crate) async fn kill(call: &Call<'_>, id: &str) -> Result<Answer, Error> {
    let not_found = || Error::LiveQueryNotFound { id: id.to_owned() };
    let owner = system::live::visible(&call.inner.engine, call.caller)?
        .into_iter()
        .find(|info| info.live_id == id)
        .map(|info| info.user_id)
        .ok_or_else(not_found)?;
    let is_own = owner == call.caller.user;
    if !is_own && !call.caller.may(Action::Administer) {
        return Err(Error::PermissionDenied {
            action: "kill live queries of other users".to_owned(),
        });
    }
    if !call.inner.engine.live().kill(id) {
        return Err(not_found());
    }
    if !is_own {
        call.audit("KILL_LIVE_QUERY", owner.as_str(), "success")
            .await?;
    }
    Ok(call.message(format!("Live query killed: {id}")))
}

/// Closes a socket that the caller can see in `system.sessions`. Its client may reconnect.
pub(crate) async fn kill_session(call: &Call<'_>, id: &str) -> Result<Answer, Error> {
    let engine = &call.inner.engine;
    let session = system::sessions::visible(engine, call.caller)
        .find(|session| session.session_id == id)
        .ok_or_else(|| kalam_engine::Error::NotFound {
            kind: "session",
            name: id.to_owned(),
        })?;
    if let Some(owner) = session.user_id.filter(|owner| *owner != call.caller.user) {
        call.audit("KILL_SESSION", owner.as_str(), "success")
            .await?;
    }
    engine.live().kill_session(id);
    Ok(call.message(format!("Session killed: {id}")))
}
