//! Files in backups, restores and exports.

use std::fs;
use std::io::{Cursor, read_to_string};

use serde_json::{Value, json};

use super::{
    FileClient, INSERT, KEEP_NOTHING, USER_TABLE, pattern, schema_in, start, stored,
    wait_for_stored,
};
use crate::backup::restored;
use crate::backup::s3_server::S3Server;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_has_the_files_of_all_rows_without_the_original_bucket() {
    let (bucket, dir) = (S3Server::start().await, tempfile::tempdir().unwrap());
    let (node, ..) = start(&schema_in("far", &bucket), &[]).await;
    let (root, path) = (
        FileClient::of(&node, "root").await,
        dir.path().to_str().unwrap(),
    );
    let (files, unattached) = (
        [5 << 20, 0, 3].map(pattern),
        root.upload("a", b"unattached").await,
    );
    for (id, bytes) in (0..).zip(&files) {
        root.insert(id, bytes).await;
        root.sql(&format!("BACKUP DATABASE TO '{path}'")).await;
    }
    let parts = stored(dir.path())
        .into_iter()
        .filter(|part| part.to_str().unwrap().contains("-upload-"));
    assert_eq!(parts.count(), 3, "each part is copied once");
    node.stop().await;
    drop(bucket);

    let server = restored(&[path], &Vec::new()).await;
    let root = FileClient(server.session());
    assert!(root.contents().await == files);
    assert_eq!(stored(&server.data()).len(), 3);
    assert_eq!(
        root.error(INSERT, json!([9, unattached])).await["code"],
        "CONSTRAINT_VIOLATION"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_fails_on_a_corrupt_file() {
    let ((node, ann, _), dir) = (start(USER_TABLE, &[]).await, tempfile::tempdir().unwrap());
    let file = ann.insert(1, b"one").await;
    fs::write(&stored(&node.data())[0], "eno").unwrap();
    let error = node
        .sql(
            "root",
            &format!("BACKUP DATABASE TO '{}'", dir.path().display()),
        )
        .await["error"]
        .take();
    assert_eq!(error["code"], "DATA_CORRUPT");
    assert!(
        error["message"]
            .as_str()
            .unwrap()
            .contains(file["id"].as_str().unwrap()),
        "{error}"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_restore_of_a_user_copies_only_the_files_that_differ() {
    let ((node, ann, _), dir) = (
        start(USER_TABLE, &[KEEP_NOTHING]).await,
        tempfile::tempdir().unwrap(),
    );
    let (root, unchanged) = (
        FileClient::of(&node, "root").await,
        ann.insert(0, b"same").await,
    );
    // One command restores more files than a client may leave unattached.
    for id in 1..=110 {
        ann.insert(id, id.to_string().as_bytes()).await;
    }
    let saved = ann.contents().await;
    root.sql(&format!(
        "STORAGE FLUSH ALL; BACKUP DATABASE TO '{}'",
        dir.path().display()
    ))
    .await;
    ann.sql("DELETE FROM docs WHERE id > 1").await;
    ann.run(
        "UPDATE docs SET f = $1 WHERE id = 1",
        json!([ann.upload("a", b"changed").await]),
    )
    .await;
    ann.insert(200, b"new").await;
    wait_for_stored(&node.data(), 3).await;

    for counts in [["109", "1", "1"], ["0"; 3]] {
        for clause in ["TABLES (docs) DRY RUN", ""] {
            let path = dir.path().display();
            let restore = format!("RESTORE USER 'ann' FROM '{path}' {clause}");
            let result = root.sql(&restore).await;
            assert_eq!(result[0].as_array().unwrap()[1..4], counts.map(Value::from));
        }
        wait_for_stored(&node.data(), 111).await;
        assert_eq!(ann.contents().await, saved);
    }
    assert_eq!(ann.download(&unchanged).await.text(), "same");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_has_the_files_of_its_user() {
    let (node, ann, bob) = start(USER_TABLE, &[]).await;
    let file = ann.insert(1, b"one").await;
    bob.insert(1, b"two").await;
    let url = ann.sql("EXPORT USER DATA").await[0][4].take();
    let export = ann
        .get(url.as_str().unwrap().strip_prefix(&node.url()).unwrap())
        .await;
    let mut zip = zip::ZipArchive::new(Cursor::new(export.bytes)).unwrap();
    assert_eq!(zip.len(), 2);
    let name = format!("default/docs/files/{}/a.txt", file["id"].as_str().unwrap());
    assert_eq!(read_to_string(zip.by_name(&name).unwrap()).unwrap(), "one");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_has_no_name_that_windows_forbids() {
    let (node, ann, _) = start(USER_TABLE, &[]).await;
    let names = [
        ("12:30 <a|b>?*%22.txt", "12_30 _a_b____.txt"),
        ("Nul.tar.gz", "Nul-.tar.gz"),
        ("com1", "com1-"),
        ("etc.", "etc_"),
        ("console é.txt", "console é.txt"),
    ];
    let mut expected = vec!["default/aux-/part-00000.parquet".to_owned()];
    for (id, (name, exported)) in names.iter().enumerate() {
        let file = ann.upload(name, b"one").await;
        ann.run(INSERT, json!([id, file])).await;
        expected.push(format!(
            "default/aux-/files/{}/{exported}",
            file["id"].as_str().unwrap()
        ));
    }
    node.sql_ok("root", "ALTER TABLE docs RENAME TO aux").await;
    let url = ann.sql("EXPORT USER DATA").await[0][4].take();
    let export = ann
        .get(url.as_str().unwrap().strip_prefix(&node.url()).unwrap())
        .await;
    let mut zip = zip::ZipArchive::new(Cursor::new(export.bytes)).unwrap();
    assert_eq!(zip.len(), expected.len());
    for name in expected {
        assert!(zip.by_name(&name).is_ok(), "{name}");
    }
    node.stop().await;
}
