//! Servers whose system clock is wrong.

pub mod shifted_clock;

use futures::future::join_all;
use kalam_model::{SeqId, Timestamp};
use kalam_testkit::is_long;
use serde_json::{Value, json};

use crate::harness::{
    ClusterProcess, ServerProcess, Session, TestCluster, TestResponse, eventually, unused_address,
};
use shifted_clock::ShiftedClock;

const SETUP: &str = "CREATE TABLE notes (id INT PRIMARY KEY);
    CREATE TOPIC inserts; ALTER TOPIC inserts ADD SOURCE notes ON INSERT;
    CREATE STREAM TABLE events (n INT) WITH (TTL_SECONDS = 1);
    CREATE USER 'ann' WITH PASSWORD 'a long enough phrase' ROLE user; DROP USER 'ann'";

/// Sends an idempotent request until no election interrupts it, and returns its rows.
async fn rows(session: &Session, sql: &str) -> Value {
    let body = json!({"sql": sql, "request_id": sql});
    let mut response = eventually("a leader", async || {
        let request = session.client.post(format!("{}/v1/api/sql", session.url));
        let response = TestResponse::of(request.bearer_auth(&session.token).json(&body)).await;
        (response.status != 503).then(|| response.json())
    })
    .await;
    assert_eq!(response["status"], "success", "{sql}: {response}");
    response["results"][0]["rows"].take()
}

/// Inserts a note, or repeats that request, and asserts that its sequence number has the right time.
async fn insert(session: &Session, id: usize) {
    let sql = format!("INSERT INTO notes VALUES ({id}) RETURNING _seq");
    let inserted = rows(session, &sql).await;
    let seq = SeqId(inserted[0][0].as_str().unwrap().parse().unwrap());
    assert!(seq.unix_ms().abs_diff(Timestamp::now().unix_ms()) < 3_600_000);
}

async fn assert_nothing_is_lost(session: &Session, notes: usize) {
    insert(session, 0).await;
    eventually("a message for every note", async || {
        let messages = rows(session, "CONSUME FROM inserts FROM EARLIEST").await;
        (messages.as_array()?.len() == notes).then_some(())
    })
    .await;
    let audited = "SELECT target FROM system.audit_log WHERE action = 'DROP_USER'";
    assert_eq!(rows(session, audited).await, json!([["ann"]]));
}

async fn assert_stream_rows_expire(session: &Session) {
    rows(session, "INSERT INTO events VALUES (1)").await;
    eventually("the row to expire", async || {
        (rows(session, "SELECT n FROM events").await == json!([])).then_some(())
    })
    .await;
}

async fn metric(session: &Session, name: &str) -> f64 {
    let request = session.client.get(format!("{}/metrics", session.url));
    let response = TestResponse::of(request.bearer_auth(&session.token)).await;
    let value = response
        .text()
        .lines()
        .find_map(|line| line.strip_prefix(name));
    value.unwrap().trim().parse().unwrap()
}

async fn offset_days(session: &Session) -> i64 {
    (metric(session, "kalamdb_clock_offset_seconds").await / 86_400.0).round() as i64
}

async fn check_cluster(groups: &str) {
    let clocks = [(); 3].map(|()| ShiftedClock::new());
    let peers = [(); 3].map(|()| unused_address());
    let mut nodes = Vec::from_iter(peers.iter().zip(&clocks).map(|(address, clock)| {
        let [library, shifts] = clock.settings();
        ClusterProcess::new(
            address,
            &peers,
            &[library, shifts, ("KALAMDB_CLUSTER_INITIAL_GROUPS", groups)],
        )
    }));
    join_all(nodes.iter_mut().map(ClusterProcess::start)).await;
    let mut cluster = TestCluster { nodes };
    cluster[0].sql_ok(SETUP).await;
    insert(&cluster[0].session(), 0).await;
    for (id, days) in [(1, 100), (2, -8)] {
        let wrong = cluster.leader().await;
        let session = cluster[wrong].session();
        clocks[wrong].set_error_days(days);
        insert(&session, id).await;
        assert_eq!(offset_days(&session).await, days);
        let led = format!(
            "SELECT 1 FROM system.cluster_groups WHERE current_leader = {}",
            cluster[wrong].id().unwrap()
        );
        eventually("the handover of all groups", async || {
            let is_logged = cluster[wrong].log().contains("disagrees with the majority");
            (is_logged && rows(&session, &led).await == json!([])).then_some(())
        })
        .await;
        assert_nothing_is_lost(&session, id + 1).await;
        clocks[wrong].set_error_days(0);
    }

    // Two nodes start while the third is down, so neither clock has a majority.
    cluster.nodes.iter_mut().for_each(ClusterProcess::kill);
    clocks[0].set_error_days(100);
    join_all(cluster.nodes[..2].iter_mut().map(ClusterProcess::start)).await;
    let session = cluster[0].session();
    insert(&session, 3).await;
    assert_stream_rows_expire(&session).await;
    assert_nothing_is_lost(&session, 4).await;
    eventually("the restore of the dropped user", async || {
        cluster[0].sql("RESTORE USER 'ann'").await;
        (cluster[0].sql("EXECUTE AS USER 'ann' (SELECT 1)").await["status"] == "success")
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_wrong_clock_neither_leads_nor_stamps_nor_purges() {
    check_cluster("0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_wrong_clock_does_not_affect_user_groups() {
    check_cluster("4").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_single_node_ignores_short_jumps_and_postpones_purges_after_lasting_ones() {
    let clock = ShiftedClock::new();
    let mut server = ServerProcess::start(&clock.settings()).await;
    server.sql_ok(SETUP).await;
    for (id, days) in [0, -8, 100].into_iter().enumerate() {
        clock.set_error_days(days);
        insert(&server.session(), id).await;
        assert_eq!(offset_days(&server.session()).await, days);
        assert_nothing_is_lost(&server.session(), id + 1).await;
    }
    // Each of these waits takes a tick of the retention job.
    if is_long() {
        for message in ["the system clock has jumped", "purges are postponed"] {
            eventually(message, async || {
                server.log().contains(message).then_some(())
            })
            .await;
            clock.set_suspended_seconds(600);
        }
    }
    for (days, postponed) in [(100, 1.0), (100, 1.0), (0, 0.0)] {
        clock.set_error_days(days);
        server = server.start_again().await;
        let session = server.session();
        assert_eq!(
            metric(&session, "kalamdb_purges_postponed").await,
            postponed
        );
        assert_nothing_is_lost(&session, 3).await;
    }
    server.sql_ok("RESTORE USER 'ann'").await;
    if is_long() {
        assert_stream_rows_expire(&server.session()).await;
    }
}
