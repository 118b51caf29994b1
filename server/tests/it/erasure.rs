//! Purging a dropped user erases that user's data from every file in the data directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use kalam_engine::{Engine, EngineOptions};
use kalam_segment::FileOptions;
use kalam_store::{Store, StoreOptions};
use serde_json::json;

use crate::files::FileClient;
use crate::harness::{RESULT_CACHE, TestNode};

/// One canary string for each place where user data is stored. They share no substrings, so compression and key prefix
/// encoding cannot hide them.
const CANARIES: [(&str, &str); 21] = [
    ("{email}", "q7zk1vb9xw"),
    ("{cold key}", "00m4hj2trd"),
    ("{cold value}", "01f8ny5cle"),
    ("{replaced value}", "02p3gs6uao"),
    ("{hot key}", "zzw9d0ik4b"),
    ("{indexed value}", "zye2x7oq1h"),
    ("{deleted key}", "l5tc8rj3mf"),
    ("{stream}", "v6ab0zn2ks"),
    ("{request id}", "h1yu4wg7pe"),
    ("{writer}", "e5kd2yr7nw"),
    ("{rejected}", "m3zg8ah1qt"),
    ("{returned}", "c9io3dx5lq"),
    ("{returned to a service}", "s2mv8fb6jt"),
    ("{saved query}", "n0rk7eh4za"),
    ("{api key}", "g3wp1uc9yd"),
    ("{file name}", "d7nl2qz8cx"),
    ("{file}", "r1hb5ow0yk"),
    ("{deleted file}", "u6gf9tm3ej"),
    ("{failure}", "k2ad6vr1yn"),
    ("{shared canary}", "t4jx6ls0vi"),
    ("{other user}", "b8qe5am2ro"),
];

/// The canaries that must survive: another user's row and a row of a shared table.
const KEPT: [&str; 2] = ["{other user}", "{shared canary}"];

fn planted(text: &str) -> String {
    let plant = |text: String, (place, canary): &(&str, &str)| text.replace(place, canary);
    CANARIES.iter().fold(text.to_owned(), plant)
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let under = |path: PathBuf| {
        if path.is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    };
    entries.flat_map(|entry| under(entry.path())).collect()
}

/// Returns each place whose canary is still on disk, with the files that contain it.
fn found(data: &Path) -> Vec<(&'static str, Vec<PathBuf>)> {
    let read = |path: PathBuf| {
        Some((
            String::from_utf8_lossy(&fs::read(&path).ok()?).into_owned(),
            path,
        ))
    };
    let contents = Vec::from_iter(files(data).into_iter().filter_map(read));
    let mut found = Vec::from_iter(CANARIES.iter().map(|(place, canary)| {
        let holders = contents.iter().filter(|(text, _)| text.contains(canary));
        (
            *place,
            Vec::from_iter(holders.map(|(_, path)| path.clone())),
        )
    }));
    found.retain(|(_, files)| !files.is_empty());
    found.sort();
    found
}

/// Opens the database of a stopped server, purges the dropped users, and waits until only the kept canaries are left.
/// The files are searched while the database is open, because a restart would write a new MANIFEST anyway.
fn purge(data: &Path, kept: &[&str]) {
    let files_options = FileOptions {
        local: data.join("storage").into(),
        ..FileOptions::default()
    };
    let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
    let options = EngineOptions {
        user_retention_days: 0,
        // The audit log has its own retention, and names API keys.
        audit_retention_days: 0,
        ..EngineOptions::default()
    };
    let engine = Engine::open(store.with_files(files_options), options).unwrap();
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        tokio::task::block_in_place(|| engine.apply_retention()).unwrap();
        let left = found(data);
        let mut segments = files(&data.join("storage"));
        segments.retain(|path| path.components().any(|part| part.as_os_str() == "ann"));
        if segments.is_empty() && left.iter().map(|(place, _)| place).eq(kept) {
            return;
        }
        assert!(Instant::now() < deadline, "{left:#?} {segments:#?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

async fn start() -> TestNode {
    let node = TestNode::start_with(&[RESULT_CACHE]).await;
    node.create_user("ann", "user").await;
    node.create_user("bob", "user").await;
    node.create_user("worker", "service").await;
    let tables =
        "CREATE USER TABLE notes (id TEXT PRIMARY KEY, body TEXT); CREATE INDEX ON notes (body) INCLUDE (body);
        CREATE INDEX ON notes USING fulltext (body);
        CREATE STREAM TABLE typing (body TEXT) WITH (TTL_SECONDS = 3600);
        CREATE SHARED TABLE log (id TEXT PRIMARY KEY)";
    node.sql_ok("root", tables).await;
    node
}

async fn run(node: &TestNode, user: &str, sql: &str) {
    node.sql_ok(user, &planted(sql)).await;
}

/// Leaves one live segment and one replaced segment.
async fn flush_twice(node: &TestNode) {
    let first =
        "INSERT INTO notes VALUES ('{cold key}', '{cold value}'), ('a', '{replaced value}')";
    run(node, "ann", first).await;
    run(node, "root", "STORAGE FLUSH TABLE notes").await;
    run(node, "ann", "DELETE FROM notes WHERE id = 'a'").await;
    run(
        node,
        "root",
        "STORAGE FLUSH TABLE notes; STORAGE COMPACT TABLE notes",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_removes_every_canary_from_every_file() {
    let node = start().await;
    let setup = "CREATE TOPIC default.changes; ALTER TOPIC default.changes ADD SOURCE notes ON INSERT WITH (payload = 'full');
        ALTER USER 'ann' SET EMAIL '{email}@example.com'; CREATE API KEY '{api key}' FOR 'ann'";
    run(&node, "root", setup).await;
    flush_twice(&node).await;
    let hot = "INSERT INTO notes VALUES ('{hot key}', '{indexed value}'), ('{deleted key}', '');
        DELETE FROM notes WHERE id = '{deleted key}'; INSERT INTO typing VALUES ('{stream}');
        INSERT INTO typing SELECT '{stream}' FROM generate_series(1, 100);
        SAVE QUERY 'mine' AS 'SELECT ''{saved query}'''";
    run(&node, "ann", hot).await;
    run(
        &node,
        "bob",
        "INSERT INTO notes VALUES ('{other user}', '')",
    )
    .await;
    let for_ann = "BEGIN; INSERT INTO log VALUES ('{shared canary}');
        EXECUTE AS USER 'ann' (INSERT INTO notes VALUES ('c', '{returned to a service}') RETURNING body); COMMIT";
    for (user, id, sql) in [
        (
            "ann",
            "{request id}",
            "INSERT INTO notes VALUES ('b', '{returned}') RETURNING body",
        ),
        ("worker", "1", for_ann),
    ] {
        let body = json!({"sql": planted(sql), "request_id": planted(id)});
        let response = node.post_sql(user, &body).await;
        assert_eq!(response["status"], "success", "{response}");
    }
    let write = json!({"number": 1, "id": "1", "sql": planted("DELETE FROM \"{rejected}\"")});
    let batch = json!({"writer": {"id": planted("{writer}"), "durable": true}, "writes": [write]});
    let request = node.post("/v1/api/writes").json(&batch);
    let response = request.bearer_auth(node.token("ann").await).send().await;
    assert_eq!(response.unwrap().status(), 200);
    run(
        &node,
        "root",
        "CREATE USER TABLE docs (id INT PRIMARY KEY, f FILE)",
    )
    .await;
    let ann = FileClient::of(&node, "ann").await;
    ann.insert(1, planted("{file}").as_bytes()).await;
    ann.insert(2, planted("{deleted file}").as_bytes()).await;
    ann.upload(&planted("{file name}"), b"unattached").await;
    run(&node, "ann", "DELETE FROM docs WHERE id = 2").await;
    let fail = "CONSUME FROM default.changes GROUP 'g' FROM EARLIEST; ACK default.changes GROUP 'g' OFFSETS (0) FAILED '{failure}'";
    run(&node, "worker", fail).await;
    run(&node, "root", "DROP USER 'ann'").await;

    let node = node.restart_after(|data| {
        let before = found(data);
        assert_eq!(before.len(), CANARIES.len(), "{before:#?}");
        purge(data, &KEPT);
    });
    let node = node.await;
    let kept = node.sql_ok("bob", "SELECT id FROM notes").await;
    assert_eq!(
        kept["results"][0]["rows"],
        json!([[planted("{other user}")]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_removes_segments_that_were_replaced_after_the_restored_backup() {
    let backup = tempfile::tempdir().unwrap();
    let copy = |from: &Path, to: &Path| {
        for file in files(from) {
            fs::copy(&file, to.join(file.file_name().unwrap())).unwrap();
        }
    };
    let node = start().await;
    run(&node, "ann", "INSERT INTO notes VALUES ('before', '')").await;
    run(&node, "root", "STORAGE FLUSH TABLE notes").await;
    let node = node
        .restart_after(|data| copy(&data.join("db"), backup.path()))
        .await;
    flush_twice(&node).await;
    let node = node.restart_after(|data| {
        assert!(files(&data.join("storage/.replaced")).len() > 1);
        fs::remove_dir_all(data.join("db")).unwrap();
        fs::create_dir(data.join("db")).unwrap();
        copy(backup.path(), &data.join("db"));
    });
    let node = node.await;
    run(&node, "root", "DROP USER 'ann'").await;
    node.restart_after(|data| purge(data, &[]))
        .await
        .stop()
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_removes_a_renamed_table_and_the_rows_that_reference_it() {
    let node = start().await;
    flush_twice(&node).await;
    let changes = "ALTER TABLE notes RENAME TO memos; CREATE USER TABLE notes (
        id TEXT PRIMARY KEY, kept TEXT REFERENCES memos, owner TEXT REFERENCES memos ON DELETE CASCADE)";
    run(&node, "root", changes).await;
    let child = "INSERT INTO notes VALUES ('{hot key}', '{cold key}', '{cold key}')";
    run(&node, "ann", child).await;
    run(&node, "root", "STORAGE FLUSH TABLE notes; DROP USER 'ann'").await;
    let node = node.restart_after(|data| purge(data, &[])).await;
    node.stop().await;
}
