//! The entry point of every request, with a fast path for SQL.
//!
//! Routing, the router's layers and their request extensions are a significant part of the cost of a primary key
//! lookup. SQL requests from non-browser clients therefore call their handler directly, and everything else goes
//! through the router. Both paths use the same middleware and the same handler.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::body::HttpBody as _;
use axum::http::header::{EXPECT, ORIGIN};
use axum::http::{Method, Request};
use axum::response::Response;
use hyper::body::Incoming;
use kalam_serving::config::Proxies;
use tower::ServiceExt as _;

use super::client_ip::client_address;
use super::drain_body;
use super::exposure::is_local;
use super::middleware::Middleware;
use super::serve::{Peer, UpgradeSlot};
use super::sql::{self, SqlState};
use super::{sql_multipart, writes};
use crate::ws::SocketContext;

/// The service that sends each request to the SQL fast path or to the router.
pub(crate) struct Dispatcher {
    pub(super) routes: Routes,
    /// The routes for the external requests of a loopback listener. Most such listeners never need them.
    pub(super) external_routes: Option<LazyLock<Routes, Box<dyn FnOnce() -> Routes + Send>>>,
    pub(super) sockets: Arc<SocketContext>,
    pub(super) middleware: Arc<Middleware>,
    pub(super) proxies: Proxies,
}

/// The handlers for requests of one exposure.
pub(super) struct Routes {
    pub router: Router,
    pub sql: SqlState,
}

impl Dispatcher {
    /// Handles one request. A WebSocket upgrade leaves its pending socket in `upgrade_slot`.
    pub(crate) async fn dispatch(
        &self,
        mut request: Request<Incoming>,
        Peer(peer): Peer,
        upgrade_slot: &UpgradeSlot,
    ) -> Result<Response, Infallible> {
        let (routes, peer) = if is_local(peer.ip(), request.headers()) {
            (&self.routes, Peer(peer))
        } else {
            (
                self.external_routes.as_deref().unwrap_or(&self.routes),
                Peer(client_address(peer, request.headers(), &self.proxies)),
            )
        };
        if can_use_fast_path(&request) {
            // Boxed, so that an idle keep-alive connection does not reserve memory for this future.
            return Ok(Box::pin(self.handle_sql(&routes.sql, request, peer)).await);
        }
        request.extensions_mut().insert(peer);
        request.extensions_mut().insert(upgrade_slot.clone());
        routes.router.clone().oneshot(request).await
    }

    #[inline]
    async fn handle_sql(
        &self,
        state: &SqlState,
        request: Request<Incoming>,
        peer: Peer,
    ) -> Response {
        let (parts, mut body) = request.into_parts();
        let in_flight = self.middleware.start_request(&parts.headers);
        let id = &in_flight.id;
        // The handlers are pinned here, because their futures are too large to move cheaply.
        let (path, response) = if parts.uri.path() == sql::PATH {
            let handler = pin!(sql::handle(state, id, peer, &parts, &mut body));
            (
                sql::PATH,
                self.middleware.guard(sql::PATH, id, handler).await,
            )
        } else {
            let handler = pin!(writes::handle(state, id, peer, &parts, &mut body));
            (
                writes::PATH,
                self.middleware.guard(writes::PATH, id, handler).await,
            )
        };
        if !body.is_end_stream() {
            drain_body::discard(&mut body, self.middleware.body_limits).await;
        }
        self.middleware.finish_request(in_flight, path, response)
    }
}

/// Returns whether a request can skip the router. Requests with `Origin` need the router's CORS layer, and requests
/// with `Expect` need its handling of `100 Continue`.
fn can_use_fast_path(request: &Request<Incoming>) -> bool {
    matches!(request.uri().path(), sql::PATH | writes::PATH)
        && request.method() == Method::POST
        && !request.headers().contains_key(ORIGIN)
        && !request.headers().contains_key(EXPECT)
        && !sql_multipart::is_multipart(request.headers())
}
