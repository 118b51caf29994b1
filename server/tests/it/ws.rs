//! WebSocket tests: framing, the protocol, misbehaving clients and isolation between users.

mod account_totals;
mod arrays;
mod chaos;
pub mod client_rows;
pub mod derived;
mod fault_proxy;
mod idle_memory;
mod json_values;
mod misbehaving_clients;
mod policies;
mod protocol;
pub mod raw_client;
mod restarts;
mod rfc6455_conformance;
pub mod rust_client_live;
pub mod rust_client_offline;
pub mod test_client;
mod transactions;
mod user_isolation;

use crate::harness::{TestNode, poll_pause};

/// Starts a server, creates the namespace `app` and runs the statements.
async fn prepared(statements: &[&str]) -> TestNode {
    prepared_with(&[], statements).await
}

async fn prepared_with(settings: &[(&str, &str)], statements: &[&str]) -> TestNode {
    let node = TestNode::start_with(settings).await;
    node.sql_ok("root", "CREATE NAMESPACE app").await;
    for sql in statements {
        node.sql_ok("root", sql).await;
    }
    node
}

/// Waits until a metric satisfies a condition.
async fn wait_for_metric(node: &TestNode, name: &str, condition: impl Fn(f64) -> bool) {
    loop {
        let response = node.metrics().await;
        let value = response
            .text()
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
        let value: f64 = value.unwrap_or_else(|| panic!("no {name}: {}", response.text()));
        if condition(value) {
            return;
        }
        poll_pause().await;
    }
}
