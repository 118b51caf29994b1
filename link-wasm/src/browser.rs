//! A client for Rust code that runs in a browser page or worker, such as a Leptos, Yew or Dioxus app.
//!
//! Queries use `fetch`. Live queries share one WebSocket, which a background task drives.

mod http;
mod socket;
mod task;
mod transport;

use std::cell::Cell;
use std::rc::Rc;

use futures::channel::mpsc::{UnboundedSender, unbounded};
use kalam_link_core::SubscriptionId;
use kalam_link_core::http::{ReplyError, SqlRequest, websocket_url};
use kalam_link_core::message::Params;
use kalam_link_core::session::{Delivery, SessionError, Subscribe, SubscriptionError};
use serde::Serialize as _;
use serde_wasm_bindgen::Serializer;
use wasm_bindgen::{JsError, JsValue};

pub use http::Auth;
pub use kalam_link_core::http::SqlResponse;
pub use kalam_link_core::live_rows::{LiveRows, LiveStatus};
pub use serde_json::{Value as Json, json};

use http::Http;
use task::{Message, Task};

/// An error from a query or a live query.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The request failed without a response. It may have been executed.
    #[error("could not reach the server: {0}")]
    Unreachable(String),
    /// The [`Auth::Token`] callback returned an error.
    #[error("cannot get a token: {0}")]
    NoToken(String),
    /// The server responded with an error.
    #[error(transparent)]
    Reply(#[from] ReplyError),
    /// The WebSocket has stopped reconnecting.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// The live query failed.
    #[error(transparent)]
    Subscription(#[from] SubscriptionError),
}

/// A connection to KalamDB. Clones share one WebSocket, which closes when all clones and their live queries have been
/// dropped.
#[derive(Clone)]
pub struct Client(Rc<Shared>);

/// The state that all clones of a client share.
struct Shared {
    http: Rc<Http>,
    task: UnboundedSender<Message>,
    subscriptions: Cell<u64>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.task.close_channel();
    }
}

impl Client {
    /// Creates a client for the server at `url`, such as `https://host:8080`. It connects on first use.
    #[must_use]
    pub fn new(url: &str, auth: Auth) -> Self {
        Self::with_failover(url, &[], auth)
    }

    /// Creates a client that starts at `url`, and fails over to the `others`, which are nodes of the same cluster.
    #[must_use]
    pub fn with_failover(url: &str, others: &[&str], auth: Auth) -> Self {
        let urls = Vec::from_iter([url].iter().chain(others).map(|&url| url.to_owned()));
        let sockets = Vec::from_iter(urls.iter().map(|url| websocket_url(url)));
        let (http, (task, messages)) = (Rc::new(Http::new(urls, auth)), unbounded());
        wasm_bindgen_futures::spawn_local(
            Task::new(sockets, Rc::clone(&http), task.clone()).run(messages),
        );
        Self(Rc::new(Shared {
            http,
            task,
            subscriptions: Cell::new(0),
        }))
    }

    /// Runs one or more statements over HTTP. `params` are the values of `$1`, `$2`, …
    ///
    /// # Errors
    ///
    /// Fails with the error of the first statement that fails. Later statements are not executed.
    pub async fn query(&self, sql: &str, params: &[Json]) -> Result<SqlResponse, Error> {
        self.0.http.query(sql, params).await
    }

    /// Calls a function or procedure. [`SqlRequest::call`] describes the parameters.
    ///
    /// # Errors
    ///
    /// Fails if the routine raises an error, which undoes its writes.
    pub async fn call(&self, routine: &str, arguments: Json) -> Result<SqlResponse, Error> {
        let SqlRequest { sql, params, .. } = SqlRequest::call(routine, arguments);
        self.query(&sql, &params.unwrap_or_default()).await
    }

    /// Like [`query`](Self::query), for code that exchanges values with JavaScript. `params` is an array, and the result has
    /// the form of the HTTP response.
    ///
    /// # Errors
    ///
    /// Fails with a JavaScript `Error` if a statement fails, or if `params` cannot be represented as JSON.
    pub async fn query_js(&self, sql: &str, params: JsValue) -> Result<JsValue, JsValue> {
        let params: Vec<Json> = serde_wasm_bindgen::from_value(params)?;
        let response = self.query(sql, &params).await.map_err(JsError::from)?;
        Ok(response.serialize(&Serializer::json_compatible())?)
    }

    /// Starts a live query. `listener` is called with the complete rows after each commit and each status change, or
    /// with an error if the query or the connection fails.
    pub fn live(
        &self,
        sql: &str,
        params: &[Json],
        listener: impl FnMut(Result<&LiveRows, Error>) + 'static,
    ) -> Live {
        let number = self.0.subscriptions.replace(self.0.subscriptions.get() + 1);
        let request = Subscribe {
            params: Params::some(params),
            delivery: Delivery::Rows,
            ..Subscribe::new(format!("s{number}"), sql)
        };
        let live = Live {
            client: self.clone(),
            id: request.id.clone(),
        };
        Message::Subscribe(request, Box::new(listener)).post(&self.0.task);
        live
    }
}

/// Converts the rows of a live query to a JavaScript array of objects.
///
/// # Errors
///
/// Fails if a number is too large for JavaScript, such as a timestamp after the year 2255.
pub fn rows_to_js(rows: &LiveRows) -> Result<JsValue, JsValue> {
    let rows = Vec::from_iter(rows.rows().map(|(_, row)| row.cells()));
    Ok(rows.serialize(&Serializer::json_compatible())?)
}

/// The handle of a live query. Dropping it unsubscribes.
#[must_use = "a live query ends when it is dropped"]
pub struct Live {
    client: Client,
    id: SubscriptionId,
}

impl Drop for Live {
    fn drop(&mut self) {
        Message::Unsubscribe(self.id.clone()).post(&self.client.0.task);
    }
}
