//! The disk reserve, and recovery from a disk that is completely full. Each test uses a real, small file system.

mod cluster;
pub mod small_disk;

use serde_json::{Value, json};

use crate::harness::{ROOT_PASSWORD, TestNode, TestResponse, client, eventually, login};
use small_disk::SmallDisk;

const DISK_MIB: u64 = 32;
const RESERVE_BYTES: u64 = 16 << 20;

/// The write buffer is scaled down with the disk, so that the tests write little.
const SETTINGS: [(&str, &str); 3] = [
    ("KALAMDB_STORAGE_USER_QUOTA_BYTES", "0"),
    ("KALAMDB_STORAGE_RESERVE_BYTES", "16777216"),
    ("KALAMDB_STORAGE_WRITE_BUFFER_BYTES", "2097152"),
];

const ROW_BYTES: usize = 200_000;

/// Returns a string that does not compress well.
fn random_text(seed: u64, bytes: usize) -> String {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        char::from(b'(' + (state >> 58) as u8)
    };
    std::iter::repeat_with(next).take(bytes).collect()
}

async fn get(url: &str, path: &str) -> TestResponse {
    TestResponse::of(client().get(format!("{url}{path}"))).await
}

/// Waits until `/readyz` has a status. The node must be ready and alive throughout.
async fn wait_for_status(url: &str, status: &str) {
    eventually(status, async || {
        let ready = get(url, "/readyz").await;
        assert_eq!(ready.status, 200, "{}", ready.text());
        (ready.json()["status"] == status).then_some(())
    })
    .await;
}

async fn metric(node: &TestNode, name: &str) -> u64 {
    let metrics = node.metrics().await;
    let mut lines = metrics.text().lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap().parse().unwrap()
}

async fn start_on(disk: &SmallDisk, durability: &str) -> TestNode {
    let settings = [&SETTINGS[..], &[("KALAMDB_DURABILITY", durability)]].concat();
    let node = TestNode::start_with(&settings).await;
    let node = node.restart_after(|data| disk.link(data)).await;
    for table in ["t", "other"] {
        let sql = format!("CREATE USER TABLE {table} (id BIGINT PRIMARY KEY, body TEXT)");
        node.sql_ok("root", &sql).await;
    }
    node.create_user("alice", "user").await;
    node
}

async fn insert(node: &TestNode, table: &str, id: u64) -> TestResponse {
    let sql = format!("INSERT INTO {table} VALUES ($1, $2)");
    let body = json!({"sql": sql, "params": [id, random_text(id, ROW_BYTES)]});
    node.sql_response("alice", &body).await
}

async fn count(node: &TestNode, table: &str) -> Value {
    let sql = format!("SELECT count(*) FROM {table}");
    node.sql_ok("alice", &sql).await["results"][0]["rows"][0][0].take()
}

/// Inserts rows until the disk stays at its reserve, and returns their number.
async fn fill_to_reserve(node: &TestNode, table: &str) -> u64 {
    let mut rows = 0;
    loop {
        let response = insert(node, table, rows).await;
        if response.status == 200 {
            rows += 1;
            continue;
        }
        assert_eq!(response.status_and_code(), (503, "DISK_FULL".to_owned()));
        assert!(response.text().contains("reserve"), "{}", response.text());
        return rows;
    }
}

/// Takes a third of the reserve, and whatever the node frees meanwhile, until the node at `url` reports a full disk.
async fn stay_at_reserve(url: &str, disk: &SmallDisk) {
    eventually("a full disk", async || {
        disk.leave_free(RESERVE_BYTES / 3 * 2);
        (get(url, "/readyz").await.json()["status"] == "disk_full").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs permission to create a mount namespace"]
async fn a_user_cannot_fill_the_disk_and_deletes_free_it_again() {
    let disk = SmallDisk::mount(DISK_MIB);
    let node = start_on(&disk, "sync").await;
    let once = json!({"sql": "INSERT INTO other VALUES (1, 'a')", "request_id": "once"});
    assert_eq!(node.sql_response("alice", &once).await.status, 200);
    let rows = fill_to_reserve(&node, "t").await;
    assert!(rows > 30, "only {rows} rows fit");
    assert!(metric(&node, "kalamdb_disk_free_bytes").await > RESERVE_BYTES / 2);
    // A running compaction holds both its input and its output. When it ends, it can free more than the third of the
    // reserve that the next step takes, and the node would leave its reserve again.
    eventually("the compactions to finish", async || {
        (metric(&node, "kalamdb_store_pending_compaction_bytes").await == 0).then_some(())
    })
    .await;
    stay_at_reserve(&node.url(), &disk).await;

    let health = get(&node.url(), "/health").await;
    assert_eq!(
        (health.status, &health.json()["status"]),
        (200, &json!("degraded"))
    );
    for (name, value) in [
        ("kalamdb_disk_full", 1),
        ("kalamdb_accepting_writes", 1),
        ("kalamdb_disk_total_bytes", DISK_MIB << 20),
        ("kalamdb_disk_reserve_bytes", RESERVE_BYTES),
        ("kalamdb_writes_rejected_total{reason=\"disk\"}", 1),
    ] {
        assert_eq!(metric(&node, name).await, value, "{name}");
    }
    for (user, sql) in [
        ("alice", "UPDATE other SET body = 'b' WHERE id = 1"),
        ("root", "CREATE INDEX by_body ON other (body)"),
        ("root", "STORAGE FLUSH TABLE other"),
    ] {
        let response = node.sql(user, sql).await;
        assert_eq!(response["error"]["code"], "DISK_FULL", "{sql}: {response}");
    }
    // This transaction stores no row, but would store its response.
    let sql = format!(
        "BEGIN; INSERT INTO other VALUES (2, '{}') RETURNING body; DELETE FROM other WHERE id = 2; COMMIT",
        "x".repeat(10_000)
    );
    let large_response = json!({"sql": sql, "request_id": "large"});
    let response = node.sql_response("alice", &large_response).await;
    assert_eq!(response.code(), "DISK_FULL");
    let delete =
        json!({"sql": "DELETE FROM other WHERE id = 1 RETURNING body", "request_id": "delete"});
    assert_eq!(node.sql_response("alice", &delete).await.status, 200);
    login(node.client(), &node.url(), "root", ROOT_PASSWORD).await;
    assert_eq!(count(&node, "t").await, rows.to_string());
    assert_eq!(node.sql_response("alice", &once).await.status, 200);

    node.sql_ok("alice", "DELETE FROM t WHERE id > 2").await;
    wait_for_status(&node.url(), "ok").await;
    eventually("a write", async || {
        (insert(&node, "t", rows).await.status == 200).then_some(())
    })
    .await;
    assert_eq!(count(&node, "t").await, "4");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs permission to create a mount namespace"]
async fn dropping_a_table_at_the_reserve_frees_its_hot_and_cold_rows() {
    let disk = SmallDisk::mount(DISK_MIB * 2);
    let node = start_on(&disk, "sync").await;
    for id in 0..50 {
        assert_eq!(insert(&node, "t", id).await.status, 200);
    }
    node.sql_ok("root", "STORAGE FLUSH TABLE t").await;
    stay_at_reserve(&node.url(), &disk).await;
    // A node at its reserve also starts.
    let node = node.restart().await;
    node.sql_ok("root", "DROP TABLE t").await;
    wait_for_status(&node.url(), "ok").await;

    // The segment is deleted only if the space of the hot rows was not enough.
    stay_at_reserve(&node.url(), &disk).await;
    eventually("the segment to be deleted", async || {
        (bytes_under(&node.data().join("storage")) < ROW_BYTES as u64).then_some(())
    })
    .await;
    node.sql_ok("alice", "TRUNCATE other").await;
    node.sql_ok("root", "DROP USER 'alice'").await;
    node.stop().await;
}

fn bytes_under(path: &std::path::Path) -> u64 {
    match path.read_dir() {
        Ok(entries) => entries
            .flatten()
            .map(|entry| bytes_under(&entry.path()))
            .sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

/// Returns a statement that the reserve admits, and that uses up the space which RocksDB has allocated for its log.
fn create_large_view(number: u64) -> String {
    let text = random_text(number, 50_000);
    format!("CREATE VIEW v{number} AS SELECT '{text}' AS body")
}

async fn check_recovery_from_a_full_disk(durability: &str) {
    let disk = SmallDisk::mount(DISK_MIB);
    let node = start_on(&disk, durability).await;
    assert_eq!(insert(&node, "t", 0).await.status, 200);
    let mut views = 0;
    let failed = loop {
        disk.fill();
        let response = node.sql("root", &create_large_view(views)).await;
        if response["status"] != "success" {
            break response;
        }
        views += 1;
    };
    assert_eq!(failed["error"]["code"], "DISK_FULL", "{failed}");
    disk.fill();
    wait_for_status(&node.url(), "disk_full").await;
    assert_eq!(metric(&node, "kalamdb_accepting_writes").await, 0);
    assert_eq!(insert(&node, "t", 1).await.code(), "DISK_FULL");
    assert_eq!(count(&node, "t").await, "1");

    disk.release();
    wait_for_status(&node.url(), "ok").await;
    assert_eq!(
        get(&node.url(), "/health").await.json()["status"],
        "healthy"
    );
    // The view may exist if only its audit record failed. Either way, memory and disk must agree on that.
    let list = "SELECT count(*) FROM information_schema.tables WHERE table_type = 'VIEW'";
    node.sql_ok("root", "CREATE VIEW later AS SELECT 1").await;
    assert_eq!(insert(&node, "t", 1).await.status, 200);
    let listed = node.sql_ok("root", list).await["results"][0]["rows"].take();
    let node = node.restart().await;
    assert_eq!(
        node.sql_ok("root", list).await["results"][0]["rows"],
        listed
    );
    let listed: u64 = listed[0][0].as_str().unwrap().parse().unwrap();
    assert!(listed > views, "{listed} views, {views} were acknowledged");
    assert_eq!(count(&node, "t").await, "2");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs permission to create a mount namespace"]
async fn i12_writes_resume_after_another_process_has_filled_the_disk() {
    tokio::join!(
        check_recovery_from_a_full_disk("sync"),
        check_recovery_from_a_full_disk("relaxed")
    );
}
