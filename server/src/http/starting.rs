//! Responds to HTTP requests while a cluster member is starting, which can take until other nodes are up.

use std::convert::Infallible;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kalam_link_core::ErrorCode;
use serde_json::json as object;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::error::{RequestError, json};

/// The time limit for a connection, which carries a single request.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(5);

/// The maximum number of concurrent connections. Further connections wait until one closes.
const CONNECTIONS_MAX: usize = 256;

/// The pause after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Runs `starting`, and meanwhile responds to every request with 503 and the reason that `waiting_for` returns.
pub(crate) async fn reject_requests_during<T>(
    listener: &TcpListener,
    waiting_for: impl Fn() -> String,
    starting: impl Future<Output = T>,
) -> T {
    let mut connections = JoinSet::new();
    let rejecting = async {
        loop {
            while connections.try_join_next().is_some() {}
            if connections.len() >= CONNECTIONS_MAX {
                connections.join_next().await;
            }
            let Ok((socket, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let reason = waiting_for();
            let service = service_fn(move |request| {
                std::future::ready(Ok::<_, Infallible>(respond(request.uri().path(), &reason)))
            });
            let serving = http1::Builder::new()
                .keep_alive(false)
                .serve_connection(TokioIo::new(socket), service);
            connections.spawn(tokio::time::timeout(CONNECTION_TIME_MAX, serving));
        }
    };
    let output = tokio::select! {
        output = starting => output,
        output = rejecting => output,
    };
    // The connections end by themselves, and aborting them would lose their responses.
    connections.detach_all();
    output
}

fn respond(path: &str, reason: &str) -> Response {
    match path {
        "/livez" => json(StatusCode::OK, &object!({"status": "ok"})),
        "/readyz" => json(
            StatusCode::SERVICE_UNAVAILABLE,
            &object!({"status": "starting", "reason": reason}),
        ),
        // The request was not run, which this code tells clients.
        _ => RequestError::new(
            ErrorCode::LeaderNotAvailable,
            format!("unknown leader: the node is starting: {reason}"),
        )
        .into_response_for(path),
    }
}
