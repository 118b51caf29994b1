//! Responds to HTTP requests while a cluster member is starting, which can take until other nodes are up.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kalam_link_core::ErrorCode;
use kalam_serving::client_stream::{ClientStream, Listener};
use kalam_serving::response::{RequestError, json};
use kalam_serving::tls::Tls;
use serde_json::json as object;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// The time limit for a connection, which carries a single request.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(5);

/// The maximum number of concurrent connections. Further connections wait until one closes.
const CONNECTIONS_MAX: usize = 256;

/// The pause after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Runs `starting`, and meanwhile responds to every request with 503 and the reason that `waiting_for` returns.
pub(crate) async fn reject_requests_during<T>(
    listener: &Listener,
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
            let Ok((socket, _)) = listener.tcp.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let serving = serve(socket, listener.tls.clone(), waiting_for());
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

/// Responds to one request. A failure concerns only this client, which will try again.
async fn serve(socket: TcpStream, tls: Option<Arc<Tls>>, reason: String) {
    let Ok((stream, routes)) = ClientStream::open(socket, tls.as_deref()).await else {
        return;
    };
    let service = service_fn(move |request: Request<Incoming>| {
        let path = request.uri().path();
        let response = routes
            .reject(path)
            .unwrap_or_else(|| respond(path, &reason));
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let serving = http1::Builder::new()
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    let _ = serving.await;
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
