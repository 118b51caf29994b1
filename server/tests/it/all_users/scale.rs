//! `all_users` needs bounded memory and linear time.

use std::time::{Duration, Instant};

use kalam_testkit::{is_long, short_or_long};
use serde_json::json;

use super::{create_users, rows};
use crate::harness::ServerProcess;

/// The size of a row as a query reads it. It is a column's default, which takes no space on disk.
const ROW_BYTES: usize = 10_000;

/// The memory that a scan may add. The rows of 100,000 users are four times as large.
const GROWTH_KIB_MAX: u64 = 250_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn all_users_needs_bounded_memory_and_linear_time() {
    let users = short_or_long(600, 100_000);
    let server = ServerProcess::start(&[("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "3600000")]).await;
    let session = server.session();
    rows(&session, "CREATE USER TABLE t (id INT PRIMARY KEY)").await;
    let fill = "EXECUTE FOR ALL USERS (INSERT INTO t (id) VALUES (1) ON CONFLICT DO NOTHING)";
    // Root is one of the users. The first twentieth of them have cold rows.
    create_users(&session, 1..users / 20).await;
    let pad = "x".repeat(ROW_BYTES);
    let alter = format!("ALTER TABLE t ADD COLUMN pad TEXT DEFAULT '{pad}'");
    rows(&session, &format!("{fill}; STORAGE FLUSH TABLE t")).await;
    create_users(&session, users / 20..users).await;
    rows(&session, &format!("{fill}; {alter}")).await;

    let quarter = format!("_user < 'u{:06}'", users / 4);
    let (quarter_time, _) = scan(&server, &quarter, users / 4).await;
    let (time, growth_kib) = scan(&server, "true", users).await;
    let (one_time, _) = scan(&server, "_user = 'u000001'", 1).await;
    assert!(growth_kib < GROWTH_KIB_MAX, "{growth_kib} KiB");
    if is_long() {
        println!(
            "one user: {one_time:?}, a quarter: {quarter_time:?}, all: {time:?}, {growth_kib} KiB"
        );
        // Quadratic time would give a factor of 16.
        assert!(time < quarter_time * 8, "{time:?}, {quarter_time:?}");
        assert!(one_time * 8 < time, "{one_time:?}, {time:?}");
    }
    let counts = "SELECT _user, count(*) AS row_count FROM all_users('t') GROUP BY _user";
    let listed = format!("SELECT count(*)::INT, max(row_count)::INT FROM ({counts}) AS c");
    assert_eq!(rows(&session, &listed).await, json!([[users, 1]]));
}

/// Reads the rows of `users` users three times. Returns the shortest time, and the peak growth of the server's memory.
async fn scan(server: &ServerProcess, filter: &str, users: usize) -> (Duration, u64) {
    let sql = format!("SELECT count(*)::INT, sum(length(pad)) FROM all_users('t') WHERE {filter}");
    let (session, before) = (server.session(), server.memory_kib());
    let (mut shortest, mut peak) = (Duration::MAX, before);
    for _ in 0..3 {
        let started = Instant::now();
        let mut query = std::pin::pin!(rows(&session, &sql));
        let result = loop {
            match tokio::time::timeout(Duration::from_millis(10), &mut query).await {
                Ok(result) => break result,
                Err(_) => peak = peak.max(server.memory_kib()),
            }
        };
        shortest = shortest.min(started.elapsed());
        assert_eq!(result, json!([[users, (users * ROW_BYTES).to_string()]]));
    }
    (shortest, peak - before)
}
