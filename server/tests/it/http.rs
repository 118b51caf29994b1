//! HTTP API tests: every route, the exact format of its responses, and the requests that it rejects.

mod arrow_input;
mod bulk_inserts;
pub mod describe;
mod disconnect;
mod disk_failures;
mod graceful_shutdown;
mod idempotency;
mod limits;
mod malformed_http;
mod middleware;
mod parameter_batches;
mod query_shares;
mod request_memory;
mod response_envelope;
mod routes;
mod slow_query_log;
mod spilling;
mod streamed_results;
pub(crate) mod tls;
mod write_batches;

use serde_json::Value;

use crate::harness::{TestNode, poll_pause};

/// Returns the sorted keys of a JSON object.
fn keys(object: &Value) -> Vec<&str> {
    let mut keys: Vec<&str> = object
        .as_object()
        .unwrap()
        .keys()
        .map(String::as_str)
        .collect();
    keys.sort_unstable();
    keys
}

/// Returns the value of a metric, given its name with labels.
async fn metric(node: &TestNode, name: &str) -> f64 {
    let response = node.metrics().await;
    let value = response
        .text()
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
    value.unwrap_or_else(|| panic!("no {name}: {}", response.text()))
}

/// Waits until a metric satisfies a condition.
async fn wait_for_metric(node: &TestNode, name: &str, condition: impl Fn(f64) -> bool) {
    while !condition(metric(node, name).await) {
        poll_pause().await;
    }
}
