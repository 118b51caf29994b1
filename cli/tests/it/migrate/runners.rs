//! `kalam migrate up` with runners that race, are killed or are suspended.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};

use super::Project;
use crate::test_server::Server;

const INCREMENTS: usize = 60;
const COUNTER: &str =
    "CREATE SHARED TABLE counter (id INT PRIMARY KEY, n INT); INSERT INTO counter VALUES (1, 0);";

fn increments() -> String {
    "UPDATE counter SET n = n + 1 WHERE id = 1;\n".repeat(INCREMENTS)
}

fn spawn(project: &Project, args: &str) -> Child {
    project
        .command(args)
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Starts a runner, and returns when it starts to apply a file.
fn spawn_applying(project: &Project) -> Child {
    let mut runner = spawn(project, "up");
    let mut lines = BufReader::new(runner.stderr.as_mut().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains(".sql")));
    runner
}

fn send(runner: &Child, signal: libc::c_int) {
    // SAFETY: the call only sends a signal, and the child has not been reaped yet.
    assert_eq!(unsafe { libc::kill(runner.id().cast_signed(), signal) }, 0);
}

/// Waits for a runner to succeed, and returns its messages.
fn finish(runner: Child) -> String {
    let output = runner.wait_with_output().unwrap();
    let messages = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{messages}");
    messages
}

#[test]
#[ignore = "slow"]
fn concurrent_runners_on_a_cluster_apply_each_file_once_despite_elections() {
    let [first, second, third] = Server::start_cluster("Root-secret-123");
    let urls = [&first, &second, &third].map(|node| node.url.clone());
    let project = Project::on(first);
    project.write("1_counter.sql", COUNTER);
    project.write("2_increments.sql", increments());
    let up = |url: &String| format!("up --url {url} --password Root-secret-123");
    let mut runners = urls.each_ref().map(|url| spawn(&project, &up(url)));
    let run = |sql| {
        second.out(&[
            "--password",
            "Root-secret-123",
            "--url",
            &urls[1],
            "-Atc",
            sql,
        ])
    };
    while runners
        .iter_mut()
        .any(|runner| runner.try_wait().unwrap().is_none())
    {
        run("CLUSTER STEPDOWN");
    }
    let messages = runners.map(finish).concat();
    let applied = messages.lines().filter_map(|line| {
        let count = line.strip_prefix("Applied ")?.split(' ').next()?;
        count.parse::<u32>().ok()
    });
    assert!(applied.sum::<u32>() <= 2, "{messages}");
    assert_eq!(run("SELECT n FROM counter"), format!("{INCREMENTS}\n"));
}

#[test]
#[ignore = "slow"]
fn a_killed_or_suspended_runner_does_not_hold_up_the_next() {
    let project = Project::start();
    project.write("1_counter.sql", COUNTER);
    project.check("up", 0, "Applied 1 migration.");

    project.write("2_killed.sql", increments());
    let mut killed = spawn_applying(&project);
    killed.kill().unwrap();
    killed.wait().unwrap();
    finish(spawn(&project, "up"));

    project.write("3_suspended.sql", increments());
    let suspended = spawn_applying(&project);
    send(&suspended, libc::SIGSTOP);
    finish(spawn(&project, "up"));
    send(&suspended, libc::SIGCONT);
    finish(suspended);
    assert_eq!(
        project.sql("SELECT n FROM counter"),
        (2 * INCREMENTS).to_string()
    );
}

#[test]
fn concurrent_runners_apply_each_write_once() {
    let project = Project::start();
    project.write("1_counter.sql", COUNTER);
    let alone = "-- kalam:no-transaction\nUPDATE counter SET n = n + 1;\n";
    project.write("2_increments.sql", increments() + alone + &increments());
    for runner in [(); 3].map(|()| spawn(&project, "up")) {
        finish(runner);
    }
    assert_eq!(
        project.sql("SELECT n FROM counter"),
        (2 * INCREMENTS + 1).to_string()
    );
}
