//! `kalam` with the URLs of three real nodes, of which the first fails.

use std::fmt::Write as _;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use crate::import_export_harness::{CommandOutput, PASSWORD};
use crate::test_server::Server;

const IMPORTED_ROWS: usize = 1_000;

/// Starts `kalam` in the directory of `home`, where the login of the cluster is saved.
fn spawn(home: &Server, arguments: &[&str]) -> Child {
    let mut command = home.kalam();
    command.args(arguments).current_dir(home.path(""));
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command.stdin(Stdio::null()).spawn().unwrap()
}

fn wait_until(child: &mut Child, condition: impl Fn() -> bool) {
    while !condition() {
        assert!(child.try_wait().unwrap().is_none(), "`kalam` has exited");
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn assert_succeeds(child: Child) {
    CommandOutput::from(child.wait_with_output().unwrap()).ok();
}

fn has_partial_export(directory: &Path) -> bool {
    let mut entries = std::fs::read_dir(directory).unwrap().flatten();
    entries.any(|entry| {
        entry
            .file_name()
            .to_string_lossy()
            .starts_with(".kalam-export-")
    })
}

#[test]
#[ignore = "slow"]
fn statements_imports_and_exports_continue_on_another_node() {
    let [mut first, second, home] = Server::start_cluster(PASSWORD);
    let urls = format!("{},{},{}", first.url, second.url, home.url);
    home.out(&["login", "--url", &urls, "--password", PASSWORD]);

    first.send(libc::SIGSTOP);
    let create = "CREATE SHARED TABLE t (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), n INT)";
    home.out(&["-c", create]);
    first.send(libc::SIGCONT);

    let mut csv = "n\n".to_owned();
    (0..IMPORTED_ROWS).for_each(|n| writeln!(csv, "{n}").unwrap());
    std::fs::write(home.path("in.csv"), &csv).unwrap();
    let mut import = spawn(
        &home,
        &["import", "in.csv", "--into", "t", "--batch-rows", "5"],
    );
    wait_until(&mut import, || home.path("in.csv.import-state").exists());
    first.kill();
    assert_succeeds(import);
    assert_eq!(
        home.out(&["export", "--query", "SELECT n FROM t ORDER BY n"]),
        csv
    );

    // The result is larger than the connection's buffers, so the node is killed before it has sent all rows.
    first.start_again();
    let large = "SELECT value, repeat('x', 1000) AS filler FROM generate_series(1, 40000)";
    let mut export = spawn(&home, &["export", "--query", large, "--to", "out.csv"]);
    wait_until(&mut export, || has_partial_export(&home.path("")));
    first.kill();
    assert_succeeds(export);
    let exported = std::fs::read_to_string(home.path("out.csv")).unwrap();
    assert_eq!(exported.lines().count(), 40_001);
}
