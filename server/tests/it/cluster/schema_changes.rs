//! Schema transactions and index builds, while other nodes write, a client retries or a node fails.

use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};

use crate::harness::{Session, SqlSocket, TestCluster, TestNode, TestResponse, eventually};

const NOT_NULL_ROUNDS: u64 = 12;
const INDEXED_ROWS: u64 = 30_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_null_from_another_node_never_ends_up_in_a_not_null_column() {
    let nodes = TestNode::start_cluster(&[]).await;
    for node in &nodes {
        node.token("root").await;
    }
    for round in 0..NOT_NULL_ROUNDS {
        let table = format!("t{round}");
        let (columns, change) = match round % 2 {
            0 => (", c INT", "ALTER COLUMN c SET NOT NULL"),
            _ => ("", "ADD COLUMN c INT NOT NULL"),
        };
        let node = |offset: u64| &nodes[((round + offset) % 3) as usize];
        let create = format!("CREATE SHARED TABLE {table} (id INT PRIMARY KEY{columns})");
        node(0).sql_ok("root", &create).await;
        let insert = async |id: u64| {
            // Each round lets the writes arrive at another step of the ALTER.
            tokio::time::sleep(Duration::from_millis(round / 2 * id)).await;
            let sql = format!("INSERT INTO {table} (id) VALUES ({id})");
            succeeds(node(id).sql("root", &sql).await)
        };
        let alter = format!("ALTER TABLE {table} {change}");
        let (altered, first, second) =
            tokio::join!(node(0).sql("root", &alter), insert(1), insert(2));
        let is_altered = succeeds(altered);
        assert_ne!(is_altered, first || second, "{alter}");
        // A failed ALTER leaves the table as it was.
        assert_ne!(is_altered, insert(0).await, "{alter}");
        if !is_altered {
            let all = node(1)
                .sql_ok("root", &format!("SELECT * FROM {table}"))
                .await;
            let fields = all["results"][0]["schema"].as_array().unwrap();
            let has_column = fields.iter().any(|field| field["name"] == "c");
            assert_eq!(has_column, !columns.is_empty(), "{alter}");
        }
    }
    join_all(nodes.map(TestNode::stop)).await;
}

/// Returns whether a statement has succeeded. It may only fail with a constraint violation.
fn succeeds(response: Value) -> bool {
    let is_success = response["status"] == "success";
    assert!(
        is_success || response["error"]["code"] == "CONSTRAINT_VIOLATION",
        "{response}"
    );
    is_success
}

#[tokio::test]
#[ignore = "slow"]
async fn i15_create_index_succeeds_when_the_leader_changes_during_the_build() {
    let cluster = TestCluster::start(3, &[("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "600000")]).await;
    cluster[0]
        .sql_ok("CREATE SHARED TABLE t (id BIGINT PRIMARY KEY, room BIGINT)")
        .await;
    for first in (0..INDEXED_ROWS).step_by(5_000) {
        let rows = format!(
            "SELECT value, value % 100 FROM range({first}, {})",
            first + 5_000
        );
        cluster[0].sql_ok(&format!("INSERT INTO t {rows}")).await;
    }
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let building = "SELECT count(*)::INT FROM system.jobs WHERE status = 'running' AND (result->>'entries')::BIGINT > 0";
    let creating = 'build: loop {
        let session = cluster[follower].session();
        let create = "CREATE INDEX by_room ON t (room)";
        let creating = tokio::spawn(async move { session.try_sql(create, Value::Null).await });
        while !creating.is_finished() {
            if cluster[leader].rows(building).await != json!([[0]]) {
                break 'build creating;
            }
        }
        // The build finished before it could be observed.
        cluster[follower].sql_ok("DROP INDEX by_room").await;
    };
    // A paused leader later continues its build, which must change nothing.
    cluster[leader].signal(libc::SIGSTOP);
    let created = creating.await.unwrap().unwrap();
    cluster[leader].signal(libc::SIGCONT);
    assert_eq!(created["status"], "success", "{created}");

    for node in &cluster.nodes {
        let state = node
            .rows("SELECT status FROM system.indexes WHERE index_name = 'by_room'")
            .await;
        assert_eq!(state, json!([["ready"]]));
        let count = node
            .rows("SELECT count(*)::INT FROM t WHERE room = 7")
            .await;
        assert_eq!(count, json!([[INDEXED_ROWS / 100]]));
    }
    let unique = cluster[leader]
        .sql("CREATE UNIQUE INDEX one ON t (room)")
        .await;
    assert_eq!(unique["error"]["code"], "CONSTRAINT_VIOLATION", "{unique}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resent_large_write_is_not_applied_again_when_it_has_become_small() {
    let cluster = TestCluster::start(3, &[("KALAMDB_LIMITS_COMMAND_BYTES_MAX", "8000")]).await;
    let setup = "CREATE USER TABLE t (id INT PRIMARY KEY, n INT, name TEXT);
        INSERT INTO t SELECT value, 0, repeat('x', 100) FROM generate_series(1, 300)";
    cluster[0].sql_ok(setup).await;
    let send = async |index: usize| {
        let Session { client, url, token } = cluster[index].session();
        let sql = "UPDATE t SET n = n + 1, name = repeat('y', 100)";
        let request = client.post(format!("{url}/v1/api/sql")).bearer_auth(token);
        let body = json!({"sql": sql, "request_id": "once"});
        let response = TestResponse::of(request.json(&body)).await.json();
        assert_eq!(response["results"][0]["row_count"], 300, "{response}");
    };
    send(0).await;
    cluster[0].sql_ok("DELETE FROM t WHERE id > 1").await;
    send(1).await;
    assert_eq!(cluster[2].rows("SELECT n FROM t").await, json!([[1]]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_transaction_is_not_applied_after_a_small_duplicate_has_overtaken_it() {
    let cluster = TestCluster::start(3, &[("KALAMDB_LIMITS_COMMAND_BYTES_MAX", "8000")]).await;
    let setup = "CREATE USER TABLE t (id INT PRIMARY KEY, n INT, name TEXT);
        INSERT INTO t SELECT value, 0, repeat('x', 100) FROM generate_series(1, 300)";
    cluster[0].sql_ok(setup).await;
    let Session { client, url, token } = cluster[0].session();
    let mut holder = SqlSocket::connect(&url, &token).await;
    holder.ok("BEGIN").await;
    holder.ok("CREATE SCHEMA app").await;
    let send = async || {
        let sql = "BEGIN; UPDATE t SET n = n + 1, name = repeat('y', 100); COMMIT";
        let request = (client.post(format!("{url}/v1/api/sql"))).bearer_auth(&token);
        let body = json!({"sql": sql, "request_id": "once"});
        let response = TestResponse::of(request.json(&body)).await.json();
        assert_eq!(response["status"], "success", "{response}");
    };
    let overtake = async {
        // The large attempt starts to wait for the schema lock.
        tokio::time::sleep(Duration::from_millis(500)).await;
        for first in (2..=300).step_by(50) {
            let last = first + 49;
            let delete = format!("DELETE FROM t WHERE id BETWEEN {first} AND {last}");
            cluster[0].sql_ok(&delete).await;
        }
        send().await;
        holder.ok("ROLLBACK").await;
    };
    tokio::join!(send(), overtake);
    assert_eq!(cluster[2].rows("SELECT n FROM t").await, json!([[1]]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i26_the_schema_lock_is_released_when_its_node_stops_sending_heartbeats() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let create = "CREATE SHARED TABLE t (id INT PRIMARY KEY)";
    cluster[0].sql_ok(create).await;
    let holder = cluster.leader().await;
    let Session { url, token, .. } = cluster[holder].session();
    let mut socket = SqlSocket::connect(&url, &token).await;
    let alter = "ALTER TABLE t ADD COLUMN n INT";
    for sql in ["BEGIN", alter, "INSERT INTO t VALUES (1, 1)"] {
        socket.ok(sql).await;
    }
    cluster[holder].kill();

    let survivor = &cluster[(holder + 1) % 3];
    let insert = "INSERT INTO t (id) VALUES (2) ON CONFLICT (id) DO NOTHING";
    eventually("a write to the locked table", async || {
        let response = survivor.session().try_sql(insert, Value::Null).await?;
        (response["status"] == "success").then_some(())
    })
    .await;
    survivor.sql_ok(alter).await;
    assert_eq!(
        survivor.rows("SELECT id, n FROM t").await,
        json!([[2, null]])
    );
}
