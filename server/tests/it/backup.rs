//! Backups of the whole database, and their restore.

mod bank;
mod bit_flips;
#[cfg(target_os = "linux")]
mod commit_log;
mod consistency;
mod damage;
#[cfg(target_os = "linux")]
mod histories;
mod interruptions;
mod point_in_time;
mod restore_in_place;
mod retention;
mod revocations;
pub mod s3_server;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::harness::{ServerProcess, Session, server_command};

const NOTES: &str = "CREATE SHARED TABLE notes (id INT PRIMARY KEY, body TEXT)";
const COUNT: &str = "SELECT count(*)::INT FROM notes";

/// The environment variables of a command.
pub type Variables = Vec<(&'static str, String)>;

/// Runs statements that must succeed, and returns the rows of the last one.
async fn rows(session: &Session, sql: &str) -> Value {
    let response = session.try_sql(sql, Value::Null).await.unwrap();
    assert_eq!(response["status"], "success", "{sql}: {response}");
    response["results"].as_array().unwrap().last().unwrap()["rows"].clone()
}

/// Runs a statement that must fail with `code`, and returns the message.
async fn failure(session: &Session, sql: &str, code: &str) -> String {
    let response = session.try_sql(sql, Value::Null).await.unwrap();
    assert_eq!(response["error"]["code"], code, "{sql}: {response}");
    response["error"]["message"].as_str().unwrap().to_owned()
}

fn quoted(path: &Path) -> String {
    format!("'{}'", path.display())
}

/// Backs up to a quoted directory or to `STORAGE s`, and returns the id of the backup.
async fn back_up(session: &Session, destination: &str) -> String {
    let result = rows(session, &format!("BACKUP DATABASE TO {destination}")).await;
    result[0][1].as_str().unwrap().to_owned()
}

/// Returns the status of each backup, newest first.
async fn statuses(session: &Session, location: &str) -> Value {
    let listed = rows(session, &format!("SHOW BACKUPS FROM {location}")).await;
    let listed = listed.as_array().unwrap();
    listed.iter().map(|row| row[1].clone()).collect()
}

/// Starts a server in which `notes` has one cold and one hot row.
async fn server_with_notes(settings: &[(&str, &str)]) -> ServerProcess {
    let server = ServerProcess::start(settings).await;
    let fill = "INSERT INTO notes VALUES (1, 'cold'); STORAGE FLUSH ALL; INSERT INTO notes VALUES (2, 'hot')";
    server.sql_ok(&format!("{NOTES}; {fill}")).await;
    server
}

/// Runs `kalamdb-server` with arguments. Returns its output, or its error output if it fails.
async fn command(arguments: &[&str], variables: &Variables) -> Result<String, String> {
    let home = tempfile::tempdir().unwrap();
    let mut command = server_command(home.path());
    command.args(arguments).envs(variables.iter().cloned());
    let running = tokio::task::spawn_blocking(move || command.output());
    let output = running.await.unwrap().unwrap();
    if output.status.success() {
        Ok(String::from_utf8(output.stdout).unwrap())
    } else {
        Err(String::from_utf8(output.stderr).unwrap())
    }
}

async fn verify(directory: &Path) -> Result<String, String> {
    command(&["verify", directory.to_str().unwrap()], &Vec::new()).await
}

/// Runs `restore` with a source and its options.
pub async fn restore(
    source: &[&str],
    data: &Path,
    variables: &Variables,
) -> Result<String, String> {
    let arguments = [
        &["restore", "--data-dir", data.to_str().unwrap()][..],
        source,
    ]
    .concat();
    command(&arguments, variables).await
}

/// Restores a backup into a new directory, and starts a server on it.
pub async fn restored(source: &[&str], variables: &Variables) -> ServerProcess {
    let dir = tempfile::tempdir().unwrap();
    restore(source, &dir.path().join("data"), variables)
        .await
        .unwrap();
    ServerProcess::start_on(dir).await
}

async fn metric(server: &ServerProcess, name: &str) -> f64 {
    let request = server
        .client()
        .get(format!("{}/metrics", server.url()))
        .bearer_auth(server.token());
    let text = request.send().await.unwrap().text().await.unwrap();
    let value = text.lines().find_map(|line| line.strip_prefix(name));
    value.unwrap().trim().parse().unwrap()
}

/// Returns the files below a directory.
pub fn files(directory: &Path) -> BTreeSet<PathBuf> {
    let mut found = BTreeSet::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            found.extend(files(&entry.path()));
        } else {
            found.insert(entry.path());
        }
    }
    found
}

#[tokio::test]
async fn invalid_locations_are_rejected() {
    let (server, dir) = (server_with_notes(&[]).await, tempfile::tempdir().unwrap());
    let (session, link) = (server.session(), dir.path().join("link"));
    assert_eq!(rows(&session, "SHOW BACKUPS").await, json!([]));
    std::os::unix::fs::symlink(server.data(), &link).unwrap();
    for inside in [server.data().join("backups"), link.join("backups")] {
        let sql = format!("BACKUP DATABASE TO {}", quoted(&inside));
        let message = failure(&session, &sql, "INVALID_INPUT").await;
        assert!(message.contains("inside the data directory"), "{message}");
        assert!(!inside.exists());
    }
    for source in [dir.path().join("missing"), dir.path().to_owned()] {
        let sql = format!("RESTORE DATABASE FROM {}", quoted(&source));
        failure(&session, &sql, "NOT_FOUND").await;
    }
    let destination = dir.path().join("backups");
    back_up(&session, &quoted(&destination)).await;
    for id in ["20200101T000000000Z-000000", "../files/x"] {
        let sql = format!(
            "RESTORE DATABASE FROM {} BACKUP '{id}'",
            quoted(&destination)
        );
        failure(&session, &sql, "NOT_FOUND").await;
    }

    let source = [destination.to_str().unwrap()];
    let message = restore(&source, &server.data(), &Vec::new())
        .await
        .unwrap_err();
    assert!(message.contains("is not empty"), "{message}");
    assert_eq!(rows(&session, COUNT).await, json!([[2]]));

    let inside = server.data().join("backups").display().to_string();
    let variables = vec![
        ("KALAMDB_DATA_DIR", server.data().display().to_string()),
        ("KALAMDB_BACKUP_DIRECTORY", inside),
    ];
    let message = command(&["--check-config"], &variables).await.unwrap_err();
    assert!(message.contains("backup.directory"), "{message}");
}

#[tokio::test]
async fn a_restored_enum_keeps_its_order_and_accepts_new_labels() {
    let server = ServerProcess::start(&[]).await;
    let setup = "CREATE TYPE public.level AS ENUM ('low', 'high'); CREATE TABLE t (l public.level PRIMARY KEY); \
        INSERT INTO t VALUES ('high'), ('low'); STORAGE FLUSH ALL";
    server.sql_ok(setup).await;
    let directory = tempfile::tempdir().unwrap();
    back_up(&server.session(), &quoted(directory.path())).await;
    let copy = restored(&[directory.path().to_str().unwrap()], &Vec::new()).await;
    let sql = "ALTER TYPE level ADD VALUE 'mid' AFTER 'low'; INSERT INTO t VALUES ('mid'); \
        SELECT l FROM t WHERE l > 'low'::public.level ORDER BY l";
    assert_eq!(rows(&copy.session(), sql).await, json!([["mid"], ["high"]]));
}

#[tokio::test]
async fn a_restored_table_without_a_key_keeps_its_arrays_and_its_partial_index() {
    let server = ServerProcess::start(&[]).await;
    let setup = "CREATE TABLE t (email TEXT, tags TEXT[], is_active BOOLEAN); \
        CREATE UNIQUE INDEX ON t (lower(email)) WHERE is_active; \
        INSERT INTO t VALUES ('A', '{x,y}', true); STORAGE FLUSH ALL";
    server.sql_ok(setup).await;
    let directory = tempfile::tempdir().unwrap();
    back_up(&server.session(), &quoted(directory.path())).await;
    let copy = restored(&[directory.path().to_str().unwrap()], &Vec::new()).await;
    let duplicate = "INSERT INTO t VALUES ('a', NULL, true)";
    failure(&copy.session(), duplicate, "CONSTRAINT_VIOLATION").await;
    let sql = "INSERT INTO t VALUES ('a', '{y}', false); SELECT tags FROM t WHERE 'y' = ANY(tags) ORDER BY email";
    assert_eq!(
        rows(&copy.session(), sql).await,
        json!([[["x", "y"]], [["y"]]])
    );
}
