//! The cold tier from an administrator's point of view: flush policies, directories, corruption, backups and recovery.

mod bucket_providers;
mod buckets;
mod client_compatibility;
mod fault_proxy;
mod format_versions;
mod index_builds;
mod manifest_increments;
pub mod mock_bucket;
mod storage_leases;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kalam_model::Timestamp;
use kalam_store::cold_tier::rebuild_database;
use serde_json::{Value, json};

use crate::harness::{ServerProcess, TestNode, poll_pause};

const TABLE: &str = "CREATE TABLE t (id INT PRIMARY KEY, n INT)";
const FLUSH: &str = "STORAGE FLUSH TABLE t";
const TOTALS: &str = "SELECT count(*)::INT, sum(n)::INT FROM t";
const TIERS: &str = "SELECT hot_rows::INT, cold_rows::INT, deleted_rows::INT FROM system.manifest";

fn insert(first: u32, last: u32) -> String {
    format!("INSERT INTO t (id, n) SELECT value, 1 FROM generate_series({first}, {last})")
}

fn last_rows(response: &Value) -> Value {
    response["results"].as_array().unwrap().last().unwrap()["rows"].clone()
}

/// Runs statements as root and returns the rows of the last one.
async fn run(node: &TestNode, statements: &[&str]) -> Value {
    last_rows(&node.sql_ok("root", &statements.join("; ")).await)
}

/// Runs a statement that must fail with `code`, and returns the error message.
async fn error_message(node: &TestNode, sql: &str, code: &str) -> String {
    let response = node.sql("root", sql).await;
    assert_eq!(response["error"]["code"], code, "{sql}: {response}");
    response["error"]["message"].as_str().unwrap().to_owned()
}

/// Waits until a statement succeeds with these rows.
async fn until(node: &TestNode, sql: &str, rows: Value) {
    while node.sql("root", sql).await["results"][0]["rows"] != rows {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Returns the segments in a directory, oldest first, and checks that they match its manifest.
fn segments_in(dir: &Path) -> Vec<PathBuf> {
    let manifest: Value =
        serde_json::from_slice(&fs::read(dir.join("manifest.json")).unwrap()).unwrap();
    let listed = manifest["files"]
        .as_array()
        .unwrap()
        .iter()
        .map(|listed| dir.join(listed["file"].as_str().unwrap()));
    let listed: Vec<_> = listed.collect();
    assert!(listed.iter().all(|file| file.exists()));
    assert_eq!(fs::read_dir(dir).unwrap().count(), listed.len() + 1);
    listed
}

fn replace_by_copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    assert!(
        Command::new("cp")
            .arg("-r")
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flush_policy_keeps_the_newest_tenth_hot_and_dead_rows_are_compacted() {
    let node = TestNode::start().await;
    run(&node, &[TABLE, &insert(1, 100)]).await;
    node.create_user("idle", "user").await;
    node.sql_ok("idle", &insert(1, 99)).await;
    run(
        &node,
        &["ALTER TABLE t SET TBLPROPERTIES (FLUSH_POLICY='rows:100,interval:1')"],
    )
    .await;
    until(&node, TIERS, json!([[10, 90, 0]])).await;
    run(&node, &[&insert(101, 150), &insert(151, 190)]).await;
    until(&node, TIERS, json!([[10, 180, 0]])).await;
    assert_eq!(
        run(
            &node,
            &[
                "EXECUTE AS USER 'root' (DELETE FROM t WHERE id <= 44)",
                TIERS
            ]
        )
        .await,
        json!([[10, 136, 44]])
    );
    run(&node, &["DELETE FROM t WHERE id = 45"]).await;
    until(&node, TIERS, json!([[10, 135, 0]])).await;
    assert!(!node.data().join("storage/user/idle").exists());
    let stats = run(&node, &["SHOW STATS FOR TABLE t"]).await;
    assert_eq!(stats[0].as_array().unwrap()[7..10], ["10", "135", "1"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interval_policy_flushes_a_shared_table_even_after_a_restart() {
    let node = TestNode::start().await;
    run(
        &node,
        &[
            &format!("{TABLE} WITH (TYPE='SHARED', FLUSH_POLICY='interval:1')"),
            &insert(1, 30),
        ],
    )
    .await;
    let node = node.restart().await;
    until(&node, TIERS, json!([[0, 30, 0]])).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i10_writers_lose_no_update_to_flushes() {
    let node = TestNode::start().await;
    run(&node, &[TABLE, &insert(1, 40)]).await;
    let repeat = async |sql: &str| {
        for _ in 0..100 {
            run(&node, &[sql]).await;
        }
    };
    tokio::join!(
        repeat("UPDATE t SET n = n + 1 WHERE id IN (1, 2)"),
        repeat("UPDATE t SET n = n + 1 WHERE id % 20 = 1"),
        repeat("INSERT INTO t VALUES (2, 0) ON CONFLICT (id) DO UPDATE SET n = t.n + 1"),
        repeat("DELETE FROM t WHERE id = 3; INSERT INTO t VALUES (3, 1)"),
        repeat(FLUSH),
        repeat("STORAGE COMPACT TABLE t"),
    );
    assert_eq!(run(&node, &[TOTALS]).await, json!([[40, 540]]));
    assert_eq!(
        run(&node, &["SELECT count(*)::INT FROM t"]).await,
        json!([[40]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_follow_the_storage_of_their_user() {
    let (node, disk) = (TestNode::start().await, tempfile::tempdir().unwrap());
    let create = |path: &Path| {
        format!(
            "CREATE STORAGE disk TYPE 'filesystem' PATH '{}' USER_TABLES_TEMPLATE '{{namespace}}/{{tableName}}/{{userId}}'",
            path.display()
        )
    };
    let local = node.data().join("storage");
    assert_eq!(
        run(&node, &["SELECT base_directory FROM system.storages"]).await,
        json!([[local]])
    );
    for taken in [
        &node.data(),
        &local.join("inside"),
        &node.data().join("db/inside"),
    ] {
        error_message(&node, &create(taken), "INVALID_INPUT").await;
    }
    let table = format!("{TABLE} WITH (USE_USER_STORAGE=true)");
    run(
        &node,
        &[
            &create(disk.path()),
            &table,
            "ALTER USER root SET STORAGE disk",
            &insert(1, 5),
            FLUSH,
        ],
    )
    .await;
    assert_eq!(segments_in(&disk.path().join("default/t/root")).len(), 1);

    run(&node, &["ALTER USER root SET STORAGE local"]).await;
    assert!(
        error_message(&node, "DROP STORAGE disk", "INVALID_INPUT")
            .await
            .contains("STORAGE COMPACT")
    );
    assert_eq!(
        run(&node, &["STORAGE COMPACT ALL", "DROP STORAGE disk", TOTALS]).await,
        json!([[5, 5]])
    );
    assert_eq!(segments_in(&local.join("user/root/default.t")).len(), 1);
    assert!(
        fs::read_dir(disk.path())
            .unwrap()
            .all(|entry| entry.unwrap().file_name() == ".lock")
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i10_a_long_update_succeeds_while_its_rows_are_flushed() {
    let node = TestNode::start().await;
    run(&node, &[TABLE, &insert(1, 3_000)]).await;
    let flushing = async {
        for id in 10_000..u32::MAX {
            run(&node, &[FLUSH, &insert(id, id)]).await;
        }
    };
    let changes = [
        "UPDATE t SET n = n + 1",
        "UPDATE t SET n = n + 1",
        "DELETE FROM t WHERE id > 1",
        "SELECT n FROM t WHERE id <= 3000",
    ];
    tokio::select! {
        rows = run(&node, &changes) => assert_eq!(rows, json!([[3]])),
        () = flushing => unreachable!(),
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_file_is_written_to_an_unmounted_disk_or_over_another_database() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, moved) = (dir.path().join("disk"), dir.path().join("away"));
    let create = format!(
        "CREATE STORAGE disk TYPE 'filesystem' PATH '{}'; {TABLE} WITH (STORAGE_ID='disk')",
        disk.display()
    );
    let node = TestNode::start().await;
    run(&node, &[&create, &insert(1, 5), FLUSH, &insert(6, 6)]).await;
    let original_segments = segments_in(&disk.join("user/root/default.t"));
    fs::rename(&disk, &moved).unwrap();
    assert!(
        error_message(&node, FLUSH, "STORAGE_UNAVAILABLE")
            .await
            .contains("not mounted")
    );
    node.stop().await;
    assert!(!disk.exists());
    fs::rename(&moved, &disk).unwrap();

    let other = TestNode::start().await;
    run(
        &other,
        &[
            &create,
            "ALTER STORAGE disk TAKE LEASE",
            &insert(1, 9),
            FLUSH,
            &insert(10, 10),
            FLUSH,
        ],
    )
    .await;
    assert_eq!(
        segments_in(&disk.join("user/root/default.t")),
        original_segments
    );
    assert_eq!(segments_in(&disk.join("user/root/default.t~1")).len(), 2);
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flush_removes_the_files_of_a_dropped_table() {
    let node = TestNode::start_with(&[("KALAMDB_STORAGE_KEEP_REPLACED_HOURS", "0")]).await;
    let export = node.data().join("storage/user/root");
    for rows in 1..=3 {
        run(
            &node,
            &["DROP TABLE IF EXISTS t", TABLE, &insert(1, rows), FLUSH],
        )
        .await;
        assert_eq!(fs::read_dir(&export).unwrap().count(), 1);
        assert_eq!(segments_in(&export.join("default.t")).len(), 1);
    }
    let node = node.restart().await;
    assert_eq!(run(&node, &[TOTALS]).await, json!([[3, 3]]));
    run(&node, &["DROP TABLE t", "STORAGE FLUSH ALL"]).await;
    assert!(!export.exists());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_file_is_reported_isolated_and_can_be_discarded() {
    let node = TestNode::start().await;
    run(
        &node,
        &[TABLE, &insert(1, 10), FLUSH, &insert(11, 12), FLUSH],
    )
    .await;
    let local = node.data().join("storage");
    let files = segments_in(&local.join("user/root/default.t"));
    let [damaged, intact] =
        [0, 1].map(|index| files[index].strip_prefix(&local).unwrap().to_str().unwrap());
    let mut bytes = fs::read(&files[0]).unwrap();
    bytes[20] ^= 1;
    fs::write(&files[0], bytes).unwrap();

    assert!(
        error_message(&node, TOTALS, "DATA_CORRUPT")
            .await
            .contains(damaged)
    );
    assert_eq!(
        run(&node, &["SELECT n FROM t WHERE id = 12"]).await,
        json!([[1]])
    );
    let findings = run(&node, &["STORAGE CHECK local EXTENDED"]).await;
    assert_eq!(
        (&findings[2][2], &findings[3]),
        (&json!(damaged), &Value::Null)
    );
    error_message(
        &node,
        &format!("STORAGE DISCARD local FILE '{intact}'"),
        "INVALID_INPUT",
    )
    .await;

    run(&node, &[&insert(13, 40)]).await;
    error_message(&node, FLUSH, "DATA_CORRUPT").await;
    assert_eq!(run(&node, &[TIERS]).await, json!([[0, 40, 0]]));
    assert_eq!(
        run(
            &node,
            &[
                &format!("STORAGE DISCARD local FILE '{damaged}'"),
                &insert(1, 1),
                FLUSH,
                TOTALS
            ]
        )
        .await,
        json!([[31, 31]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_backup_of_the_database_finds_its_files() {
    let node = TestNode::start().await;
    run(&node, &[TABLE, &insert(1, 10), FLUSH]).await;
    let backed_up = segments_in(&node.data().join("storage/user/root/default.t"));
    let node = node
        .restart_after(|data| replace_by_copy(&data.join("db"), &data.join("backup")))
        .await;
    run(
        &node,
        &["DELETE FROM t WHERE id > 2", &insert(20, 30), FLUSH],
    )
    .await;
    let node = node
        .restart_after(|data| replace_by_copy(&data.join("backup"), &data.join("db")))
        .await;
    assert_eq!(run(&node, &[TOTALS]).await, json!([[10, 10]]));
    run(&node, &[FLUSH]).await;
    assert_eq!(
        segments_in(&node.data().join("storage/user/root/default.t")),
        backed_up
    );
    assert_eq!(
        run(&node, &[&insert(11, 11), FLUSH, TOTALS]).await,
        json!([[11, 11]])
    );
    assert_eq!(
        segments_in(&node.data().join("storage/user/root/default.t")).len(),
        2
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flushed_rows_are_recovered_from_the_segments_alone() {
    let mut server = ServerProcess::start(&[]).await;
    let user_sql = format!(
        "CREATE USER 'Ann' WITH PASSWORD 'correct horse'; EXECUTE AS USER 'Ann' ({})",
        insert(1, 3)
    );
    let column = "ALTER TABLE t ADD COLUMN x DOUBLE DEFAULT 'NaN'";
    server
        .sql_ok(
            &[
                TABLE,
                &insert(1, 10),
                &user_sql,
                FLUSH,
                column,
                "DELETE FROM t WHERE id = 1",
                &insert(11, 11),
            ]
            .join("; "),
        )
        .await;
    let manifest = server
        .data()
        .join("storage/user/root/default.t/manifest.json");
    while fs::read_to_string(&manifest)
        .unwrap()
        .contains("\"dead_seqs\": []")
    {
        poll_pause().await;
    }
    server.kill();
    fs::rename(server.data().join("db"), server.data().join("lost")).unwrap();
    assert!(server.failed_start().contains("--recover"));

    let server = server.start_again_with(&["--recover"]).await;
    for (sql, rows) in [
        (TOTALS, json!([[9, 9]])),
        ("SELECT isnan(x) FROM t WHERE id = 2", json!([[true]])),
        (
            &format!("EXECUTE AS USER 'Ann' ({TOTALS})"),
            json!([[3, 3]]),
        ),
        (
            "SELECT auth_type FROM system.users WHERE user_id = 'Ann'",
            json!([["internal"]]),
        ),
        (
            "CREATE TABLE other (id INT PRIMARY KEY); SELECT * FROM other",
            json!([]),
        ),
        (
            &format!(
                "EXECUTE AS USER 'root' (UPDATE t SET n = 2); {}; {FLUSH}; {TOTALS}",
                insert(1, 1)
            ),
            json!([[10, 19]]),
        ),
    ] {
        assert_eq!(last_rows(&server.sql_ok(sql).await), rows, "{sql}");
    }

    // The account may have been an administrator's.
    let create = "CREATE USER worker WITH INTERNAL ROLE service; CREATE API KEY 'key' FOR 'worker'";
    let created = last_rows(&server.sql_ok(create).await);
    let key = created[0][2].as_str().unwrap();
    let read = json!({"sql": format!("EXECUTE AS USER 'Ann' ({TOTALS})")});
    let is_allowed = async |path: &str, body: &Value| {
        let request = server
            .client()
            .post(format!("{}/v1/api/{path}", server.url()));
        let response = request.bearer_auth(key).json(body).send().await.unwrap();
        response.status().is_success()
    };
    for is_confirmed in [false, true] {
        assert_eq!(is_allowed("sql", &read).await, is_confirmed);
        assert_eq!(
            is_allowed("auth/token", &json!({"user": "Ann"})).await,
            is_confirmed
        );
        server.sql_ok("ALTER USER 'Ann' SET ROLE user").await;
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_does_not_choose_between_two_tables_of_one_name() {
    let node = TestNode::start().await;
    let dir = tempfile::tempdir().unwrap();
    let (database, local) = (dir.path().join("db"), dir.path().join("storage"));
    fs::create_dir(&local).unwrap();
    for (name, rows) in [("older", 5), ("newer", 2)] {
        run(
            &node,
            &["DROP TABLE IF EXISTS t", TABLE, &insert(1, rows), FLUSH],
        )
        .await;
        replace_by_copy(&node.data().join("storage/user"), &local.join(name));
    }
    node.stop().await;

    let rebuild = || rebuild_database::rebuild(&database, &local, "root", Timestamp::now());
    let rejected = rebuild().unwrap_err().to_string();
    assert!(
        rejected.contains("older/") && rejected.contains("newer/"),
        "{rejected}"
    );
    fs::remove_dir_all(local.join("newer")).unwrap();
    assert_eq!(rebuild().unwrap().rows, 5);
}
