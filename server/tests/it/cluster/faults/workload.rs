//! The clients of the fault tests, which check every response.
//!
//! Each writer inserts the numbers 1, 2, … into `events`, under ids that the server generates. Half of the writers also
//! increment a counter in the same transaction. A write that is applied twice therefore leaves a trace.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::subscriber;
use crate::harness::{Session, TestCluster, eventually};

pub const WRITERS: usize = 8;
const SUBSCRIBERS: usize = 8;

/// How long a client waits for a node before it tries another one.
pub const PATIENCE: Duration = Duration::from_secs(2);

/// The pause between a client's requests, which leaves the nodes some CPU time.
pub const PAUSE: Duration = Duration::from_millis(10);

/// The number of writes after which a writer repeats its last write on another node, and stays there.
const WRITES_PER_NODE: usize = 20;

/// The codes of the errors that a client may get during a fault. Any other error fails the test.
const RETRYABLE: [&str; 5] = [
    "CLUSTER_UNAVAILABLE",
    "LEADER_NOT_AVAILABLE",
    "SHUTTING_DOWN",
    "STORAGE_UNAVAILABLE",
    "DISK_FULL",
];

const SCHEMA: &str = "
    CREATE SHARED TABLE events (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), writer INT, number INT);
    CREATE SHARED TABLE counters (writer INT PRIMARY KEY, total INT)";
const COUNTERS: &str = "INSERT INTO counters VALUES (1, 0), (3, 0), (5, 0), (7, 0)";

const INSERT: &str = "INSERT INTO events (writer, number) VALUES ($1, $2) RETURNING id";

const TRANSACTION: &str = "BEGIN;
    INSERT INTO events (writer, number) VALUES ($1, $2) RETURNING id;
    UPDATE counters SET total = total + 1 WHERE writer = $1;
    COMMIT";

/// The running clients.
pub struct Workload {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

/// The state that the clients share.
#[derive(Default)]
pub struct Shared {
    pub nodes: Vec<Session>,
    /// The ids of each writer's acknowledged rows, in order.
    acknowledged: Mutex<[Vec<Value>; WRITERS]>,
    /// The ids of each writer's rows, as each subscriber has received them.
    pub received: [Mutex<[Vec<Value>; WRITERS]>; SUBSCRIBERS],
    is_stopping: AtomicBool,
    retries: AtomicU64,
    reads: AtomicU64,
    pub resumes: AtomicU64,
}

impl Workload {
    pub async fn start(cluster: &TestCluster) -> Self {
        Self::with_table_type(cluster, "SHARED").await
    }

    pub async fn with_table_type(cluster: &TestCluster, table_type: &str) -> Self {
        Self::create_tables(cluster, table_type).await;
        Self::of_user(cluster, &cluster[0].session().token).await
    }

    pub async fn create_tables(cluster: &TestCluster, table_type: &str) {
        cluster[0]
            .sql_ok(&SCHEMA.replace("SHARED", table_type))
            .await;
    }

    /// Starts the clients of one user, on tables that exist. They also try the nodes that are not running yet.
    pub async fn of_user(cluster: &TestCluster, token: &str) -> Self {
        // Many clients share each connection pool.
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        let nodes = cluster.nodes.iter().map(|node| Session {
            client: client.clone(),
            url: node.url(),
            token: token.to_owned(),
        });
        let shared = Arc::new(Shared {
            nodes: nodes.collect(),
            ..Shared::default()
        });
        shared
            .retry(&mut 0, &json!({"sql": COUNTERS, "request_id": "counters"}))
            .await;
        let mut tasks = JoinSet::new();
        for writer in 0..WRITERS {
            tasks.spawn(write(Arc::clone(&shared), writer));
        }
        for index in 0..SUBSCRIBERS {
            tasks.spawn(subscriber::run(Arc::clone(&shared), index));
        }
        for node in 0..shared.nodes.len() {
            tasks.spawn(read(Arc::clone(&shared), node));
        }
        let mut workload = Self { shared, tasks };
        workload.wait_for_progress().await;
        workload
    }

    /// Waits until every writer has completed a few writes. Returns the time until the first acknowledgement of a write
    /// that began after this call.
    pub async fn wait_for_progress(&mut self) -> Duration {
        let (started, before) = (Instant::now(), self.shared.counts());
        let mut outage = None;
        loop {
            self.reap();
            let counts = self.shared.counts();
            let progress =
                Vec::from_iter(counts.iter().zip(before).map(|(now, before)| now - before));
            // The first write may have been committed before the call.
            if progress.iter().any(|writes| *writes >= 2) {
                let outage = *outage.get_or_insert(started.elapsed());
                if progress.iter().all(|writes| *writes >= 5) {
                    return outage;
                }
            }
            assert!(
                started.elapsed() < PATIENCE * 60,
                "the writers are stuck: {progress:?}"
            );
            sleep(PAUSE).await;
        }
    }

    /// Stops the writers, and checks that every node and every subscriber has exactly the acknowledged rows.
    pub async fn finish(self) {
        let nodes = 0..self.shared.nodes.len();
        self.finish_on(nodes).await;
    }

    /// Works like [`finish`](Self::finish), if only these nodes are left.
    pub async fn finish_on(mut self, nodes: Range<usize>) {
        let shared = Arc::clone(&self.shared);
        shared.is_stopping.store(true, Ordering::Relaxed);
        eventually("the writers and readers to stop", async || {
            self.reap();
            (self.tasks.len() == SUBSCRIBERS).then_some(())
        })
        .await;
        let acknowledged = shared.acknowledged.lock().unwrap().clone();
        for node in nodes {
            check_node(&shared, node, &acknowledged).await;
        }
        eventually("the subscribers to receive every row", async || {
            self.reap();
            shared
                .received
                .iter()
                .all(|ids| *ids.lock().unwrap() == acknowledged)
                .then_some(())
        })
        .await;
        let [retries, reads, resumes] = [&shared.retries, &shared.reads, &shared.resumes]
            .map(|count| count.load(Ordering::Relaxed));
        let writes: usize = shared.counts().iter().sum();
        eprintln!(
            "checked {writes} writes with {retries} retries, {reads} reads and {resumes} resumed subscriptions"
        );
        assert!(retries > 0 && reads > 0 && resumes > 0);
    }

    /// Fails the test if a client has panicked.
    fn reap(&mut self) {
        while let Some(joined) = self.tasks.try_join_next() {
            joined.unwrap();
        }
    }
}

impl Shared {
    fn counts(&self) -> [usize; WRITERS] {
        self.acknowledged.lock().unwrap().each_ref().map(Vec::len)
    }

    /// Returns the results of a request, or `None` if the client should try again.
    async fn attempt(&self, node: usize, body: &Value) -> Option<Value> {
        let Session { client, url, token } = &self.nodes[node % self.nodes.len()];
        let request = client
            .post(format!("{url}/v1/api/sql"))
            .bearer_auth(token)
            .timeout(PATIENCE)
            .json(body);
        let mut response: Value = request.send().await.ok()?.json().await.ok()?;
        if response["status"] == "success" {
            return Some(response["results"].take());
        }
        assert!(
            RETRYABLE
                .iter()
                .any(|code| response["error"]["code"] == *code),
            "{body}: {response}"
        );
        None
    }

    /// Sends a write to one node after another, starting with `node`, until it is acknowledged.
    async fn retry(&self, node: &mut usize, body: &Value) -> Value {
        loop {
            if let Some(results) = self.attempt(*node, body).await {
                return results;
            }
            self.retries.fetch_add(1, Ordering::Relaxed);
            *node += 1;
            sleep(PAUSE).await;
        }
    }
}

const fn has_counter(writer: usize) -> bool {
    writer % 2 == 1
}

async fn write(shared: Arc<Shared>, writer: usize) {
    let (sql, insert) = if has_counter(writer) {
        (TRANSACTION, 1)
    } else {
        (INSERT, 0)
    };
    let (mut node, mut number) = (writer, 0_usize);
    while !shared.is_stopping.load(Ordering::Relaxed) {
        number += 1;
        let body = json!({"sql": sql, "params": [writer, number], "request_id": format!("{writer}-{number}")});
        let results = shared.retry(&mut node, &body).await;
        let id = results[insert]["rows"][0][0].clone();
        assert!(id.is_string(), "{results}");
        shared.acknowledged.lock().unwrap()[writer].push(id);
        if (number + writer).is_multiple_of(WRITES_PER_NODE) {
            node += 1;
            assert_eq!(
                shared.retry(&mut node, &body).await,
                results,
                "a repeated write"
            );
        }
        sleep(PAUSE).await;
    }
}

/// Reads the newest acknowledged write of one writer after another. A reader never leaves its node, so it also reads
/// from a leader that has been replaced without knowing it.
async fn read(shared: Arc<Shared>, node: usize) {
    for writer in (0..WRITERS).cycle() {
        sleep(PAUSE).await;
        if shared.is_stopping.load(Ordering::Relaxed) {
            return;
        }
        let before = shared.counts()[writer];
        let body = match before.checked_sub(1) {
            None => continue,
            Some(_) if has_counter(writer) => {
                json!({"sql": "SELECT total FROM counters WHERE writer = $1", "params": [writer]})
            }
            Some(last) => {
                let id = shared.acknowledged.lock().unwrap()[writer][last].clone();
                json!({"sql": "SELECT number FROM events WHERE id = $1", "params": [id]})
            }
        };
        if let Some(results) = shared.attempt(node, &body).await {
            // One more write may be committed but not acknowledged yet.
            let possible = before as u64..=shared.counts()[writer] as u64 + 1;
            let found = results[0]["rows"][0][0].as_u64();
            assert!(
                found.is_some_and(|found| possible.contains(&found)),
                "node {node}, {body}: {found:?} is not in {possible:?}"
            );
            shared.reads.fetch_add(1, Ordering::Relaxed);
        }
    }
}

async fn check_node(shared: &Shared, node: usize, acknowledged: &[Vec<Value>]) {
    let body = json!({"sql": "SELECT writer, number, id FROM events ORDER BY writer, number;
        SELECT writer, total FROM counters ORDER BY writer"});
    let results = eventually("the final read", async || shared.attempt(node, &body).await).await;
    let (mut events, mut counters) = (Vec::new(), Vec::new());
    for (writer, ids) in acknowledged.iter().enumerate() {
        events.extend(
            ids.iter()
                .enumerate()
                .map(|(index, id)| json!([writer, index + 1, id])),
        );
        counters.extend(has_counter(writer).then(|| json!([writer, ids.len()])));
    }
    let found = results[0]["rows"].as_array().unwrap();
    let difference = found
        .iter()
        .zip(&events)
        .find(|(found, expected)| found != expected);
    assert_eq!(
        (difference, found.len()),
        (None, events.len()),
        "node {node}"
    );
    assert_eq!(results[1]["rows"], json!(counters), "node {node}");
}
