//! Storage quotas: which rows count, and how a user gets below a quota again.

use futures::future::join_all;
use serde_json::{Value, json};

use crate::disk_space::small_disk::SmallDisk;
use crate::harness::{PgClient, TestNode, TestResponse, eventually};

const SETTINGS: [(&str, &str); 1] = [("KALAMDB_STORAGE_USER_QUOTA_BYTES", "10500")];

/// The usage of one row of `t` whose body has 1,000 bytes. Ten of them fit into the quota.
const ROW_BYTES: u64 = 1_045;

async fn prepare(node: &TestNode) {
    node.sql_ok(
        "root",
        "CREATE USER TABLE t (id BIGINT PRIMARY KEY, body TEXT)",
    )
    .await;
    node.create_user("alice", "user").await;
}

fn insert(table: &str, id: u64) -> String {
    format!("INSERT INTO {table} VALUES ({id}, '{}')", "x".repeat(1_000))
}

/// Runs a statement, and returns its error code or `OK`.
async fn run(node: &TestNode, user: &str, sql: &str) -> String {
    let response = node.sql(user, sql).await;
    response["error"]["code"]
        .as_str()
        .unwrap_or("OK")
        .to_owned()
}

/// Inserts rows from the id `first` on until the quota rejects one, and returns their number.
async fn fill(node: &TestNode, user: &str, table: &str, first: u64) -> u64 {
    for id in first..first + 100 {
        match run(node, user, &insert(table, id)).await.as_str() {
            "OK" => {}
            "QUOTA_EXCEEDED" => return id - first,
            other => panic!("{other}"),
        }
    }
    panic!("the quota had no effect");
}

async fn rows(node: &TestNode, user: &str, sql: &str) -> Value {
    node.sql_ok(user, sql).await["results"][0]["rows"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_at_the_quota_can_delete_rows_and_continue() {
    let node = TestNode::start_with(&SETTINGS).await;
    prepare(&node).await;
    node.create_user("bob", "user").await;
    let once = json!({"sql": insert("t", 0), "request_id": "once"});
    assert_eq!(node.sql_response("alice", &once).await.status, 200);
    assert_eq!(fill(&node, "alice", "t", 1).await, 9);
    let rejected = node
        .sql_response("alice", &json!({"sql": insert("t", 10)}))
        .await;
    assert_eq!(rejected.status, 403);
    assert_eq!(
        rejected.json()["error"]["message"],
        "storage quota exceeded: user 'alice' uses 10450 of 10500 bytes, and the write adds 1045; delete rows, or have \
         an administrator raise the quota"
    );
    let metrics = node.metrics().await;
    let counted = "kalamdb_writes_rejected_total{reason=\"quota\"} 2\n";
    assert!(metrics.text().contains(counted));
    assert_eq!(node.sql_response("alice", &once).await.status, 200);

    let usage = "SELECT user_id, used_bytes, quota_bytes FROM system.storage_usage ORDER BY 1";
    let alice = json!(["alice", (10 * ROW_BYTES).to_string(), "10500"]);
    assert_eq!(rows(&node, "alice", usage).await, json!([alice]));
    assert_eq!(
        rows(&node, "root", usage).await,
        json!([alice, ["bob", "0", "10500"], ["root", "0", null]])
    );

    let as_alice = format!("EXECUTE AS USER 'alice' ({})", insert("t", 10));
    let swap = format!(
        "BEGIN; DELETE FROM t WHERE id = 0; {}; COMMIT",
        insert("t", 10)
    );
    for (user, sql, expected) in [
        ("bob", insert("t", 1).as_str(), "OK"),
        ("root", as_alice.as_str(), "QUOTA_EXCEEDED"),
        (
            "alice",
            "UPDATE t SET body = body || body WHERE id = 1",
            "QUOTA_EXCEEDED",
        ),
        ("alice", "UPDATE t SET body = upper(body)", "OK"),
        ("alice", swap.as_str(), "OK"),
        ("alice", "DELETE FROM t WHERE id IN (1, 2)", "OK"),
    ] {
        assert_eq!(run(&node, user, sql).await, expected, "{sql}");
    }
    let node = node.restart().await;
    let concurrent = Vec::from_iter((20..40).map(|id| insert("t", id)));
    node.token("alice").await;
    let outcomes = join_all(concurrent.iter().map(|sql| run(&node, "alice", sql))).await;
    let accepted = outcomes.iter().filter(|code| *code == "OK").count() as u64;
    assert_eq!(accepted + fill(&node, "alice", "t", 40).await, 2);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cold_and_stream_rows_count_and_shared_rows_do_not() {
    let node = TestNode::start_with(&SETTINGS).await;
    prepare(&node).await;
    for sql in [
        "CREATE STREAM TABLE events (id BIGINT, body TEXT) WITH (TTL_SECONDS = 3600)",
        "CREATE SHARED TABLE board (id BIGINT PRIMARY KEY, body TEXT) WITH (ACCESS_LEVEL = 'PUBLIC', WRITE_LEVEL = 'PUBLIC')",
    ] {
        node.sql_ok("root", sql).await;
    }
    assert_eq!(fill(&node, "alice", "events", 0).await, 10);
    assert_eq!(fill(&node, "alice", "t", 0).await, 0);
    assert_eq!(run(&node, "alice", &insert("board", 0)).await, "OK");
    node.sql_ok("root", "DROP TABLE events").await;
    assert_eq!(fill(&node, "alice", "t", 0).await, 10);

    node.sql_ok("root", "STORAGE FLUSH TABLE t").await;
    let tiers = rows(
        &node,
        "alice",
        "SELECT hot_bytes, cold_bytes FROM system.storage_usage",
    )
    .await;
    assert_eq!(tiers[0][0], "0");
    let cold_bytes: u64 = tiers[0][1].as_str().unwrap().parse().unwrap();
    assert!(cold_bytes > ROW_BYTES, "{cold_bytes}");
    assert_eq!(
        fill(&node, "alice", "t", 10).await,
        (10_500 - cold_bytes) / ROW_BYTES
    );
    for sql in ["DELETE FROM t", "TRUNCATE t"] {
        node.sql_ok("alice", sql).await;
        assert_eq!(fill(&node, "alice", "t", 0).await, 10, "{sql}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alter_user_overrides_the_default_quota() {
    let node = TestNode::start_with(&SETTINGS).await;
    prepare(&node).await;
    let set = |value: &str| format!("ALTER USER 'alice' SET QUOTA {value}");
    for (value, quota_bytes) in [
        ("0", json!("0")),
        ("'500 MB'", json!("524288000")),
        ("UNLIMITED", json!(null)),
        ("DEFAULT", json!("10500")),
        ("'3kB'", json!("3072")),
    ] {
        node.sql_ok("root", &set(value)).await;
        let shown = rows(
            &node,
            "alice",
            "SELECT quota_bytes FROM system.storage_usage",
        )
        .await;
        assert_eq!(shown, json!([[quota_bytes]]), "{value}");
    }
    for value in ["", "-1", "1.5", "'MB'", "'1 PB'", "'9999999999 TB'", "1 MB"] {
        assert_eq!(
            run(&node, "root", &set(value)).await,
            "INVALID_SQL",
            "{value}"
        );
    }
    assert_eq!(
        run(&node, "alice", &set("UNLIMITED")).await,
        "PERMISSION_DENIED"
    );
    let node = node.restart().await;
    assert_eq!(fill(&node, "alice", "t", 0).await, 2);

    // A user who is above a lowered quota can still shrink rows.
    node.sql_ok("root", &set("1")).await;
    node.sql_ok("alice", "UPDATE t SET body = 'x' WHERE id = 0")
        .await;
    assert_eq!(fill(&node, "alice", "t", 2).await, 0);
    node.sql_ok("root", &set("UNLIMITED")).await;
    node.sql_ok("alice", &insert("t", 2)).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_covers_the_writes_through_all_nodes() {
    let nodes = TestNode::start_cluster(&SETTINGS).await;
    prepare(&nodes[0]).await;
    for (id, node) in (0..12).zip(nodes.iter().cycle()) {
        let expected = if id < 10 { "OK" } else { "QUOTA_EXCEEDED" };
        assert_eq!(run(node, "alice", &insert("t", id)).await, expected, "{id}");
    }
    nodes[0].sql_ok("alice", "DELETE FROM t WHERE id < 3").await;
    assert_eq!(fill(&nodes[1], "alice", "t", 20).await, 3);
    nodes[2]
        .sql_ok("root", "ALTER USER 'alice' SET QUOTA 11500")
        .await;
    assert_eq!(fill(&nodes[0], "alice", "t", 30).await, 1);
    join_all(nodes.map(TestNode::stop)).await;
}

/// The limit on the retained data of an account with a quota of 5 MB.
const RETAINED_BYTES_MAX: u64 = 20_000_000;

async fn start_with_large_row() -> TestNode {
    let node = TestNode::start_with(&[("KALAMDB_STORAGE_USER_QUOTA_BYTES", "5000000")]).await;
    prepare(&node).await;
    node.sql_ok("alice", "INSERT INTO t VALUES (0, repeat('x', 1000000))")
        .await;
    node
}

/// Repeats a request until it is rejected for the account's retained data, and returns the size in `column`.
async fn fill_retained(
    node: &TestNode,
    column: &str,
    mut request: impl AsyncFnMut(u64) -> TestResponse,
) -> u64 {
    for number in 0..30 {
        let response = request(number).await;
        if response.status >= 400 {
            assert_eq!(response.status, 403, "{}", response.text());
            assert!(response.text().contains("retained data"));
            let sql = format!("SELECT {column}, retained_limit_bytes FROM system.storage_usage");
            let usage = rows(node, "alice", &sql).await;
            assert_eq!(usage[0][1], RETAINED_BYTES_MAX.to_string());
            return usage[0][0].as_str().unwrap().parse().unwrap();
        }
    }
    panic!("the limit had no effect");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_responses_are_limited() {
    let node = start_with_large_row().await;
    let update = "UPDATE t SET body = body RETURNING body AS b1, body AS b2, body AS b3";
    let send = async |node: &TestNode, sql: &str, id: u64| {
        let body = json!({"sql": sql, "request_id": id.to_string()});
        node.sql_response("alice", &body).await
    };
    let request = async |number| send(&node, update, number).await;
    let stored = fill_retained(&node, "response_bytes", request).await;
    assert_eq!(stored / 1_000_000, 18);

    let node = node.restart().await;
    assert_eq!(send(&node, update, 100).await.status, 403);
    assert_eq!(send(&node, update, 0).await.status, 200);
    let delete = "DELETE FROM t RETURNING body AS b1, body AS b2, body AS b3";
    assert_eq!(send(&node, delete, 101).await.status, 200);
    assert_eq!(send(&node, delete, 102).await.status, 403);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_messages_are_limited() {
    let node = start_with_large_row().await;
    let topic =
        "CREATE TOPIC edits; ALTER TOPIC edits ADD SOURCE t ON UPDATE WITH (payload = 'full')";
    node.sql_ok("root", topic).await;
    let update = json!({"sql": "UPDATE t SET body = body"});
    let request = async |_| node.sql_response("alice", &update).await;
    let stored = fill_retained(&node, "topic_bytes", request).await;
    assert!((20..=22).contains(&(stored / 1_000_000)), "{stored}");
    let rejected = node.sql_response("alice", &update).await;
    assert!(rejected.text().contains("topic `default.edits`"));
    node.sql_ok("alice", "UPDATE t SET body = 'short'").await;
    let growing = json!({"sql": "UPDATE t SET body = 'a longer value'"});
    assert_eq!(node.sql_response("alice", &growing).await.status, 403);
    node.create_user("bob", "user").await;
    node.sql_ok("bob", &insert("t", 0)).await;
    node.sql_ok("root", "CLEAR TOPIC edits").await;
    eventually("the user can write again", async || {
        (node.sql_response("alice", &update).await.status == 200).then_some(())
    })
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_unacknowledged_messages_block_a_user_and_only_from_more_messages() {
    let disk = SmallDisk::mount(400);
    let node = TestNode::start_with(&[("KALAMDB_STORAGE_USER_QUOTA_BYTES", "5000000")]).await;
    let node = node.restart_after(|data| disk.link(data)).await;
    prepare(&node).await;
    node.sql_ok(
        "root",
        "CREATE TOPIC edits; ALTER TOPIC edits ADD SOURCE t ON UPDATE WITH (payload = 'full')",
    )
    .await;
    node.sql_ok("alice", "INSERT INTO t VALUES (0, repeat('x', 1000000))")
        .await;
    let update = json!({"sql": "UPDATE t SET body = body WHERE id = 0"});
    fill_retained(&node, "topic_bytes", async |_| {
        node.sql_response("alice", &update).await
    })
    .await;
    let rejected = node.sql_response("alice", &update).await;
    assert!(rejected.text().contains("no consumer has acknowledged"));
    let without_message = json!({"sql": insert("t", 1), "request_id": "small"});
    assert_eq!(
        node.sql_response("alice", &without_message).await.status,
        200
    );

    let acknowledge = "CONSUME FROM edits GROUP 'g' LIMIT 1;
        ACK edits GROUP 'g' OFFSETS (0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15)";
    node.sql_ok("root", acknowledge).await;
    eventually("the user can write again", async || {
        (node.sql_response("alice", &update).await.status == 200).then_some(())
    })
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compressed_cold_rows_do_not_expand_beyond_twice_the_limits() {
    let node = TestNode::start_with(&[("KALAMDB_STORAGE_USER_QUOTA_BYTES", "100000000")]).await;
    prepare(&node).await;
    let topic = "CREATE TOPIC removals; ALTER TOPIC removals ADD SOURCE t ON DELETE WITH (payload = 'full')";
    node.sql_ok("root", topic).await;
    for first in (0..36).step_by(12) {
        let rows = format!(
            "SELECT n, repeat('x', 1000000) FROM generate_series({first}, {first} + 11) AS numbers(n)"
        );
        node.sql_ok("alice", &format!("INSERT INTO t {rows}")).await;
    }
    node.sql_ok(
        "root",
        "STORAGE FLUSH TABLE t; ALTER USER alice SET QUOTA 1000000",
    )
    .await;
    // The quota is 1 MB, and the limit on retained data 16 MiB.
    for (sql, expected) in [
        (
            "UPDATE t SET body = body WHERE id IN (34, 35)",
            "QUOTA_EXCEEDED",
        ),
        ("UPDATE t SET body = body WHERE id = 35", "OK"),
        ("DELETE FROM t WHERE id < 12", "OK"),
        ("DELETE FROM t WHERE id < 24", "OK"),
        ("DELETE FROM t WHERE id < 35", "QUOTA_EXCEEDED"),
        ("DELETE FROM t WHERE id = 35", "OK"),
    ] {
        assert_eq!(run(&node, "alice", sql).await, expected, "{sql}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_far_above_a_lowered_quota_can_update_cold_rows() {
    let node = TestNode::start().await;
    prepare(&node).await;
    // The keys alone count 1.28 MB.
    let fill = "INSERT INTO t SELECT n, 'a' FROM generate_series(1, 40000) AS numbers(n)";
    node.sql_ok("alice", fill).await;
    let lower = "STORAGE FLUSH TABLE t; ALTER USER alice SET QUOTA 0";
    node.sql_ok("root", lower).await;
    let update = "UPDATE t SET body = 'b' WHERE id = 1";
    assert_eq!(run(&node, "alice", update).await, "OK");
    assert_eq!(run(&node, "alice", &insert("t", 0)).await, "QUOTA_EXCEEDED");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_error_names_unused_uploads() {
    let node = start_with_large_row().await;
    let table = "CREATE USER TABLE docs (id INT PRIMARY KEY, f FILE)";
    node.sql_ok("root", table).await;
    let token = node.token("alice").await;
    let upload = node.post("/v1/files/default/docs?name=a.bin");
    let file = TestResponse::of(upload.bearer_auth(&token).body(vec![7; 3_500_000])).await;
    let large = json!({"sql": "INSERT INTO t VALUES (1, repeat('x', 1000000))"});
    let rejected = node.sql_response("alice", &large).await;
    let cause = "3500000 bytes are uploads that no row refers to, which expire after a day";
    assert!(rejected.text().contains(cause), "{}", rejected.text());
    let attach = json!({"sql": "INSERT INTO docs VALUES (0, $1)", "params": [file.json()]});
    assert_eq!(node.sql_response("alice", &attach).await.status, 200);
    let rejected = node.sql_response("alice", &large).await;
    assert_eq!(rejected.status, 403);
    assert!(!rejected.text().contains("uploads"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_files_are_limited() {
    let node = start_with_large_row().await;
    let table = "CREATE USER TABLE docs (id INT PRIMARY KEY, f FILE)";
    node.sql_ok("root", table).await;
    let token = node.token("alice").await;
    let request = async |_| {
        let upload = node.post("/v1/files/default/docs?name=a.bin");
        let file = TestResponse::of(upload.bearer_auth(&token).body(vec![7; 2_000_000])).await;
        if file.status < 400 {
            let body = json!({"sql": "INSERT INTO docs VALUES (0, $1)", "params": [file.json()]});
            assert_eq!(node.sql_response("alice", &body).await.status, 200);
            node.sql_ok("alice", "DELETE FROM docs").await;
        }
        file
    };
    let kept = fill_retained(&node, "deleted_file_bytes", request).await;
    assert_eq!(kept, RETAINED_BYTES_MAX);
    let node = node.restart().await;
    let sql = "SELECT deleted_file_bytes FROM system.storage_usage";
    assert_eq!(rows(&node, "alice", sql).await, json!([[kept.to_string()]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_and_tenants_have_a_default_quota_that_fits_the_disk() {
    let disk = SmallDisk::mount(160);
    let node = TestNode::start().await;
    let node = node.restart_after(|data| disk.link(data)).await;
    prepare(&node).await;
    let services = "CREATE USER tenant WITH PASSWORD 'password-of-a-tenant' ROLE 'service';
        CREATE USER worker WITH PASSWORD 'password-of-a-worker' ROLE 'service'; GRANT IMPERSONATION TO worker";
    node.sql_ok("root", services).await;
    let sql = "SELECT user_id, quota_bytes FROM system.storage_usage WHERE user_id IN ('alice', 'tenant', 'worker') ORDER BY 1";
    let expected = json!([
        ["alice", "10485760"],
        ["tenant", "10485760"],
        ["worker", null]
    ]);
    assert_eq!(rows(&node, "root", sql).await, expected);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_without_an_owner_count_against_their_writer() {
    let node = TestNode::start_with(&SETTINGS).await;
    prepare(&node).await;
    node.create_user("bob", "user").await;
    let tables = "
        CREATE SHARED TABLE board (id BIGINT PRIMARY KEY, body TEXT) WITH (ACCESS_LEVEL = 'PUBLIC', WRITE_LEVEL = 'PUBLIC');
        CREATE STREAM TABLE news (id BIGINT, body TEXT) WITH (TTL_SECONDS = 3600, ACCESS_LEVEL = 'PUBLIC', WRITE_LEVEL = 'PUBLIC');
        CREATE STREAM TABLE online (id BIGINT, body TEXT) WITH (TTL_SECONDS = 3600, ACCESS_LEVEL = 'PUBLIC', ON_DISCONNECT = 'DELETE')";
    node.sql_ok("root", tables).await;
    // Three of these rows exceed the limit of 16 MiB.
    let large = |table: &str| format!("INSERT INTO {table} VALUES (1, repeat('x', 6000000))");
    for (sql, expected) in [
        (large("board"), "OK"),
        (large("news"), "OK"),
        (large("news"), "QUOTA_EXCEEDED"),
        ("UPDATE board SET body = repeat('y', 6000000)".into(), "OK"),
        (
            "UPDATE board SET body = body || body".into(),
            "QUOTA_EXCEEDED",
        ),
        ("DELETE FROM board".into(), "OK"),
        (large("news"), "OK"),
    ] {
        assert_eq!(run(&node, "alice", &sql).await, expected, "{sql}");
    }
    let orphan = "CREATE SHARED TABLE posts (id BIGINT PRIMARY KEY, author TEXT, n INT, body TEXT)
            WITH (ACCESS_LEVEL = 'PUBLIC', WRITE_LEVEL = 'PUBLIC', OWNER_COLUMN = 'author', ON_PURGE = 'SET NULL');
        INSERT INTO posts VALUES (1, NULL, 0, repeat('x', 6000000))";
    node.sql_ok("root", orphan).await;
    assert_eq!(run(&node, "alice", "UPDATE posts SET n = 1").await, "OK");
    let node = node.restart().await;
    let sql = "SELECT unowned_bytes / 1000000 FROM system.storage_usage";
    assert_eq!(rows(&node, "alice", sql).await, json!([["12"]]));
    assert_eq!(run(&node, "alice", &large("board")).await, "QUOTA_EXCEEDED");
    assert_eq!(run(&node, "bob", &insert("board", 1)).await, "OK");
    let mut connection = PgClient::open(&node, "alice").await;
    connection.ok(&insert("online", 1)).await;
    assert_eq!(connection.code(&large("online")).await, "53400");
    drop(connection);
    node.stop().await;
}
