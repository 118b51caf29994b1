//! Runs the commands of each page in `docs/operations/runbooks` against real servers. The scenario of a page is the script with
//! its name in `tests/runbooks`.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::test_server::server_binary;

fn check(page: &str) {
    let work = tempfile::tempdir().unwrap();
    let binaries = work.path().join("bin");
    std::fs::create_dir(&binaries).unwrap();
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_kalam"), binaries.join("kalam")).unwrap();
    std::os::unix::fs::symlink(server_binary(), binaries.join("kalamdb-server")).unwrap();
    let transcript = work.path().join("transcript");
    let output = File::create(&transcript).unwrap();

    let mut command = Command::new("bash");
    kalam_testkit::isolate(&mut command, work.path());
    let mut child = command
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/runbooks/harness.sh"))
        .arg(page)
        .current_dir(work.path())
        .stdin(Stdio::null())
        .stderr(output.try_clone().unwrap())
        .stdout(output)
        .spawn()
        .unwrap();
    let status = child.wait().unwrap();
    assert!(
        status.success(),
        "{}",
        std::fs::read_to_string(transcript).unwrap()
    );
}

#[test]
fn every_runbook_has_a_scenario() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    for entry in std::fs::read_dir(package.join("../docs/operations/runbooks")).unwrap() {
        let name = entry.unwrap().file_name();
        let scenario = package
            .join("tests/runbooks")
            .join(&name)
            .with_extension("sh");
        assert!(
            name == "README.md" || scenario.exists(),
            "{}",
            scenario.display()
        );
    }
}

#[test]
fn back_up() {
    check("back-up");
}

#[test]
#[ignore = "slow"]
fn restore() {
    check("restore");
}

#[test]
#[ignore = "slow"]
fn restore_drill() {
    check("restore-drill");
}

#[test]
#[ignore = "slow"]
fn full_disk() {
    check("full-disk");
}

#[test]
#[ignore = "slow"]
fn lost_node() {
    check("lost-node");
}

#[test]
#[ignore = "slow"]
fn lost_group_of_a_cluster() {
    check("lost-group");
}

#[test]
fn slow_query() {
    check("slow-query");
}
