//! The errors and quirks of bucket providers, against a mock.

use serde_json::{Value, json};

use super::mock_bucket::{Conditions, MockBucket, Operation, PAGE_KEYS};
use super::{FLUSH, TABLE, TOTALS, error_message, insert, run, until};
use crate::harness::{ServerProcess, TestNode};

/// Disables the cache, so that every read goes to the bucket. The long timeout keeps a paused bucket paused for the
/// rest of the test.
const SETTINGS: [(&str, &str); 3] = [
    ("KALAMDB_STORAGE_SEGMENT_CACHE_BYTES", "0"),
    ("KALAMDB_STORAGE_ROW_CACHE_BYTES", "0"),
    ("KALAMDB_STORAGE_BUCKET_TIMEOUT_MS", "3600000"),
];

const CHECK: &str = "STORAGE CHECK far";
const UNFINISHED: &str = "SELECT job_id FROM system.jobs WHERE status <> 'completed'";

/// Starts a server with ten rows in a bucket of type `s3` or `gcs`.
async fn start(kind: &str) -> (MockBucket, TestNode) {
    let (bucket, node) = (
        MockBucket::start().await,
        TestNode::start_with(&SETTINGS).await,
    );
    let table = format!("{TABLE} WITH (STORAGE_ID='far')");
    run(
        &node,
        &[&bucket.create_storage(kind), &table, &insert(1, 10), FLUSH],
    )
    .await;
    (bucket, node)
}

/// Returns the status and message of each row of STORAGE CHECK.
async fn check(node: &TestNode) -> Vec<String> {
    let rows = run(node, &[CHECK]).await;
    let line = |row: &Value| format!("{}: {}", row[1].as_str().unwrap(), row[3].as_str().unwrap());
    rows.as_array().unwrap().iter().map(line).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plain_http_bucket_works_without_ca_certificates() {
    let bucket = MockBucket::start().await;
    let empty = tempfile::tempdir().unwrap();
    let settings = [
        ("SSL_CERT_FILE", "/dev/null"),
        ("SSL_CERT_DIR", empty.path().to_str().unwrap()),
    ];
    let server = ServerProcess::start(&settings).await;
    let table = format!("{TABLE} WITH (STORAGE_ID='far')");
    for sql in [
        bucket.create_storage("s3").as_str(),
        &table,
        &insert(1, 10),
        FLUSH,
    ] {
        server.sql_ok(sql).await;
    }
    assert_eq!(bucket.segments("user/").len(), 1);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_for_one_object_does_not_pause_the_bucket() {
    let (bucket, node) = start("s3").await;
    node.create_user("ann", "user").await;
    node.sql_ok("ann", &insert(1, 3)).await;
    run(&node, &[FLUSH]).await;
    // An archived object is a 403 on S3 and a 409 on Azure.
    for status in [403, 409, 400] {
        bucket.fail(move |_, key| key.starts_with("user/root/").then_some(status));
        error_message(&node, TOTALS, "STORAGE_UNAVAILABLE").await;
        let response = node.sql_ok("ann", TOTALS).await;
        assert_eq!(response["results"][0]["rows"], json!([[3, 3]]), "{status}");
    }

    bucket.fail(|_, key| key.starts_with("user/root/").then_some(403));
    run(&node, &[&insert(11, 11)]).await;
    node.sql_ok("ann", &insert(4, 4)).await;
    error_message(&node, FLUSH, "STORAGE_UNAVAILABLE").await;
    let of_ann = "SELECT cold_rows::INT FROM system.manifest WHERE scope = 'ann'";
    assert_eq!(run(&node, &[of_ann]).await, json!([[4]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_5xx_or_429_pauses_the_bucket_until_it_is_checked() {
    let pause = async |status: u16| {
        let (bucket, node) = start("s3").await;
        bucket.fail(move |_, key| key.ends_with(".parquet").then_some(status));
        error_message(&node, TOTALS, "STORAGE_UNAVAILABLE").await;
        bucket.recover();
        error_message(&node, TOTALS, "STORAGE_UNAVAILABLE").await;
        assert_eq!(run(&node, &[CHECK, TOTALS]).await, json!([[10, 10]]));
        node.stop().await;
    };
    tokio::join!(pause(503), pause(429));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn throttling_is_retried_more_than_twice() {
    let (bucket, node) = start("s3").await;
    let mut statuses = vec![429, 503, 429, 503];
    bucket.fail(move |_, key| statuses.pop_if(|_| key.ends_with(".parquet")));
    assert_eq!(run(&node, &[TOTALS]).await, json!([[10, 10]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rename_on_gcs_can_be_repeated_after_its_copy() {
    let (bucket, node) = start("gcs").await;
    let old = bucket.segments("user/");
    bucket.fail(|operation, _| (operation == Operation::Delete).then_some(403));
    run(&node, &["DELETE FROM t WHERE id = 1"]).await;
    error_message(&node, FLUSH, "STORAGE_UNAVAILABLE").await;
    assert_eq!(bucket.segments(".replaced/").len(), 1);
    assert!(bucket.segments("user/").contains(&old[0]));

    bucket.recover();
    assert_eq!(run(&node, &[FLUSH, TOTALS]).await, json!([[9, 9]]));
    assert!(!bucket.segments("user/").contains(&old[0]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_fails_with_a_conflict_keeps_its_source() {
    let (bucket, node) = start("s3").await;
    let old = bucket.segments("user/");
    bucket.fail(|operation, _| (operation == Operation::Copy).then_some(409));
    run(&node, &["DELETE FROM t WHERE id = 1"]).await;
    error_message(&node, FLUSH, "STORAGE_UNAVAILABLE").await;
    assert!(bucket.segments("user/").contains(&old[0]));

    bucket.recover();
    until(&node, UNFINISHED, json!([])).await;
    assert_eq!(bucket.segments(".replaced/").len(), 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_is_renewed_in_a_bucket_that_wants_unquoted_etags() {
    let (bucket, node) = start("s3").await;
    bucket.state().conditions = Conditions::Unquoted;
    let node = node.restart().await;
    run(&node, &[&insert(11, 11), FLUSH]).await;
    std::assert_matches!(&check(&node).await[..], [only] if only.starts_with("healthy"));
    let keys = Vec::from_iter(bucket.state().objects.keys().cloned());
    assert!(!keys.iter().any(|key| key.ends_with(".check")), "{keys:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn storage_check_reports_a_bucket_without_conditional_put() {
    let (bucket, node) = start("s3").await;
    bucket.state().conditions = Conditions::Ignored;
    let findings = check(&node).await;
    assert!(
        findings[1].starts_with("warning") && findings[1].contains("stale ETag"),
        "{findings:?}"
    );
    bucket.state().conditions = Conditions::AlwaysFail;
    let findings = check(&node).await;
    assert!(
        findings[0].starts_with("unavailable") && findings[0].contains("conditional PUT"),
        "{findings:?}"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn storage_check_warns_when_a_bucket_keeps_versions() {
    for kind in ["s3", "gcs"] {
        let (bucket, node) = start(kind).await;
        assert_eq!(check(&node).await.len(), 1, "{kind}");
        bucket.state().keeps_versions = true;
        let findings = check(&node).await;
        assert!(
            findings[0].starts_with("healthy")
                && findings[1].starts_with("warning")
                && findings[1].contains("lifecycle rule"),
            "{kind}: {findings:?}"
        );
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_doctor_warns_that_a_versioned_backup_bucket_keeps_purged_rows() {
    let (bucket, home) = (MockBucket::start().await, tempfile::tempdir().unwrap());
    let node = TestNode::start_with(&[("KALAMDB_BACKUP_STORAGE", "far")]).await;
    run(&node, &[&bucket.create_storage("s3")]).await;
    let doctor = async || {
        let server = std::path::Path::new(env!("CARGO_BIN_EXE_kalamdb-server"));
        let mut command = tokio::process::Command::new(server.with_file_name("kalam"));
        command.env_clear().env("HOME", home.path());
        command.args([
            "doctor",
            "--url",
            &node.url(),
            "--token",
            &node.token("root").await,
        ]);
        String::from_utf8(command.output().await.unwrap().stdout).unwrap()
    };
    let output = doctor().await;
    assert!(
        output.contains("backups: ") && !output.contains("backup bucket"),
        "{output}"
    );
    bucket.state().keeps_versions = true;
    let output = doctor().await;
    let warning = "warn  backup bucket: the bucket of `far` has versioning, so the rows of purged users remain";
    assert!(output.contains(warning), "{output}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn storage_check_names_the_failing_operation() {
    let (bucket, node) = start("s3").await;
    for (denied, expected) in [
        (None, [true, true, true, true]),
        (Some(Operation::Get), [false, false, true, false]),
        (Some(Operation::Put), [true, false, true, false]),
        (Some(Operation::List), [true, true, false, true]),
        (Some(Operation::Delete), [true, true, true, false]),
    ] {
        bucket.fail(move |operation, _| (Some(operation) == denied).then_some(403));
        let rows = run(&node, &[CHECK]).await;
        let row = rows[0].as_array().unwrap();
        assert_eq!(row[4..8], expected, "{denied:?}");
        assert_eq!(row[9].is_null(), denied.is_none(), "{rows}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_that_ends_with_a_dot_gets_a_directory_of_its_own() {
    let (bucket, node) = start("s3").await;
    node.create_user("root.", "user").await;
    node.sql_ok("root.", &insert(1, 3)).await;
    run(&node, &[FLUSH]).await;
    assert_eq!(bucket.segments("user/root/").len(), 1);
    assert_eq!(bucket.segments("user/root%2E/").len(), 1);
    let response = node.sql_ok("root.", TOTALS).await;
    assert_eq!(response["results"][0]["rows"], json!([[3, 3]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_listing_may_take_longer_than_the_timeout_of_a_request() {
    let bucket = MockBucket::start().await;
    let node = TestNode::start_with(&[("KALAMDB_STORAGE_BUCKET_TIMEOUT_MS", "5000")]).await;
    run(&node, &[&bucket.create_storage("s3")]).await;
    let backups = 52 * PAGE_KEYS;
    for number in 0..backups {
        let key = format!(".backups/manifests/20260101T000000000Z-{number:06}.started");
        bucket.state().objects.insert(key, Default::default());
    }
    bucket.state().page_delay = std::time::Duration::from_millis(100);
    let listed = run(&node, &["SHOW BACKUPS FROM STORAGE far"]).await;
    assert_eq!(listed.as_array().unwrap().len(), backups);
    node.stop().await;
}
