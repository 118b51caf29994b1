//! The requests of a webhook sink, and its life cycle.

use std::path::Path;

use kalam_engine::{Engine, EngineOptions};
use kalam_segment::FileOptions;
use kalam_store::{Store, StoreOptions};
use serde_json::json;

use super::receiver::{HANG, RETRY_AFTER, Receiver, SECRET};
use super::{SCHEMA, assert_fails, insert, run, wait_for};
use crate::cluster::cold_tier::files;
use crate::harness::{ServerProcess, Session, TestResponse};

async fn start(settings: &[(&str, &str)], options: &str) -> (ServerProcess, Session, Receiver) {
    let (server, receiver) = (
        ServerProcess::start(settings).await,
        Receiver::start().await,
    );
    let root = server.session();
    run(
        &root,
        &format!("{SCHEMA}; {}", receiver.create_sink("hook", options)),
    )
    .await;
    (server, root, receiver)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_to_cold_rows_arrive_and_no_secret_is_shown_or_stored() {
    let (server, root, receiver) = start(
        &[
            ("KALAMDB_LOG_LEVEL", "debug"),
            ("KALAMDB_LOG_SLOW_QUERY_MS", "1"),
        ],
        ", AUTHORIZATION = 'Bearer header-token'",
    )
    .await;
    run(
        &root,
        r#"INSERT INTO notes VALUES (1, 'Grüße "x"'); STORAGE FLUSH ALL; DELETE FROM notes"#,
    )
    .await;
    wait_for(&root, "lag = 0 AND processed = 2 AND state = 'running'").await;
    let deleted = &receiver.requests()[1];
    assert_eq!(deleted.event["type"], "default.notes.delete");
    assert_eq!(deleted.event["data"]["payload"]["body"], r#"Grüße "x""#);
    assert_eq!(deleted.uri, "/hook?code=query-token");
    assert_eq!(deleted.headers["authorization"], "Bearer header-token");

    let metrics = TestResponse::of(
        root.client
            .get(format!("{}/metrics", root.url))
            .bearer_auth(&root.token),
    )
    .await
    .text()
    .to_owned();
    assert!(metrics.contains(
        r#"kalamdb_connector_processed_total{connector="default.hook",type="webhook_sink"} 2"#
    ));
    let shown = server.sql_ok("SELECT * FROM system.connectors; SELECT * FROM system.audit_log; SHOW CREATE NAMESPACE default").await.to_string();
    assert!(shown.contains("CREATE_SINK") && shown.contains("-- CREATE SINK"));
    assert!(!shown.contains("/hook"), "{shown}");
    let stored = files(&server.data())
        .into_values()
        .map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    for text in stored.chain([shown, metrics, server.log()]) {
        assert!(
            ![SECRET, "query-token", "header-token"]
                .iter()
                .any(|secret| text.contains(secret))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_failing_user_or_endpoint_blocks_no_other_and_a_redirect_is_a_failure() {
    let ((_server, root, receiver), hanging) = (start(&[], "").await, Receiver::start().await);
    receiver.respond(|user, _| if user == "ann" { 307 } else { 204 });
    hanging.respond(|_, _| HANG);
    run(&root, &hanging.create_sink("stuck", "")).await;
    insert(&root, "ann", 1, 3).await;
    insert(&root, "bob", 1, 50).await;
    receiver.wait_for("bob", 204, 50).await;
    run(&root, "DROP SINK stuck").await;
    wait_for(&root, "lag = 3 AND state = 'retrying' AND failures > 1 AND last_error = 'the receiver returned status 307'").await;
    receiver.respond(|_, _| 204);
    wait_for(&root, "lag = 0 AND state = 'running'").await;
    assert_eq!(receiver.ids("ann", 204), [1, 2, 3]);
    let requests = receiver.requests();
    let failed = Vec::from_iter(requests.iter().filter(|request| request.status == 307));
    assert_eq!(
        failed[0].headers["webhook-id"],
        failed[1].headers["webhook-id"]
    );
    assert!(requests.iter().all(|request| request.uri.path() == "/hook"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_is_skipped_after_max_attempts_and_can_be_replayed_to_a_new_url() {
    let ((_server, root, receiver), other) = (
        start(&[], ", MAX_ATTEMPTS = 2").await,
        Receiver::start().await,
    );
    receiver.respond(|_, id| if id == 2 { 500 } else { 204 });
    insert(&root, "ann", 1, 3).await;
    wait_for(&root, "lag = 0 AND skipped = 1").await;
    assert_eq!(
        [receiver.ids("ann", 204), receiver.ids("ann", 500)],
        [[1, 3], [2, 2]]
    );

    run(&root, "ALTER SINK hook PAUSE").await;
    insert(&root, "ann", 4, 4).await;
    assert_fails(
        &root,
        &format!("ALTER SINK hook SET (URL = '{}')", other.url),
        "SECRET must be set again",
    )
    .await;
    let partition = &run(&root, "CONSUME FROM changes FROM EARLIEST").await[0][1];
    run(&root, &format!("ALTER SINK hook SET (URL = '{}', SECRET = '{SECRET}'); ALTER SINK hook REPLAY PARTITION {partition} FROM 1", other.url)).await;
    wait_for(&root, "state = 'paused' AND lag = 3").await;
    run(&root, "ALTER SINK hook RESUME").await;
    wait_for(&root, "lag = 0 AND skipped = 1").await;
    assert_eq!(
        (other.ids("ann", 204), receiver.requests().len()),
        (vec![2, 3, 4], 4)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn retry_after_delays_the_requests_of_all_users() {
    let (_server, root, receiver) = start(&[], ", MAX_ATTEMPTS = 2").await;
    let mut first = Some(429);
    receiver.respond(move |_, _| first.take().unwrap_or(204));
    insert(&root, "ann", 1, 1).await;
    wait_for(&root, "failures = 1").await;
    insert(&root, "bob", 1, 1).await;
    wait_for(&root, "processed = 2 AND skipped = 0").await;
    let requests = receiver.requests();
    // A busy machine can only lengthen the wait.
    assert!(requests[1].at >= requests[0].at + RETRY_AFTER);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_410_stops_the_sink_and_keeps_its_messages() {
    let (_server, root, receiver) = start(&[], ", MAX_ATTEMPTS = 1").await;
    receiver.respond(|_, _| 410);
    insert(&root, "ann", 1, 3).await;
    wait_for(
        &root,
        "state = 'stopped' AND lag = 3 AND last_error LIKE '%status 410%'",
    )
    .await;
    receiver.respond(|_, _| 204);
    run(&root, "ALTER SINK hook RESUME").await;
    wait_for(&root, "lag = 0 AND skipped = 0").await;
    assert_eq!(receiver.ids("ann", 410), [1]);
    assert_eq!(receiver.ids("ann", 204), [1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sink_sends_only_what_its_owner_may_read_and_nothing_of_an_erased_user() {
    let (mut server, root, receiver) = start(&[], "").await;
    run(&root, "CREATE USER 'relay' WITH INTERNAL ROLE service; ALTER SINK hook OWNER TO 'relay'; ALTER SINK hook PAUSE").await;
    for user in ["root", "ann", "bob"] {
        insert(&root, user, 1, 1).await;
    }
    run(&root, "DROP USER 'ann'").await;
    server.kill();
    tokio::task::block_in_place(|| purge_dropped_users(&server.data()));
    let server = server.start_again().await;
    let root = server.session();
    wait_for(&root, "lag = 2").await;
    run(&root, "ALTER SINK hook RESUME").await;
    wait_for(&root, "lag = 0 AND skipped = 1").await;
    assert_eq!(
        (receiver.requests().len(), receiver.ids("bob", 204)),
        (1, vec![1])
    );

    run(&root, "DROP USER 'relay'").await;
    insert(&root, "bob", 2, 2).await;
    wait_for(&root, "lag = 1 AND last_error LIKE 'the owner%'").await;
    run(&root, "ALTER SINK hook OWNER TO 'root'").await;
    receiver.wait_for("bob", 204, 2).await;

    let listed = "SELECT group_id, user_id FROM system.failed_messages";
    let failures = run(&root, listed).await;
    assert_eq!(
        serde_json::json!(failures),
        serde_json::json!([["default.hook", "root"]])
    );
    run(
        &root,
        "ALTER TOPIC changes RETRY FAILED FOR GROUP 'default.hook'",
    )
    .await;
    receiver.wait_for("root", 204, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_database_sends_nothing_until_its_sink_is_resumed() {
    let ((server, root, receiver), backups) = (start(&[], "").await, tempfile::tempdir().unwrap());
    let path = backups.path().display();
    run(
        &root,
        &format!("BACKUP DATABASE TO '{path}'; RESTORE DATABASE FROM '{path}'"),
    )
    .await;
    let server = server.stop_and_start_again().await;
    let root = server.session();
    insert(&root, "ann", 1, 1).await;
    assert_eq!(
        run(
            &root,
            "SELECT state, lag, last_error FROM system.connectors"
        )
        .await,
        json!([["stopped", "1", "the database was restored from a backup"]])
    );
    run(&root, "ALTER SINK hook RESUME").await;
    receiver.wait_for("ann", 204, 1).await;
}

/// Runs the hourly job on the data directory of a stopped server.
fn purge_dropped_users(data: &Path) {
    let store = Store::open(&data.join("db"), &StoreOptions::default())
        .unwrap()
        .with_files(FileOptions {
            local: Some(data.join("storage")),
            ..FileOptions::default()
        });
    let engine = Engine::open(
        store,
        EngineOptions {
            user_retention_days: 0,
            ..EngineOptions::default()
        },
    )
    .unwrap();
    engine.apply_retention().unwrap();
    engine.close();
}
