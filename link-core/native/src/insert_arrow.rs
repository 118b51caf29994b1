//! Bulk inserts of Arrow IPC streams.

use std::sync::Arc;

use bytes::Bytes;
use kalam_link_core::http::failover::Repeat;
use kalam_link_core::http::{Method, SqlResponse};

use crate::auth::{Token, Tokens};
use crate::error::Error;
use crate::http::{Http, request, send_with_token, url};
use crate::resend::send_write;

/// A bulk insert, from [`Client::insert_arrow`](crate::Client::insert_arrow).
#[derive(Clone, Debug)]
#[must_use = "nothing is inserted until `send` is called"]
pub struct ArrowInsert {
    pub(crate) http: Arc<Http>,
    pub(crate) tokens: Arc<Tokens>,
    pub(crate) namespace: String,
    pub(crate) table: String,
    pub(crate) user: Option<String>,
    pub(crate) request_id: Option<String>,
}

impl ArrowInsert {
    /// Impersonates `user`, as `EXECUTE AS USER` does.
    pub fn on_behalf_of(mut self, user: impl Into<String>) -> Self {
        self.user = Some(user.into());
        self
    }

    /// Sets an idempotency key. A client with several URLs generates one by default.
    pub fn request_id(mut self, id: impl Into<String>) -> Self {
        self.request_id = Some(id.into());
        self
    }

    /// Inserts the rows of an Arrow IPC stream atomically, and returns the response of their INSERT.
    pub async fn send(self, stream: impl Into<Bytes>) -> Result<SqlResponse, Error> {
        let (transport, stream) = (&self.http.transport, stream.into());
        let has_failover = transport.addresses.len() > 1;
        let request_id =
            (self.request_id).or_else(|| has_failover.then(|| self.http.new_request_id()));
        let repeat = request_id.as_ref().map_or(Repeat::Unsafe, |_| Repeat::Safe);
        let path = ["v1", "api", "tables", &self.namespace, &self.table, "rows"];
        let query = [
            ("request_id", request_id.as_deref()),
            ("user_id", self.user.as_deref()),
        ];
        let send_with = |token: Option<Token>| {
            transport.send_arrow(repeat, &stream, move |base: &str| {
                let query = query
                    .into_iter()
                    .filter_map(|(name, value)| Some((name, value?)));
                request(Method::Post, url(base, &path, query), token.as_ref())
            })
        };
        let send = || send_with_token(&self.tokens, &send_with);
        match repeat {
            Repeat::Safe => send_write(stream.len(), send).await?.result(),
            Repeat::Unsafe => send().await?.result(),
        }
    }
}
