//! During shutdown, requests in flight finish and new ones are rejected.

use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::harness::{FULL_DRAIN, TestNode, TestResponse, client};

/// A route that blocks until the test releases it.
struct Gate {
    entered: Arc<Semaphore>,
    open: Arc<Semaphore>,
}

impl Gate {
    fn new() -> Self {
        Self {
            entered: Arc::new(Semaphore::new(0)),
            open: Arc::new(Semaphore::new(0)),
        }
    }

    fn routes(&self) -> Router {
        let (entered, open) = (Arc::clone(&self.entered), Arc::clone(&self.open));
        let handler = move || {
            let (entered, open) = (Arc::clone(&entered), Arc::clone(&open));
            async move {
                entered.add_permits(1);
                open.acquire().await.unwrap().forget();
                "done"
            }
        };
        Router::new().route("/test/gate", get(handler))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_finishes_running_requests_and_rejects_new_ones() {
    let gate = Gate::new();
    let node = TestNode::start_with_routes(&[FULL_DRAIN], gate.routes()).await;
    let url = node.url();
    let running = tokio::spawn(TestResponse::of(node.get("/test/gate")));
    gate.entered.acquire().await.unwrap().forget();
    let stopping = tokio::spawn(node.stop());

    // Use a new client, because idle connections from before the shutdown are closed.
    let get = |path: &str| client().get(format!("{url}{path}"));
    let ready = loop {
        // A connection that has not sent a request yet may be closed when the shutdown begins.
        let Ok(response) = get("/readyz").send().await else {
            continue;
        };
        if response.status() != 200 {
            break (
                response.status().as_u16(),
                response.json::<Value>().await.unwrap(),
            );
        }
    };
    assert_eq!(ready, (503, json!({"status": "stopping"})));
    let rejected = TestResponse::of(
        client()
            .post(format!("{url}/v1/api/sql"))
            .json(&json!({"sql": "SELECT 1"})),
    )
    .await;
    assert_eq!(
        rejected.status_and_code(),
        (503, "SHUTTING_DOWN".to_owned())
    );
    assert_eq!(rejected.json()["results"], json!([]));
    assert_eq!(rejected.header("connection"), Some("close"));
    let rejected = TestResponse::of(get("/v1/api/auth/me")).await;
    assert_eq!(
        (rejected.status, &rejected.json()["error"]),
        (503, &json!("shutting_down"))
    );
    assert_eq!(
        TestResponse::of(get("/livez")).await.status,
        200,
        "the liveness probe still succeeds"
    );

    gate.open.add_permits(1);
    let answer = running.await.unwrap();
    assert_eq!((answer.status, answer.text()), (200, "done"));
    stopping.await.unwrap();
    assert!(
        get("/livez").send().await.unwrap_err().is_connect(),
        "the listener is closed"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hanging_request_does_not_block_shutdown() {
    let gate = Gate::new();
    let node =
        TestNode::start_with_routes(&[("KALAMDB_SERVER_DRAIN_TIMEOUT_MS", "0")], gate.routes())
            .await;
    let running = tokio::spawn(node.get("/test/gate").send());
    gate.entered.acquire().await.unwrap().forget();
    node.stop().await;
    assert!(
        running.await.unwrap().is_err(),
        "the request's connection was closed"
    );
}
