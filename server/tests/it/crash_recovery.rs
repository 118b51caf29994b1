//! Kills the server during writes, and checks that no acknowledged write is lost (I12).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kalam_testkit::short_or_long;
use serde_json::{Value, json};

use crate::harness::{ServerProcess, assert_no_violations};
use crate::text_generator::SeededRng;

const WRITERS: u64 = 8;
/// The number of acknowledged writes that each round waits for before the kill.
const WRITES_PER_ROUND: u64 = 200;

/// One writer's record of its writes. `rows` has the acknowledged value of each id, or `None` after an acknowledged
/// delete. `in_doubt` is the write that got no response.
#[derive(Default)]
struct Ledger {
    rows: BTreeMap<u64, Option<String>>,
    in_doubt: Option<(u64, Option<String>)>,
}

fn rounds() -> u64 {
    short_or_long(3, 30)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i12_acknowledged_writes_survive_kill_with_sync() {
    kill_while_writing("sync").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i12_acknowledged_writes_survive_kill_with_relaxed() {
    kill_while_writing("relaxed:10000ms").await;
}

async fn kill_while_writing(durability: &str) {
    let mut server = ServerProcess::start(&[("KALAMDB_DURABILITY", durability)]).await;
    server.sql_ok("CREATE NAMESPACE app").await;
    server
        .sql_ok("CREATE TABLE app.t (id BIGINT PRIMARY KEY, body TEXT) WITH (TYPE='SHARED')")
        .await;
    let mut ledgers: Vec<Ledger> = (0..WRITERS).map(|_| Ledger::default()).collect();
    let mut last_seq = 0;
    for round in 0..rounds() {
        ledgers = write_until_killed(&mut server, ledgers, round).await;
        server = server.start_again().await;
        last_seq = check(&server, &mut ledgers, last_seq).await;
    }
    assert_no_violations(&server.sql("CHECK DATABASE").await);
    server.stop().await;
}

async fn write_until_killed(
    server: &mut ServerProcess,
    ledgers: Vec<Ledger>,
    round: u64,
) -> Vec<Ledger> {
    let (acknowledged, mut counts) = tokio::sync::watch::channel(0_u64);
    let acknowledged = Arc::new(acknowledged);
    let stopped = Arc::new(AtomicBool::new(false));
    let tasks: Vec<_> = (0..)
        .zip(ledgers)
        .map(|(writer, ledger)| {
            let session = server.session();
            let (acknowledged, stopped) = (Arc::clone(&acknowledged), Arc::clone(&stopped));
            tokio::spawn(async move {
                write(session, writer, ledger, round, &acknowledged, &stopped).await
            })
        })
        .collect();
    counts
        .wait_for(|count| *count >= WRITES_PER_ROUND)
        .await
        .unwrap();
    server.kill();
    stopped.store(true, Ordering::Relaxed);
    let mut ledgers = Vec::new();
    for task in tasks {
        ledgers.push(task.await.unwrap());
    }
    ledgers
}

async fn write(
    session: crate::harness::Session,
    writer: u64,
    mut ledger: Ledger,
    round: u64,
    acknowledged: &tokio::sync::watch::Sender<u64>,
    stopped: &AtomicBool,
) -> Ledger {
    let mut rng = SeededRng::seeded(round * WRITERS + writer + 1);
    let mut next = ledger.rows.len() as u64;
    while !stopped.load(Ordering::Relaxed) {
        let known = rng.below(next.max(1));
        let id = writer * 1_000_000 + known;
        let (id, sql, body) = match rng.below(4) {
            0 if matches!(ledger.rows.get(&id), Some(Some(_))) => {
                (id, "DELETE FROM app.t WHERE id = $1", None)
            }
            1 if matches!(ledger.rows.get(&id), Some(Some(_))) => (
                id,
                "UPDATE app.t SET body = $2 WHERE id = $1",
                Some(format!("updated in {round}: {}", rng.next())),
            ),
            _ => {
                let id = writer * 1_000_000 + next;
                next += 1;
                (
                    id,
                    "INSERT INTO app.t (id, body) VALUES ($1, $2)",
                    Some(format!("row {id}")),
                )
            }
        };
        let params = match &body {
            Some(text) => json!([id.to_string(), text]),
            None => json!([id.to_string()]),
        };
        ledger.in_doubt = Some((id, body.clone()));
        match session.try_sql(sql, params).await {
            Some(response) => {
                assert_eq!(
                    response["results"][0]["row_count"], 1,
                    "{sql} {id}: {response}"
                );
                ledger.rows.insert(id, body);
                ledger.in_doubt = None;
                acknowledged.send_modify(|count| *count += 1);
            }
            None => break,
        }
    }
    ledger
}

/// Compares the table with the ledgers, resolves the in-doubt writes, and returns the highest sequence number.
async fn check(server: &ServerProcess, ledgers: &mut [Ledger], last_seq: u64) -> u64 {
    let response = server.sql_ok("SELECT id, body, _seq FROM app.t").await;
    let mut stored: BTreeMap<u64, String> = BTreeMap::new();
    let mut highest = 0;
    for row in response["results"][0]["rows"].as_array().unwrap() {
        let text = |at: usize| row[at].as_str().unwrap();
        let replaced = stored.insert(text(0).parse().unwrap(), text(1).to_owned());
        assert!(replaced.is_none(), "row {} appears twice", text(0));
        highest = highest.max(text(2).parse::<u64>().unwrap());
    }
    for ledger in ledgers.iter_mut() {
        if let Some((id, body)) = ledger.in_doubt.take() {
            let actual = stored.get(&id);
            let before = ledger.rows.get(&id).and_then(Option::as_ref);
            assert!(
                actual == body.as_ref() || actual == before,
                "row {id} is neither the old nor the new version"
            );
            ledger.rows.insert(id, actual.cloned());
        }
        for (id, body) in &ledger.rows {
            assert_eq!(stored.remove(id).as_ref(), body.as_ref(), "row {id}");
        }
    }
    assert!(
        stored.is_empty(),
        "rows that were never written: {stored:?}"
    );
    // A new row must get a higher sequence number than everything acknowledged before the kill.
    let written = server
        .sql_ok("INSERT INTO app.t (id, body) VALUES (-1, 'x') RETURNING _seq")
        .await;
    server.sql_ok("DELETE FROM app.t WHERE id = -1").await;
    let next: u64 = written["results"][0]["rows"][0][0]
        .as_str()
        .unwrap()
        .parse()
        .unwrap();
    assert!(
        next > highest && next > last_seq,
        "seq {next} after {highest} and {last_seq}"
    );
    next
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i12_a_damaged_log_is_not_silently_truncated() {
    let mut server = ServerProcess::start(&[("KALAMDB_DURABILITY", "sync")]).await;
    server.sql_ok("CREATE NAMESPACE app").await;
    server
        .sql_ok("CREATE TABLE app.t (id BIGINT PRIMARY KEY, body TEXT)")
        .await;
    for id in 0..100 {
        server
            .sql_ok(&format!(
                "INSERT INTO app.t VALUES ({id}, 'row {id} of it')"
            ))
            .await;
    }
    server.kill();
    let files = std::fs::read_dir(server.data().join("db")).unwrap();
    let log = files
        .map(|entry| entry.unwrap().path())
        .find(|path| path.extension().is_some_and(|extension| extension == "log"))
        .unwrap();
    let mut bytes = std::fs::read(&log).unwrap();
    let damaged = b"row 60 of it";
    let offset = bytes
        .windows(damaged.len())
        .position(|part| part == damaged);
    bytes[offset.unwrap()] ^= 1;
    std::fs::write(&log, bytes).unwrap();

    let stderr = server.failed_start();
    assert!(
        stderr.contains("is corrupt at byte") && stderr.contains("--recover"),
        "{stderr}"
    );
    let server = server.start_again_with(&["--recover"]).await;
    let response = server.sql_ok("SELECT count(*), max(id) FROM app.t").await;
    assert_eq!(response["results"][0]["rows"], json!([["60", "59"]]));
    server.sql_ok("INSERT INTO app.t (id) VALUES (1000)").await;
    let server = server.start_again().await;
    server.sql_ok("SELECT id FROM app.t WHERE id = 1000").await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i12_a_failed_fdatasync_stops_writes_immediately() {
    let server = ServerProcess::start(&[("KALAMDB_DURABILITY", "sync")]).await;
    server.sql_ok("CREATE NAMESPACE app").await;
    server
        .sql_ok("CREATE TABLE app.t (id BIGINT PRIMARY KEY)")
        .await;
    server.sql_ok("INSERT INTO app.t VALUES (1)").await;
    let mut strace = std::process::Command::new("strace")
        .args([
            "-f",
            "-e",
            "trace=fdatasync,fsync",
            "-e",
            "inject=fdatasync,fsync:error=EIO",
            "-p",
        ])
        .arg(server.pid().to_string())
        .stderr(std::process::Stdio::piped())
        .spawn()
        .expect("strace is installed by make setup");
    let output = strace.stderr.take().unwrap();
    tokio::task::spawn_blocking(move || wait_until_attached(output))
        .await
        .unwrap();
    for id in 2..5 {
        let response = server
            .sql(&format!("INSERT INTO app.t VALUES ({id})"))
            .await;
        assert_eq!(
            response["error"]["code"], "STORAGE_UNAVAILABLE",
            "{response}"
        );
    }
    strace.kill().unwrap();
    strace.wait().unwrap();
    let response = server.sql("INSERT INTO app.t VALUES (9)").await;
    assert_eq!(
        response["error"]["code"], "STORAGE_UNAVAILABLE",
        "writes continued after a failed sync: {response}"
    );
    let read: Value = server.sql_ok("SELECT id FROM app.t WHERE id = 1").await;
    assert_eq!(read["results"][0]["row_count"], 1);
    let server = server.start_again().await;
    assert_eq!(
        server.sql_ok("SELECT id FROM app.t WHERE id = 1").await["results"][0]["row_count"],
        1
    );
    server.sql_ok("INSERT INTO app.t VALUES (9)").await;
    server.stop().await;
}

/// Waits until strace reports on standard error that it has attached to all threads.
fn wait_until_attached(output: impl std::io::Read + Send + 'static) {
    use std::io::{BufRead, BufReader};
    let mut lines = BufReader::new(output).lines().map_while(Result::ok);
    let attached = lines.find(|line| line.contains("attached") || line.contains("not permitted"));
    assert!(
        attached.is_some_and(|line| line.contains("attached")),
        "strace could not attach"
    );
    // Keep reading, so that strace never blocks on a full pipe.
    std::thread::spawn(move || lines.for_each(drop));
}
