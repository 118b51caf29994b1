//! The features that must work on a node without a replica of the user's group. `sql_logic` covers ordinary statements.

use serde_json::json;

use super::cold_tier::{files, run};
use super::topics::{deliveries, open_socket, query_ok};
use crate::backup::restored;
use crate::cold_tier::mock_bucket::MockBucket;
use crate::files::{FileClient, USER_TABLE};
use crate::harness::{ClusterProcess, SqlSocket, TestCluster, USER_PASSWORD, eventually};
use crate::ws::test_client::{Client, CloseStatus};

const NOTES: &str = "CREATE TABLE notes (id INT PRIMARY KEY, body TEXT)";

fn has_user_files(node: &ClusterProcess) -> bool {
    files(&node.data().join("storage"))
        .keys()
        .any(|path| path.iter().any(|part| part == "user"))
}

async fn wait_for_rows(node: &ClusterProcess, sql: &str, count: u64) {
    eventually(sql, async || {
        (node.sql(sql).await["results"][0]["row_count"] == count).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_relayed_socket_has_live_joins_transactions_and_presence() {
    let mut cluster = TestCluster::with_gateway(&[]).await;
    let node = &cluster[4];
    let schema = "CREATE SHARED TABLE rooms (id INT PRIMARY KEY); INSERT INTO rooms VALUES (1);
        CREATE STREAM TABLE online (name TEXT) WITH (TTL_SECONDS=3600, ON_DISCONNECT='DELETE')";
    run(node, &[NOTES, schema]).await;
    let mut subscriber = Client::connect(&node.url(), "", Some(&node.session().token)).await;
    subscriber
        .subscribe(
            "s",
            "SELECT n.id, body FROM notes n JOIN rooms r ON r.id = n.id",
        )
        .await;
    let mut writer = SqlSocket::connect(&node.url(), &node.session().token).await;
    for sql in ["BEGIN", "INSERT INTO notes VALUES (1, 'one')", "COMMIT"] {
        writer.ok(sql).await;
    }
    assert_eq!(
        subscriber.changes("s", 1).await[0]["rows"][0]["body"],
        "one"
    );

    let mut present = open_socket(node).await;
    query_ok(&mut present, "INSERT INTO online VALUES ('root')").await;
    assert_eq!(
        node.rows("SELECT name FROM online").await,
        json!([["root"]])
    );
    drop(present);
    wait_for_rows(node, "SELECT * FROM online", 0).await;

    let (_, (_, status)) = tokio::join!(cluster[4].stop(), subscriber.read_until_closed());
    assert_eq!(status, CloseStatus(Some(1001)));
}

#[tokio::test]
#[ignore = "slow"]
async fn i20_files_backups_and_exports_include_the_groups_of_other_nodes() {
    let mut cluster = TestCluster::with_gateway(&[]).await;
    let (node, dir) = (&cluster[3], tempfile::tempdir().unwrap());
    let fill = "CREATE TOPIC inserts; ALTER TOPIC inserts ADD SOURCE notes ON INSERT; INSERT INTO notes VALUES (0, 'cold'); STORAGE FLUSH ALL;
        INSERT INTO notes SELECT value, repeat('hot ', 900) FROM generate_series(1, 900); CREATE INDEX ON notes USING fulltext (body)";
    run(node, &[USER_TABLE, NOTES, fill]).await;
    FileClient(node.session()).insert(1, b"attached").await;
    eventually("the deletion of the received copy", async || {
        (!has_user_files(node)).then_some(())
    })
    .await;
    assert_eq!(
        node.rows("EXPORT USER DATA").await[0][3],
        "902 row(s) in 2 table(s)"
    );

    let usage = "SELECT * FROM system.storage_usage ORDER BY 1";
    assert_eq!(node.rows(usage).await, cluster[0].rows(usage).await);

    let path = dir.path().to_str().unwrap();
    node.sql_ok(&format!(
        "BACKUP DATABASE TO '{path}'; TRUNCATE notes; RESTORE USER 'root' FROM '{path}'"
    ))
    .await;
    let copy = restored(&[path], &Vec::new()).await;
    let queries = "SELECT count(*), sum(length(body)) FROM notes; SELECT id FROM text_search('notes', 'body', 'cold')";
    let expected = node.sql_ok(queries).await["results"].take();
    assert_eq!(
        (&expected[0]["rows"][0][0], &expected[1]["rows"]),
        (&json!("901"), &json!([[0]]))
    );
    assert_eq!(copy.sql_ok(queries).await["results"], expected);
    assert_eq!(
        copy.sql_ok("CONSUME FROM inserts FROM EARLIEST LIMIT 1000")
            .await["results"][0]["row_count"],
        901
    );
    assert_eq!(
        FileClient(cluster[4].session()).contents().await,
        [b"attached"]
    );

    cluster[4].kill();
    cluster[4].spawn(&["--recover-single"]);
    assert!(!cluster[4].wait_for_exit().await.success());
    eventually("the error", async || {
        cluster[4]
            .log()
            .contains("has no replica of Raft group 1")
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_leader_without_a_replica_maintains_buckets_and_erases_users() {
    let settings = [("KALAMDB_RETENTION_USER_DAYS", "0")];
    let (bucket, cluster) = (
        MockBucket::start().await,
        TestCluster::with_gateway(&settings).await,
    );
    let has_object = |part: &str| {
        bucket
            .state()
            .objects
            .keys()
            .any(|key| key.contains("/ann/") && key.contains(part))
    };
    let fill = format!(
        "CREATE USER 'ann' WITH PASSWORD '{USER_PASSWORD}'; {NOTES} WITH (STORAGE_ID='far'); CREATE TABLE near (id INT PRIMARY KEY);
         EXECUTE FOR ALL USERS (INSERT INTO notes VALUES (1, NULL)); EXECUTE AS USER 'ann' (INSERT INTO near VALUES (1))"
    );
    assert_eq!(
        run(
            &cluster[3],
            &[&bucket.create_storage("s3"), &fill, "STORAGE FLUSH ALL"]
        )
        .await[0][1],
        "3"
    );
    assert!(has_object("manifest") && has_object(".parquet") && has_user_files(&cluster[0]));
    assert_eq!(
        cluster[3]
            .sql("ALTER TABLE notes ALTER COLUMN body SET NOT NULL")
            .await["status"],
        "error"
    );
    assert!(
        cluster[3].rows("STORAGE CHECK far EXTENDED").await[1][3]
            .as_str()
            .unwrap()
            .starts_with("2 file(s)")
    );

    // A new leader purges the dropped users immediately.
    run(
        &cluster[4],
        &["DROP USER 'ann'", "CLUSTER TRIGGER ELECTION"],
    )
    .await;
    eventually("the erasure", async || {
        run(&cluster[4], &["STORAGE CHECK far"]).await;
        (!has_object("") && !cluster.nodes.iter().any(has_user_files)).then_some(())
    })
    .await;
    assert_eq!(
        run(&cluster[4], &["SELECT _user FROM all_users('notes')"]).await,
        json!([["root"]])
    );
    run(&cluster[4], &["DROP TABLE notes", "DROP STORAGE far"]).await;
    assert_eq!(
        Vec::from_iter(bucket.state().objects.keys()),
        Vec::<&String>::new()
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn a_group_without_a_majority_affects_only_its_own_rows() {
    let mut cluster = TestCluster::with_gateway(&[]).await;
    run(
        &cluster[0],
        &[
            NOTES,
            "CREATE SHARED TABLE rooms (id INT PRIMARY KEY)",
            "INSERT INTO notes VALUES (1, 'one')",
        ],
    )
    .await;
    cluster.nodes[..2].iter_mut().for_each(ClusterProcess::kill);
    for node in &cluster.nodes[2..4] {
        assert_eq!(
            run(
                node,
                &[
                    "INSERT INTO rooms VALUES (1) ON CONFLICT DO NOTHING",
                    "SELECT id FROM rooms"
                ]
            )
            .await,
            json!([[1]])
        );
    }
    let (own, all) = tokio::join!(
        cluster[3].sql("SELECT * FROM notes"),
        cluster[3].sql("SELECT * FROM all_users('notes')")
    );
    assert_eq!(
        [&own["error"]["code"], &all["error"]["code"]],
        ["LEADER_NOT_AVAILABLE", "CLUSTER_UNAVAILABLE"]
    );
    let status = cluster[3].sql_ok("CLUSTER STATUS").await;
    assert!(
        status.to_string().contains("group 1 has no leader"),
        "{status}"
    );
    eventually("the rejection of a rewrite", async || {
        let rewrite = cluster[2].sql("ALTER TABLE notes ALTER id TYPE TEXT").await;
        assert_eq!(rewrite["status"], "error", "{rewrite}");
        (rewrite["error"]["code"] == "LEADER_NOT_AVAILABLE").then_some(())
    })
    .await;
    cluster[0].start().await;
    wait_for_rows(&cluster[2], "SELECT * FROM notes", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i21_a_backup_under_load_has_one_topic_message_for_each_row() {
    let cluster = TestCluster::with_gateway(&[]).await;
    let topic = "CREATE TOPIC inserts; ALTER TOPIC inserts ADD SOURCE notes ON INSERT";
    run(&cluster[3], &[NOTES, topic]).await;
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let write = async |writer: u32| {
        for id in (writer << 20)..((writer + 1) << 20) {
            // A failover may reject a write, which the comparison does not depend on.
            cluster[0]
                .sql(&format!("INSERT INTO notes VALUES ({id}, 'x')"))
                .await;
        }
    };
    let back_up = async {
        wait_for_rows(&cluster[0], "SELECT id FROM notes LIMIT 20", 20).await;
        for dir in &dirs {
            let sql = format!("BACKUP DATABASE TO '{}'", dir.path().display());
            cluster[3].sql_ok(&sql).await;
        }
    };
    tokio::select! {
        _ = futures::future::join_all((0..8).map(write)) => unreachable!(),
        () = back_up => {}
    }
    drop(cluster);
    for dir in &dirs {
        let copy = restored(&[dir.path().to_str().unwrap()], &Vec::new()).await;
        let counts =
            "SELECT count(*)::INT FROM notes; SELECT sum(messages)::INT FROM system.topics";
        let results = copy.sql_ok(counts).await["results"].take();
        assert_eq!(results[0]["rows"], results[1]["rows"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i17_a_backup_under_load_has_the_rows_of_each_acknowledged_message() {
    let cluster = TestCluster::with_gateway(&[]).await;
    let topic = "CREATE SHARED TABLE tasks (id INT PRIMARY KEY); CREATE TOPIC todo; ALTER TOPIC todo ADD SOURCE tasks ON INSERT;
        INSERT INTO tasks SELECT value FROM generate_series(1, 5000)";
    run(&cluster[3], &[NOTES, topic]).await;
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let work = async {
        loop {
            // A failover may reject a statement, and the message is then redelivered.
            let consumed = cluster[0]
                .sql("CONSUME FROM todo GROUP 'g' LIMIT 1 WAIT 1")
                .await;
            if consumed["status"] == "success"
                && let Some((offset, _)) = deliveries(&consumed).pop()
            {
                let handle = format!(
                    "INSERT INTO notes VALUES ({offset}, 'x') ON CONFLICT DO NOTHING; ACK todo GROUP 'g' OFFSETS ({offset})"
                );
                cluster[0].sql(&handle).await;
            }
        }
    };
    let back_up = async {
        wait_for_rows(&cluster[0], "SELECT id FROM notes LIMIT 5", 5).await;
        for dir in &dirs {
            let sql = format!("BACKUP DATABASE TO '{}'", dir.path().display());
            cluster[3].sql_ok(&sql).await;
        }
    };
    tokio::select! {
        () = work => {}
        () = back_up => {}
    }
    drop(cluster);
    for dir in &dirs {
        let copy = restored(&[dir.path().to_str().unwrap()], &Vec::new()).await;
        let counts =
            "SELECT count(*)::INT FROM notes; SELECT (messages - lag)::INT FROM system.topics";
        let results = copy.sql_ok(counts).await["results"].take();
        let [rows, acknowledged] = [0, 1].map(|at| results[at]["rows"][0][0].as_u64().unwrap());
        assert!(rows >= acknowledged, "{results}");
    }
}
