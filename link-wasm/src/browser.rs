//! A client for programs in Rust that run in a page or a worker: Leptos, Yew, Dioxus. Queries go by `fetch`, live rows over one
//! socket that a task drives.

mod http;
mod socket;
mod task;

use std::cell::Cell;
use std::rc::Rc;

use futures::channel::mpsc::{UnboundedSender, unbounded};
use kalam_link_core::SubscriptionId;
use kalam_link_core::http::{ReplyError, websocket_url};
use kalam_link_core::message::Params;
use kalam_link_core::session::{Delivery, SessionError, Subscribe, SubscriptionError};

pub use http::Auth;
pub use kalam_link_core::http::SqlResponse;
pub use kalam_link_core::live_rows::{LiveRows, LiveStatus};
pub use serde_json::{Value as Json, json};

use http::Http;
use task::{Message, Task};

/// Why a call failed, or a live query ended.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The request may have been executed.
    #[error("could not reach the server: {0}")]
    Unreachable(String),
    #[error("there is no token: {0}")]
    NoToken(String),
    #[error(transparent)]
    Reply(#[from] ReplyError),
    #[error(transparent)]
    Session(#[from] SessionError),
    #[error(transparent)]
    Subscription(#[from] SubscriptionError),
}

/// Clones share one socket, which ends with the last of them and of their live queries.
#[derive(Clone)]
pub struct Client(Rc<Shared>);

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
    /// `url` is that of the server: `https://host:8080`. Nothing is sent before the first call.
    #[must_use]
    pub fn new(url: &str, auth: Auth) -> Self {
        let (http, (task, messages)) = (Rc::new(Http::new(url, auth)), unbounded());
        wasm_bindgen_futures::spawn_local(
            Task::new(websocket_url(url), Rc::clone(&http), task.clone()).run(messages),
        );
        Self(Rc::new(Shared {
            http,
            task,
            subscriptions: Cell::new(0),
        }))
    }

    /// Runs one or several statements.
    ///
    /// # Errors
    ///
    /// The first one that fails ends the request.
    pub async fn query(&self, sql: &str, params: &[Json]) -> Result<SqlResponse, Error> {
        self.0.http.query(sql, params).await
    }

    /// Calls `listener` with the rows after each commit and each change of their status, or with why nothing comes.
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
        Message::Begin(request, Box::new(listener)).post(&self.0.task);
        live
    }
}

/// A live query.
#[must_use = "a live query ends when it is dropped"]
pub struct Live {
    client: Client,
    id: SubscriptionId,
}

impl Drop for Live {
    fn drop(&mut self) {
        Message::End(self.id.clone()).post(&self.client.0.task);
    }
}
