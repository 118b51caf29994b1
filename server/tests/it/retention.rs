//! Rows that disappear with time: RETENTION_SECONDS, and live joins and aggregates over STREAM tables.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};

use crate::files::FileClient;
use crate::harness::{TestNode, TestResponse, eventually};
use crate::ws::derived::executions;
use crate::ws::rust_client_live::wait_for;
use crate::ws::test_client::Client;

const RETENTION_SCHEMA: &str = "
    CREATE USER TABLE docs (id INT PRIMARY KEY, f FILE, code INT UNIQUE);
    CREATE SHARED TABLE log (id INT PRIMARY KEY, reader TEXT) WITH (RETENTION_SECONDS = 1);
    CREATE POLICY own ON log FOR SELECT USING (reader = CURRENT_USER());
    CREATE SHARED TABLE kept (id INT PRIMARY KEY) WITH (RETENTION_SECONDS = 86400);
    INSERT INTO kept VALUES (1);
    CREATE TOPIC deletes;
    ALTER TOPIC deletes ADD SOURCE docs ON DELETE;
    ALTER TOPIC deletes ADD SOURCE log ON DELETE;
    CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'fired'; END $$;
    CREATE TRIGGER fail BEFORE DELETE ON docs FOR EACH ROW EXECUTE FUNCTION fail()";

const STREAM_SCHEMA: &str = "
    CREATE STREAM TABLE clicks (n INT) WITH (TTL_SECONDS = 2);
    CREATE STREAM TABLE readings (device TEXT PRIMARY KEY, n INT) WITH (TTL_SECONDS = 3600, ACCESS_LEVEL = 'PUBLIC');
    CREATE POLICY visible ON readings FOR SELECT USING (device <> 'hidden');
    CREATE SHARED TABLE devices (id TEXT PRIMARY KEY, name TEXT) WITH (ACCESS_LEVEL = 'PUBLIC');
    INSERT INTO devices VALUES ('a', 'Attic'), ('hidden', 'Vault');
    STORAGE FLUSH TABLE devices";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn old_rows_and_their_files_expire() {
    let node = TestNode::start().await;
    check(std::slice::from_ref(&node)).await;
    eventually("the deletion of the replaced files", async || {
        node.sql_ok("root", "STORAGE FLUSH ALL").await;
        files_of_docs(&node).is_empty().then_some(())
    })
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn old_rows_expire_in_a_split_cluster() {
    let nodes = TestNode::start_cluster(&[("KALAMDB_CLUSTER_INITIAL_GROUPS", "2")]).await;
    check(&nodes).await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test]
async fn show_create_and_system_tables_have_the_options() {
    let node = TestNode::start().await;
    let create = "CREATE SHARED TABLE t (id INT PRIMARY KEY, who TEXT)
        WITH (RETENTION_SECONDS = 60, OWNER_COLUMN = 'who', ON_PURGE = 'SET NULL');
        ALTER TABLE t RENAME COLUMN who TO author";
    node.sql_ok("root", create).await;
    let shown = rows(&node, "root", "SHOW CREATE TABLE t").await;
    node.sql_ok(
        "root",
        &format!("DROP TABLE t; {}", shown[0][0].as_str().unwrap()),
    )
    .await;
    assert_eq!(rows(&node, "root", "SHOW CREATE TABLE t").await, shown);
    let options = "SELECT options ->> 'retention_seconds', options ->> 'owner_column', options ->> 'on_purge' FROM system.tables";
    assert_eq!(
        rows(&node, "root", options).await,
        json!([["60", "author", "SET NULL"]])
    );
    node.stop().await;
}

async fn check(nodes: &[TestNode]) {
    let node = nodes.last().unwrap();
    for user in ["ann", "bob"] {
        node.create_user(user, "user").await;
    }
    node.sql_ok("root", &format!("{RETENTION_SCHEMA}; {STREAM_SCHEMA}"))
        .await;
    let streams = async {
        check_count_falls_to_zero(node).await;
        check_stream_joins(node).await;
    };
    tokio::join!(
        check_segments_expire_unread(nodes),
        check_subscriber(node),
        check_windows(node),
        streams
    );
    assert_eq!(
        rows(node, "root", "SELECT id FROM kept").await,
        json!([[1]])
    );
    let consumed = node
        .sql_ok("root", "CONSUME FROM deletes FROM EARLIEST")
        .await;
    assert_eq!(consumed["results"][0]["row_count"], 0);
}

async fn rows(node: &TestNode, user: &str, sql: &str) -> Value {
    node.sql_ok(user, sql).await["results"][0]["rows"].take()
}

fn files_of_docs(node: &TestNode) -> BTreeSet<PathBuf> {
    let mut files = crate::backup::files(&node.data().join("storage"));
    files.retain(|path| path.iter().any(|part| part == "default.docs"));
    files
}

fn segment_of_docs(node: &TestNode) -> Option<PathBuf> {
    files_of_docs(node).into_iter().find(|path| {
        path.extension().is_some_and(|it| it == "parquet")
            && path.iter().all(|part| part != ".replaced")
    })
}

async fn check_segments_expire_unread(nodes: &[TestNode]) {
    const FILL: &str = "INSERT INTO docs (id, code) SELECT n, n FROM generate_series(1, 1500) s(n)";
    let node = nodes.last().unwrap();
    let file = FileClient::of(node, "ann").await.insert(0, b"old").await;
    let path = format!(
        "/v1/files/default/docs/f0001/{}",
        file["id"].as_str().unwrap()
    );
    let download = async || {
        TestResponse::of(node.get(&path).bearer_auth(node.token("ann").await))
            .await
            .status
    };
    assert_eq!(download().await, 200);
    node.sql_ok("ann", FILL).await;
    node.sql_ok("root", "STORAGE FLUSH TABLE docs").await;
    node.sql_ok("bob", FILL).await;
    let mut copies = Vec::new();
    for node in nodes {
        copies.push(eventually("a copy of the segment", async || segment_of_docs(node)).await);
    }
    for copy in copies {
        let length = std::fs::read(&copy).unwrap().len();
        std::fs::write(copy, vec![0; length]).unwrap();
    }

    let set_period =
        |value| format!("ALTER TABLE docs SET TBLPROPERTIES (RETENTION_SECONDS = {value})");
    node.sql_ok("root", &set_period("1")).await;
    eventually("the expiry of all rows", async || {
        let count = "SELECT count(*) FROM all_users('docs')";
        let is_dropped = nodes.iter().all(|node| segment_of_docs(node).is_none());
        (is_dropped && rows(node, "root", count).await == json!([["0"]])).then_some(())
    })
    .await;
    assert_eq!(download().await, 404);
    node.sql_ok("root", &set_period("NULL")).await;
    for user in ["ann", "bob"] {
        node.sql_ok(user, &format!("BEGIN; {FILL}; ROLLBACK")).await;
    }
}

async fn check_subscriber(node: &TestNode) {
    let mut ann = Client::open(node, "ann").await;
    ann.subscribe("s", "SELECT id FROM log").await;
    let write = "INSERT INTO log VALUES (1, 'ann'), (2, 'bob'); STORAGE FLUSH TABLE log";
    node.sql_ok("root", write).await;
    let changes = ann.changes("s", 2).await;
    assert_eq!(changes[1]["change_type"], "delete");
    assert_eq!(changes[1]["old_values"][0]["id"], 1);
    ann.assert_quiet().await;
}

/// Checks that neither a flush nor a compaction puts rows of different windows, which last a second here, into one segment.
async fn check_windows(node: &TestNode) {
    let create = "CREATE SHARED TABLE spread (id INT PRIMARY KEY) WITH (RETENTION_SECONDS = 16)";
    node.sql_ok("root", create).await;
    let windows = "SELECT count(DISTINCT _seq / 4096000)::INT FROM spread
        WHERE _seq / 4096000 + 16 > extract(epoch FROM now()) - extract(epoch FROM TIMESTAMP '2025-01-01 00:00:00')";
    for id in 0.. {
        node.sql_ok("root", &format!("INSERT INTO spread VALUES ({id})"))
            .await;
        if rows(node, "root", windows).await[0][0].as_u64() > Some(1) {
            break;
        }
        crate::harness::poll_pause().await;
    }
    node.sql_ok(
        "root",
        "STORAGE FLUSH TABLE spread; STORAGE COMPACT TABLE spread",
    )
    .await;
    // The segments are counted first, because rows may expire meanwhile.
    let count =
        "SELECT coalesce(sum(segments), 0)::INT FROM system.manifest WHERE table_name = 'spread'";
    let segments = rows(node, "root", count).await[0][0].as_u64();
    assert!(segments >= rows(node, "root", windows).await[0][0].as_u64());
}

async fn check_count_falls_to_zero(node: &TestNode) {
    let mut ann = Client::open(node, "ann").await;
    let load = ann.subscribe("s", "SELECT count(*) AS n FROM clicks").await;
    assert!(load.ack["ttl_ms"].is_null());
    // On a busy machine, a row can expire before the query runs.
    let mut changes = eventually("a count above zero", async || {
        node.sql_ok("ann", "INSERT INTO clicks VALUES (1)").await;
        ann.ping().await;
        Some(ann.received_of("s")).filter(|changes| !changes.is_empty())
    })
    .await;
    eventually("a count of zero, and no further execution", async || {
        let before = executions(node).await;
        // Only waiting for longer than the shortest timer shows that there is none.
        tokio::time::sleep(Duration::from_millis(1_200)).await;
        ann.ping().await;
        changes.extend(ann.received_of("s"));
        let is_zero = changes.last()?["rows"][0]["n"] == "0";
        (is_zero && executions(node).await == before).then_some(())
    })
    .await;
}

async fn check_stream_joins(node: &TestNode) {
    let auth = kalam_link::Auth::jwt(node.token("ann").await);
    let client = kalam_link::Client::connect(node.url(), auth).await.unwrap();
    let mut queries = Vec::new();
    for sql in [
        "SELECT device, count(*) AS c FROM readings GROUP BY device ORDER BY device",
        "SELECT max(n) AS top FROM readings WHERE device = 'a'",
        "SELECT r.*, d.name FROM readings r JOIN devices d ON d.id = r.device ORDER BY n",
        "SELECT r._seq, d.name FROM readings r JOIN devices d ON d.id = r.device ORDER BY r._seq DESC LIMIT 2",
        "SELECT d.id, r.n FROM devices d LEFT JOIN readings r ON r.device = d.id ORDER BY 1, 2",
        "SELECT DISTINCT device FROM readings ORDER BY device",
    ] {
        queries.push((sql, client.live(sql, &[]).await.unwrap()));
    }
    for write in [
        "INSERT INTO readings VALUES ('a', 1), ('a', 1), ('hidden', 9)",
        "INSERT INTO readings VALUES ('a', 2), ('b', 3)",
        "DELETE FROM readings WHERE n = 2",
        "TRUNCATE readings",
    ] {
        node.sql_ok("root", write).await;
        for (sql, live) in &mut queries {
            wait_for(live, &rows(node, "ann", sql).await).await;
        }
    }
}
