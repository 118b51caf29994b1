//! `POST /v1/api/writes` runs numbered writes in order, and each at most once.

use futures::future::join_all;
use serde_json::{Value, json};

use crate::harness::{TestNode, TestResponse};

const SCHEMA: &str = "CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT);
    CREATE SHARED TABLE board (id INT PRIMARY KEY, body TEXT, owner TEXT DEFAULT CURRENT_USER());
    CREATE POLICY own ON board USING (owner = CURRENT_USER())";

async fn prepare(node: &TestNode) {
    node.sql_ok("root", SCHEMA).await;
    node.create_user("ann", "user").await;
}

/// Returns a batch of the durable writer `w`, whose numbers start at `first`.
fn batch(first: u64, statements: &[&str]) -> Value {
    let writes = statements.iter().zip(first..);
    let writes = writes.map(|(sql, number)| json!({"number": number, "id": sql, "sql": sql}));
    json!({"writer": {"id": "w", "durable": true}, "writes": Vec::from_iter(writes)})
}

async fn send(node: &TestNode, user: &str, batch: &Value) -> TestResponse {
    let request = node.post("/v1/api/writes").json(batch);
    TestResponse::of(request.bearer_auth(node.token(user).await)).await
}

/// Returns the error code or the first row count of each outcome.
fn summary(response: &TestResponse) -> Value {
    assert_eq!(response.status, 200, "{}", response.text());
    let body = response.json();
    let summarize = |outcome: &Value| match outcome["status"].as_str() {
        Some("committed") => outcome["results"][0]["row_count"].clone(),
        _ => outcome["error"]["code"].clone(),
    };
    body["outcomes"]
        .as_array()
        .unwrap()
        .iter()
        .map(summarize)
        .collect()
}

async fn rows(node: &TestNode, sql: &str) -> Value {
    node.sql_ok("ann", sql).await["results"][0]["rows"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_batch_returns_its_outcomes_although_the_data_has_changed() {
    let node = TestNode::start().await;
    prepare(&node).await;
    node.sql_ok("ann", "INSERT INTO notes (id, body) VALUES (1, 'cold')")
        .await;
    node.sql_ok("root", "STORAGE FLUSH TABLE notes").await;
    let writes = batch(
        1,
        &[
            "INSERT INTO notes (id, body) VALUES (2, 'a') RETURNING _seq",
            "INSERT INTO notes (id, body) VALUES (3, 'b') RETURNING _seq",
            "INSERT INTO notes (id) VALUES (1)",
            "UPDATE notes SET body = body || '+' WHERE id < 3",
            "UPDATE notes SET body = 'late' WHERE id = 4",
            "INSERT INTO board VALUES (1, 'forged', 'root')",
            "INSERT INTO board (id) VALUES (1)",
            "BEGIN; INSERT INTO board (id) VALUES (2); DELETE FROM board WHERE id = 1; COMMIT",
            "DROP TABLE notes",
        ],
    );
    let first = send(&node, "ann", &writes).await;
    let expected = json!([
        1,
        1,
        "CONSTRAINT_VIOLATION",
        2,
        0,
        "PERMISSION_DENIED",
        1,
        0,
        "UNSUPPORTED"
    ]);
    assert_eq!(summary(&first), expected);

    node.sql_ok(
        "ann",
        "DELETE FROM notes WHERE id = 1; INSERT INTO notes (id) VALUES (4)",
    )
    .await;
    let node = node.restart().await;
    let again = send(&node, "ann", &writes).await.json();
    assert_eq!(again["outcomes"], first.json()["outcomes"]);
    assert_eq!(
        (&first.json()["last"], &again["last"]),
        (&json!(0), &json!(9))
    );
    let notes = rows(&node, "SELECT id, body FROM notes ORDER BY id").await;
    assert_eq!(notes, json!([[2, "a+"], [3, "b"], [4, null]]));
    assert_eq!(rows(&node, "SELECT id FROM board").await, json!([[2]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_that_share_a_commit_act_like_separate_ones() {
    let node = TestNode::start().await;
    prepare(&node).await;
    let setup =
        "CREATE USER TABLE tags (id INT PRIMARY KEY, note INT REFERENCES notes, name TEXT UNIQUE);
        CREATE TOPIC edits; ALTER TOPIC edits ADD SOURCE notes ON UPDATE;
        CREATE TOPIC added; ALTER TOPIC added ADD SOURCE notes ON INSERT; ALTER TOPIC added ADD SOURCE tags ON INSERT";
    node.sql_ok("root", setup).await;
    let writes = batch(
        1,
        &[
            "INSERT INTO tags VALUES (1, 1, 'early')",
            "INSERT INTO notes (id, body) VALUES (1, '')",
            "INSERT INTO tags VALUES (2, 1, 'x')",
            "INSERT INTO tags VALUES (3, 1, 'x')",
            "DELETE FROM tags WHERE id = 2",
            "INSERT INTO tags SELECT 4, count(*), 'x' FROM notes",
            "UPDATE notes SET body = body || 'a'",
            "UPDATE notes SET body = body || 'b'",
            "UPDATE notes SET body = body || 'c'",
        ],
    );
    let expected = json!([
        "CONSTRAINT_VIOLATION",
        1,
        1,
        "CONSTRAINT_VIOLATION",
        1,
        1,
        1,
        1,
        1
    ]);
    assert_eq!(summary(&send(&node, "ann", &writes).await), expected);
    assert_eq!(
        rows(&node, "SELECT body FROM notes").await,
        json!([["abc"]])
    );
    let edits = node
        .sql_ok("root", "CONSUME FROM edits FROM EARLIEST")
        .await;
    assert_eq!(edits["results"][0]["row_count"], 3);

    let inserts = [
        ("tags", 11),
        ("notes", 12),
        ("tags", 13),
        ("tags", 15),
        ("tags", 14),
    ];
    let inserts = inserts.map(|(table, id)| format!("INSERT INTO {table} (id) VALUES ({id})"));
    send(
        &node,
        "ann",
        &batch(10, &inserts.each_ref().map(String::as_str)),
    )
    .await;
    let added = node
        .sql_ok("root", "CONSUME FROM added FROM EARLIEST")
        .await
        .to_string();
    let positions = [11, 12, 13, 15, 14].map(|id| added.find(&format!(r#"id\":{id}"#)).unwrap());
    assert!(positions.is_sorted(), "{added}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_used_number_and_a_malformed_batch_change_nothing() {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_WRITERS_PER_HOUR", "1")]).await;
    prepare(&node).await;
    for number in [1, 5] {
        let insert = format!("INSERT INTO notes (id) VALUES ({number})");
        assert_eq!(
            summary(&send(&node, "ann", &batch(number, &[&insert])).await),
            json!([1])
        );
    }
    let delete = ["DELETE FROM notes"];
    for number in [1, 3, 5] {
        let response = send(&node, "ann", &batch(number, &delete)).await;
        assert_eq!(response.json()["error"]["details"], "WRITER_CONFLICT");
    }
    let write = batch(6, &delete)["writes"][0].take();
    for (body, status) in [
        (batch(0, &delete), 400),
        (batch(6, &[]), 400),
        (batch(6, &[delete[0]; 129]), 400),
        (json!({"writes": [write, write]}), 400),
        (json!({"writer": {"id": ""}, "writes": [write]}), 400),
        (
            json!({"writer": {"id": "w", "account": "bob"}, "writes": [write]}),
            401,
        ),
        (
            json!({"writer": {"id": "second", "durable": true}, "writes": [write]}),
            429,
        ),
    ] {
        assert_eq!(send(&node, "ann", &body).await.status, status, "{body}");
    }
    assert_eq!(
        rows(&node, "SELECT id FROM notes ORDER BY id").await,
        json!([[1], [5]])
    );
    // Each caller has its own writers.
    assert_eq!(
        summary(
            &send(
                &node,
                "root",
                &batch(1, &["INSERT INTO notes (id) VALUES (1)"])
            )
            .await
        ),
        json!([1])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_with_more_statements_than_the_rate_limit_is_rejected_for_good() {
    let node = TestNode::start_with(&[
        ("KALAMDB_SERVER_BEHIND_PROXY", "true"),
        ("KALAMDB_LIMITS_STATEMENTS_PER_SECOND", "50"),
    ])
    .await;
    prepare(&node).await;
    let long = format!("BEGIN; {} COMMIT", "DELETE FROM notes;".repeat(60));
    let writes = batch(1, &["INSERT INTO notes (id) VALUES (1)", &long]);
    for last in [0, 2] {
        let response = send(&node, "ann", &writes).await;
        assert_eq!(summary(&response), json!([1, "RATE_LIMIT_EXCEEDED"]));
        assert_eq!(response.json()["last"], last);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i24_duplicates_on_all_nodes_of_a_split_cluster_commit_once() {
    let nodes = TestNode::start_cluster(&[("KALAMDB_CLUSTER_INITIAL_GROUPS", "2")]).await;
    prepare(&nodes[0]).await;
    let start = "INSERT INTO notes (id, body) VALUES (1, ''), (2, ''); INSERT INTO board (id, body) VALUES (1, '')";
    nodes[0].sql_ok("ann", start).await;
    for round in 0..10 {
        let append =
            |table, id| format!("UPDATE {table} SET body = body || '{round}' WHERE id = {id}");
        let statements = [
            &append("notes", 1),
            &append("notes", 2),
            "INSERT INTO board (id) VALUES (1)",
            &append("board", 1),
        ];
        let writes = batch(4 * round + 1, &statements);
        let responses = nodes.iter().map(async |node| {
            loop {
                let response = send(node, "ann", &writes).await;
                let error = response.json()["error"].take();
                assert_ne!(error["details"], "WRITER_CONFLICT");
                if error.is_null() {
                    return summary(&response);
                }
            }
        });
        assert_eq!(
            join_all(responses).await,
            vec![json!([1, 1, "CONSTRAINT_VIOLATION", 1]); 3]
        );
    }
    let bodies = rows(
        &nodes[2],
        "SELECT body FROM notes UNION ALL SELECT body FROM board",
    )
    .await;
    assert_eq!(
        bodies,
        json!([["0123456789"], ["0123456789"], ["0123456789"]])
    );
    join_all(nodes.map(TestNode::stop)).await;
}
