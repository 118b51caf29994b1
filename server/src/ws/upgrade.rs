//! The `GET /v1/ws` handshake: checks the origin and credentials, and reads the options.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Query, Request, State};
use axum::http::header::{SEC_WEBSOCKET_VERSION, UPGRADE};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::response::Response;
use kalam_link_core::ErrorCode;
use kalam_link_core::message::RowOptions;
use kalam_serving::auth::ConnectionAuth;
use kalam_serving::auth::credentials::{Authorization, authorization};
use kalam_serving::response::RequestError;
use tungstenite::handshake::server::create_response_with_body;

use super::SocketContext;
use super::socket::relay::Handshake;
use crate::http::cors::check_browser_origin;
use crate::http::openapi;
use crate::http::serve::{Peer, UpgradeSlot};

/// An accepted handshake, waiting for its connection to be upgraded.
pub(crate) struct PendingSocket {
    pub(super) sockets: Arc<SocketContext>,
    pub(super) peer: SocketAddr,
    /// The authentication from a Bearer token on the upgrade request.
    pub(super) auth: Option<ConnectionAuth>,
    pub(super) row_options: RowOptions,
    /// The handshake for another node, if this node may have to relay the socket.
    pub(super) handshake: Option<Box<Handshake>>,
}

/// Opens a WebSocket.
///
/// See docs/api/websocket.md for the messages and close codes. A token in `Authorization` authenticates the socket
/// immediately. Otherwise, the first message must be `authenticate`. Browsers must connect from an allowed origin.
#[utoipa::path(get, path = "/v1/ws", tag = "live", security((), ("bearer" = [])),
    params(
        ("bytes" = Option<String>, Query, description = "BYTES values as `array` or `base64`"),
        ("deltas" = Option<bool>, Query, description = "whether updates may arrive as `delta` messages"),
    ),
    responses(
        (status = 101, description = "the connection was upgraded to a WebSocket"),
        (status = "4XX", body = openapi::SqlResponse),
        (status = "5XX", body = openapi::SqlResponse),
    ),
)]
pub(crate) async fn open(
    State(sockets): State<Arc<SocketContext>>,
    peer: Option<Extension<Peer>>,
    upgrade_slot: Option<Extension<UpgradeSlot>>,
    mut request: Request,
) -> Response {
    let response = match create_response_with_body(&request, Body::empty) {
        Ok(response) => response,
        Err(error) => return no_upgrade(&error.to_string()),
    };
    let (Some(Extension(Peer(peer))), Some(Extension(upgrade_slot))) = (peer, upgrade_slot) else {
        return no_upgrade("this connection cannot be upgraded");
    };
    let on_upgrade = hyper::upgrade::on(&mut request);
    let (parts, _) = request.into_parts();
    match admit(&sockets, &parts.headers, &parts.uri).await {
        Ok((auth, row_options)) => {
            let peer = canonical(peer);
            let handshake = sockets
                .auth
                .is_clustered()
                .then(|| Handshake::new(peer, &parts.headers, row_options));
            let pending = PendingSocket {
                handshake,
                sockets,
                peer,
                auth,
                row_options,
            };
            upgrade_slot.put(on_upgrade, pending);
            response
        }
        Err(failure) => failure.into_sql_response(0.0),
    }
}

fn no_upgrade(reason: &str) -> Response {
    let message = format!("not a WebSocket upgrade: {reason}");
    let mut response = RequestError::new(ErrorCode::InvalidInput, message).into_sql_response(0.0);
    *response.status_mut() = StatusCode::UPGRADE_REQUIRED;
    let headers = response.headers_mut();
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
    response
}

/// Converts an IPv4-mapped IPv6 address, as a dual-stack listener reports it, to IPv4.
fn canonical(peer: SocketAddr) -> SocketAddr {
    SocketAddr::new(peer.ip().to_canonical(), peer.port())
}

/// Validates the upgrade request. The origin is checked first, so that a disallowed origin learns nothing about a
/// token's validity.
async fn admit(
    sockets: &SocketContext,
    headers: &HeaderMap,
    uri: &Uri,
) -> Result<(Option<ConnectionAuth>, RowOptions), RequestError> {
    check_browser_origin(headers, &sockets.origins, sockets.exposure, sockets.scheme)?;
    let Query(row_options) = Query::<RowOptions>::try_from_uri(uri)
        .map_err(|error| RequestError::new(ErrorCode::InvalidInput, error.body_text()))?;
    let connection_auth = match authorization(headers) {
        Some(Authorization::Bearer(token)) => Some(sockets.auth.connect_with_bearer(token).await?),
        Some(Authorization::Malformed) => {
            return Err(RequestError::new(
                ErrorCode::InvalidCredentials,
                "the Authorization header is not `Bearer <token>`",
            ));
        }
        // Basic credentials are ignored, because a browser adds them automatically for an authenticating proxy.
        Some(Authorization::Basic { .. }) | None => None,
    };
    Ok((connection_auth, row_options))
}
