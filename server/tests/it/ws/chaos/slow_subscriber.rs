//! A subscriber that is a hundred times slower than the writers.

use std::collections::HashMap;
use std::sync::Arc;

use futures::{FutureExt as _, StreamExt as _};
use kalam_link::{Live, LiveStatus, Row};
use kalam_testkit::short_or_long;
use serde_json::json;

use super::{client, converges_to, until};
use crate::harness::{ServerProcess, Session};
use crate::text_generator::SeededRng;
use crate::ws::fault_proxy::{Proxy, Throttle};

const WRITERS: u64 = 16;
const KEYS: u64 = 500;
/// The size of a row's body. One change, including the old row, takes two or three chunks of the proxy.
const BODY_BYTES: usize = 4_000;

/// The proxy forwards one chunk per this many writes.
const WRITES_PER_CHUNK: u64 = 100;

const GROWTH_KIB_MAX: u64 = 64 * 1_024;

const COLUMNS: &[&str] = &["id", "version", "body", "_seq"];
const SELECT: &str = "SELECT id, version, body, _seq FROM app.board WHERE version >= 0 ORDER BY id";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i7_a_slow_subscriber_gets_correct_rows_and_uses_little_memory() {
    let server = ServerProcess::start(&[("KALAMDB_DURABILITY", "relaxed")]).await;
    server.sql_ok("CREATE NAMESPACE app").await;
    server
        .sql_ok(
            "CREATE TABLE app.board (id BIGINT PRIMARY KEY, version BIGINT, body TEXT) WITH (TYPE='SHARED')",
        )
        .await;
    // The warm-up puts the cost of writing itself into the baseline. The long form then writes twice the allowed growth,
    // which would expose a server that buffered everything for the subscriber.
    let (warm_up, writes) = short_or_long((500, 2_400), (20_000, 32_000));
    write(&server, 0, warm_up, None).await;
    let (proxy, throttle) = Proxy::slow(server.url()).await;
    let client = client(&proxy, server.token());
    let mut live = client.live(SELECT, &[]).await.unwrap();
    until(|| {
        throttle.pass(1);
        live.status() == LiveStatus::Live
    })
    .await;
    let before = server.memory_kib();
    let mut shown = SeenVersions::default();
    let mut most = before;
    for part in 0..10 {
        let begin = warm_up + part * (writes / 10);
        write(&server, begin, writes / 10, Some(&throttle)).await;
        most = most.max(server.memory_kib());
        shown.check_pending(&mut live);
    }
    let grown = most.saturating_sub(before);
    println!("memory grew by {grown} KiB");
    assert!(grown <= GROWTH_KIB_MAX, "memory grew by {grown} KiB");
    throttle.open();
    let response = server.sql_ok(SELECT).await;
    converges_to(&mut live, COLUMNS, &response["results"][0]["rows"], SELECT).await;
    shown.check_pending(&mut live);
    drop((live, client, proxy));
    server.stop().await;
}

/// The newest version of each row that the subscriber has seen.
#[derive(Default)]
struct SeenVersions(HashMap<String, i64>);

impl SeenVersions {
    /// Reads the pending snapshots, and asserts that no row goes back to an older version.
    fn check_pending(&mut self, live: &mut Live) {
        while let Some(Some(snapshot)) = live.next().now_or_never() {
            for row in snapshot.unwrap().rows {
                self.check_row(&row);
            }
        }
    }

    fn check_row(&mut self, row: &Arc<Row>) {
        let row = row.cells();
        let number = |name: &str| -> i64 { row[name].as_str().unwrap().parse().unwrap() };
        let version = number("version");
        let newest = self.0.entry(number("id").to_string()).or_insert(version);
        assert!(*newest <= version, "{row:?} after version {newest}");
        *newest = version;
    }
}

/// Writes versions starting at `begin`. Each row has a single writer, so its versions only increase.
async fn write(server: &ServerProcess, begin: u64, count: u64, throttle: Option<&Throttle>) {
    let writers = (0..WRITERS).map(|writer| {
        let throttle = throttle.cloned();
        tokio::spawn(write_share(
            server.session(),
            writer,
            begin,
            count / WRITERS,
            throttle,
        ))
    });
    let writers: Vec<_> = writers.collect();
    for writer in writers {
        writer.await.unwrap();
    }
}

async fn write_share(
    session: Session,
    writer: u64,
    begin: u64,
    count: u64,
    throttle: Option<Throttle>,
) {
    let sql = "INSERT INTO app.board (id, version, body) VALUES ($1, $2, $3)
               ON CONFLICT (id) DO UPDATE SET version = $2, body = $3";
    let mut rng = SeededRng::seeded(begin + writer + 1);
    for n in 0..count {
        let id = rng.below(KEYS) / WRITERS * WRITERS + writer;
        let version = begin + n * WRITERS;
        let body = format!("{version:0>BODY_BYTES$}");
        let params = json!([id.to_string(), version.to_string(), body]);
        let response = session.try_sql(sql, params).await.unwrap();
        assert_eq!(response["status"], "success", "{response}");
        if let Some(throttle) = &throttle
            && n % WRITES_PER_CHUNK == 0
        {
            throttle.pass(1);
        }
    }
}
