//! The memory cost of idle sockets and subscriptions.

use serde_json::json;

use super::raw_client::{RawSocket, Received};
use crate::harness::ServerProcess;

/// The sockets opened before memory is first measured, so that the baseline includes one-time allocations.
const WARM_UP: usize = 200;
/// The number of measured sockets. It is below the default open file limit of every system.
const SOCKETS: usize = 600;

const IDLE_BYTES_MAX: u64 = 6 * 1_024;

/// The maximum number of subscriptions per socket.
const SUBSCRIPTIONS: usize = 100;
// 600 bytes, plus the allocator's per-thread reserves.
const SUBSCRIPTION_BYTES_MAX: u64 = 800;

/// Returns the server's memory growth since `before` (in KiB), in bytes per item. `each_max` is the budget for each of
/// the `count` items.
async fn cost(server: &ServerProcess, before: u64, count: usize, each_max: u64) -> u64 {
    let count = count as u64;
    let limit = before + count * each_max / 1_024;
    server
        .settled_memory_kib(limit)
        .await
        .saturating_sub(before)
        * 1_024
        / count
}

async fn idle(server: &ServerProcess, count: usize) -> Vec<RawSocket> {
    let mut sockets = Vec::new();
    for _ in 0..count {
        let mut socket = RawSocket::open(server.url(), "/v1/ws", &[]).await.unwrap();
        socket.authenticate(server.token()).await;
        socket.send_message(&json!({"type": "ping"})).await;
        assert!(matches!(socket.next().await, Received::Text(_)));
        sockets.push(socket);
    }
    sockets
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_idle_socket_costs_a_few_kilobytes() {
    let server = ServerProcess::start(&[]).await;
    let warm = idle(&server, WARM_UP).await;
    let before = server.memory_kib();
    let sockets = idle(&server, SOCKETS).await;
    let each = cost(&server, before, SOCKETS, IDLE_BYTES_MAX).await;
    println!("{each} bytes per socket");
    assert!(each <= IDLE_BYTES_MAX, "{each} bytes per socket");
    drop((warm, sockets));
    server.stop().await;
}

/// Adds one subscription per number to each socket, each with unique SQL.
async fn watch(sockets: &mut [RawSocket], numbers: std::ops::Range<usize>) {
    for (socket_number, socket) in sockets.iter_mut().enumerate() {
        for number in numbers.clone() {
            let constant = socket_number * SUBSCRIPTIONS + number;
            let subscription = json!({
                "id": format!("k{constant}"),
                "sql": format!("SELECT * FROM app.messages WHERE conversation_id = {constant}"),
                "options": {"last_rows": 0},
            });
            let message = json!({"type": "subscribe", "subscription": subscription});
            socket.send_message(&message).await;
        }
        for _ in numbers.clone() {
            let mut message = socket.next().await.message().unwrap();
            while message["type"] == "progress" {
                message = socket.next().await.message().unwrap();
            }
            assert_eq!(message["type"], "subscription_ack", "{message}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_subscription_with_unique_sql_costs_a_few_hundred_bytes() {
    // Sockets that the test is not currently reading do not respond to pings.
    let settings = [("KALAMDB_WEBSOCKET_PING_AFTER_MS", "600000")];
    let server = ServerProcess::start(&settings).await;
    server.sql_ok("CREATE NAMESPACE app").await;
    server
        .sql_ok("CREATE TABLE app.messages (id BIGINT PRIMARY KEY, conversation_id BIGINT, body TEXT) WITH (TYPE='SHARED')")
        .await;
    let mut sockets = idle(&server, WARM_UP).await;
    watch(&mut sockets, 0..1).await;
    let before = server.memory_kib();
    watch(&mut sockets, 1..SUBSCRIPTIONS).await;
    let further = WARM_UP * (SUBSCRIPTIONS - 1);
    let each = cost(&server, before, further, SUBSCRIPTION_BYTES_MAX).await;
    println!("{each} bytes per subscription");
    assert!(
        each <= SUBSCRIPTION_BYTES_MAX,
        "{each} bytes per subscription"
    );
    drop(sockets);
    server.stop().await;
}
