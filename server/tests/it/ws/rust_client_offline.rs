//! The Rust client's offline mode, with a storage in memory that outlives each client.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use futures::StreamExt as _;
use kalam_link::{
    Auth, Client, Commit, Live, LiveSnapshot, LiveStatus, OfflineOptions, Row, Storage, UserId,
    json,
};

use crate::harness::{TestNode, unused_address};

#[derive(Clone, Default)]
pub struct Memory(Arc<Mutex<BTreeMap<String, String>>>);

impl Storage for Memory {
    async fn scan(&self, prefix: &str) -> io::Result<Vec<(String, String)>> {
        let entries = self.0.lock().unwrap().clone().into_iter();
        Ok(entries.filter(|(key, _)| key.starts_with(prefix)).collect())
    }

    async fn commit(&self, commit: Commit) -> io::Result<bool> {
        let mut entries = self.0.lock().unwrap();
        let is_expected = commit
            .expected
            .iter()
            .all(|(key, value)| entries.get(key) == value.as_ref());
        if is_expected {
            entries.extend(commit.puts);
            entries.retain(|key, _| !commit.deletes.contains(key));
        }
        Ok(is_expected)
    }
}

/// Opens a client and an optimistic query.
async fn open(url: &str, token: &str, storage: &Memory) -> (Client, Live) {
    let options = OfflineOptions::new(UserId::new("root").unwrap());
    let builder = Client::builder(url).auth(Auth::jwt(token));
    let client = builder
        .offline(storage.clone(), options, &[("app.tasks", &["id"])])
        .build()
        .unwrap();
    let sql = "SELECT * FROM app.tasks WHERE title <> 'hidden' ORDER BY title";
    let map = |row: kalam_link::RowObject| (row["title"] != "hidden").then_some(row);
    let live = client
        .live_optimistic(sql, &[], "app.tasks", map)
        .await
        .unwrap();
    (client, live)
}

/// Waits until the query has the status and the titles, with a `*` after each pending one.
async fn shows(live: &mut Live, status: LiveStatus, titles: &str) {
    let title = |row: &Arc<Row>| {
        let mark = if LiveSnapshot::is_pending(row) {
            "*"
        } else {
            ""
        };
        format!("{}{mark}", row.get("title").unwrap().as_str().unwrap())
    };
    loop {
        let snapshot = live.next().await.unwrap().unwrap();
        if snapshot.status == status
            && Vec::from_iter(snapshot.rows.iter().map(title)).join(",") == titles
        {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn results_and_writes_survive_restarts_of_a_client_without_a_network() {
    let node = TestNode::start().await;
    let schema = "CREATE NAMESPACE app; CREATE TABLE app.tasks (id BIGINT PRIMARY KEY, title TEXT);
        INSERT INTO app.tasks VALUES (1, 'b'), (2, 'x'), (3, 'y')";
    node.sql_ok("root", schema).await;
    let (token, storage) = (node.token("root").await, Memory::default());
    let (client, mut live) = open(&node.url(), &token, &storage).await;
    shows(&mut live, LiveStatus::Live, "b,x,y").await;
    client.close().await;

    let nowhere = format!("http://{}", unused_address());
    let (client, mut live) = open(&nowhere, &token, &storage).await;
    shows(&mut live, LiveStatus::Offline, "b,x,y").await;
    let outbox = client.outbox().unwrap();
    for row in [
        json!({"id": 4, "title": "c"}),
        json!({"id": 5, "title": "hidden"}),
        json!({"id": 6, "title": "d", "nope": 1}),
    ] {
        outbox.insert("app.tasks", row).await.unwrap();
    }
    outbox
        .update("app.tasks", json!({"id": 2}), json!({"title": "a"}))
        .await
        .unwrap();
    outbox.delete("app.tasks", json!({"id": 3})).await.unwrap();
    let keyless = outbox.insert("app.tasks", json!({"title": "e"})).await;
    assert_eq!(keyless.unwrap_err().code(), Some("INVALID_INPUT"));
    assert_eq!(
        outbox.erase(false).await.unwrap_err().code(),
        Some("CONFLICT")
    );
    let mut state = outbox.state();
    let delay = state
        .wait_for(|state| state.delay.is_some())
        .await
        .unwrap()
        .delay
        .clone();
    assert_eq!(delay.unwrap().code(), Some("UNREACHABLE"));
    client.close().await;
    let (client, mut live) = open(&nowhere, &token, &storage).await;
    shows(&mut live, LiveStatus::Offline, "a*,b,c*,d*").await;
    client.close().await;

    let (client, mut live) = open(&node.url(), &token, &storage).await;
    let outbox = client.outbox().unwrap();
    outbox.flush().await.unwrap();
    shows(&mut live, LiveStatus::Live, "a,b,c").await;
    let [(write, error)] = outbox.state().borrow().rejected.clone().try_into().unwrap();
    assert!(write.request.sql.contains("nope") && error.code() == Some("INVALID_SQL"));
    outbox.dismiss(&write.id).await.unwrap();
    let write = outbox
        .execute("DELETE FROM app.tasks WHERE id > $1", &[json!(1)])
        .await;
    assert_eq!(write.unwrap().committed().await.unwrap()[0].row_count, 3);
    assert!(outbox.state().borrow().rejected.is_empty());

    outbox.erase(false).await.unwrap();
    client.close().await;
    assert!(storage.0.lock().unwrap().is_empty());
    assert!(matches!(
        outbox.execute("SELECT 1", &[]).await,
        Err(kalam_link::Error::Closed)
    ));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_is_cancelled_while_offline_and_can_be_retried_once() {
    let node = TestNode::start().await;
    let schema = "CREATE NAMESPACE app; CREATE TABLE app.tasks (id BIGINT PRIMARY KEY, title TEXT)";
    node.sql_ok("root", schema).await;
    let (token, storage) = (node.token("root").await, Memory::default());
    let (client, _live) = open(&format!("http://{}", unused_address()), &token, &storage).await;
    let outbox = client.outbox().unwrap();
    let first = outbox
        .insert("app.tasks", json!({"id": 1, "title": "a"}))
        .await
        .unwrap();
    outbox
        .insert("app.tasks", json!({"id": 2, "title": "b"}))
        .await
        .unwrap();
    outbox.cancel(&first.id).await.unwrap();
    client.close().await;

    let (client, mut live) = open(&node.url(), &token, &storage).await;
    let outbox = client.outbox().unwrap();
    outbox.flush().await.unwrap();
    shows(&mut live, LiveStatus::Live, "b").await;
    let [(write, error)] = outbox.state().borrow().rejected.clone().try_into().unwrap();
    assert_eq!((&write.id, error.code()), (&first.id, Some("CANCELLED")));
    outbox
        .retry(&write.id)
        .await
        .unwrap()
        .committed()
        .await
        .unwrap();
    let again = outbox.retry(&write.id).await;
    assert_eq!(again.unwrap_err().code(), Some("NOT_FOUND"));
    shows(&mut live, LiveStatus::Live, "a,b").await;
    client.close().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_its_outbox_and_a_transaction_call_routines() {
    let node = TestNode::start().await;
    let schema = "CREATE NAMESPACE app; CREATE TABLE app.tasks (id BIGSERIAL PRIMARY KEY, title TEXT);
        CREATE PROCEDURE app.put(words TEXT DEFAULT 'c') LANGUAGE sql AS $$ INSERT INTO tasks (title) VALUES (words) $$";
    node.sql_ok("root", schema).await;
    let (client, mut live) = open(&node.url(), &node.token("root").await, &Memory::default()).await;
    client.call("app.put", json!({"words": "a"})).await.unwrap();
    let stored = client.outbox().unwrap().call("app.put", json!(["b"])).await;
    stored.unwrap().committed().await.unwrap();
    let transaction = client
        .begin(&kalam_link::TransactionOptions::default())
        .await
        .unwrap();
    transaction.call("app.put", json!({})).await.unwrap();
    transaction.commit().await.unwrap();
    shows(&mut live, LiveStatus::Live, "a,b,c").await;
    client.close().await;
    node.stop().await;
}
