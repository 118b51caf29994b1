//! Consumer groups work through any node, and across changes of the leader.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use kalam_link::{Auth, Event};
use kalam_testkit::by_form;
use serde_json::{Value, json};
use tokio::task::{JoinHandle, JoinSet};

use crate::harness::{ClusterProcess, Session, TestCluster, eventually};
use crate::ws::test_client::{Client, CloseStatus};

const SETUP: &str = "CREATE TABLE notes (id INT PRIMARY KEY);
    CREATE TOPIC news;
    ALTER TOPIC news ADD SOURCE notes ON INSERT";

/// Opens a socket as root.
pub(super) async fn open_socket(node: &ClusterProcess) -> Client {
    let mut client = Client::connect(&node.url(), "", None).await;
    client.authenticate(&node.session().token).await;
    client
}

/// Runs a statement that must succeed, and returns the response.
pub(super) async fn query_ok(client: &mut Client, sql: &str) -> Value {
    let response = client.query(sql).await;
    assert_eq!(response["status"], "success", "{sql}: {response}");
    response
}

/// Returns the offset and the attempt of each message in a response to CONSUME.
pub(super) fn deliveries(response: &Value) -> Vec<(u64, u64)> {
    assert_eq!(response["status"], "success", "{response}");
    let rows = response["results"][0]["rows"].as_array();
    let delivery = |row: &Value| {
        let offset: u64 = row[2].as_str().unwrap().parse().unwrap();
        (offset, row[9].as_u64().unwrap())
    };
    rows.into_iter().flatten().map(delivery).collect()
}

async fn consume(client: &mut Client, clauses: &str) -> Vec<(u64, u64)> {
    let sql = format!("CONSUME FROM news GROUP 'g' FROM EARLIEST {clauses}");
    deliveries(&client.query(&sql).await)
}

/// Starts the first CONSUME of a group over HTTP, and returns once it waits for new messages.
async fn long_poll(node: &ClusterProcess, group: &str) -> JoinHandle<Value> {
    let session = node.session();
    let sql = format!("CONSUME FROM news GROUP '{group}' FROM LATEST WAIT 300");
    let poll = tokio::spawn(async move { session.try_sql(&sql, Value::Null).await.unwrap() });
    let joined = format!("SELECT 1::INT FROM system.topic_offsets WHERE group_id = '{group}'");
    eventually("the group", async || {
        (node.rows(&joined).await == json!([[1]])).then_some(())
    })
    .await;
    poll
}

async fn call_route(node: &ClusterProcess, route: &str, body: Value) -> Value {
    let Session { client, url, token } = node.session();
    let request = client.post(format!("{url}/v1/api/topics/{route}"));
    let request = request
        .bearer_auth(token)
        .header("content-type", "application/json");
    let response = request.body(body.to_string()).send().await.unwrap();
    serde_json::from_slice(&response.bytes().await.unwrap()).unwrap()
}

#[tokio::test]
#[ignore = "slow"]
async fn leases_hold_on_all_nodes_and_long_polls_outlast_the_leader() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let (one, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster[one].sql_ok(SETUP).await;
    cluster[one]
        .sql_ok("INSERT INTO notes VALUES (0), (1)")
        .await;
    let without_group = cluster[other].sql("CONSUME FROM news FROM EARLIEST").await;
    assert_eq!(deliveries(&without_group), [(0, 1), (1, 1)]);

    let mut first = open_socket(&cluster[one]).await;
    let mut second = open_socket(&cluster[other]).await;
    assert_eq!(consume(&mut first, "LIMIT 1").await, [(0, 1)]);
    assert!(consume(&mut second, "").await.is_empty());
    let keep = "KEEP news GROUP 'g' OFFSETS (0) FOR 3600";
    assert_eq!(
        query_ok(&mut second, keep).await["results"][0]["row_count"],
        0
    );
    assert_eq!(
        query_ok(&mut first, keep).await["results"][0]["row_count"],
        1
    );
    for node in &cluster.nodes {
        let counts = node.rows("SELECT lag, in_flight FROM system.topics").await;
        assert_eq!(counts, json!([["2", "1"]]));
    }
    let rejected = second.query("ACK news GROUP 'g' OFFSETS (9)").await;
    assert_eq!(rejected["error"]["code"], "INVALID_INPUT", "{rejected}");
    drop(first);
    assert_eq!(consume(&mut second, "WAIT 300").await, [(0, 2), (1, 1)]);
    query_ok(&mut second, "ACK news GROUP 'g' OFFSETS (0)").await;
    query_ok(&mut second, "NACK news GROUP 'g' OFFSETS (1)").await;
    assert_eq!(consume(&mut second, "").await, [(1, 2)]);

    let (poll, mut bystander) = (
        long_poll(&cluster[one], "h").await,
        open_socket(&cluster[other]).await,
    );
    query_ok(&mut bystander, "CONSUME FROM news").await;
    cluster[leader].stop().await;
    assert_eq!(second.read_until_closed().await.1, CloseStatus(Some(1013)));
    assert_eq!(consume(&mut bystander, "").await, [(1, 1)]);
    cluster[other].sql_ok("INSERT INTO notes VALUES (2)").await;
    assert_eq!(deliveries(&poll.await.unwrap()), [(2, 1)]);

    let follower = cluster.follower().await;
    let request = json!({"topic_id": "news", "group_id": "r", "start": "Earliest"});
    let consumed = call_route(&cluster[follower], "consume", request).await;
    assert_eq!(consumed["next_offset"], 3, "{consumed}");
    let request = json!({"topic_id": "news", "group_id": "r", "upto_offset": 2});
    let acknowledged = call_route(&cluster[follower], "ack", request).await;
    assert_eq!(acknowledged["success"], true, "{acknowledged}");

    let poll = long_poll(&cluster[follower], "i").await;
    drop(bystander);
    cluster[follower].stop().await;
    assert!(deliveries(&poll.await.unwrap()).is_empty());
}

const USERS: u64 = 6;
const ROWS_PER_ROUND: u64 = 10;

/// The messages that all workers have handled.
#[derive(Default)]
struct Ledger {
    /// The id that each user's next new message must have.
    next: BTreeMap<String, u64>,
    out_of_order: Vec<Event>,
}

impl Ledger {
    fn record(&mut self, event: Event) {
        let id = event.row["id"].as_u64().unwrap();
        let next = self.next.entry(event.user.to_string()).or_default();
        if id == *next {
            *next += 1;
        } else if id > *next {
            self.out_of_order.push(event);
        }
    }
}

/// Inserts the rows of one round for every user. A statement is repeated until it succeeds.
async fn write_round(node: &ClusterProcess, round: u64) {
    let ids = round * ROWS_PER_ROUND..(round + 1) * ROWS_PER_ROUND;
    let rows = Vec::from_iter(ids.map(|id| format!("({id})"))).join(", ");
    for user in 0..USERS {
        let sql = format!(
            "EXECUTE AS USER 'u{user}' (INSERT INTO notes VALUES {rows} ON CONFLICT DO NOTHING)"
        );
        eventually("a write", async || {
            (node.sql(&sql).await["status"] == "success").then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i17_workers_on_all_nodes_get_every_message_in_order_across_failovers() {
    let rounds = by_form(2, 6, 20);
    let mut cluster = TestCluster::start(3, &[]).await;
    cluster[0].sql_ok(SETUP).await;
    let users = (0..USERS).map(|user| format!("CREATE USER 'u{user}' WITH INTERNAL;"));
    cluster[0].sql_ok(&String::from_iter(users)).await;
    let (ledger, mut workers) = (Arc::new(Mutex::new(Ledger::default())), JoinSet::new());
    for node in &cluster.nodes {
        let builder = kalam_link::Client::builder(node.url()).auth(Auth::jwt(node.session().token));
        let (client, ledger) = (builder.build().unwrap(), Arc::clone(&ledger));
        workers.spawn(client.consume("news", "g").run(move |event| {
            ledger.lock().unwrap().record(event);
            std::future::ready(Ok::<_, kalam_link::Error>(()))
        }));
    }

    for round in 0..rounds {
        let (leader, follower) = (cluster.leader().await, cluster.follower().await);
        write_round(&cluster[follower], 2 * round).await;
        if round % 2 == 0 {
            cluster[leader].kill();
        } else {
            cluster[leader].stop().await;
        }
        write_round(&cluster[follower], 2 * round + 1).await;
        cluster[leader].start().await;
    }
    let per_user = 2 * rounds * ROWS_PER_ROUND;
    let finished = json!([[(USERS * per_user).to_string(), "0", "0"]]);
    eventually("all acknowledgements", async || {
        let stopped = workers.try_join_next();
        assert!(stopped.is_none(), "a worker has stopped: {stopped:?}");
        let state = "SELECT messages, lag, missed FROM system.topics";
        (cluster[0].sql(state).await["results"][0]["rows"] == finished).then_some(())
    })
    .await;
    let ledger = ledger.lock().unwrap();
    assert!(ledger.out_of_order.is_empty(), "{:?}", ledger.out_of_order);
    let handled = Vec::from_iter(ledger.next.values().copied());
    assert_eq!(handled, [per_user; USERS as usize]);
}
