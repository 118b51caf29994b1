//! Tests interrupted imports: they report their progress and resume without losing or duplicating rows.

use std::fmt::Write as _;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use kalam_link::{Json, json};
use kalam_testkit::by_form;

use crate::import_export_harness::{CommandOutput, Node};
use crate::pseudo_terminal::WAIT_TIMEOUT;

const CSV: &str = "in.csv";
const PARQUET: &str = "in.parquet";
const TABLE: &str =
    "CREATE NAMESPACE io; CREATE SHARED TABLE io.t (id BIGINT PRIMARY KEY, n INT, body TEXT)";

fn row_count() -> usize {
    by_form(4_000, 20_000, 1_000_000)
}

/// Returns all rows as CSV.
fn text() -> String {
    let mut text = "id,n,body\n".to_owned();
    for id in 0..row_count() {
        writeln!(text, "{id},{},\"row, {id}\"", id * 7 % 1000).unwrap();
    }
    text
}

/// Starts a server with an empty table, and writes the rows to `file`.
async fn with_file(file: &str) -> Node {
    let node = Node::start();
    node.rows(TABLE).await;
    if file == CSV {
        std::fs::write(node.path(file), text()).unwrap();
        return node;
    }
    let last = row_count() - 1;
    let query = format!(
        "SELECT value AS id, value * 7 % 1000 AS n, concat('row, ', CAST(value AS TEXT)) AS body \
         FROM generate_series(0, {last})"
    );
    node.run(&["export", "--query", &query, "--to", file]).ok();
    node
}

async fn assert_all_rows_imported(node: &Node) {
    let ids = 0..row_count() as u128;
    let sums = ids.fold([0_u128; 4], |[count, sum, products, lengths], id| {
        let body = format!("row, {id}").len() as u128;
        [
            count + 1,
            sum + id,
            products + id * (id * 7 % 1000),
            lengths + body,
        ]
    });
    let checksum = "SELECT count(*), sum(id), sum(id * n), sum(length(body)) FROM io.t";
    let found = node.rows(checksum).await.remove(0);
    let found: Vec<u128> = found
        .iter()
        .map(|cell| cell.as_str().unwrap().parse().unwrap())
        .collect();
    assert_eq!(found, sums);
    let query = "SELECT * FROM io.t ORDER BY id";
    node.run(&["export", "--query", query, "--to", "out.csv"])
        .ok();
    let written = std::fs::read_to_string(node.path("out.csv")).unwrap();
    assert!(
        written == text(),
        "the export differs from what was imported"
    );
}

fn state(node: &Node, file: &str) -> Option<Json> {
    let bytes = std::fs::read(node.path(&format!("{file}.import-state"))).ok()?;
    Some(serde_json::from_slice(&bytes).unwrap())
}

/// Returns a size that gives 1,000 batches, so that the import lasts well beyond its first saved progress, after 200 ms.
fn batch_rows() -> String {
    (row_count() / 1_000).to_string()
}

/// Starts an import and waits until it has written some batches, with many still to go.
fn start_partial_import(node: &Node, file: &str) -> Child {
    let batch = batch_rows();
    let import = ["import", file, "--into", "io.t", "--batch-rows", &batch];
    let mut child = node
        .kalam(&[&import[..], &["--in-flight", "3"]].concat())
        .stderr(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    while state(node, file).is_none_or(|state| state["batches"].as_u64().unwrap() == 0) {
        assert!(
            child.try_wait().unwrap().is_none(),
            "the import finished before it could be stopped"
        );
        std::thread::sleep(Duration::from_millis(2));
    }
    child
}

fn resume(node: &Node, file: &str, more: &[&str]) -> CommandOutput {
    let batch = batch_rows();
    let import = ["import", file, "--into", "io.t", "--batch-rows", &batch];
    node.run(&[&import[..], &["--resume"], more].concat())
}

fn kill(mut child: Child) {
    child.kill().unwrap();
    child.wait().unwrap();
}

async fn kill_and_resume(file: &str) {
    let node = with_file(file).await;
    kill(start_partial_import(&node, file));
    let saved = state(&node, file).expect("the state file survives the process");
    assert!(saved["rows"].as_u64().unwrap() < row_count() as u64);

    let again = node.run(&["import", file, "--into", "io.t"]);
    assert_eq!(again.code, Some(1));
    assert!(
        again.stderr.contains("was interrupted") && again.stderr.contains("--resume"),
        "{again:?}"
    );
    let import = ["import", file, "--into", "io.t", "--resume"];
    let other = node.run(&[&import[..], &["--batch-rows", "7"]].concat());
    assert!(
        other.stderr.contains("a different --batch-rows")
            && (other.stderr).contains(&format!("resume with --batch-rows {};", batch_rows())),
        "{other:?}"
    );
    let other = resume(&node, file, &["--time-unit", "ms"]);
    assert!(
        other.stderr.contains("resume without --time-unit;"),
        "{other:?}"
    );

    let resumed = resume(&node, file, &[]).ok();
    let all = format!("imported {} rows into io.t in ", row_count());
    assert!(resumed.stderr.starts_with(&all), "{resumed:?}");
    assert_eq!(state(&node, file), None);
    assert_all_rows_imported(&node).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn killed_import_resumes_without_loss_or_duplicates() {
    kill_and_resume(CSV).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn killed_parquet_import_resumes_without_loss_or_duplicates() {
    kill_and_resume(PARQUET).await;
}

async fn interrupt_and_resume(file: &str) {
    let node = with_file(file).await;
    let child = start_partial_import(&node, file);
    let id = libc::pid_t::try_from(child.id()).unwrap();
    // SAFETY: the call only sends a signal, and the child has not been reaped yet.
    assert_eq!(unsafe { libc::kill(id, libc::SIGINT) }, 0);
    let ran = CommandOutput::from(child.wait_with_output().unwrap());
    assert_eq!(ran.code, Some(130), "{ran:?}");
    let rows = state(&node, file).unwrap()["rows"].as_u64().unwrap();
    let expected_summary = format!("interrupted: imported {rows} rows into io.t in ");
    assert!(ran.stderr.starts_with(&expected_summary), "{ran:?}");
    let header = u64::from(file == CSV);
    let line = format!("up to line {} was processed", rows + header);
    assert!(ran.stderr.contains(&line), "{ran:?}");
    let found = node.rows("SELECT count(*) FROM io.t").await;
    assert_eq!(
        found[0][0],
        json!(rows.to_string()),
        "the reported count matches the table"
    );
    resume(&node, file, &[]).ok();
    assert_all_rows_imported(&node).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn interrupted_import_reports_its_progress() {
    interrupt_and_resume(CSV).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn interrupted_parquet_import_reports_its_progress() {
    interrupt_and_resume(PARQUET).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn second_interrupt_does_not_wait_for_a_response() {
    let node = with_file(CSV).await;
    let mut child = start_partial_import(&node, CSV);
    node.server.send(libc::SIGSTOP);
    let started = Instant::now();
    while child.try_wait().unwrap().is_none() {
        assert!(started.elapsed() < WAIT_TIMEOUT, "it still waits");
        // SAFETY: the call only sends a signal, and the child has not been reaped yet.
        unsafe { libc::kill(child.id().cast_signed(), libc::SIGINT) };
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(child.wait().unwrap().code(), Some(130));
    node.server.send(libc::SIGCONT);
    resume(&node, CSV, &[]).ok();
    assert_all_rows_imported(&node).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn import_resumes_only_on_the_same_server_and_user() {
    let node = with_file(CSV).await;
    kill(start_partial_import(&node, CSV));
    let elsewhere = Node::start();
    elsewhere.rows(TABLE).await;
    let ran = resume(&node, CSV, &["--url", elsewhere.client.address()]);
    assert!(
        ran.stderr.contains("had a different server: it was http"),
        "{ran:?}"
    );
    node.rows("CREATE USER 'ann' WITH PASSWORD 'correct horse' ROLE dba")
        .await;
    let ran = resume(
        &node,
        CSV,
        &["--user", "ann", "--password", "correct horse"],
    );
    assert!(
        ran.stderr.contains("had a different user: it was root"),
        "{ran:?}"
    );
    resume(&node, CSV, &[]).ok();
    assert_all_rows_imported(&node).await;
}
