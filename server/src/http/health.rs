//! The liveness, readiness and version routes.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use chrono::{DateTime, Utc};
use kalam_engine::Engine;
use kalam_link_core::http::HealthResponse;
use kalam_model::member::Member;
use kalam_serving::response::json;
use kalam_serving::shutdown::Lifecycle;
use kalam_store::cluster_records::MEMBERS;
use serde_json::json as object;

use super::openapi;
use crate::cluster_contact::READY_AGE_MAX;

const BUILD_TIME: DateTime<Utc> = match i64::from_str_radix(env!("KALAM_BUILD_TIME"), 10) {
    Ok(seconds) => DateTime::from_timestamp(seconds, 0).expect("the build time is out of range"),
    Err(_) => panic!("the build time is not a Unix timestamp"),
};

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

/// Readiness probe: succeeds while the server should receive requests. A full disk does not fail it, because the
/// server still serves reads, and the deletes that free space. Neither does a lost user group, which no other node can serve.
#[utoipa::path(get, path = "/readyz", tag = "health", responses(
    (status = 200, description = "ready; the status is `disk_full` while writes are rejected for lack of disk space, and `group_unavailable` while a user group has no majority"),
    (status = 503, description = "shutting down, the storage has failed, or the node is not in contact with a majority of its cluster"),
))]
pub(crate) async fn readyz(State(state): State<HealthState>) -> Response {
    let status = if state.lifecycle.is_stopping() {
        "stopping"
    } else if state.engine.is_accepting_writes() || state.engine.is_out_of_space() {
        cluster_status(&state.engine)
    } else {
        "storage_unavailable"
    };
    let (code, status) = match status {
        "ok" if !state.engine.lost_groups().is_empty() => (StatusCode::OK, "group_unavailable"),
        "ok" if state.engine.is_disk_full() => (StatusCode::OK, "disk_full"),
        "ok" => (StatusCode::OK, status),
        _ => (StatusCode::SERVICE_UNAVAILABLE, status),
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

/// Returns the server's version and status: `healthy`, or `degraded` while the storage rejects writes, a
/// background worker is failing or a user group has no majority.
#[utoipa::path(get, path = "/health", tag = "health", responses((status = 200, body = openapi::HealthResponse)))]
pub(crate) async fn health(State(state): State<HealthState>) -> Response {
    describe(&state.engine)
}

/// Alias of `/health`.
#[utoipa::path(get, path = "/v1/api/healthcheck", tag = "health", responses(
    (status = 200, body = openapi::HealthResponse),
))]
pub(crate) async fn healthcheck(State(state): State<HealthState>) -> Response {
    describe(&state.engine)
}

fn describe(engine: &Engine) -> Response {
    let is_healthy = engine.is_accepting_writes()
        && !engine.is_disk_full()
        && engine.lost_groups().is_empty()
        && !engine.store().workers().is_any_failing();
    let body = HealthResponse {
        status: if is_healthy { "healthy" } else { "degraded" }.to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        api_version: "v1".to_owned(),
        build_date: BUILD_TIME.date_naive().to_string(),
    };
    json(StatusCode::OK, &body)
}
