//! The statements that replace all rows of a table through a staging table.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{
    PgClient, ServerProcess, TestCluster, TestNode, assert_no_violations, eventually,
};
use crate::ws::test_client::Client;

const SMALL_WRITES: (&str, &str) = ("KALAMDB_LIMITS_COMMAND_BYTES_MAX", "200000");
const TREE: &str = "CREATE SHARED TABLE tree (id INT PRIMARY KEY, parent INT REFERENCES tree, name TEXT UNIQUE, n SERIAL);
    CREATE SHARED TABLE leaves (id INT PRIMARY KEY, tree INT REFERENCES tree)";
const COPY: &str = "COPY tree (id, parent, name) FROM STDIN";
const NO_EFFECT: &str = "DROP VIEW IF EXISTS missing";
const ROWS: u32 = 6_000;

async fn rows(node: &TestNode, user: &str, sql: &str) -> Value {
    node.sql_ok(user, sql).await["results"][0]["rows"].take()
}

/// Returns `Some` if a request waits, as DDL does for the schema lock.
async fn waits(request: impl Future<Output = Value>) -> Option<()> {
    let response = tokio::time::timeout(Duration::from_secs(1), request).await;
    response.is_err().then_some(())
}

/// Returns rows whose parent is the last one.
fn tree_rows() -> String {
    String::from_iter(
        (1..=ROWS).map(|id| format!("{id}\t{ROWS}\tthe name of the row with the number {id}\n")),
    )
}

/// Starts a COPY that exceeds one write, and does not finish it.
async fn start_copy(address: std::net::SocketAddr, token: &str) -> impl Sized + use<> {
    use futures::SinkExt;
    let (client, connection) = tokio_postgres::connect(
        &format!("postgres://root:{token}@{address}/kalamdb"),
        tokio_postgres::NoTls,
    )
    .await
    .unwrap();
    tokio::spawn(connection);
    let mut sink = Box::pin(client.copy_in::<_, bytes::Bytes>(COPY).await.unwrap());
    sink.send(tree_rows().into()).await.unwrap();
    (client, sink)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_copy_is_atomic() {
    let node = TestNode::start_with(&[SMALL_WRITES]).await;
    let mut client = PgClient::open(&node, "root").await;
    client.ok(TREE).await;
    for (last_line, code) in [
        ("1\t1\tother\n", "23505"),
        ("0\t-1\tother\n", "23503"),
        ("x\t1\tother\n", "22P02"),
    ] {
        let response = client
            .copy_in(COPY, &(tree_rows() + last_line), 8_192)
            .await;
        assert_eq!(response["error"]["sqlstate"], code, "{response}");
        let message = response["error"]["message"].as_str().unwrap();
        if code == "23505" {
            assert!(
                message.contains("row 6001") && !message.contains("rewrite"),
                "{message}"
            );
        }
        assert_eq!(
            rows(&node, "root", "SELECT count(*) FROM tree").await,
            json!([["0"]])
        );
        assert_eq!(
            rows(&node, "root", "SHOW TABLES IN default")
                .await
                .as_array()
                .unwrap()
                .len(),
            2
        );
    }
    let response = client.copy_in(COPY, &tree_rows(), 8_192).await;
    assert_eq!(response["results"][0]["tag"], "COPY 6000", "{response}");
    client
        .ok("INSERT INTO leaves VALUES (1, 1); INSERT INTO tree (id) VALUES (0)")
        .await;
    assert_eq!(
        client.ok("SELECT count(DISTINCT n)::int FROM tree").await,
        json!([[ROWS + 1]])
    );
    assert_eq!(client.code("DELETE FROM tree WHERE id = 1").await, "23503");
    let response = client.copy_in(COPY, &tree_rows(), 8_192).await;
    assert_eq!(response["error"]["sqlstate"], "23505", "{response}");
    client.ok("BEGIN; DROP TABLE leaves, tree").await;
    client.ok(TREE).await;
    let response = client.copy_in(COPY, &tree_rows(), 8_192).await;
    assert_eq!(response["results"][0]["tag"], "COPY 6000", "{response}");
    client.ok("ROLLBACK").await;
    let count = client.ok("SELECT count(*)::int FROM tree").await;
    assert_eq!(count, json!([[ROWS + 1]]));
    assert_no_violations(&node.sql("root", "CHECK DATABASE").await);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_crash_during_a_load_leaves_the_table_as_it_was() {
    let address = crate::harness::unused_address();
    let mut server = ServerProcess::start(&[
        SMALL_WRITES,
        ("KALAMDB_POSTGRES_LISTEN", &address.to_string()),
    ])
    .await;
    server.sql_ok(TREE).await;
    let _copy = start_copy(address.to_string().parse().unwrap(), server.token()).await;
    eventually("the schema lock", async || {
        waits(server.sql(NO_EFFECT)).await
    })
    .await;
    server.kill();
    let server = server.start_again().await;
    let response = server.sql_ok("SELECT count(*)::int FROM tree").await;
    assert_eq!(response["results"][0]["rows"], json!([[0]]));
    server.sql_ok("INSERT INTO tree (id) VALUES (1)").await;
    assert_no_violations(&server.sql("CHECK DATABASE").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_crash_during_a_schema_change_keeps_every_row() {
    const TABLE: &str = "CREATE SHARED TABLE t (id INT PRIMARY KEY, code TEXT UNIQUE);
        INSERT INTO t SELECT n, n::text FROM generate_series(1, 10000) AS s (n)";
    let address = crate::harness::unused_address();
    let mut server =
        ServerProcess::start(&[("KALAMDB_POSTGRES_LISTEN", &address.to_string())]).await;
    server.sql_ok(TABLE).await;
    for change in [
        "ALTER code TYPE INT USING code::int",
        "ADD COLUMN twice INT GENERATED ALWAYS AS (code * 2) STORED",
        "DROP CONSTRAINT t_pkey",
        "ADD PRIMARY KEY (id)",
    ] {
        let sql = format!("ALTER TABLE t {change}");
        let url = format!("postgres://root:{}@{address}/kalamdb", server.token());
        let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls)
            .await
            .unwrap();
        tokio::spawn(connection);
        client
            .batch_execute(&format!("BEGIN; {sql}"))
            .await
            .unwrap();
        server.kill();
        server = server.start_again().await;
        assert_no_violations(&server.sql("CHECK DATABASE").await);
        server.sql_ok(&sql).await;
    }
    let response = server
        .sql_ok("SELECT count(*) FROM t WHERE twice = id * 2")
        .await;
    assert_eq!(response["results"][0]["rows"], json!([["10000"]]));
    assert_eq!(
        server.sql("INSERT INTO t (id) VALUES (1)").await["error"]["code"],
        "CONSTRAINT_VIOLATION"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_cluster_drops_the_staging_table_of_a_dead_node() {
    let mut cluster = TestCluster::start(3, &[SMALL_WRITES]).await;
    let (dead, address) = (cluster.follower().await, crate::harness::unused_address());
    let loader = &mut cluster.nodes[dead];
    loader.kill();
    loader
        .settings
        .insert("KALAMDB_POSTGRES_LISTEN".to_owned(), address.to_string());
    loader.start().await;
    loader.sql_ok(TREE).await;
    let token = crate::harness::login(
        &crate::harness::client(),
        &loader.url(),
        "root",
        crate::harness::ROOT_PASSWORD,
    )
    .await;
    let _copy = start_copy(address.to_string().parse().unwrap(), &token).await;
    eventually("the schema lock", async || {
        waits(loader.sql(NO_EFFECT)).await
    })
    .await;
    loader.kill();
    let other = &cluster.nodes[(dead + 1) % 3];
    eventually("a write", async || {
        (other.sql("INSERT INTO tree (id) VALUES (1)").await["status"] == "success").then_some(())
    })
    .await;
    assert_eq!(other.rows("SELECT id FROM tree").await, json!([[1]]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_transaction_keeps_its_serial_number_through_a_rewrite() {
    let node = TestNode::start().await;
    let mut client = PgClient::open(&node, "root").await;
    client
        .ok("CREATE SHARED TABLE t (id SERIAL PRIMARY KEY, n INT)")
        .await;
    client.ok("BEGIN").await;
    let id = client.ok("INSERT INTO t (n) VALUES (1) RETURNING id").await;
    node.sql_ok("root", "ALTER TABLE t ALTER n TYPE SMALLINT")
        .await;
    client.ok("COMMIT").await;
    client.ok("INSERT INTO t (n) VALUES (2)").await;
    assert_eq!(client.ok("SELECT id FROM t WHERE n = 1").await, id);
    let unique = "BEGIN; UPDATE t SET n = 3; CREATE UNIQUE INDEX ON t (n)";
    assert_eq!(client.code(unique).await, "23505");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rewrite_keeps_cold_rows_cold_and_its_writes_small() {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    node.sql_ok(
        "root",
        "CREATE USER TABLE t (id INT PRIMARY KEY, body TEXT)",
    )
    .await;
    node.sql_ok(
        "ann",
        "INSERT INTO t SELECT n, 'x' FROM generate_series(1, 40) AS s (n)",
    )
    .await;
    // The new rows exceed the size of one write, and fit into the quota only when they are compressed.
    let change = "STORAGE FLUSH TABLE t; ALTER USER 'ann' SET QUOTA '5MB'; ALTER TABLE t ALTER body TYPE TEXT USING repeat(body, 500000)";
    node.sql_ok("root", change).await;
    node.sql_ok("ann", "INSERT INTO t VALUES (0, '')").await;
    assert_eq!(
        rows(&node, "ann", "SELECT sum(octet_length(body))::int FROM t").await,
        json!([[20_000_000]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_new_type_covers_every_user_and_loses_no_write_in_a_split_cluster() {
    let nodes = TestNode::start_cluster(&[("KALAMDB_CLUSTER_INITIAL_GROUPS", "2")]).await;
    nodes[0]
        .sql_ok(
            "root",
            "CREATE USER TABLE t (id INT PRIMARY KEY, n TEXT UNIQUE)",
        )
        .await;
    let users = ["ann", "bob", "cat", "dan"];
    for user in users {
        nodes[0].create_user(user, "user").await;
        nodes[1]
            .sql_ok(user, "INSERT INTO t VALUES (0, '000')")
            .await;
    }
    nodes[0].sql_ok("root", "STORAGE FLUSH TABLE t").await;
    let is_done = AtomicBool::new(false);
    let writers = users.map(async |user| {
        let mut count = 1;
        while !is_done.load(Ordering::Relaxed) {
            let response = nodes[1]
                .sql(user, &format!("INSERT INTO t VALUES ({count}, '{count}')"))
                .await;
            assert!(
                response["status"] == "success" || response["error"]["code"] == "CONFLICT",
                "{response}"
            );
            count += u32::from(response["status"] == "success");
        }
        count
    });
    let altering = async {
        for change in [
            "n TYPE INT USING n::int",
            "id TYPE BIGINT",
            "n TYPE SMALLINT",
        ] {
            nodes[2]
                .sql_ok("root", &format!("ALTER TABLE t ALTER COLUMN {change}"))
                .await;
        }
        is_done.store(true, Ordering::Relaxed);
    };
    let (counts, ()) = tokio::join!(futures::future::join_all(writers), altering);
    for (user, count) in users.into_iter().zip(counts) {
        assert_eq!(
            rows(&nodes[0], user, "SELECT count(*)::int FROM t WHERE id = n").await,
            json!([[count]]),
            "{user}"
        );
    }
    assert_no_violations(&nodes[0].sql("root", "CHECK DATABASE").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscriptions_policies_and_backups_follow_a_rewrite() {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    node.sql_ok(
        "root",
        "CREATE SHARED TABLE members (name TEXT, room INT, since TEXT, PRIMARY KEY (name, room));
         CREATE SHARED TABLE notes (room INT PRIMARY KEY, stars TEXT) WITH (FLUSH_POLICY = 'rows:1000');
         CREATE POLICY read ON notes USING (room IN (SELECT room FROM members WHERE name = CURRENT_USER()));
         INSERT INTO members VALUES ('ann', 1, '2020'); INSERT INTO notes VALUES (1, '5'), (2, '6');
         STORAGE FLUSH TABLE members; STORAGE FLUSH TABLE notes",
    )
    .await;
    let mut ann = Client::open(&node, "ann").await;
    ann.subscribe("notes", "SELECT * FROM default.notes").await;
    node.sql_ok(
        "root",
        "ALTER TABLE notes ALTER stars TYPE INT USING stars::int",
    )
    .await;
    assert_eq!(
        ann.next_typed("notes", "resync").await["reason"],
        "schema_changed"
    );
    assert_eq!(ann.load("notes").await.column("stars"), [5]);
    node.sql_ok(
        "root",
        "ALTER TABLE members ALTER since TYPE INT USING since::int",
    )
    .await;
    assert_eq!(
        rows(&node, "ann", "SELECT stars FROM notes").await,
        json!([[5]])
    );
    node.sql_ok("root", "UPDATE members SET since = since + 1; INSERT INTO members VALUES ('ann', 2, 0); STORAGE FLUSH TABLE notes").await;
    let directory = tempfile::tempdir().unwrap();
    node.sql_ok(
        "root",
        &format!("BACKUP DATABASE TO '{}'", directory.path().display()),
    )
    .await;
    let node = node.restart().await;
    assert_eq!(
        rows(&node, "ann", "SELECT stars FROM notes ORDER BY room").await,
        json!([[5], [6]])
    );
    assert_no_violations(&node.sql("root", "CHECK DATABASE").await);
    node.stop().await;
}
