//! The first step of every request. Routing, the layers of the router and what they leave in a request are a good part
//! of what a row by its key costs: the statements of programs go to their route directly, everything else through the
//! router. Both ways have the same edge and the same handler.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use axum::Router;
use axum::body::HttpBody as _;
use axum::http::header::{EXPECT, ORIGIN};
use axum::http::{Method, Request};
use axum::response::Response;
use hyper::body::Incoming;
use tower::ServiceExt as _;

use super::client_ip::client;
use super::drain_body;
use super::middleware::Edge;
use super::serve::{Handover, Peer};
use super::sql::{self, SqlState};
use crate::config::Proxies;

/// Answers what connections ask.
pub(crate) struct Front {
    pub(super) router: Router,
    pub(super) sql: SqlState,
    pub(super) edge: Arc<Edge>,
    pub(super) proxies: Proxies,
}

impl Front {
    /// `handover` is where a request leaves the socket that its connection becomes.
    pub(crate) async fn answer(
        &self,
        mut request: Request<Incoming>,
        Peer(peer): Peer,
        handover: &Handover,
    ) -> Result<Response, Infallible> {
        let peer = Peer(client(peer, request.headers(), &self.proxies));
        if is_sql_of_a_program(&request) {
            // In memory of its own, so that a connection which waits for its next request keeps no room for it.
            return Ok(Box::pin(self.answer_sql(request, peer)).await);
        }
        request.extensions_mut().insert(peer);
        request.extensions_mut().insert(handover.clone());
        self.router.clone().oneshot(request).await
    }

    async fn answer_sql(&self, request: Request<Incoming>, peer: Peer) -> Response {
        let (parts, mut body) = request.into_parts();
        let passage = self.edge.enter(&parts.headers);
        let response = {
            let state = &self.sql;
            // Pinned here: it is too large to be handed on.
            let answering = pin!(sql::answer(state, &passage.id, peer, &parts, &mut body));
            self.edge.guard(sql::PATH, &passage.id, answering).await
        };
        if !body.is_end_stream() {
            drain_body::discard(&mut body, self.edge.bodies).await;
        }
        self.edge.leave(passage, sql::PATH, response)
    }
}

/// Pages of browsers name their origin, which the router checks, and a body that waits to be asked for is the router's
/// to ask.
fn is_sql_of_a_program(request: &Request<Incoming>) -> bool {
    request.uri().path() == sql::PATH
        && request.method() == Method::POST
        && !request.headers().contains_key(ORIGIN)
        && !request.headers().contains_key(EXPECT)
}
