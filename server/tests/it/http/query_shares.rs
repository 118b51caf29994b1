//! One user's queries cannot take all query memory or threads from another user.

use kalam_testkit::short_or_long;
use serde_json::{Value, json};

use super::{metric, wait_for_metric};
use crate::harness::{TestNode, eventually};
use crate::ws::test_client::Client;

const MEMORY: &str = "kalamdb_query_memory_bytes";
const EVICTED: &str = "kalamdb_queries_evicted_total";

/// A result of 11 MB, which is more than a connection buffers. Sorting it takes most of the 48 MB of query memory.
const DOWNLOAD: &str = "SELECT value, concat(value, repeat('x', 100)) FROM range(100000) \
    ORDER BY value * 7919 % 100003";

async fn start() -> TestNode {
    let node = TestNode::start_with(&[
        ("KALAMDB_LIMITS_QUERY_MEMORY_BYTES", "48000000"),
        ("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "600000"),
    ])
    .await;
    node.create_user("alice", "user").await;
    node.create_user("bob", "user").await;
    node
}

/// Starts a download, and reads only its headers.
async fn download(node: &TestNode, user: &str) -> reqwest::Response {
    let request = node.sql_request(user, &json!({"sql": DOWNLOAD})).await;
    let request = request.header("accept", "application/x-ndjson");
    request.send().await.unwrap()
}

/// Reads a download to its end. Returns whether it is complete, and asserts that a truncated one is an error.
async fn is_complete(download: reqwest::Response) -> bool {
    let Ok(text) = download.text().await else {
        return false;
    };
    assert_eq!(text.lines().count(), 100_000);
    true
}

/// Returns a query that needs 8 bytes of memory per value and cannot spill.
fn unspillable(values: usize) -> String {
    format!("SELECT cardinality(array_agg(value)) FROM range({values})")
}

fn rows(response: &Value) -> &Value {
    &response["results"][0]["rows"]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn unread_downloads_do_not_fail_the_queries_of_another_user() {
    let node = start().await;
    let mut downloads = Vec::new();
    for _ in 0..10 {
        let download = download(&node, "alice").await;
        // The last downloads may find the memory full of their own user's earlier ones.
        match download.status().as_u16() {
            200 => downloads.push(download),
            status => assert_eq!(status, 413),
        }
    }
    let started = downloads.len();
    assert!(started >= 4, "only {started} downloads started");
    assert!(metric(&node, MEMORY).await > 24e6);
    let groups = "SELECT count(*), sum(n) FROM \
        (SELECT value % 300000, count(*) AS n FROM range(600000) GROUP BY 1)";
    let grouped = node.sql_ok("bob", groups).await;
    assert_eq!(*rows(&grouped), json!([["300000", "600000"]]));
    node.sql_ok("bob", &unspillable(2_500_000)).await;
    let mut complete = 0;
    for download in downloads {
        complete += usize::from(is_complete(download).await);
    }
    assert!((1..started).contains(&complete), "{complete} are complete");
    wait_for_metric(&node, MEMORY, |bytes| bytes == 0.0).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_idle_reader_gives_up_its_share() {
    let node = start().await;
    // A user who is alone can use nearly all memory, but no more.
    let large = unspillable(5_000_000);
    node.sql_ok("bob", &large).await;
    let too_large = node.sql("bob", &unspillable(7_000_000)).await;
    assert_eq!(too_large["error"]["code"], "RESULT_TOO_LARGE");
    wait_for_metric(&node, MEMORY, |bytes| bytes == 0.0).await;

    let download = download(&node, "alice").await;
    assert_eq!(download.status(), 200);
    let held = metric(&node, MEMORY).await;
    assert!((8e6..24e6).contains(&held), "{held} is within the share");
    eventually("the reader to become idle", async || {
        (node.sql("bob", &large).await["status"] == "success").then_some(())
    })
    .await;
    assert!(metric(&node, EVICTED).await >= 1.0);
    assert!(!is_complete(download).await);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn unread_responses_leave_room_for_another_user() {
    const LARGE: &str = "SELECT repeat('x', 900000)";
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_UNSENT_ANSWERS_BYTES", "8000000")]).await;
    node.create_user("bob", "user").await;
    // The kernel buffers the first responses. A socket then holds at least one, and six fill the user's share.
    let mut lazy = Vec::new();
    for _ in 0..8 {
        lazy.push(Client::open(&node, "root").await);
    }
    for id in 0_u32.. {
        for client in &mut lazy {
            let query = json!({"type": "query", "id": id.to_string(), "sql": LARGE});
            client.send(query).await;
        }
        if node.sql("root", LARGE).await["error"]["code"] == "RESULT_TOO_LARGE" && id >= 10 {
            break;
        }
    }
    node.sql_ok("bob", LARGE).await;
    drop(lazy);
    node.stop().await;
}

/// If all queries got equal turns, the longer one would finish last.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn many_queries_of_one_user_get_one_share_of_the_threads() {
    const QUERIES: usize = 40;
    let short_rows = short_or_long(3_000_000, 10_000_000);
    let node = start().await;
    let work = |rows: u64| format!("SELECT max(value % 7) FROM range({rows})");
    node.sql_ok("bob", &work(1)).await;
    let mut short = Vec::new();
    for _ in 0..QUERIES {
        let body = json!({"sql": work(short_rows)});
        short.push(tokio::spawn(node.sql_request("alice", &body).await.send()));
    }
    let finished = || short.iter().filter(|query| query.is_finished()).count();
    let have_arrived = |running: f64| running as usize + finished() >= QUERIES;
    wait_for_metric(&node, "kalamdb_sql_running", have_arrived).await;
    node.sql_ok("bob", &work(short_rows * 3 / 2)).await;
    assert!(finished() < QUERIES / 2, "{} finished earlier", finished());
    for query in short {
        query.abort();
    }
    wait_for_metric(&node, "kalamdb_sql_running", |running| running == 0.0).await;
    node.stop().await;
}
