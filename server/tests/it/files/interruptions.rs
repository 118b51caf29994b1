//! Uploads that are too large, are cut off, or are interrupted by a crash.

use std::path::Path;

use kalam_engine::{Engine, EngineOptions};
use kalam_model::{Timestamp, UploadState};
use kalam_segment::FileOptions;
use kalam_store::{Store, StoreOptions, Sync, uploads};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{
    FileClient, INSERT, KEEP_NOTHING, ROUTE, USER_TABLE, pattern, schema_in, start, stored,
    wait_for_stored,
};
use crate::backup::s3_server::S3Server;
use crate::harness::{ServerProcess, eventually};

/// More than one part, also in a bucket.
const CHUNK_BYTES: usize = 6 << 20;

/// Starts an upload of unknown length, and waits until the storage has its first part.
async fn start_upload(client: &FileClient, storage: &Path) -> TcpStream {
    let before = stored(storage).len();
    let mut stream = TcpStream::connect(client.0.url.trim_start_matches("http://"))
        .await
        .unwrap();
    let head = format!(
        "POST {ROUTE} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nAuthorization: Bearer {}\r\nTransfer-Encoding: chunked\r\n\r\n",
        client.0.token
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    send_chunk(&mut stream, CHUNK_BYTES).await;
    wait_for_stored(storage, before + 1).await;
    stream
}

async fn send_chunk(stream: &mut TcpStream, bytes: usize) {
    stream
        .write_all(
            &[
                format!("{bytes:x}\r\n").as_bytes(),
                &pattern(bytes),
                b"\r\n",
            ]
            .concat(),
        )
        .await
        .unwrap();
}

async fn finish(mut stream: TcpStream) -> String {
    send_chunk(&mut stream, 0).await;
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_or_interrupted_upload_leaves_nothing() {
    for storage in ["local", "far"] {
        let bucket = S3Server::start().await;
        let (node, ann, _) = start(
            &schema_in(storage, &bucket),
            &[("KALAMDB_FILES_BYTES_MAX", &CHUNK_BYTES.to_string())],
        )
        .await;
        let directory = if storage == "far" {
            bucket.root()
        } else {
            node.data()
        };
        assert_eq!(
            ann.get(ROUTE).await.json(),
            json!({"bytes_max": CHUNK_BYTES})
        );
        assert_eq!(
            ann.try_upload("", &pattern(CHUNK_BYTES + 1))
                .await
                .status_and_code(),
            (413, "FILE_TOO_LARGE".to_owned())
        );

        drop(start_upload(&ann, &directory).await);
        wait_for_stored(&directory, 0).await;

        let mut stream = start_upload(&ann, &directory).await;
        send_chunk(&mut stream, 1).await;
        assert!(finish(stream).await.contains("FILE_TOO_LARGE"));
        wait_for_stored(&directory, 0).await;
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_fails_if_its_table_is_dropped() {
    let (node, ann, _) = start(USER_TABLE, &[]).await;
    let stream = start_upload(&ann, &node.data()).await;
    node.sql_ok("root", "DROP TABLE docs").await;
    wait_for_stored(&node.data(), 0).await;
    assert!(finish(stream).await.contains("\"status\":\"error\""));
    assert!(stored(&node.data()).is_empty());
    node.stop().await;
}

/// Runs the retention job on a stopped server, after making its unattached uploads `hours` old. Returns how many remain.
fn apply_retention(data: &Path, hours: u64) -> usize {
    let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
    let (mut batch, now) = (store.batch(), Timestamp::now());
    for place in uploads::unattached_before(&batch, now).unwrap() {
        let upload = uploads::get_at(&batch, &place).unwrap().unwrap();
        let UploadState::Unattached { uploader } = upload.state.clone() else {
            panic!("{upload:?}")
        };
        uploads::begin(&mut batch, place, uploader, now.minus_ms(hours * 3_600_000));
        uploads::put(&mut batch, &upload);
    }
    batch.commit(Sync::Yes).unwrap();
    let files = FileOptions {
        local: Some(data.join("storage")),
        ..FileOptions::default()
    };
    let engine = Engine::open(store.with_files(files), EngineOptions::default()).unwrap();
    engine.apply_retention().unwrap();
    uploads::unattached_before(&engine.snapshot(), now)
        .unwrap()
        .len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i20_a_crash_after_any_step_leaves_no_row_without_a_file_and_no_file_without_a_row() {
    for storage in ["local", "far"] {
        let (bucket, mut server) = (
            S3Server::start().await,
            ServerProcess::start(&[KEEP_NOTHING]).await,
        );
        let (root, directory) = (
            FileClient(server.session()),
            if storage == "far" {
                bucket.root()
            } else {
                server.data()
            },
        );
        root.sql(&schema_in(storage, &bucket)).await;
        root.insert(1, b"one").await;
        let finished = root.upload("a", b"two").await;
        root.upload("a", b"never written").await;
        root.insert(3, b"deleted").await;
        let _unfinished = start_upload(&root, &directory).await;
        root.sql("DELETE FROM docs WHERE id = 3").await;
        server.kill();

        let mut server = server.start_again().await;
        FileClient(server.session())
            .run(INSERT, json!([2, finished]))
            .await;
        server.kill();
        let is_unlocked =
            || Store::open(&server.data().join("db"), &StoreOptions::default()).is_ok();
        eventually("the exit", async || is_unlocked().then_some(())).await;
        let left = tokio::task::block_in_place(|| {
            [23, 25].map(|hours| apply_retention(&server.data(), hours))
        });
        assert_eq!(left, [2, 0]);

        let server = server.start_again().await;
        let root = FileClient(server.session());
        // Only a lifecycle rule removes the parts that a crash leaves in a bucket.
        let directory = if storage == "far" {
            directory.join("bucket")
        } else {
            directory
        };
        eventually("the deletion", async || {
            root.sql("ALTER STORAGE far TAKE LEASE").await;
            (stored(&directory).len() == 2).then_some(())
        })
        .await;
        assert_eq!(root.contents().await, [b"one", b"two"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_whose_storage_is_dropped_leaves_nothing() {
    let bucket = S3Server::start().await;
    let (node, ann, _) = start(&schema_in("far", &bucket), &[]).await;
    let stream = start_upload(&ann, &bucket.root()).await;
    node.sql_ok("root", "DROP TABLE docs; DROP STORAGE far")
        .await;
    assert!(finish(stream).await.contains("CONFLICT"));
    wait_for_stored(&bucket.root(), 0).await;
    node.stop().await;
}
