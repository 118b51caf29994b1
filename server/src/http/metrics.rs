//! The `/metrics` route. It requires the configured token or an administrator's token. Loopback is no exception,
//! because a local proxy's request can look like a local one.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use kalam_engine::Engine;
use kalam_executor::Executor;
use kalam_link_core::ErrorCode;
use kalam_serving::auth::Auth;
use kalam_serving::auth::credentials::{Authorization, authorization};
use kalam_serving::metrics::{EngineMetrics, Metrics};
use kalam_serving::response::RequestError;
use kalam_serving::tls::Tls;
use subtle::ConstantTimeEq as _;

use super::serve::Peer;

/// The state of the metrics route.
#[derive(Clone)]
pub(crate) struct MetricsState {
    pub engine: Arc<Engine>,
    pub executor: Executor,
    pub auth: Arc<Auth>,
    pub metrics: Arc<Metrics>,
    pub engine_metrics: Arc<EngineMetrics>,
    pub token: Option<Arc<str>>,
    pub tls: Option<Arc<Tls>>,
}

/// Returns metrics in the Prometheus text format.
#[utoipa::path(get, path = "/metrics", tag = "health", security(("bearer" = [])), responses(
    (status = 200, description = "Prometheus text", content_type = "text/plain"),
    (status = 401, body = super::openapi::SqlResponse),
    (status = 403, body = super::openapi::SqlResponse),
))]
pub(crate) async fn show(
    State(state): State<MetricsState>,
    Extension(Peer(peer)): Extension<Peer>,
    headers: HeaderMap,
) -> Response {
    if let Err(failure) = check(&state, &headers, peer.ip()).await {
        return failure.into_sql_response(0.0);
    }
    state.metrics.measure_queries(&state.executor);
    let mut text = state.metrics.render(&state.engine);
    if let Some(tls) = &state.tls {
        tls.render_metrics(&mut text);
    }
    (
        [(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")],
        text + state.engine_metrics.render(&state.engine).await.as_str(),
    )
        .into_response()
}

async fn check(
    state: &MetricsState,
    headers: &HeaderMap,
    from: IpAddr,
) -> Result<(), RequestError> {
    let Some(Authorization::Bearer(given)) = authorization(headers) else {
        return Err(RequestError::new(
            ErrorCode::MissingAuthorization,
            "reading metrics requires a Bearer token",
        ));
    };
    let is_token = state
        .token
        .as_ref()
        .is_some_and(|token| bool::from(token.as_bytes().ct_eq(given.as_bytes())));
    if is_token
        || state
            .auth
            .diagnostic_caller(Some(Authorization::Bearer(given)), from)
            .await?
            .role
            .is_admin()
    {
        Ok(())
    } else {
        Err(RequestError::new(
            ErrorCode::PermissionDenied,
            "permission denied: only administrators can read metrics",
        ))
    }
}
