//! The Rust client on bad networks. Its rows must converge to the query's result whatever the network does (I6), and a
//! slow subscriber must not burden the server (I7).

mod disconnects;
mod slow_subscriber;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use kalam_link::{Auth, BackoffOptions, Client, HeartbeatOptions, Live, LiveStatus, Row};
use serde_json::Value;

use super::fault_proxy::Proxy;
use super::raw_client::HANG_TIMEOUT;

/// Builds a client that reconnects quickly and does not mistake a slow link for a dead one.
fn client(proxy: &Proxy, token: &str) -> Client {
    Client::builder(proxy.url())
        .auth(Auth::jwt(token))
        .connect_timeout(HANG_TIMEOUT)
        .backoff(BackoffOptions {
            delay_first_ms: 20,
            delay_max_ms: 500,
            attempts_max: None,
        })
        .heartbeat(lenient_heartbeat())
        .build()
        .unwrap()
}

fn lenient_heartbeat() -> HeartbeatOptions {
    let guard_ms = u64::try_from(HANG_TIMEOUT.as_millis()).unwrap();
    HeartbeatOptions {
        idle_ms: guard_ms,
        answer_ms: guard_ms,
    }
}

/// Returns the given columns of each row, in order.
fn cells(rows: &[Arc<Row>], columns: &[&str]) -> Vec<Value> {
    rows.iter()
        .map(|row| {
            let row = row.cells();
            columns.iter().map(|name| row[*name].clone()).collect()
        })
        .collect()
}

/// Waits until a live query is connected and has these rows, in this order.
async fn converges_to(live: &mut Live, columns: &[&str], selected: &Value, name: &str) {
    let selected = selected.as_array().map_or(&[][..], Vec::as_slice);
    loop {
        let is_live = live.status() == LiveStatus::Live;
        if is_live && cells(&live.rows(), columns) == selected {
            return;
        }
        match tokio::time::timeout(HANG_TIMEOUT, live.next()).await {
            Ok(Some(Ok(_))) => {}
            other => panic!(
                "{name}: {other:?} in {:?} with\n{:?}\ninstead of\n{selected:?}",
                live.status(),
                cells(&live.rows(), columns)
            ),
        }
    }
}

/// Waits until a condition holds, letting other tasks run.
async fn until(condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(HANG_TIMEOUT, waiting)
        .await
        .expect("the condition holds before the timeout");
}
