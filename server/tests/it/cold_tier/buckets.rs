//! Segments in a bucket, accessed through a proxy that injects faults.
//!
//! By default, the bucket is on an in-process S3 server. `KALAM_TEST_BUCKET=s3:PORT` or `azure:PORT` selects another
//! server on loopback, which must have [`BUCKET`] and accept [`ACCOUNT`] with [`KEY`].

use std::net::SocketAddr;

use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use s3s::auth::SimpleAuth;
use s3s::service::S3ServiceBuilder;
use serde_json::json;
use tempfile::TempDir;
use tokio::net::TcpListener;

use super::fault_proxy::{Fault, Proxy};
use super::{FLUSH, TABLE, TIERS, TOTALS, error_message, insert, replace_by_copy, run, until};
use crate::harness::TestNode;

const BUCKET: &str = "segments";
const ACCOUNT: &str = "kalam";
const KEY: &str = "a2V5LW9mLXRlc3Rz";

/// Disables the cache, so that every read goes to the bucket.
const SETTINGS: [(&str, &str); 3] = [
    ("KALAMDB_STORAGE_SEGMENT_CACHE_BYTES", "0"),
    ("KALAMDB_STORAGE_ROW_CACHE_BYTES", "0"),
    ("KALAMDB_STORAGE_BUCKET_TIMEOUT_MS", "5000"),
];

const UNFINISHED: &str = "SELECT job_id FROM system.jobs WHERE status <> 'completed'";

/// A test bucket behind a fault-injecting proxy.
struct Bucket {
    proxy: Proxy,
    /// The CREATE STORAGE statement for this bucket.
    create: String,
    credentials: String,
    _dir: TempDir,
}

impl Bucket {
    async fn start() -> Self {
        let dir = tempfile::Builder::new().prefix("test").tempdir().unwrap();
        let named = std::env::var("KALAM_TEST_BUCKET").unwrap_or_default();
        let (kind, server) = match named.split_once(':') {
            Some((kind, port)) => (kind, format!("127.0.0.1:{port}").parse().unwrap()),
            None => ("s3", serve_s3(&dir).await),
        };
        let proxy = Proxy::start(server).await;
        let (credentials, config) = match kind {
            "azure" => (
                json!({"access_key": KEY}),
                json!({"endpoint": format!("http://{}/{ACCOUNT}", proxy.address), "allow_http": true, "account": ACCOUNT}),
            ),
            _ => (
                json!({"access_key_id": ACCOUNT, "secret_access_key": KEY}),
                json!({"endpoint": format!("http://{}", proxy.address), "allow_http": true}),
            ),
        };
        let (prefix, credentials) = (
            dir.path().file_name().unwrap().display(),
            format!("CREDENTIALS '{credentials}'"),
        );
        let create = format!(
            "CREATE STORAGE far TYPE '{kind}' BUCKET '{BUCKET}/{prefix}' {credentials} CONFIG '{config}'"
        );
        Self {
            proxy,
            create,
            credentials,
            _dir: dir,
        }
    }

    /// Starts a server with ten rows in the bucket.
    async fn node(&self) -> TestNode {
        let node = TestNode::start_with(&SETTINGS).await;
        run(
            &node,
            &[
                &self.create,
                &format!("{TABLE} WITH (STORAGE_ID='far')"),
                &insert(1, 10),
                FLUSH,
            ],
        )
        .await;
        node
    }
}

/// Serves a bucket that rejects an upload without a signed checksum, as AWS does with Object Lock. The library verifies the
/// signature and the checksum.
async fn serve_s3(dir: &TempDir) -> SocketAddr {
    std::fs::create_dir(dir.path().join(BUCKET)).unwrap();
    let mut service = S3ServiceBuilder::new(s3s_fs::FileSystem::new(dir.path()).unwrap());
    service.set_auth(SimpleAuth::from_single(ACCOUNT, KEY));
    let (service, listener) = (
        service.build(),
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
    );
    let address = listener.local_addr().unwrap();
    let service = service_fn(move |request: Request<Incoming>| {
        let (service, headers) = (service.clone(), request.headers());
        let is_upload = request.method() == "PUT" && !headers.contains_key("x-amz-copy-source");
        let signature = headers["authorization"].to_str().unwrap();
        let is_rejected = is_upload && !signature.contains("content-md5;");
        async move {
            if is_rejected {
                return Ok(Response::builder()
                    .status(400)
                    .body(s3s::Body::empty())
                    .unwrap());
            }
            Service::call(&service, request).await
        }
    });
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(
                http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone()),
            );
        }
    });
    address
}

async fn check_status(node: &TestNode, status: &str) {
    let findings = run(node, &["STORAGE CHECK far"]).await;
    assert_eq!(findings[0][1], status, "{findings}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_with_object_lock_accepts_a_backup() {
    let bucket = Bucket::start().await;
    let node = bucket.node().await;
    let backups = run(&node, &["BACKUP DATABASE TO STORAGE far", "SHOW BACKUPS"]).await;
    assert_eq!(backups[0][1], "complete", "{backups}");
    check_status(&node, "healthy").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i14_rows_in_a_bucket_are_read_changed_and_dropped() {
    let bucket = Bucket::start().await;
    let node = bucket.node().await;
    node.create_user("Zoë 100%", "user").await;
    let random = "INSERT INTO t SELECT value, (random() * 2e9)::INT FROM generate_series(1, 90000)";
    let summed =
        "SELECT sum(n), max(n) FILTER (WHERE id = 77777) FROM t; SELECT * FROM t WHERE id = 45678";
    node.sql_ok("Zoë 100%", random).await;
    let hot = node.sql_ok("Zoë 100%", summed).await;
    run(
        &node,
        &[
            "UPDATE t SET n = 5 WHERE id = 1",
            "DELETE FROM t WHERE id = 2",
            FLUSH,
        ],
    )
    .await;
    let node = node.restart().await;
    assert_eq!(
        node.sql_ok("Zoë 100%", summed).await["results"],
        hot["results"]
    );
    assert_eq!(
        run(&node, &["STORAGE COMPACT ALL", TOTALS]).await,
        json!([[9, 13]])
    );
    check_status(&node, "healthy").await;
    assert_eq!(
        run(&node, &["STORAGE CHECK far EXTENDED"])
            .await
            .as_array()
            .unwrap()
            .len(),
        2
    );
    assert!(!node.data().join("storage").exists());
    let dropped = node.sql_ok("root", "DROP TABLE t; DROP STORAGE far").await;
    assert_eq!(dropped["results"][1]["message"], "Storage 'far' dropped");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn slow_responses_and_transient_errors_are_tolerated() {
    let bucket = Bucket::start().await;
    let node = bucket.node().await;
    for (fault, sum) in [(Fault::Errors(2), 20), (Fault::Slow, 30)] {
        for sql in ["UPDATE t SET n = n + 1", FLUSH] {
            bucket.proxy.set(fault);
            run(&node, &[sql]).await;
        }
        assert_eq!(run(&node, &[TOTALS]).await, json!([[10, sum]]), "{fault:?}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_reset_request_is_retried_even_after_several_seconds() {
    let (bucket, node) = (Bucket::start().await, TestNode::start().await);
    run(&node, &[&bucket.create]).await;
    for (request, seconds) in [("POST ", 0), ("if-match", 0), ("GET ", 4)] {
        bucket.proxy.set(Fault::Reset(
            request,
            std::time::Duration::from_secs(seconds),
        ));
        check_status(&node, "healthy").await;
        assert!(!bucket.proxy.is_pending(), "{request}");
    }
    node.stop().await;
}

async fn check_outage(fault: Fault) {
    let bucket = Bucket::start().await;
    let node = bucket.node().await;
    bucket.proxy.set(fault);
    let message = error_message(&node, TOTALS, "STORAGE_UNAVAILABLE").await;
    assert!(
        message.contains("user/root/default.t/batch-") && !message.contains("127.0.0.1"),
        "{message}"
    );
    error_message(&node, "DELETE FROM t WHERE id = 1", "STORAGE_UNAVAILABLE").await;
    let hot = [
        &insert(11, 11),
        "UPDATE t SET n = 2 WHERE id = 11",
        "INSERT INTO t VALUES (1, 0) ON CONFLICT DO NOTHING",
        "SELECT count(*)::INT FROM t",
    ];
    assert_eq!(run(&node, &hot).await, json!([[11]]));
    assert!(
        error_message(&node, FLUSH, "STORAGE_UNAVAILABLE")
            .await
            .contains("will retry")
    );

    bucket.proxy.set(Fault::None);
    until(&node, UNFINISHED, json!([])).await;
    until(&node, TOTALS, json!([[11, 12]])).await;
    assert_eq!(run(&node, &[TIERS]).await, json!([[0, 11, 0]]));
    bucket.proxy.set(fault);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn writes_continue_while_a_bucket_returns_500() {
    check_outage(Fault::Errors(u32::MAX)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn writes_continue_while_a_bucket_is_unresponsive() {
    check_outage(Fault::Silence).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_server_is_read_only_until_it_takes_the_lease() {
    let (bucket, backup) = (Bucket::start().await, tempfile::tempdir().unwrap());
    let original = bucket
        .node()
        .await
        .restart_after(|data| replace_by_copy(data, backup.path()))
        .await;
    run(&original, &["DELETE FROM t WHERE id > 5", FLUSH]).await;

    let copy = TestNode::start_with(&SETTINGS)
        .await
        .restart_after(|data| replace_by_copy(backup.path(), data))
        .await;
    assert_eq!(
        run(&copy, &[&insert(11, 30), TOTALS]).await,
        json!([[30, 30]])
    );
    assert!(
        error_message(&copy, FLUSH, "STORAGE_UNAVAILABLE")
            .await
            .contains("TAKE LEASE")
    );
    let other_node = TestNode::start().await;
    run(&other_node, &[&bucket.create]).await;
    check_status(&other_node, "read_only").await;
    run(&other_node, &["DROP STORAGE far"]).await;
    check_status(&original, "healthy").await;
    assert_eq!(run(&original, &[TOTALS]).await, json!([[5, 5]]));

    run(&copy, &["ALTER STORAGE far TAKE LEASE"]).await;
    until(&copy, UNFINISHED, json!([])).await;
    assert_eq!(run(&copy, &[TIERS]).await, json!([[0, 30, 0]]));
    check_status(&original, "read_only").await;
    for node in [original, copy, other_node] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn credentials_are_encrypted_and_can_be_replaced() {
    let bucket = Bucket::start().await;
    let node = bucket.node().await;
    let shown = node
        .sql_ok(
            "root",
            "SHOW STORAGES; SELECT * FROM system.audit_log; SELECT * FROM system.jobs",
        )
        .await;
    assert!(!shown.to_string().contains(KEY));
    let search = std::process::Command::new("grep")
        .args(["-rq", KEY])
        .arg(node.data())
        .status()
        .unwrap();
    assert_eq!(search.code(), Some(1), "no file contains the key");

    let node = node
        .restart_after(|data| std::fs::remove_file(data.join("storage-key")).unwrap())
        .await;
    assert!(
        error_message(&node, TOTALS, "STORAGE_UNAVAILABLE")
            .await
            .contains("storage-key")
    );
    let alter = format!("ALTER STORAGE far SET {}", bucket.credentials);
    run(&node, &[&alter.replace(KEY, "d3Jvbmch")]).await;
    check_status(&node, "unavailable").await;
    assert_eq!(run(&node, &[&alter, TOTALS]).await, json!([[10, 10]]));
    node.stop().await;
}
