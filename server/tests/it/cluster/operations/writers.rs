//! Clients that keep inserting rows while a test changes the cluster, and remember which rows were acknowledged.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::json;
use tokio::task::JoinSet;

use crate::harness::{ClusterProcess, eventually};

/// The pause between two writes of one client, which leaves CPU time for other tests.
const PAUSE: Duration = Duration::from_millis(20);

/// The clients. Their rows have negative ids, so that a test can insert its own rows.
#[derive(Default)]
pub struct Writers {
    tasks: JoinSet<()>,
    count: Arc<AtomicI64>,
    acknowledged: Arc<Mutex<BTreeSet<i64>>>,
}

impl Writers {
    /// Starts a client of `node`. The client ignores errors, because the node may be stopped or removed.
    pub fn add(&mut self, node: &ClusterProcess) {
        let (session, count) = (node.session(), Arc::clone(&self.count));
        let acknowledged = Arc::clone(&self.acknowledged);
        self.tasks.spawn(async move {
            loop {
                let id = -1 - count.fetch_add(1, Ordering::Relaxed);
                let insert = "INSERT INTO notes (id) VALUES ($1)";
                let response = session.try_sql(insert, json!([id])).await;
                if response.is_some_and(|response| response["status"] == "success") {
                    acknowledged.lock().unwrap().insert(id);
                }
                tokio::time::sleep(PAUSE).await;
            }
        });
    }

    /// Waits until a few more writes have been acknowledged.
    pub async fn wait_for_progress(&self) {
        let count = || self.acknowledged.lock().unwrap().len();
        let wanted = count() + 5;
        eventually("writes", async || (count() >= wanted).then_some(())).await;
    }

    pub async fn stop(&mut self) {
        self.wait_for_progress().await;
        self.tasks.shutdown().await;
    }

    /// Asserts that `node` has every row that has been acknowledged so far.
    pub async fn assert_stored_on(&self, node: &ClusterProcess) {
        let mut missing = self.acknowledged.lock().unwrap().clone();
        let rows = node.rows("SELECT id FROM notes WHERE id < 0").await;
        for row in rows.as_array().unwrap() {
            missing.remove(&row[0].as_i64().unwrap());
        }
        assert_eq!(missing, BTreeSet::new(), "acknowledged rows are missing");
    }
}
