//! Tests imports from standard input, which can be read only once and may never end.

use std::io::Write as _;
use std::process::{Child, Stdio};
use std::time::Instant;

use super::Table;
use crate::pseudo_terminal::WAIT_TIMEOUT;

const COLUMNS: &str = "id INT PRIMARY KEY, day DATE, n DOUBLE, v TEXT";

/// Starts an import whose standard input stays open.
fn start_piped_import(table: &Table, text: &str) -> Child {
    let import = [
        "import",
        "-",
        "--into",
        "t",
        "--format",
        "csv",
        "--batch-rows",
        "1",
    ];
    let mut import = table.node.kalam(&import);
    let mut child = import
        .stdin(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    child
        .stdin
        .as_mut()
        .unwrap()
        .write_all(text.as_bytes())
        .unwrap();
    child
}

#[tokio::test]
async fn last_row_can_decide_the_format_of_all_rows() {
    let table = Table::with(COLUMNS);
    let rows = |row: &str| {
        (0..3_000)
            .map(|id| format!("{id}{row}\n"))
            .collect::<String>()
    };
    let text = format!(
        "id;day;n;v\n{}3000;04/13/2024;0,5;caf",
        rows(";03/04/2024;1.234;a")
    );
    let expected = format!("{}3000,2024-04-13,0.5,café\n", rows(",2024-03-04,1234.0,a"));
    for arguments in ["in.csv", "- --format csv"] {
        table
            .import(arguments, format!("{text}é\n"))
            .succeeds_with_rows(&expected);
    }
}

#[tokio::test]
async fn late_contradiction_aborts_a_pipe_and_reports_the_progress() {
    let text = "id,day\n1,13/04/2024\n2,04/13/2024\n";
    Table::with(COLUMNS)
        .import("- --format csv --batch-rows 1", text)
        .fails_with_rows("1,2024-04-13,,\n")
        .prints("imported 1 row before the error");
}

#[tokio::test]
async fn unambiguous_rows_are_stored_while_the_pipe_is_open() {
    let table = Table::with(COLUMNS);
    let mut child = start_piped_import(&table, "id,n\n1,1.234\n");
    let started = Instant::now();
    while table.rows() != "1,,1.234,\n" {
        assert!(started.elapsed() < WAIT_TIMEOUT, "the row is not stored");
    }
    assert!(child.wait().unwrap().success());
}

#[tokio::test]
#[ignore = "slow"]
async fn ctrl_c_interrupts_the_wait_for_a_deciding_row() {
    let table = Table::with(COLUMNS);
    // This exceeds the pipe's buffer, so the import must be reading by the time it is all written.
    let mut child = start_piped_import(
        &table,
        &format!("id,day\n{}", "1,03/04/2024\n".repeat(100_000)),
    );
    let _stays_open = child.stdin.take();
    // SAFETY: the call only sends a signal, and the child has not been reaped yet.
    unsafe { libc::kill(child.id().cast_signed(), libc::SIGINT) };
    assert_eq!(child.wait().unwrap().code(), Some(130));
    assert_eq!(table.rows(), "");
}
