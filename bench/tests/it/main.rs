//! End-to-end tests of `kalam bench`. They check that every scenario runs, not how fast it is.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod harness;
mod launcher;

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use kalam_testkit::short_or_long;
use serde_json::Value as Json;

use crate::harness::{Sandbox, server_binary};

/// Options for a run that is small enough for any machine and stores its data on a disk.
const SMALL: [&str; 12] = [
    "--data-dir",
    env!("CARGO_TARGET_TMPDIR"),
    "--seconds",
    "2",
    "--rows",
    "2500",
    "--sockets",
    "20",
    "--subscriptions",
    "5",
    "--writers",
    "2",
];

fn report(sandbox: &Sandbox, scenarios: &[&str], more: &[&str], name: &str) -> Json {
    let path = sandbox.path(name);
    let server_path = server_binary();
    let mut args = vec!["bench", "run"];
    args.extend(scenarios);
    args.extend(SMALL);
    args.extend(more);
    args.extend(["--server", server_path.to_str().unwrap()]);
    args.extend(["--json", path.to_str().unwrap()]);
    let table = sandbox.out(&args);
    assert!(table.starts_with("KalamDB "), "{table}");
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

#[test]
#[ignore = "slow"]
fn every_selected_scenario_runs_and_is_reported() {
    let sandbox = Sandbox::new();
    let page = sandbox.path("report.html");
    // Without a selection, all scenarios run.
    let selected = short_or_long(&["floor", "R1", "S1"][..], &[]);
    let report = report(
        &sandbox,
        selected,
        &["--html", page.to_str().unwrap()],
        "all.json",
    );
    let measured: BTreeSet<&str> = report["measurements"]
        .as_array()
        .unwrap()
        .iter()
        .inspect(|measurement| {
            assert!(
                measurement["operations"].as_u64() > Some(0),
                "{measurement}"
            );
        })
        .map(|measurement| measurement["scenario"].as_str().unwrap())
        .collect();
    let list = sandbox.out(&["bench", "list"]);
    let listed: BTreeSet<&str> = list
        .lines()
        .skip(1)
        .map(|line| line.split_whitespace().next().unwrap())
        .filter(|name| selected.is_empty() || selected.contains(name))
        .collect();
    assert_eq!(measured, listed);
    let page = std::fs::read_to_string(page).unwrap();
    assert!(page.contains("<svg") && page.ends_with("</html>\n"));

    let path = sandbox.path("all.json");
    let path = path.to_str().unwrap();
    let same = sandbox.out(&["bench", "compare", path, path]);
    assert!(same.contains("1.00"), "{same}");
    assert!(
        !same.contains("worse") && !same.contains("better"),
        "{same}"
    );
}

#[test]
#[ignore = "slow"]
fn a_short_day_delivers_every_write_and_plots_its_samples() {
    let sandbox = Sandbox::new();
    let (page, history) = (sandbox.path("day.html"), sandbox.path("history"));
    let report = report(
        &sandbox,
        &["X2"],
        &[
            "--html",
            page.to_str().unwrap(),
            "--history",
            history.to_str().unwrap(),
        ],
        "day.json",
    );
    assert_eq!(std::fs::read_dir(history).unwrap().count(), 1);
    let day = &report["measurements"][1];
    // Six seconds of 50 messages and 10 appends each.
    assert_eq!(day["operations"], 360);
    assert!(day["figures"]["reconnects"].as_f64() > Some(0.0), "{day}");
    let page = std::fs::read_to_string(page).unwrap();
    assert_eq!(page.matches("over time</text>").count(), 20);
}

#[test]
#[ignore = "slow"]
fn an_open_loop_keeps_its_rate() {
    let sandbox = Sandbox::new();
    let report = report(&sandbox, &["W1"], &["--rate", "100"], "open.json");
    let inserts = report["measurements"]
        .as_array()
        .unwrap()
        .iter()
        .find(|measurement| measurement["scenario"] == "W1")
        .unwrap();
    // Exactly 100 per second for two seconds, however fast the machine is.
    assert_eq!(inserts["operations"], 200);
}

#[test]
#[ignore = "slow"]
fn ctrl_c_keeps_partial_results_and_removes_the_data() {
    let sandbox = Sandbox::new();
    let (data, json) = (sandbox.path("data-of-bench"), sandbox.path("cut.json"));
    std::fs::create_dir(&data).unwrap();
    let mut run = sandbox
        .kalam()
        .args([
            "bench",
            "run",
            "I1",
            "I2",
            "--seconds",
            "86400",
            "--rows",
            "1000",
        ])
        .arg("--server")
        .arg(server_binary())
        .arg("--data-dir")
        .arg(&data)
        .arg("--json")
        .arg(&json)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut progress_lines = BufReader::new(run.stderr.take().unwrap()).lines();
    assert!(progress_lines.any(|line| line.unwrap().starts_with("I1 ")));
    // SAFETY: the call only sends a signal, and the child has not been reaped yet.
    assert_eq!(
        unsafe { libc::kill(run.id().cast_signed(), libc::SIGINT) },
        0
    );
    assert_eq!(run.wait().unwrap().code(), Some(130));
    let report: Json = serde_json::from_slice(&std::fs::read(json).unwrap()).unwrap();
    assert_eq!(report["measurements"][0]["scenario"], "I1");
    assert_eq!(std::fs::read_dir(data).unwrap().count(), 0);
}

#[test]
#[ignore = "slow"]
fn the_shell_does_not_find_servers_under_test() {
    let sandbox = Sandbox::new();
    sandbox.register_server();
    report(&sandbox, &["I2"], &[], "idle.json");
    let announced = std::fs::read_dir(sandbox.path("config/kalamdb/servers")).unwrap();
    assert_eq!(announced.count(), 1);
}

#[test]
fn stack_script_prints_a_complete_backend() {
    let sandbox = Sandbox::new();
    let script = sandbox.out(&["bench", "stack-script"]);
    for part in ["npm install pg ws", "DATABASE_URL", "server.listen("] {
        assert!(script.contains(part), "{part}");
    }
}

#[test]
fn invalid_runs_fail_with_a_clear_error() {
    let sandbox = Sandbox::new();
    for (args, message) in [
        (&["bench", "run", "W99"][..], "unknown scenario `W99`"),
        (
            &["bench", "run", "I1", "--server", "/no/such/program"][..],
            "No such file",
        ),
        (
            &["bench", "compare", "/no/such/file", "x"][..],
            "/no/such/file",
        ),
        (&["bench", "run", "--rate", "0"][..], "more than 0"),
        (
            &["bench", "run", "W3", "--data-dir", "/dev/shm"][..],
            "/dev/shm is in memory",
        ),
        // Nothing listens on port 1.
        (
            &["bench", "run", "W1", "--peer", "stack=1"][..],
            "stack on port 1: ",
        ),
        (
            &["bench", "run", "W1", "--peer", "mysql"][..],
            "the peers are `postgres`, `stack` and `redis`",
        ),
    ] {
        let output = sandbox.run(args);
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(text.contains(message), "{args:?}: {text}");
        assert!(!output.status.success());
    }
}
