//! Builds an index during concurrent writes, and kills the server halfway through.

use std::time::{Duration, Instant};

use kalam_testkit::{by_form, short_or_long};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::harness::{ServerProcess, Session, assert_no_violations};
use crate::text_generator::SeededRng;

const ROWS_PER_INSERT: u64 = 10_000;
const ROOMS: u64 = 400;
const WRITERS: u64 = 8;

const CREATE: &str = "CREATE INDEX IF NOT EXISTS by_room ON t (room)";

async fn rows(server: &ServerProcess, sql: &str) -> Value {
    server.sql_ok(sql).await["results"][0]["rows"].take()
}

/// Starts a server with `count` rows, the older half of which is flushed.
async fn filled(count: u64) -> ServerProcess {
    let server = ServerProcess::start(&[("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "600000")]).await;
    server
        .sql_ok("CREATE SHARED TABLE t (id BIGINT PRIMARY KEY, room BIGINT)")
        .await;
    for first in (0..count).step_by(ROWS_PER_INSERT as usize) {
        if first == count / 2 {
            server.sql_ok("STORAGE FLUSH TABLE t").await;
        }
        server
            .sql_ok(&format!(
                "INSERT INTO t SELECT value, value % {ROOMS} FROM range({first}, {})",
                first + ROWS_PER_INSERT
            ))
            .await;
    }
    server
}

/// Starts an index build, and returns its job id once it has written `entries` entries.
async fn half_built(server: &ServerProcess, entries: u64) -> String {
    let running = format!(
        "SELECT job_id FROM system.jobs WHERE status = 'running' AND (result->>'entries')::BIGINT >= {entries}"
    );
    loop {
        let session = server.session();
        let creating = tokio::spawn(async move { session.try_sql(CREATE, Value::Null).await });
        while !creating.is_finished() {
            if let Some(job) = rows(server, &running).await[0][0].as_str() {
                return job.to_owned();
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        // The build finished before it could be observed.
        server.sql_ok("DROP INDEX by_room").await;
    }
}

/// Writes until the server dies or `stop` is set. Returns the number of acknowledged writes.
async fn write(session: Session, seed: u64, count: u64, stop: watch::Receiver<bool>) -> u64 {
    const WRITES: [&str; 3] = [
        "INSERT INTO t VALUES ($1, $2) ON CONFLICT DO NOTHING",
        "UPDATE t SET room = $2 WHERE id = $1",
        "DELETE FROM t WHERE id = $1 AND room <> $2",
    ];
    let (mut numbers, mut written) = (SeededRng::seeded(seed + 1), 0);
    while !*stop.borrow()
        && let Some(response) = session
            .try_sql(
                WRITES[numbers.below(3) as usize],
                json!([numbers.below(count * 3 / 2), numbers.below(ROOMS)]),
            )
            .await
    {
        written += response["results"][0]["row_count"]
            .as_u64()
            .unwrap_or_else(|| panic!("{response}"));
    }
    written
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i15_an_index_built_during_writes_and_across_a_kill_is_complete() {
    let count = by_form(20_000, 100_000, 1_000_000);
    let (mut server, (stop, stopped)) = (filled(count).await, watch::channel(false));
    let writers = |server: &ServerProcess, first: u64| {
        JoinSet::from_iter(
            (first..first + WRITERS)
                .map(|seed| write(server.session(), seed, count, stopped.clone())),
        )
    };

    let before = writers(&server, 0);
    half_built(&server, count / 2).await;
    server.kill();
    let before: u64 = before.join_all().await.iter().sum();
    let server = server.start_again().await;
    let (after, started) = (writers(&server, WRITERS), Instant::now());
    assert_eq!(
        server.sql_ok(CREATE).await["results"][0]["message"],
        "Index 'default.by_room' already exists"
    );
    stop.send_replace(true);
    let after: u64 = after.join_all().await.iter().sum();
    println!(
        "{count} rows: {before} writes before the kill, {after} in the {:?} of the second build",
        started.elapsed()
    );

    let sums = "count(*), sum(id), sum(_seq % 1000003)";
    let scanned = rows(
        &server,
        &format!("SELECT {sums} FROM t GROUP BY room ORDER BY room"),
    )
    .await;
    let by_index = |room| format!("SELECT {sums} FROM t WHERE room = {room}");
    assert!(
        rows(&server, &format!("EXPLAIN {}", by_index(0))).await[2][1]
            .as_str()
            .unwrap()
            .contains("index=by_room")
    );
    for room in (0..ROOMS).step_by(short_or_long(10, 1)) {
        assert_eq!(
            rows(&server, &by_index(room)).await[0],
            scanned[room as usize],
            "room {room}"
        );
    }
    assert_no_violations(&server.sql("CHECK DATABASE").await);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_build_that_is_killed_leaves_no_index() {
    let server = filled(short_or_long(20_000, 100_000)).await;
    while server
        .sql(&format!("KILL JOB '{}'", half_built(&server, 1).await))
        .await["status"]
        != "success"
    {}
    while rows(&server, "SHOW INDEXES").await != json!([]) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    server.sql_ok("CREATE INDEX by_room ON t (room)").await;
    assert_no_violations(&server.sql("CHECK DATABASE").await);
    server.stop().await;
}
