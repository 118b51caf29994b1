//! The liveness, readiness and version routes.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use kalam_engine::Engine;
use kalam_link_core::http::HealthResponse;
use kalam_model::member::Member;
use kalam_store::cluster_records::MEMBERS;
use serde_json::json as object;

use super::error::json;
use super::openapi;
use crate::cluster_contact::READY_AGE_MAX;
use crate::shutdown::Lifecycle;

/// The state of the health routes.
#[derive(Clone)]
pub(crate) struct HealthState {
    pub engine: Arc<Engine>,
    pub lifecycle: Lifecycle,
}

/// Liveness probe: succeeds while the process is responsive.
#[utoipa::path(get, path = "/livez", tag = "health", responses((status = 200, description = "alive")))]
pub(crate) async fn livez() -> Response {
    json(StatusCode::OK, &object!({"status": "ok"}))
}

/// Readiness probe: succeeds while the server accepts reads and writes.
#[utoipa::path(get, path = "/readyz", tag = "health", responses(
    (status = 200, description = "ready"),
    (status = 503, description = "shutting down, the storage does not accept writes, or the node is not in contact with a majority of its cluster"),
))]
pub(crate) async fn readyz(State(state): State<HealthState>) -> Response {
    let status = if state.lifecycle.is_stopping() {
        "stopping"
    } else if state.engine.is_accepting_writes() {
        cluster_status(&state.engine)
    } else {
        "storage_unavailable"
    };
    let code = if status == "ok" {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    json(code, &object!({"status": status}))
}

/// Returns `ok` for a single node, and for a member that has recently caught up with its cluster.
fn cluster_status(engine: &Engine) -> &'static str {
    let Some(cluster) = engine.cluster() else {
        return "ok";
    };
    match MEMBERS.get(&engine.snapshot(), &cluster.member()) {
        Err(_) => "storage_unavailable",
        Ok(member) if !member.as_ref().is_some_and(Member::is_joined) => "left_cluster",
        Ok(_) if !cluster.is_caught_up(READY_AGE_MAX) => "cluster_unavailable",
        Ok(_) => "ok",
    }
}

/// Returns the server's version and status.
#[utoipa::path(get, path = "/health", tag = "health", responses((status = 200, body = openapi::HealthResponse)))]
pub(crate) async fn health() -> Response {
    describe()
}

/// Alias of `/health`.
#[utoipa::path(get, path = "/v1/api/healthcheck", tag = "health", responses(
    (status = 200, body = openapi::HealthResponse),
))]
pub(crate) async fn healthcheck() -> Response {
    describe()
}

fn describe() -> Response {
    let body = HealthResponse {
        status: "healthy".to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        api_version: "v1".to_owned(),
        build_date: env!("KALAMDB_BUILD_DATE").to_owned(),
    };
    json(StatusCode::OK, &body)
}
