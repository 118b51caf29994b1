//! DDL in transactions (I26): rollbacks, savepoints, locks, and the statements that a transaction rejects.

use serde_json::{Value, json};

use super::{connect, ids, start};
use crate::harness::{PgClient, SqlSocket, TestNode};

const SETUP: &str =
    "CREATE SHARED TABLE t (id SERIAL PRIMARY KEY, n INT CONSTRAINT c CHECK (n > 0), body TEXT);
    CREATE POLICY p ON t FOR SELECT USING (n = 1);
    INSERT INTO t (n, body) VALUES (1, 'a'), (2, 'b')";

/// Returns the committed definition, indexes, policies and rows of `t`.
async fn state(node: &TestNode) -> Vec<Value> {
    let sql = "SHOW CREATE TABLE t; SHOW INDEXES ON t; SHOW POLICIES ON t; SELECT id, n, body FROM t ORDER BY id";
    let response = node.sql_ok("root", sql).await;
    let results = response["results"].as_array().unwrap();
    results.iter().map(|one| one["rows"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i26_a_rollback_undoes_ddl_and_the_writes_before_it() {
    let (node, mut client) = start(SETUP).await;
    let (before, mut socket) = (state(&node).await, SqlSocket::open(&node, "root").await);
    for (ddl, succeeds) in [
        ("ALTER TABLE missing ADD x INT", false),
        ("CREATE INDEX ON t (body)", true),
        ("DROP TABLE t", true),
        ("ALTER TABLE t DROP COLUMN body", true),
        ("DROP POLICY p ON t", true),
    ] {
        let open = format!("BEGIN; DELETE FROM t; {ddl}");
        for response in [
            node.sql("root", &format!("{open}; ROLLBACK")).await,
            client.sql(&open).await,
        ] {
            assert_eq!(response["status"] == "success", succeeds, "{response}");
        }
        assert_eq!(state(&node).await, before, "{ddl}");
        client.ok("ROLLBACK").await;
        assert_eq!(socket.code(&open).await.is_empty(), succeeds, "{ddl}");
        socket.ok("ROLLBACK").await;
        assert_eq!(state(&node).await, before, "{ddl}");
    }
    client
        .ok("BEGIN; DELETE FROM t; SELECT setval('t_id_seq', 10); ROLLBACK")
        .await;
    assert_eq!(ids(&node).await, json!([[1], [2]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i26_a_failed_statement_has_no_effect() {
    let (node, mut client) = start(SETUP).await;
    let before = state(&node).await;
    for (sql, code) in [
        (
            "ALTER TABLE t DROP CONSTRAINT c, ADD CONSTRAINT c CHECK (n > 1)",
            "23514",
        ),
        (
            "DO $$ BEGIN EXECUTE 'DELETE FROM t'; RAISE EXCEPTION 'dry run'; END $$",
            "P0001",
        ),
        (
            "DO $$ BEGIN DROP POLICY p ON t; CREATE USER u WITH PASSWORD 'correct horse'; END $$",
            "25001",
        ),
        (
            "DO $$ BEGIN DROP POLICY p ON t; RAISE 'x'; EXCEPTION WHEN raise_exception THEN NULL; END $$",
            "",
        ),
        ("DROP POLICY p ON t; SELECT 1 / 0", "22012"),
    ] {
        assert_eq!(client.code(sql).await, code, "{sql}");
        assert_eq!(state(&node).await, before, "{sql}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_savepoint_restores_definitions_and_pending_writes() {
    let (node, mut client) = start(SETUP).await;
    client
        .ok("CREATE SHARED TABLE child (id INT PRIMARY KEY, parent INT REFERENCES t DEFERRABLE INITIALLY DEFERRED, m INT DEFAULT 1)")
        .await;
    for sql in [
        "BEGIN; INSERT INTO child (id, parent) VALUES (1, 7); SAVEPOINT a",
        "INSERT INTO t VALUES (7, 7, 'lost'); ALTER TABLE t DROP COLUMN body; SAVEPOINT b",
        "INSERT INTO t VALUES (8, 8); DROP TABLE child; ROLLBACK TO b",
        "UPDATE child SET m = 2; ROLLBACK TO a",
    ] {
        client.ok(sql).await;
    }
    // The child's parent is missing again, and DDL checks deferred foreign keys.
    assert_eq!(client.code("CREATE INDEX ON t (n)").await, "23503");
    client
        .ok("ROLLBACK TO a; INSERT INTO t VALUES (7, 7, 'kept'); UPDATE child SET m = m + 10; COMMIT")
        .await;
    assert_eq!(ids(&node).await, json!([[1], [2], [7]]));
    let joined = "SELECT m, body FROM child JOIN t ON t.id = parent";
    assert_eq!(client.ok(joined).await, json!([[11, "kept"]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_its_own_transaction_sees_a_new_table() {
    let (node, mut other) = start(SETUP).await;
    let client = connect(&node, "root").await;
    let create = "BEGIN; CREATE SCHEMA app; SET LOCAL search_path = app, public;
        CREATE SHARED TABLE fresh (id INT PRIMARY KEY);
        DO $$ BEGIN IF EXISTS (SELECT 1 FROM pg_class WHERE relname = 'fresh') THEN ALTER TABLE fresh ADD n INT; END IF; END $$";
    client.batch_execute(create).await.unwrap();
    let insert = "INSERT INTO fresh VALUES ($1, $2) RETURNING n";
    let row = client.query_one(insert, &[&1, &2]).await.unwrap();
    assert_eq!(row.get::<_, i32>(0), 2);
    assert_eq!(client.query("DESCRIBE fresh", &[]).await.unwrap().len(), 2);
    let listed = "SELECT count(*) FROM pg_class WHERE relname = 'fresh'";
    let row = client.query_one(listed, &[]).await.unwrap();
    assert_eq!(row.get::<_, i64>(0), 1);
    assert_eq!(other.ok(listed).await, json!([["0"]]));
    client.batch_execute("COMMIT").await.unwrap();
    assert_eq!(other.ok("SELECT n FROM app.fresh").await, json!([[2]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writers_and_ddl_wait_for_a_schema_transaction_and_readers_do_not() {
    let (node, mut holder) = start(SETUP).await;
    let mut other = PgClient::open(&node, "root").await;
    other.ok("CREATE SHARED TABLE u (id INT PRIMARY KEY)").await;
    holder.ok("BEGIN; ALTER TABLE t ADD x INT DEFAULT 5").await;
    other.ok("SELECT * FROM t; INSERT INTO u VALUES (1)").await;
    other.ok("SET lock_timeout = 50").await;
    for sql in ["DELETE FROM t", "DROP TABLE u", "CREATE SCHEMA app"] {
        let error = other.sql(sql).await["error"].take();
        assert_eq!(error["sqlstate"], "55P03", "{sql}: {error}");
        assert!(error["message"].to_string().contains("root"), "{error}");
    }
    other
        .ok("RESET lock_timeout; SET statement_timeout = 50")
        .await;
    for sql in ["DELETE FROM t", "DROP TABLE u", "CREATE SCHEMA app"] {
        assert_eq!(other.code(sql).await, "57014", "{sql}");
    }
    other.ok("RESET statement_timeout").await;
    // The holder's first query of a table sees the writes until then.
    assert_eq!(holder.ok("SELECT id FROM u").await, json!([[1]]));
    other.start("INSERT INTO t (id, n) VALUES (9, 9)").await;
    holder.ok("COMMIT").await;
    assert_eq!(other.exchange().await["status"], "success");
    assert_eq!(other.ok("SELECT x FROM t WHERE id = 9").await, json!([[5]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_serializable_schema_transaction_locks_the_table_of_all_users() {
    let (node, mut holder) = start("CREATE USER TABLE notes (id INT PRIMARY KEY)").await;
    let count = "BEGIN ISOLATION LEVEL SERIALIZABLE; CREATE SCHEMA app; SELECT count(*) FROM all_users('notes')";
    assert_eq!(holder.ok(count).await, json!([["0"]]));
    let mut other = PgClient::open(&node, "root").await;
    let insert = "SET lock_timeout = 50; INSERT INTO notes VALUES (1)";
    assert_eq!(other.code(insert).await, "55P03");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_table_follows_the_search_path() {
    let (node, mut holder) = start(SETUP).await;
    let setup = "CREATE SCHEMA app; CREATE SHARED TABLE app.t (id INT PRIMARY KEY)";
    node.sql_ok("root", setup).await;
    holder.ok("SET search_path = app").await;
    holder.ok("BEGIN; LOCK TABLE t").await;
    let mut other = PgClient::open(&node, "root").await;
    other.ok("SET lock_timeout = 50").await;
    other.ok("DELETE FROM t WHERE id = 1").await;
    assert_eq!(other.code("INSERT INTO app.t VALUES (1)").await, "55P03");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_table_has_the_permissions_of_the_role() {
    let (node, mut holder) = start(SETUP).await;
    node.create_user("ann", "user").await;
    for begin in ["BEGIN MIGRATION", "BEGIN"] {
        holder.ok(&format!("{begin}; SET LOCAL ROLE ann")).await;
        assert_eq!(holder.code("LOCK TABLE t").await, "42501", "{begin}");
        holder.ok("ROLLBACK").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_table_takes_the_write_lock() {
    let (node, mut holder) = start(SETUP).await;
    let mut other = PgClient::open(&node, "root").await;
    for begin in ["BEGIN MIGRATION", "BEGIN"] {
        let lock = format!("{begin}; LOCK TABLE t IN ACCESS EXCLUSIVE MODE");
        holder.ok(&lock).await;
        let delete = "SET lock_timeout = 50; DELETE FROM t WHERE id = 1";
        assert_eq!(other.code(delete).await, "55P03", "{begin}");
        holder.ok("ROLLBACK").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i26_a_message_that_only_the_final_seq_selects_is_checked_before_the_commit() {
    let (node, _client) = start(SETUP).await;
    let topic = "CREATE TOPIC early; ALTER TOPIC early ADD SOURCE t ON INSERT WHERE _seq < 1152921504606846976 WITH (payload = 'full')";
    node.sql_ok("root", topic).await;
    // JSON needs six bytes for each of these characters.
    let sql = "BEGIN MIGRATION; INSERT INTO t (n, body) VALUES (1, repeat(chr(1), 3000000)); ALTER TABLE t ADD x INT; ROLLBACK";
    let error = &node.sql("root", sql).await["error"];
    assert_eq!(error["code"], "STATEMENT_TOO_LARGE", "{error}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_file_can_set_its_timeouts() {
    let (node, _client) = start(SETUP).await;
    let file = "SET lock_timeout = '5s'; SET LOCAL statement_timeout TO 0; ALTER TABLE t ADD x INT";
    node.sql_ok("root", &format!("BEGIN MIGRATION; {file}; COMMIT"))
        .await;
    let endless = "BEGIN MIGRATION; SET statement_timeout = '50ms'; DO $$ BEGIN LOOP NULL; END LOOP; END $$; COMMIT";
    let response = node.sql("root", endless).await;
    assert_eq!(response["error"]["code"], "STATEMENT_TIMEOUT", "{response}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_foreign_key_locks_the_table_that_it_references() {
    let (node, mut holder) = start(SETUP).await;
    let child = "CREATE SHARED TABLE u (id INT PRIMARY KEY); INSERT INTO u VALUES (1)";
    holder.ok(child).await;
    let add = "BEGIN; ALTER TABLE u ADD FOREIGN KEY (id) REFERENCES t";
    holder.ok(add).await;
    let mut other = PgClient::open(&node, "root").await;
    let delete = "SET lock_timeout = 50; DELETE FROM t WHERE id = 1";
    assert_eq!(other.code(delete).await, "55P03");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_writes_of_triggers_and_those_before_ddl_lock_their_parents() {
    let (node, mut other) = start(SETUP).await;
    other
        .ok("CREATE SHARED TABLE child (id INT PRIMARY KEY, parent INT REFERENCES t);
            CREATE SHARED TABLE source (id INT PRIMARY KEY);
            CREATE FUNCTION copy_row() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO child VALUES (NEW.id, 1); RETURN NEW; END $$;
            CREATE TRIGGER copies AFTER INSERT ON source FOR EACH ROW EXECUTE FUNCTION copy_row();
            SET lock_timeout = 50")
        .await;
    let mut holder = PgClient::open(&node, "root").await;
    for sql in [
        "BEGIN; CREATE SCHEMA app; INSERT INTO source VALUES (1)",
        "BEGIN; INSERT INTO child VALUES (1, 1); CREATE SCHEMA app",
    ] {
        holder.ok(sql).await;
        let code = other.code("DELETE FROM t WHERE id = 1").await;
        assert_eq!(code, "55P03", "{sql}");
        holder.ok("ROLLBACK").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ddl_fails_if_an_earlier_result_of_its_transaction_has_changed() {
    let (node, mut client) = start(SETUP).await;
    client
        .ok("BEGIN; UPDATE t SET n = n + 1 WHERE id = 1 RETURNING n")
        .await;
    node.sql_ok("root", "UPDATE t SET n = 5 WHERE id = 1").await;
    assert_eq!(client.code("CREATE SCHEMA app").await, "40001");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_rejects_statements_that_cannot_be_rolled_back() {
    let (node, mut client) = start(SETUP).await;
    for sql in [
        "CREATE INDEX CONCURRENTLY ON t (body)",
        "CREATE USER u WITH PASSWORD 'correct horse'",
        "CHECK DATABASE",
    ] {
        let open = format!("BEGIN; DELETE FROM t; {sql}");
        assert_eq!(client.code(&open).await, "25001", "{sql}");
        client.ok("ROLLBACK").await;
        let implicit = format!("DELETE FROM t; {sql}");
        assert_eq!(client.code(&implicit).await, "25001", "{sql}");
        let response = node.sql("root", &format!("{open}; COMMIT")).await;
        assert_eq!(response["error"]["sqlstate"], "25001", "{response}");
        client.queue(sql, &[], 0);
        assert_eq!(client.sync().await["status"], "success", "{sql}");
    }
    assert_eq!(ids(&node).await, json!([[1], [2]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_administrator_locks_existing_tables() {
    let (node, mut root) = start(SETUP).await;
    node.create_user("worker", "service").await;
    node.create_user("ann", "user").await;
    let create = "BEGIN; CREATE SHARED TABLE own (id INT PRIMARY KEY); INSERT INTO own VALUES (1)";
    let mut user = PgClient::open(&node, "ann").await;
    assert_eq!(user.code(create).await, "42501");
    let mut service = PgClient::open(&node, "worker").await;
    for sql in [
        &format!("{create}; DELETE FROM t"),
        &format!("{create}; SELECT * FROM t"),
        &format!("{create}; LOCK TABLE t"),
        "BEGIN MIGRATION; SELECT 1",
    ] {
        assert_eq!(service.code(sql).await, "42501", "{sql}");
        service.ok("ROLLBACK").await;
    }
    for ddl in [
        "CREATE SCHEMA app",
        "CREATE SHARED TABLE u (id INT PRIMARY KEY)",
    ] {
        service.ok(create).await;
        root.ok(ddl).await;
        assert_eq!(service.code("COMMIT").await, "40001", "{ddl}");
    }
    service.ok(&format!("{create}; COMMIT")).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schema_transaction_expires_only_while_it_is_idle() {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_TRANSACTION_TIMEOUT_MS", "1000")]).await;
    let mut client = PgClient::open(&node, "root").await;
    client.ok("BEGIN MIGRATION; CREATE SCHEMA app").await;
    let started = std::time::Instant::now();
    while started.elapsed().as_millis() < 1_500 {
        client.ok("SELECT 1 FROM system.namespaces").await;
    }
    // This waits for the lock.
    node.sql_ok("root", "CREATE NAMESPACE app").await;
    assert_eq!(client.code("COMMIT").await, "57014");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_names_its_entry_in_the_statement_log() {
    let (node, _) = start(SETUP).await;
    let client = connect(&node, "root").await;
    for error in [
        client.batch_execute("SELECT 1 / 0").await.unwrap_err(),
        client.prepare("SELECT nope FROM t").await.unwrap_err(),
    ] {
        let id = error.as_db_error().unwrap().file().unwrap();
        let sql =
            format!("SELECT count(*) FROM system.failed_statements WHERE request_id = '{id}'");
        let count: i64 = client.query_one(&sql, &[]).await.unwrap().get(0);
        assert_eq!(count, 1, "{error:?}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_statement_log_has_the_failures_of_the_listener() {
    let (node, _) = start(SETUP).await;
    let (client, reader) = (connect(&node, "root").await, connect(&node, "root").await);
    for (sql, expected) in [
        ("selec secret", "(not parsed)"),
        (
            "SET statement_timeout = 50; SELECT count(*) FROM generate_series(1, 100000000) g WHERE md5(g::text) = 'secret'",
            "SELECT count(*) FROM generate_series(",
        ),
    ] {
        let error = client.batch_execute(sql).await.unwrap_err();
        let id = error.as_db_error().unwrap().file().unwrap();
        let sql = format!("SELECT query FROM system.failed_statements WHERE request_id = '{id}'");
        let query: String = reader.query_one(&sql, &[]).await.unwrap().get(0);
        assert!(query.starts_with(expected), "{query}");
        assert!(!query.contains("secret"), "{query}");
    }
    let copy = "COPY t (n) FROM STDIN";
    let mut importer = PgClient::open(&node, "root").await;
    let response = importer.copy_in(copy, "secret\n", 9).await;
    assert_eq!(response["error"]["sqlstate"], "22P02", "{response}");
    let sql = "SELECT query, error FROM system.failed_statements WHERE query LIKE 'COPY%'";
    let entry = reader.query_one(sql, &[]).await.unwrap();
    assert_eq!(entry.get::<_, &str>(0), copy);
    assert!(!entry.get::<_, &str>(1).contains("secret"));
    node.stop().await;
}
