//! The `GET /v1/ws` handshake: checks the origin and credentials, and negotiates the protocol.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Query, Request, State};
use axum::http::header::{SEC_WEBSOCKET_VERSION, UPGRADE};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::response::Response;
use kalam_link_core::message::{Feature, Protocol};
use kalam_link_core::{BytesEncoding, ErrorCode};
use kalam_serving::auth::ConnectionAuth;
use kalam_serving::auth::credentials::{Authorization, authorization};
use kalam_serving::response::RequestError;
use serde::Deserialize;
use serde::de::IntoDeserializer as _;
use serde::de::value::Error as ValueError;
use tungstenite::handshake::server::create_response_with_body;

use super::SocketContext;
use super::row_encoding::RowEncoding;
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
    /// The protocol that the query string requests.
    pub(super) protocol: Option<Protocol>,
    pub(super) encoding: RowEncoding,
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
        ("sync" = Option<bool>, Query, description = "whether the client may send `sync` messages"),
        ("progress" = Option<bool>, Query, description = "whether the server sends `progress` messages"),
        ("features" = Option<String>, Query, description = "a comma-separated list of `resync`, `auth_expiring`, `pong`, `seq`, `commits`"),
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
        Ok((auth, protocol, encoding)) => {
            let peer = canonical(peer);
            let handshake = sockets
                .auth
                .is_clustered()
                .then(|| Handshake::new(peer, &parts.headers, protocol.clone(), encoding));
            let pending = PendingSocket {
                handshake,
                sockets,
                peer,
                auth,
                protocol,
                encoding,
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
) -> Result<(Option<ConnectionAuth>, Option<Protocol>, RowEncoding), RequestError> {
    check_browser_origin(headers, &sockets.origins, sockets.exposure, sockets.scheme)?;
    let protocol = protocol(uri)?;
    let UpgradeParams {
        bytes,
        deltas,
        sync,
        progress,
        ..
    } = query_string(uri)?;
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
    Ok((
        connection_auth,
        protocol,
        RowEncoding {
            bytes,
            deltas,
            sync,
            progress,
        },
    ))
}

/// The parameters of the query string.
#[derive(Default, Deserialize)]
struct UpgradeParams {
    features: Option<String>,
    bytes: Option<BytesEncoding>,
    deltas: Option<bool>,
    sync: Option<bool>,
    progress: Option<bool>,
}

fn query_string(uri: &Uri) -> Result<UpgradeParams, RequestError> {
    let Query(params) = Query::<UpgradeParams>::try_from_uri(uri)
        .map_err(|error| RequestError::new(ErrorCode::InvalidInput, error.body_text()))?;
    Ok(params)
}

/// Returns the protocol that the query string requests, if any.
fn protocol(uri: &Uri) -> Result<Option<Protocol>, RequestError> {
    let params = query_string(uri)?;
    Ok(params.features.map(|list| Protocol {
        features: features(&list),
    }))
}

/// Parses the feature list. Unknown features are ignored, because a newer client may send them.
fn features(list: &str) -> Vec<Feature> {
    list.split(',')
        .map(str::trim)
        .filter_map(|name| {
            let deserializer: serde::de::value::StrDeserializer<'_, ValueError> =
                name.into_deserializer();
            Feature::deserialize(deserializer).ok()
        })
        .filter(|feature| *feature != Feature::Unknown)
        .collect()
}
