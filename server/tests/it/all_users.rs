//! `all_users`, EXECUTE FOR ALL USERS and the notice, where a `.slt` file cannot test them.

mod interruptions;
mod scale;

use std::ops::Range;

use futures::future::join_all;
use serde_json::{Value, json};

use crate::harness::{Protocol, Session, SqlSocket, TestNode};

/// Runs statements that must succeed, and returns the rows of the last one.
async fn rows(session: &Session, sql: &str) -> Value {
    let response = session.try_sql(sql, Value::Null).await.unwrap();
    assert_eq!(response["status"], "success", "{sql}: {response}");
    response["results"].as_array().unwrap().last().unwrap()["rows"].clone()
}

/// Creates an account for each number, through concurrent requests that share fsyncs.
async fn create_users(session: &Session, numbers: Range<usize>) {
    let create = |number| format!("CREATE USER 'u{number:06}' WITH INTERNAL ROLE user");
    let statements = Vec::from_iter(numbers.map(create));
    for round in statements.chunks(1_000) {
        let requests = Vec::from_iter(round.chunks(20).map(|some| some.join(";")));
        join_all(requests.iter().map(|sql| rows(session, sql))).await;
    }
}

/// Starts a server on which alice and bob have one row each in `t`.
async fn node_with_rows() -> TestNode {
    let node = TestNode::start().await;
    let create = "CREATE USER TABLE t (id INT PRIMARY KEY, n INT, body TEXT)";
    node.sql_ok("root", create).await;
    for user in ["alice", "bob"] {
        node.create_user(user, "user").await;
        node.sql_ok(user, "INSERT INTO t VALUES (1, 0, 'private')")
            .await;
    }
    node
}

async fn root_rows(node: &TestNode, sql: &str) -> Value {
    node.sql_ok("root", sql).await["results"][0]["rows"].take()
}

#[tokio::test]
async fn an_administrator_who_misses_other_users_rows_gets_a_notice() {
    let node = node_with_rows().await;
    node.create_user("carol", "user").await;
    let setup = "CREATE VIEW v AS SELECT id FROM t; CREATE USER TABLE own (id INT PRIMARY KEY); INSERT INTO own VALUES (1)";
    node.sql_ok("root", setup).await;
    let check = async |user: &str, sql: &str, advice: Option<&str>| {
        let response = node.sql_ok(user, sql).await["results"].to_string();
        let has_notice = response.contains("Notice: ");
        assert_eq!(has_notice, advice.is_some(), "{sql}: {response}");
        assert!(response.contains(advice.unwrap_or("")), "{response}");
    };
    let read = Some("all_users('default.t')");
    for (sql, advice) in [
        ("SELECT * FROM t", read),
        ("SELECT * FROM t WHERE id = 1", read),
        ("SELECT count(*) FROM t", read),
        ("SELECT * FROM v", read),
        ("SUBSCRIBE TO t", read),
        ("SUBSCRIBE TO own", None),
        (
            "CREATE SHARED TABLE a (id INT PRIMARY KEY)",
            Some("until it has a policy"),
        ),
        (
            "CREATE SHARED TABLE b (LIKE a) WITH (ACCESS_LEVEL='PRIVATE')",
            None,
        ),
        (
            "CREATE STREAM TABLE c (LIKE a) WITH (TTL_SECONDS=1, ACCESS_LEVEL='PUBLIC')",
            Some("newest row per key"),
        ),
        (
            "CREATE STREAM TABLE s (n INT) WITH (TTL_SECONDS=3600)",
            Some("only their own rows"),
        ),
        ("INSERT INTO s VALUES (1); SUBSCRIBE TO s", None),
        (
            "EXECUTE AS USER 'carol' (INSERT INTO s VALUES (2)); SELECT count(*) FROM s",
            None,
        ),
        (
            "SUBSCRIBE TO SELECT count(*) FROM s",
            Some("the subscription receives only"),
        ),
        ("EXECUTE AS USER 'root' (DELETE FROM s)", None),
        ("SELECT count(*) FROM s", Some("all_users('default.s')")),
        ("SELECT * FROM own WHERE id = 2", None),
        ("SELECT * FROM all_users('t') WHERE id = 2", None),
        ("EXECUTE AS USER 'carol' (SELECT * FROM t)", None),
        ("INSERT INTO t (id) VALUES (5)", None),
        ("SELECT count(*) FROM t", None),
        ("UPDATE t SET n = 3 WHERE id = 5", None),
        (
            "CREATE TABLE unfilled AS SELECT * FROM t WITH NO DATA",
            None,
        ),
        ("SELECT * FROM t WHERE id = 1", read),
    ] {
        check("root", sql, advice).await;
    }
    check("carol", "SELECT * FROM t", None).await;
    // Only root has rows in `own`, and a dba cannot reach them.
    node.create_user("dora", "dba").await;
    check("dora", "SELECT * FROM own", None).await;
    check("dora", "SELECT * FROM t", read).await;
    let backfill = "EXECUTE FOR ALL USERS (DELETE FROM own)";
    let response = node.sql("dora", backfill).await;
    let cause = "`root` has rows in `default.own`";
    assert!(response.to_string().contains(cause), "{response}");
    node.sql_ok("root", "STORAGE FLUSH TABLE t").await;
    check("root", "SELECT * FROM t WHERE id = 1", read).await;
    node.stop().await;
}

#[tokio::test]
async fn a_connection_chooses_its_own_rows() {
    let node = node_with_rows().await;
    for protocol in Protocol::ALL {
        let mut socket = SqlSocket::open_with(protocol, &node, "root").await;
        socket.ok("BEGIN").await;
        assert_eq!(socket.code("DELETE FROM t").await, "INVALID_SQL");
        socket.ok("ROLLBACK").await;
        if protocol != Protocol::Native {
            for first in ["SELECT 1", "INSERT INTO t (id) VALUES (9)"] {
                socket.ok("BEGIN").await;
                socket.ok(first).await;
                assert_eq!(socket.code("SELECT id FROM t").await, "INVALID_SQL");
                socket.ok("ROLLBACK").await;
            }
            assert_eq!(socket.code("COPY t TO STDOUT").await, "INVALID_SQL");
            let setval = "SELECT setval('t_id_seq', (SELECT max(id) FROM t))";
            assert_eq!(socket.code(setval).await, "INVALID_SQL");
            socket.ok("SELECT id FROM t").await;
            socket.ok("SET kalam.user_rows = own").await;
            socket.ok("BEGIN").await;
            socket.ok("SELECT id FROM t").await;
            socket.ok("COMMIT").await;
            socket.ok("DELETE FROM t").await;
            socket.ok("RESET kalam.user_rows").await;
        }
        assert_eq!(socket.code("DELETE FROM t").await, "INVALID_SQL");
        socket.ok("BEGIN MIGRATION").await;
        let guard = "DO $$ BEGIN IF EXISTS (SELECT 1 FROM t) THEN RAISE EXCEPTION 'not empty'; END IF; END $$";
        assert_eq!(socket.code(guard).await, "INVALID_SQL");
        socket.ok("ROLLBACK").await;
    }
    let total = "SELECT count(*)::INT FROM all_users('t')";
    assert_eq!(root_rows(&node, total).await, json!([[2]]));
    node.stop().await;
}

#[tokio::test]
async fn i4_a_transaction_reads_all_users_in_its_snapshot() {
    let node = node_with_rows().await;
    let total = "SELECT count(*)::INT FROM all_users('t')";
    let mut socket = SqlSocket::open(&node, "root").await;
    socket.ok("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    assert_eq!(socket.rows(total).await, json!([[2]]));
    node.create_user("carol", "user").await;
    for user in ["bob", "carol"] {
        node.sql_ok(user, "INSERT INTO t (id) VALUES (2)").await;
    }
    socket
        .ok("EXECUTE AS USER 'alice' (INSERT INTO t (id) VALUES (2))")
        .await;
    assert_eq!(socket.rows(total).await, json!([[3]]));
    let pending = socket.code("SELECT _seq FROM all_users('t')").await;
    assert_eq!(pending, "UNSUPPORTED");
    drop(socket);
    node.stop().await;
}

#[tokio::test]
async fn live_queries_and_policies_cannot_call_all_users() {
    let node = node_with_rows().await;
    let create = "CREATE SHARED TABLE docs (id INT PRIMARY KEY)";
    node.sql_ok("root", create).await;
    for sql in [
        "SUBSCRIBE TO SELECT * FROM all_users('t')",
        "SUBSCRIBE TO SELECT count(*) FROM docs JOIN all_users('t') a ON a.id = docs.id",
        "CREATE POLICY p ON docs FOR SELECT USING (id IN (SELECT id FROM all_users('t') WHERE body = CURRENT_USER()))",
    ] {
        let response = node.sql("root", sql).await;
        let code = response["error"]["code"].as_str();
        assert!(
            matches!(code, Some("UNSUPPORTED" | "INVALID_SQL")),
            "{sql}: {response}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn a_repeated_request_id_returns_the_result_of_the_first_job() {
    let mut node = node_with_rows().await;
    let request = |step: u32| {
        let sql = format!("EXECUTE FOR ALL USERS (UPDATE t SET n = n + {step})");
        json!({"sql": sql, "request_id": "once"})
    };
    let first = node.post_sql("root", &request(1)).await;
    assert_eq!(first["results"][0]["row_count"], 2, "{first}");
    node = node.restart().await;
    let second = node.post_sql("root", &request(1)).await;
    assert_eq!(second["results"], first["results"]);
    let other = node.post_sql("root", &request(2)).await;
    assert_eq!(other["error"]["details"], "REQUEST_ID_REUSED", "{other}");
    let values = root_rows(&node, "SELECT n FROM all_users('t')").await;
    assert_eq!(values, json!([[1], [1]]));
    node.stop().await;
}

#[tokio::test]
async fn quotas_and_topics_apply_to_each_user() {
    let node = node_with_rows().await;
    let setup = "CREATE TOPIC changes; ALTER TOPIC changes ADD SOURCE t ON UPDATE; ALTER USER 'alice' SET QUOTA 500";
    node.sql_ok("root", setup).await;
    let grow = "EXECUTE FOR ALL USERS (UPDATE t SET body = repeat('x', 1000))";
    let error = node.sql("root", grow).await["error"].take();
    assert_eq!(error["code"], "QUOTA_EXCEEDED", "{error}");
    let message = error["message"].as_str().unwrap();
    let expected = "changed 1 row(s) of 1 user(s), and failed for 1 user(s), first for 'alice'";
    assert!(message.contains(expected), "{message}");
    let consumed = root_rows(&node, "CONSUME FROM changes FROM EARLIEST").await;
    assert_eq!(consumed.as_array().unwrap().len(), 1, "{consumed}");
    assert!(consumed[0].as_array().unwrap().contains(&json!("bob")));
    node.stop().await;
}

#[tokio::test]
async fn stored_failures_quote_no_values_and_services_see_no_names() {
    let node = node_with_rows().await;
    let cast = "EXECUTE FOR ALL USERS (UPDATE t SET n = body::INT)";
    assert_eq!(node.sql("root", cast).await["status"], "error");
    let failures = root_rows(&node, "SELECT * FROM system.job_failures").await;
    assert_eq!(failures.as_array().unwrap().len(), 2, "{failures}");
    assert!(!failures.to_string().contains("private"), "{failures}");
    let audited = "SELECT details FROM system.audit_log WHERE action = 'EXECUTE_FOR_ALL_USERS'";
    let audited = root_rows(&node, audited).await.to_string();
    assert!(audited.contains("UPDATE t SET"), "{audited}");
    node.create_user("worker", "service").await;
    let jobs = node.sql_ok("worker", "SELECT * FROM system.jobs").await;
    let jobs = jobs["results"][0]["rows"].to_string();
    assert!(jobs.contains("all_users"), "{jobs}");
    assert!(!jobs.contains("root") && !jobs.contains("UPDATE"), "{jobs}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_hint_for_a_service_names_only_what_a_service_may_run() {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    node.create_user("worker", "service").await;
    node.sql_ok("root", "CREATE USER TABLE notes (id INT PRIMARY KEY)")
        .await;
    node.sql_ok("ann", "INSERT INTO notes VALUES (1)").await;
    let response = node.sql("worker", "DELETE FROM notes").await;
    let hint = response["error"]["hint"].as_str().unwrap();
    assert!(hint.contains("EXECUTE AS USER"), "{hint}");
    assert!(!hint.contains("ALL USERS"), "{hint}");
    node.stop().await;
}
