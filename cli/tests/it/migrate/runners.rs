//! `kalam migrate up` with runners that race, are killed or are suspended.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};

use super::Project;
use crate::test_server::Server;

const INCREMENTS: usize = 60;
const COUNTER: &str =
    "CREATE SHARED TABLE counter (id INT PRIMARY KEY, n INT); INSERT INTO counter VALUES (1, 0);";
const EXPIRE_LEASE: &str =
    "UPDATE kalam_migrations.lock SET expires_at = NOW() - INTERVAL '1 hour'";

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
    assert_eq!(
        messages.matches("Applying 1_counter.sql").count(),
        1,
        "{messages}"
    );
    assert_eq!(run("SELECT n FROM counter"), format!("{INCREMENTS}\n"));
}

#[test]
#[ignore = "slow"]
fn a_killed_or_suspended_runner_is_taken_over() {
    let project = Project::start();
    project.write("1_counter.sql", COUNTER);
    project.check("up", 0, "Applied 1 migration.");

    project.write("2_killed.sql", increments());
    let mut killed = spawn_applying(&project);
    killed.kill().unwrap();
    killed.wait().unwrap();
    project.sql(EXPIRE_LEASE);
    finish(spawn(&project, "up"));

    project.write("3_suspended.sql", increments());
    let suspended = spawn_applying(&project);
    send(&suspended, libc::SIGSTOP);
    project.sql(EXPIRE_LEASE);
    let successor = spawn(&project, "up");
    finish(successor);
    send(&suspended, libc::SIGCONT);
    finish(suspended);

    project.write("4_stopped.sql", increments());
    let mut stopped = spawn_applying(&project);
    send(&stopped, libc::SIGTERM);
    stopped.wait().unwrap();
    assert_eq!(project.sql("SELECT runner FROM kalam_migrations.lock"), "");
    finish(spawn(&project, "up"));
    assert_eq!(
        project.sql("SELECT n FROM counter"),
        (3 * INCREMENTS).to_string()
    );

    project.sql(
        "UPDATE kalam_migrations.lock SET runner = 'other', expires_at = NOW() + INTERVAL '1 hour'",
    );
    project.check(
        "up --wait 0",
        1,
        "another runner still holds the migration lock",
    );
}

#[test]
fn ddl_with_an_unknown_outcome_needs_a_decision() {
    let project = Project::start();
    project.write("1_first.sql", "SELECT 1");
    project.check("up", 0, "Applied 1 migration.");
    // This is the row that a runner leaves if it is killed during DDL.
    let claim = |version: u32, started_at: &str| {
        project.sql(&format!(
            "INSERT INTO kalam_migrations.statements VALUES ({version}, 1, '', 'killed', {started_at}, NULL)
             ON CONFLICT (version, number) DO UPDATE SET started_at = excluded.started_at"
        ));
    };
    project.write(
        "2_skipped.sql",
        "CREATE NAMESPACE skipped; CREATE NAMESPACE later",
    );
    claim(2, "NOW() + INTERVAL '1 hour'");
    project.check(
        "up --wait 0 --interrupted retry",
        1,
        "Waiting for a statement",
    );
    claim(2, "NOW() - INTERVAL '1 hour'");
    project.check("status -F csv", 0, "skipped.sql,started,2,0");
    project.check(
        "up",
        1,
        "2_skipped.sql:1: an earlier run started this statement",
    );
    project.check("up --interrupted skip", 0, "after statement 1");
    project.write("3_retried.sql", "CREATE NAMESPACE retried");
    claim(3, "NOW() - INTERVAL '1 hour'");
    project.check("up --interrupted retry", 0, "Applied 1 migration.");
    let created = "SELECT namespace_id FROM system.namespaces WHERE namespace_id IN ('skipped', 'later', 'retried') ORDER BY 1";
    assert_eq!(project.sql(created), "later\nretried");
}
