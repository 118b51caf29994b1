//! Waits for the keys that an open transaction has inserted or read FOR UPDATE.

use futures::future::join_all;
use serde_json::json;

use super::interruptions::cancel;
use super::start;
use crate::harness::{PgClient, SqlSocket, TestNode, eventually};

const SETUP: &str = "CREATE TABLE t (id INT PRIMARY KEY, name TEXT UNIQUE, n INT DEFAULT 0);
    INSERT INTO t (id, name) VALUES (1, 'a'), (2, 'b')";
const LOCK_1: &str = "SELECT n FROM t WHERE id = 1 FOR UPDATE";
const LOCK_2: &str = "SELECT n FROM t WHERE id = 2 FOR UPDATE";
const INSERT_3: &str = "INSERT INTO t VALUES (3, 'c')";

/// Returns whether `sql` waits for a lock.
async fn waits(client: &mut PgClient, sql: &str) -> bool {
    client.ok("SET lock_timeout = 1").await;
    let code = client.code(sql).await;
    assert!(["", "55P03"].contains(&code.as_str()), "{sql}: {code}");
    client.ok("ROLLBACK; RESET lock_timeout").await;
    !code.is_empty()
}

fn begin(sql: &str) -> String {
    format!("BEGIN; {sql}")
}

/// Lets connections create one row and increment it, without retries. Autocommit increments run in between.
async fn increment_concurrently(node: &TestNode, id: usize, autocommit_step: usize) {
    let increment = async |_: usize| {
        let mut client = PgClient::open(node, "root").await;
        let insert = format!("SAVEPOINT s; INSERT INTO t VALUES ({id}, '{id}')");
        let (filter, mut first) = (format!("WHERE name = '{id}'"), true);
        for _ in 0..3 {
            let code = client.code(&begin(&insert)).await;
            if !(std::mem::take(&mut first) && code.is_empty()) {
                assert_eq!(code, "23505");
                client.ok("ROLLBACK TO s").await;
            }
            let rows = client
                .ok(&format!("SELECT n FROM t {filter} FOR UPDATE"))
                .await;
            let n = &rows[0][0];
            client
                .ok(&format!("UPDATE t SET n = {n} + 1 {filter}; COMMIT"))
                .await;
            if autocommit_step > 0 {
                client
                    .ok(&format!("UPDATE t SET n = n + {autocommit_step} {filter}"))
                    .await;
            }
        }
    };
    join_all((0..4).map(increment)).await;
    let sum = node
        .sql_ok("root", &format!("SELECT n FROM t WHERE id = {id}"))
        .await;
    assert_eq!(sum["results"][0]["rows"][0][0], 12 * (1 + autocommit_step));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writers_take_turns() {
    let (node, _) = start(SETUP).await;
    increment_concurrently(&node, 3, 100).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn each_node_of_a_split_cluster_has_its_own_locks() {
    let nodes = TestNode::start_cluster(&[("KALAMDB_CLUSTER_INITIAL_GROUPS", "1")]).await;
    nodes[0].sql_ok("root", SETUP).await;
    nodes[0]
        .sql_ok("root", "ALTER USER root SET kalam.table_type TO shared")
        .await;
    for (index, node) in nodes.iter().enumerate() {
        increment_concurrently(node, 3 + index, 0).await;
    }
    let mut a = PgClient::open(&nodes[1], "root").await;
    let mut b = PgClient::open(&nodes[2], "root").await;
    assert_eq!(b.ok("SHOW kalam.table_type").await, json!([["shared"]]));
    let write = "UPDATE t SET n = 1 WHERE id = 1; COMMIT";
    a.ok(&begin(LOCK_1)).await;
    assert!(!waits(&mut b, &format!("BEGIN; {LOCK_1}; {write}")).await);
    assert_eq!(a.code(write).await, "40001");
    join_all(nodes.map(TestNode::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_same_key_waits() {
    let (node, mut a) = start(SETUP).await;
    let mut b = PgClient::open(&node, "root").await;
    a.ok("STORAGE FLUSH TABLE t").await;
    let by_name = "SELECT n FROM t WHERE name = 'a' FOR UPDATE";
    let scan = "SELECT n FROM t WHERE n = 0 FOR UPDATE";
    let share = "SELECT n FROM t WHERE id = 1 FOR SHARE";
    for (held, sql, expected) in [
        (LOCK_1, begin(LOCK_1), true),
        (LOCK_1, begin(LOCK_2), false),
        (LOCK_1, begin("SELECT * FROM t"), false),
        (LOCK_1, "DELETE FROM t WHERE id = 1".into(), true),
        (LOCK_1, begin("UPDATE t SET n = 1; COMMIT"), true),
        (by_name, "UPDATE t SET n = 1 WHERE id = 1".into(), true),
        (by_name, begin(&by_name.replace("'a'", "'b'")), false),
        (scan, begin(scan), true),
        (share, begin(share), false),
        (INSERT_3, INSERT_3.into(), true),
        (INSERT_3, begin("INSERT INTO t VALUES (4, 'c')"), true),
        (
            INSERT_3,
            begin("INSERT INTO t VALUES (3) ON CONFLICT DO NOTHING"),
            true,
        ),
        (
            "INSERT INTO t VALUES (3)",
            begin("INSERT INTO t VALUES (4)"),
            false,
        ),
    ] {
        a.ok(&begin(held)).await;
        assert_eq!(waits(&mut b, &sql).await, expected, "{held}; {sql}");
        a.ok("ROLLBACK").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_read_committed_reads_the_row_again() {
    let (node, mut a) = start(SETUP).await;
    let mut b = PgClient::open(&node, "root").await;
    for (level, earlier, n, code) in [
        ("READ COMMITTED", LOCK_2, 1, ""),
        ("READ COMMITTED", "SELECT sum(n) FROM t", 0, "40001"),
        ("REPEATABLE READ", LOCK_2, 0, "40001"),
    ] {
        a.ok("UPDATE t SET n = 0; DELETE FROM t WHERE id = 3").await;
        a.ok(&begin(LOCK_1)).await;
        b.ok(&format!(
            "BEGIN ISOLATION LEVEL {level}; {INSERT_3}; {earlier}"
        ))
        .await;
        b.start(LOCK_1).await;
        a.ok("UPDATE t SET n = 1 WHERE id = 1; COMMIT").await;
        assert_eq!(b.exchange().await["results"][0]["rows"], json!([[n]]));
        assert_eq!(b.ok("SELECT max(id) FROM t").await, json!([[3]]));
        assert_eq!(b.code("COMMIT").await, code, "{level} {earlier}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn savepoints_cancel_requests_and_disconnects_release_locks() {
    let (node, mut a) = start(SETUP).await;
    let mut b = PgClient::open(&node, "root").await;
    a.ok(&format!(
        "BEGIN; {LOCK_1}; SAVEPOINT s; SAVEPOINT u; {INSERT_3}; RELEASE u"
    ))
    .await;
    b.ok(&format!(
        "BEGIN; {LOCK_2}; SAVEPOINT s; SET lock_timeout = 1"
    ))
    .await;
    assert_eq!(b.code(INSERT_3).await, "55P03");
    a.ok("ROLLBACK TO s").await;
    b.ok(&format!(
        "ROLLBACK TO s; SET lock_timeout = '1h'; {INSERT_3}"
    ))
    .await;

    let key = b.key;
    let cancelling = eventually("the cancellation", async || {
        cancel(&node, key).await;
        None::<String>
    });
    let code = tokio::select! {
        code = b.code(LOCK_1) => code,
        code = cancelling => code,
    };
    assert_eq!(code, "57014");

    drop((a, b));
    let mut c = PgClient::open(&node, "root").await;
    c.ok(&format!(
        "SET lock_timeout = '1h'; {LOCK_1}; {LOCK_2}; {INSERT_3}"
    ))
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deadlock_becomes_one_conflict() {
    let (node, mut a) = start(SETUP).await;
    let mut b = PgClient::open(&node, "root").await;
    a.ok(&begin(LOCK_1)).await;
    b.ok(&begin(LOCK_2)).await;
    let [second, first] = [LOCK_2, LOCK_1]
        .map(|lock| format!("SET lock_timeout = '1h'; {lock}; UPDATE t SET n = n + 1; COMMIT"));
    let (of_a, of_b) = tokio::join!(a.code(&second), b.code(&first));
    assert_eq!(of_a + &of_b, "40001");
    assert_eq!(a.ok("SELECT n FROM t").await, json!([[1], [1]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn validation_decides_after_a_wait_has_expired() {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "10000")]).await;
    node.sql_ok("root", SETUP).await;
    let mut a = PgClient::open(&node, "root").await;
    let mut b = PgClient::open(&node, "root").await;
    a.ok(&begin(INSERT_3)).await;
    b.ok(&format!("BEGIN; {INSERT_3}; COMMIT")).await;
    assert_eq!(a.code("COMMIT").await, "40001");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_role_user_and_other_protocols_neither_lock_nor_wait() {
    let (node, mut root) = start(&SETUP.replace("TABLE", "SHARED TABLE")).await;
    root.ok("CREATE POLICY everyone ON t USING (true)").await;
    node.create_user("alice", "user").await;
    let mut alice = PgClient::open(&node, "alice").await;
    let mut socket = SqlSocket::open(&node, "root").await;
    let sql = format!("BEGIN; {LOCK_1}; {INSERT_3}");
    alice.ok(&sql).await;
    socket.ok(&sql).await;
    assert!(!waits(&mut root, &sql).await);
    alice.ok("ROLLBACK").await;

    root.ok(&format!("SET ROLE alice; {sql}")).await;
    assert!(!waits(&mut alice, &sql).await);
    assert!(waits(&mut PgClient::open(&node, "root").await, &sql).await);
    node.stop().await;
}
