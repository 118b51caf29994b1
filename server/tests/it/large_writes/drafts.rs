//! Other writes commit while a large write is drafted, and the result is as if the writes had run one after another.

use std::cell::Cell;

use serde_json::{Value, json};

use super::rows;
use crate::harness::{ServerProcess, TestCluster, eventually};
use crate::ws::test_client::Client;

const ROWS: i64 = 6_000;

const SETUP: &str = "CREATE SHARED TABLE t (id BIGINT PRIMARY KEY, tag BIGINT);
    CREATE UNIQUE INDEX ON t (tag)";

const DRAFT_COMMITTED: &str = "committing the draft of a large write";
const DRAFT_INVALID: &str = "a large write has no valid draft";

async fn start() -> ServerProcess {
    let server = ServerProcess::start(&[("KALAMDB_LOG_LEVEL", "debug")]).await;
    server.sql_ok(SETUP).await;
    server
}

fn insert_many(first: i64) -> String {
    let last = first + ROWS - 1;
    format!("INSERT INTO t SELECT value, value FROM generate_series({first}, {last})")
}

/// Runs `large`, and meanwhile `small(1)`, `small(2)` and so on. Returns the responses.
async fn race(
    server: &ServerProcess,
    large: &str,
    small: impl Fn(i64) -> String,
) -> (Value, Vec<Value>) {
    let is_done = Cell::new(false);
    let large = async {
        let response = server.sql(large).await;
        is_done.set(true);
        response
    };
    let small = async {
        let mut responses = Vec::new();
        while !is_done.get() {
            responses.push(server.sql(&small(responses.len() as i64 + 1)).await);
        }
        responses
    };
    tokio::join!(large, small)
}

/// Waits for the log line about the large write number `index`, counted from 0.
async fn draft_outcome(server: &ServerProcess, index: usize) -> String {
    eventually("the outcome of a draft", async || {
        let is_outcome =
            |line: &&str| line.contains(DRAFT_COMMITTED) || line.contains(DRAFT_INVALID);
        let log = server.log();
        log.lines().filter(is_outcome).nth(index).map(str::to_owned)
    })
    .await
}

async fn number(server: &ServerProcess, sql: &str) -> i64 {
    let response = server.sql_ok(sql).await;
    rows(&response)[0][0].as_str().unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i1_inserts_into_the_same_table_and_topic_overtake_a_large_write() {
    let server = start().await;
    let topic = "CREATE TOPIC news; ALTER TOPIC news ADD SOURCE t ON INSERT";
    server.sql_ok(topic).await;
    let mut written = 0;
    for round in 0.. {
        assert!(round < 10, "no insert overtook a large write");
        let first = 1 + round * ROWS;
        let small = |n: i64| format!("INSERT INTO t VALUES ({0}, {0})", -first * 1_000 - n);
        let (large, small) = race(&server, &insert_many(first), small).await;
        for response in small.iter().chain([&large]) {
            assert_eq!(response["status"], "success", "{response}");
        }
        written += ROWS + small.len() as i64;
        let outcome = draft_outcome(&server, round as usize).await;
        assert!(outcome.contains(DRAFT_COMMITTED), "{outcome}");
        if !outcome.contains("after 0 other commits") {
            break;
        }
    }

    let server = server.start_again().await;
    let seqs = "SELECT count(DISTINCT _seq) FROM t";
    assert_eq!(number(&server, seqs).await, written);
    assert_eq!(number(&server, "SELECT id FROM t WHERE tag = 77").await, 77);
    // Offsets follow commit order, so the seqs of the messages must increase.
    let (mut offset, mut last_seq) = (0, 0);
    while offset < written {
        let consume = format!("CONSUME FROM news FROM {offset} LIMIT 10000");
        let response = server.sql_ok(&consume).await;
        let schema = response["results"][0]["schema"].as_array().unwrap();
        let column = schema.iter().position(|field| field["name"] == "payload");
        let messages = rows(&response).as_array().unwrap().clone();
        assert!(!messages.is_empty(), "{offset} of {written} messages");
        for message in messages {
            let payload = &message[column.unwrap()];
            let payload = match payload.as_str() {
                Some(text) => serde_json::from_str(text).unwrap(),
                None => payload.clone(),
            };
            let seq: u64 = payload["_seq"].as_str().unwrap().parse().unwrap();
            assert!(seq > last_seq, "offset {offset}");
            (offset, last_seq) = (offset + 1, seq);
        }
    }
    assert_eq!(offset, written);
}

/// The small writes keep freeing and taking the large write's first key or unique value, which the draft reads first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i5_a_draft_is_discarded_if_another_write_touches_its_keys() {
    let server = start().await;
    let mut large_writes = 0;
    for (id, tag) in [(1, -1), (-1, 1)] {
        let small = |n: i64| match n % 2 {
            1 => format!("INSERT INTO t VALUES ({id}, {tag})"),
            _ => format!("DELETE FROM t WHERE id = {id} AND tag = {tag}"),
        };
        for round in 0.. {
            assert!(round < 20, "no write conflicted with a draft");
            server.sql_ok("TRUNCATE t").await;
            let (large, _) = race(&server, &insert_many(1), small).await;
            if large["status"] == "success" {
                assert_eq!(number(&server, "SELECT count(*) FROM t").await, ROWS);
            } else {
                assert_eq!(large["error"]["code"], "CONSTRAINT_VIOLATION", "{large}");
                assert!(number(&server, "SELECT count(*) FROM t").await <= 1);
            }
            let outcome = draft_outcome(&server, large_writes).await;
            large_writes += 1;
            if outcome.contains(DRAFT_INVALID) {
                break;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn drafted_writes_reach_subscribers_and_are_idempotent() {
    let server = start().await;
    let mut client = Client::connect(server.url(), "", Some(server.token())).await;
    client.subscribe("s", "SELECT * FROM t WHERE id = 5").await;
    let reload = format!("BEGIN; TRUNCATE t; {}; COMMIT", insert_many(1));
    let writes = [
        (insert_many(1), "insert"),
        ("UPDATE t SET tag = -tag".to_owned(), "update"),
        ("DELETE FROM t".to_owned(), "delete"),
    ];
    for (index, (sql, change_type)) in writes.iter().enumerate() {
        for _ in 0..2 {
            let id = json!({"request_id": change_type});
            let response = client.query_with(sql, id).await;
            assert_eq!(response["results"][0]["row_count"], ROWS, "{response}");
        }
        assert_eq!(client.next_of("s").await["change_type"], *change_type);
        let outcome = draft_outcome(&server, index).await;
        assert!(outcome.contains(DRAFT_COMMITTED), "{outcome}");
    }
    server.sql_ok(&insert_many(2)).await;
    client.next_typed("s", "change").await;
    server.sql_ok("STORAGE FLUSH TABLE t").await;
    server.sql_ok(&reload).await;
    client.next_typed("s", "resync").await;
    assert_eq!(client.load("s").await.column("tag"), [json!("5")]);
    let sum = number(&server, "SELECT sum(id)::BIGINT FROM t").await;
    assert_eq!(sum, ROWS * (ROWS + 1) / 2);
}

/// The node that was stopped applies the same entries without drafts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i2_members_that_draft_a_write_store_the_same_bytes_as_one_that_does_not() {
    let mut cluster = TestCluster::start(3, &[("KALAMDB_LOG_LEVEL", "debug")]).await;
    let setup =
        "CREATE SHARED TABLE t (id BIGINT PRIMARY KEY, body TEXT); CREATE INDEX ON t (body);
        CREATE TOPIC news; ALTER TOPIC news ADD SOURCE t ON INSERT";
    cluster[0].sql_ok(setup).await;
    let stopped = cluster.follower().await;
    cluster[stopped].stop().await;
    let running = [(stopped + 1) % 3, (stopped + 2) % 3];
    let (mut written, mut small_id) = (0, 0);
    for round in 0.. {
        assert!(round < 10, "no insert overtook a large write");
        let (first, is_done) = (1 + round * ROWS, Cell::new(false));
        let series = format!("generate_series({first}, {})", first + ROWS - 1);
        let insert = format!("INSERT INTO t SELECT value, repeat('x', 200) FROM {series}");
        let large = async {
            cluster[running[round as usize % 2]].sql_ok(&insert).await;
            is_done.set(true);
        };
        let small = async {
            while !is_done.get() {
                small_id -= 1;
                let insert = format!("INSERT INTO t VALUES ({small_id}, 'small')");
                cluster[running[0]].sql_ok(&insert).await;
            }
        };
        tokio::join!(large, small);
        written += ROWS;
        let was_overtaken = |node: &usize| {
            let log = cluster[*node].log();
            let mut drafts = log.lines().filter(|line| line.contains(DRAFT_COMMITTED));
            drafts.any(|line| !line.contains("after 0 other commits"))
        };
        if round > 0 && running.iter().all(was_overtaken) {
            break;
        }
    }

    cluster[stopped].start().await;
    let seqs = cluster[stopped].rows("SELECT count(DISTINCT _seq)::INT FROM t");
    assert_eq!(seqs.await, json!([[written - small_id]]));
    assert!(!cluster[stopped].log().contains(DRAFT_COMMITTED));
    cluster[stopped].assert_replicas_agree(3).await;
}
