//! EXPORT USER DATA, SHOW EXPORT and the download route.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Cursor, Read as _};

use arrow::util::display::array_value_to_string;
use bytes::Bytes;
use futures::future::join_all;
use kalam_engine::{Engine, EngineOptions};
use kalam_segment::FileOptions;
use kalam_store::{Store, StoreOptions};
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde_json::{Value, json};

use super::{gauge, rejected, rows, set_up};
use crate::harness::{TestNode, TestResponse, eventually};
use crate::ws::test_client::Client;

/// Runs an export, and returns the path of its download.
async fn export(node: &TestNode, user: &str, sql: &str) -> String {
    let url = rows(node, user, sql).await[0][4].clone();
    let path = url.as_str().unwrap().strip_prefix(&node.url());
    path.unwrap().to_owned()
}

async fn download(node: &TestNode, user: &str, path: &str) -> TestResponse {
    TestResponse::of(node.get(path).bearer_auth(node.token(user).await)).await
}

fn id_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap()
}

async fn listed(node: &TestNode, user: &str, sql: &str) -> Vec<String> {
    let exports = rows(node, user, sql).await;
    let id = |row: &Value| row[0].as_str().unwrap().to_owned();
    exports.as_array().unwrap().iter().map(id).collect()
}

fn file_count(node: &TestNode) -> usize {
    fs::read_dir(node.data().join("exports")).unwrap().count()
}

/// Returns the rows of each file in a zip, without `_seq`, as `column=value` pairs.
fn contents(response: &TestResponse) -> BTreeMap<String, Vec<String>> {
    assert_eq!(response.status, 200, "{}", response.text());
    let mut zip = zip::ZipArchive::new(Cursor::new(response.bytes.as_slice())).unwrap();
    let names = Vec::from_iter(zip.file_names().map(|name| name.unwrap().into_owned()));
    let mut files = BTreeMap::new();
    for name in names {
        let (mut bytes, mut found) = (Vec::new(), Vec::new());
        zip.by_name(&name).unwrap().read_to_end(&mut bytes).unwrap();
        let reader = ParquetRecordBatchReaderBuilder::try_new(Bytes::from(bytes)).unwrap();
        for batch in reader.build().unwrap() {
            let batch = batch.unwrap();
            let (schema, last) = (batch.schema(), batch.num_columns() - 1);
            assert_eq!(schema.field(last).name(), "_seq");
            for row in 0..batch.num_rows() {
                let pair = |column: usize| {
                    let value = array_value_to_string(batch.column(column), row).unwrap();
                    format!("{}={value}", schema.field(column).name())
                };
                found.push(Vec::from_iter((0..last).map(pair)).join(" "));
            }
        }
        files.insert(name, found);
    }
    files
}

/// Inserts rows that hardly compress, of about 120 bytes each in an export.
async fn insert_random(node: &TestNode, user: &str, first: u32, last: u32) {
    let body = ["ULID()"; 10].join(" || ");
    let sql =
        format!("INSERT INTO notes SELECT value, {body} FROM generate_series({first}, {last})");
    node.sql_ok(user, &sql).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_has_the_live_hot_and_cold_rows_of_one_user() {
    let node = TestNode::start().await;
    set_up(&node).await;
    let tables = "CREATE NAMESPACE app; CREATE STREAM TABLE app.typing (key TEXT) WITH (TTL_SECONDS = 3600);
        CREATE USER TABLE unused (id INT PRIMARY KEY);
        CREATE SHARED TABLE board (id INT PRIMARY KEY) WITH (ACCESS_LEVEL = 'PUBLIC'); INSERT INTO board VALUES (1)";
    node.sql_ok("root", tables).await;
    node.sql_ok(
        "ann",
        "INSERT INTO notes VALUES (1, 'cold'), (2, 'old'), (3, 'deleted')",
    )
    .await;
    let changes = "STORAGE FLUSH TABLE notes; ALTER TABLE notes RENAME COLUMN body TO content;
        ALTER TABLE notes ADD COLUMN stars INT DEFAULT 5";
    node.sql_ok("root", changes).await;
    let writes = "UPDATE notes SET content = 'new' WHERE id = 2; DELETE FROM notes WHERE id = 3;
        INSERT INTO notes VALUES (4, 'hot', 1); INSERT INTO app.typing VALUES ('k')";
    node.sql_ok("ann", writes).await;
    node.sql_ok("bob", "INSERT INTO notes VALUES (9, 'bob', 1)")
        .await;
    node.sql_ok("root", "ALTER TABLE notes RENAME TO memos")
        .await;

    let body = node.sql_ok("ann", "EXPORT USER DATA").await;
    let shown = node.sql_ok("ann", "SHOW EXPORT").await["results"][0].clone();
    assert_eq!(shown["rows"], body["results"][0]["rows"]);
    let columns = Vec::from_iter((0..5).map(|index| shown["schema"][index]["name"].clone()));
    assert_eq!(
        columns,
        ["job_id", "status", "created_at", "message", "download_url"]
    );
    let row = &shown["rows"][0];
    let id = row[0].as_str().unwrap();
    let message = body["results"][0]["message"].as_str().unwrap();
    assert!(message.ends_with(&format!("Job ID: {id}")), "{message}");
    assert_eq!(
        (&row[1], &row[3]),
        (&json!("completed"), &json!("4 row(s) in 2 table(s)"))
    );
    let path = format!("/v1/exports/ann/{id}");
    assert_eq!(row[4], format!("{}{path}", node.url()));

    let response = download(&node, "ann", &path).await;
    assert_eq!(response.header("content-type"), Some("application/zip"));
    let expected = json!({
        "app/typing/part-00000.parquet": ["key=k"],
        "default/memos/part-00000.parquet":
            ["id=1 content=cold stars=5", "id=2 content=new stars=5", "id=4 content=hot stars=1"],
    });
    assert_eq!(json!(contents(&response)), expected);
    let jobs =
        "SELECT job_type, status FROM system.jobs WHERE job_type <> 'compact' ORDER BY created_at";
    let expected = json!([["flush", "completed"], ["user_export", "completed"]]);
    assert_eq!(rows(&node, "root", jobs).await, expected);
    assert!(!node.data().join("storage/user/bob").exists());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_large_table_is_split_into_files_of_one_snapshot() {
    let node = TestNode::start().await;
    set_up(&node).await;
    for id in 1..=24 {
        let sql = format!("INSERT INTO notes VALUES ({id}, repeat('x', 1000000))");
        node.sql_ok("ann", &sql).await;
    }
    // The counters are in the tables before and after `notes`, and every commit keeps them equal.
    let counters = "CREATE USER TABLE a (id INT PRIMARY KEY, n INT); CREATE USER TABLE z (id INT PRIMARY KEY, n INT)";
    node.sql_ok("root", counters).await;
    node.sql_ok(
        "ann",
        "INSERT INTO a VALUES (1, 0); INSERT INTO z VALUES (1, 0)",
    )
    .await;
    let count =
        "BEGIN; UPDATE a SET n = n + 1 WHERE id = 1; UPDATE z SET n = n + 1 WHERE id = 1; COMMIT";
    let mut exporting = Box::pin(export(&node, "ann", "EXPORT USER DATA"));
    let path = loop {
        tokio::select! {
            path = &mut exporting => break path,
            _ = node.sql_ok("ann", count) => {}
        }
    };
    drop(exporting);
    let files = contents(&download(&node, "ann", &path).await);
    assert_eq!(
        files["default/a/part-00000.parquet"],
        files["default/z/part-00000.parquet"]
    );
    let parts = [0, 1].map(|part| files[&format!("default/notes/part-0000{part}.parquet")].len());
    assert_eq!((files.len(), parts[0] + parts[1]), (4, 24));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_user_and_administrators_reach_an_export() {
    let node = TestNode::start().await;
    set_up(&node).await;
    node.create_user("worker", "service").await;
    node.create_user("admin", "dba").await;
    let path = export(&node, "ann", "EXPORT USER DATA FOR 'ann'").await;
    let unknown = "/v1/exports/ann/UE-000000000000";
    for user in ["bob", "worker"] {
        for path in [path.as_str(), unknown, "/v1/exports/nobody/UE-0"] {
            assert_eq!(
                download(&node, user, path).await.status,
                403,
                "{user} {path}"
            );
        }
        for sql in [
            "EXPORT USER DATA FOR 'ann'",
            "SHOW EXPORT FOR 'ann'",
            "SHOW EXPORT FOR 'nobody'",
        ] {
            rejected(&node, user, sql, "PERMISSION_DENIED").await;
        }
        assert!(listed(&node, user, "SHOW EXPORT").await.is_empty());
    }
    let under_bob = format!("/v1/exports/bob/{}", id_of(&path));
    for (user, path) in [
        ("ann", unknown),
        ("root", unknown),
        ("bob", under_bob.as_str()),
    ] {
        let response = download(&node, user, path).await;
        assert_eq!(
            response.status_and_code(),
            (404, "EXPORT_NOT_FOUND".to_owned())
        );
    }
    assert_eq!(TestResponse::of(node.get(&path)).await.status, 401);
    assert!(contents(&download(&node, "admin", &path).await).is_empty());
    let of_root = export(&node, "root", "EXPORT USER DATA").await;
    assert_eq!(download(&node, "admin", &of_root).await.status, 403);
    rejected(
        &node,
        "admin",
        "EXPORT USER DATA FOR 'root'",
        "PERMISSION_DENIED",
    )
    .await;

    node.sql_ok(
        "root",
        "CREATE USER 'Zoë #1?' WITH INTERNAL; DROP USER 'Zoë #1?'",
    )
    .await;
    let dropped = export(&node, "admin", "EXPORT USER DATA FOR 'Zoë #1?'").await;
    assert_eq!(download(&node, "admin", &dropped).await.status, 200);
    assert_eq!(
        listed(&node, "admin", "SHOW EXPORT").await,
        [id_of(&dropped)]
    );
    assert_eq!(
        listed(&node, "admin", "SHOW EXPORT FOR 'ann'").await,
        [id_of(&path)]
    );
    // An administrator's export can have owned rows that the user may not read.
    let by_admin = export(&node, "admin", "EXPORT USER DATA FOR 'ann'").await;
    assert_eq!(download(&node, "ann", &by_admin).await.status, 404);
    assert_eq!(listed(&node, "ann", "SHOW EXPORT").await, [id_of(&path)]);
    assert_eq!(download(&node, "admin", &by_admin).await.status, 200);
    let audit = "SELECT action, count(*) > 0 FROM system.audit_log WHERE action LIKE '%EXPORT%' GROUP BY 1 ORDER BY 1";
    let expected = json!([["DOWNLOAD_EXPORT", true], ["EXPORT_USER_DATA", true]]);
    assert_eq!(rows(&node, "root", audit).await, expected);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_user_cannot_fill_the_job_list_or_the_disk() {
    let settings = [("KALAMDB_EXPORTS_USER_BYTES_MAX", "100000")];
    let node = TestNode::start_with(&settings).await;
    set_up(&node).await;
    let of_bob = export(&node, "bob", "EXPORT USER DATA").await;
    node.token("ann").await;
    for body in join_all((0..20).map(|_| node.sql("ann", "EXPORT USER DATA"))).await {
        let is_limited = body["error"]["code"] == "RATE_LIMIT_EXCEEDED";
        assert!(is_limited || body["status"] == "success", "{body}");
    }
    let mut newest = Vec::new();
    for _ in 0..3 {
        newest.insert(
            0,
            id_of(&export(&node, "ann", "EXPORT USER DATA").await).to_owned(),
        );
    }
    assert_eq!(listed(&node, "ann", "SHOW EXPORT").await, newest);
    assert_eq!(
        listed(&node, "root", "SELECT job_id FROM system.jobs")
            .await
            .len(),
        4
    );
    assert_eq!(file_count(&node), 2 * 4);

    // The limit has room for one export of this size.
    insert_random(&node, "ann", 1, 500).await;
    let first = export(&node, "ann", "EXPORT USER DATA").await;
    let second = export(&node, "ann", "EXPORT USER DATA").await;
    assert_eq!(download(&node, "ann", &first).await.status, 404);
    insert_random(&node, "ann", 501, 1_200).await;
    let message = rejected(&node, "ann", "EXPORT USER DATA", "RESULT_TOO_LARGE").await;
    assert!(message.contains("exports.user_bytes_max"), "{message}");
    let failed = rows(&node, "ann", "SHOW EXPORT").await[0].clone();
    assert_eq!((&failed[1], &failed[4]), (&json!("failed"), &json!("")));
    let file = format!("exports/{}.zip", failed[0].as_str().unwrap());
    assert!(!node.data().join(file).exists());
    assert_eq!(download(&node, "ann", &second).await.status, 200);
    assert_eq!(download(&node, "bob", &of_bob).await.status, 200);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_node_rejects_an_export_and_keeps_those_of_others() {
    let node = TestNode::start_with(&[("KALAMDB_EXPORTS_BYTES_MAX", "100000")]).await;
    set_up(&node).await;
    insert_random(&node, "ann", 1, 500).await;
    insert_random(&node, "bob", 1, 500).await;
    let path = export(&node, "ann", "EXPORT USER DATA").await;
    let message = rejected(&node, "bob", "EXPORT USER DATA", "DISK_FULL").await;
    assert!(message.contains("exports.bytes_max"), "{message}");
    let bytes = download(&node, "ann", &path).await.bytes.len() as f64;
    eventually("the metric", async || {
        (gauge(&node, "kalamdb_export_bytes").await == bytes).then_some(())
    })
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_expires() {
    let node = TestNode::start_with(&[("KALAMDB_EXPORTS_KEEP_SECONDS", "1")]).await;
    node.sql_ok("root", "EXPORT USER DATA").await;
    eventually("the deletion", async || {
        (file_count(&node) == 0).then_some(())
    })
    .await;
    assert!(listed(&node, "root", "SHOW EXPORT").await.is_empty());
    assert!(
        listed(&node, "root", "SELECT job_id FROM system.jobs")
            .await
            .is_empty()
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_keeps_completed_exports_but_not_those_of_purged_users() {
    let node = TestNode::start().await;
    set_up(&node).await;
    node.sql_ok("bob", "INSERT INTO notes VALUES (1, 'kept')")
        .await;
    let of_ann = export(&node, "ann", "EXPORT USER DATA").await;
    let of_bob = export(&node, "bob", "EXPORT USER DATA").await;
    let before = download(&node, "bob", &of_bob).await.bytes;
    node.sql_ok("root", "DROP USER 'ann'").await;
    let node = node
        .restart_after(|data| {
            fs::write(data.join("exports/UE-000000000001.zip"), "unfinished").unwrap();
            let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
            let store = store.with_files(FileOptions {
                local: data.join("storage").into(),
                ..FileOptions::default()
            });
            let options = EngineOptions {
                user_retention_days: 0,
                ..EngineOptions::default()
            };
            let engine = Engine::open(store, options).unwrap();
            tokio::task::block_in_place(|| engine.apply_retention()).unwrap();
        })
        .await;
    assert_eq!(download(&node, "root", &of_ann).await.status, 404);
    rejected(&node, "root", "EXPORT USER DATA FOR 'ann'", "NOT_FOUND").await;
    let restore = "RESTORE USER 'ann' FROM STORAGE local";
    let message = rejected(&node, "root", restore, "INVALID_INPUT").await;
    assert!(message.contains("purged"), "{message}");
    eventually("the erasure", async || {
        (file_count(&node) == 2).then_some(())
    })
    .await;
    assert_eq!(listed(&node, "bob", "SHOW EXPORT").await, [id_of(&of_bob)]);
    assert_eq!(download(&node, "bob", &of_bob).await.bytes, before);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_node_lists_and_serves_the_exports_of_the_others() {
    let [first, second, third] = TestNode::start_cluster(&[]).await;
    set_up(&first).await;
    // The file needs more than one chunk.
    insert_random(&first, "ann", 1, 3_000).await;
    let path = export(&third, "ann", "EXPORT USER DATA").await;
    let stored = download(&third, "ann", &path).await;
    assert!(stored.bytes.len() > 256 << 10);
    assert_eq!(
        contents(&stored)["default/notes/part-00000.parquet"].len(),
        3_000
    );
    for node in [&first, &second] {
        assert_eq!(listed(node, "ann", "SHOW EXPORT").await, [id_of(&path)]);
        assert!(download(node, "ann", &path).await.bytes == stored.bytes);
        assert_eq!(download(node, "bob", &path).await.status, 403);
        assert_eq!(
            download(node, "ann", "/v1/exports/ann/UE-003000000000")
                .await
                .status,
            404
        );
    }
    third.stop().await;
    let response = download(&first, "ann", &path).await;
    assert_eq!(
        response.status_and_code(),
        (503, "CLUSTER_UNAVAILABLE".to_owned())
    );
    let shown = first.sql_ok("ann", "SHOW EXPORT").await;
    assert!(
        shown["results"][0]["message"]
            .as_str()
            .unwrap()
            .contains("did not respond")
    );
    tokio::join!(first.stop(), second.stop());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_with_quoted_names_are_restored_exported_and_purged() {
    let node = TestNode::start().await;
    set_up(&node).await;
    for table in [r#""é ?""#, r#""é *""#] {
        let sql = format!(
            r#"CREATE TABLE {table} ("a.b c" INT PRIMARY KEY); EXECUTE AS USER 'ann' (INSERT INTO {table} VALUES (1));
            STORAGE FLUSH TABLE {table}"#
        );
        node.sql_ok("root", &sql).await;
    }
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().display();
    node.sql_ok("root", &format!("BACKUP DATABASE TO '{backup}'"))
        .await;
    node.sql_ok("ann", r#"DELETE FROM "é ?""#).await;
    let mut client = Client::open(&node, "ann").await;
    client
        .subscribe("s", r#"SELECT * FROM default."é ?" WHERE "a.b c" > 0"#)
        .await;
    node.sql_ok("root", &format!("RESTORE USER 'ann' FROM '{backup}'"))
        .await;
    assert_eq!(
        client.next_typed("s", "change").await["rows"][0]["a.b c"],
        1
    );

    let path = export(&node, "ann", "EXPORT USER DATA").await;
    assert_eq!(
        json!(contents(&download(&node, "ann", &path).await)),
        json!({"default/é%20%2A/part-00000.parquet": ["a.b c=1"], "default/é%20%3F/part-00000.parquet": ["a.b c=1"]})
    );
    node.sql_ok("root", "DROP USER 'ann' PURGE").await;
    let segments = "SELECT 1 FROM system.manifest";
    assert_eq!(rows(&node, "root", segments).await, json!([]));
    node.stop().await;
}
