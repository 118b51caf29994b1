//! RESTORE DATABASE, which replaces the data of a server at its next start.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::{COUNT, back_up, command, failure, quoted, rows, server_with_notes};
use crate::harness::{ServerProcess, eventually};
use crate::ws::test_client::Client;

const ALL: &str = "SELECT * FROM default.notes";

async fn connect(server: &ServerProcess) -> Client {
    let mut client = Client::connect(server.url(), "", Some(server.token())).await;
    assert_eq!(client.next().await["type"], "auth_success");
    client
}

/// Returns the directories whose names start with `prefix`.
fn directories(data: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(data).unwrap().flatten();
    let matching = entries.filter(|entry| entry.file_name().to_str().unwrap().starts_with(prefix));
    matching.map(|entry| entry.path()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_a_restore_takes_effect_at_the_next_start_and_subscribers_resync() {
    let (server, dir) = (server_with_notes(&[]).await, tempfile::tempdir().unwrap());
    let session = server.session();
    rows(
        &session,
        &format!(
            "CREATE STORAGE disk TYPE 'filesystem' PATH {}",
            quoted(dir.path())
        ),
    )
    .await;
    let id = back_up(&session, "STORAGE disk").await;
    rows(&session, "INSERT INTO notes VALUES (3, 'later')").await;
    // The second statement replaces the restore that the first has staged.
    back_up(&session, "STORAGE disk").await;
    rows(
        &session,
        &format!("RESTORE DATABASE FROM {}", quoted(dir.path())),
    )
    .await;
    let staged = rows(
        &session,
        &format!("RESTORE DATABASE FROM STORAGE disk BACKUP '{id}'"),
    )
    .await;
    assert_eq!(staged[0][1], id);

    // A second server on the same directory must not replace the data of the running one.
    let data = server.data();
    let second = command(
        &["--port", "0", "--data-dir", data.to_str().unwrap()],
        &Vec::new(),
    )
    .await;
    assert!(second.unwrap_err().contains("in use"));
    assert!(directories(&data, "replaced-").is_empty());
    rows(&session, "INSERT INTO notes VALUES (4, 'staged')").await;
    let from = connect(&server).await.subscribe("s", ALL).await.last_seq();

    let server = server.start_again().await;
    server
        .sql_ok("INSERT INTO notes VALUES (5, 'restored')")
        .await;
    let mut client = connect(&server).await;
    client.request("s", ALL, json!({"from": from})).await;
    client.next_typed("s", "resync").await;
    assert_eq!(
        client.load("s").await.column("id"),
        [json!(1), json!(2), json!(5)]
    );
    assert!(directories(&data, "restore-").is_empty());

    let (replaced, old) = (
        directories(&data, "replaced-"),
        tempfile::tempdir().unwrap(),
    );
    assert_eq!(replaced.len(), 1);
    fs::rename(&replaced[0], old.path().join("data")).unwrap();
    let old = ServerProcess::start_on(old).await;
    let bodies = rows(&old.session(), "SELECT body FROM notes ORDER BY id").await;
    assert_eq!(bodies, json!([["cold"], ["hot"], ["later"], ["staged"]]));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_swap_that_a_crash_has_interrupted_is_completed() {
    let entries = ["db", "storage", "jwt-secret", "storage-key"];
    let mut steps = Vec::from_iter(
        entries.map(|name| (name.to_owned(), format!("replaced-unfinished/{name}"))),
    );
    steps.push(("restore-staged".to_owned(), "restore-installing".to_owned()));
    steps.extend(entries.map(|name| (format!("restore-installing/{name}"), name.to_owned())));

    let (mut server, dir) = (server_with_notes(&[]).await, tempfile::tempdir().unwrap());
    back_up(&server.session(), &quoted(dir.path())).await;
    let sql = format!(
        "INSERT INTO notes VALUES (3, 'later'); RESTORE DATABASE FROM {}",
        quoted(dir.path())
    );
    for (round, done) in [1, 5, 6, steps.len()].into_iter().enumerate() {
        server.sql_ok(&sql).await;
        server.kill();
        let data = server.data();
        fs::create_dir(data.join("replaced-unfinished")).unwrap();
        for (from, to) in &steps[..done] {
            fs::rename(data.join(from), data.join(to)).unwrap();
        }
        server = server.start_again().await;
        assert_eq!(rows(&server.session(), COUNT).await, json!([[2]]));
        let replaced = directories(&data, "replaced-");
        assert_eq!(replaced.len(), round + 1);
        assert!(
            replaced
                .iter()
                .all(|old| entries.iter().all(|name| old.join(name).exists()))
        );
    }

    // Deleting the staged directory cancels the restore.
    server.sql_ok(&sql).await;
    fs::remove_dir_all(server.data().join("restore-staged")).unwrap();
    let server = server.start_again().await;
    assert_eq!(rows(&server.session(), COUNT).await, json!([[3]]));
}

#[tokio::test]
async fn no_server_starts_on_the_remains_of_an_interrupted_restore() {
    let data = tempfile::tempdir().unwrap();
    fs::create_dir_all(data.path().join("restore-unfinished/db")).unwrap();
    let arguments = ["--port", "0", "--data-dir", data.path().to_str().unwrap()];
    let message = command(&arguments, &Vec::new()).await.unwrap_err();
    assert!(message.contains("was interrupted"), "{message}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_that_is_cancelled_at_its_end_stages_nothing() {
    let (server, dir) = (server_with_notes(&[]).await, tempfile::tempdir().unwrap());
    let (session, location) = (server.session(), quoted(dir.path()));
    back_up(&session, &location).await;
    // The job's last step deletes the earlier staged restore. Many files make that step long enough to cancel.
    let staged = server.data().join("restore-staged");
    fs::create_dir(&staged).unwrap();
    for number in 0..5_000 {
        fs::write(staged.join(number.to_string()), "").unwrap();
    }
    let cancel = async {
        eventually("the last step", async || {
            (!staged.join("0").exists()).then_some(())
        })
        .await;
        let jobs = "SELECT job_id FROM system.jobs WHERE job_type = 'restore'";
        let jobs = rows(&session, jobs).await;
        let kill = format!("KILL JOB '{}'", jobs[0][0].as_str().unwrap());
        session.try_sql(&kill, Value::Null).await.unwrap();
    };
    let sql = format!("RESTORE DATABASE FROM {location}");
    let (response, ()) = tokio::join!(session.try_sql(&sql, Value::Null), cancel);
    // A backup starts only after the restore's thread has finished.
    back_up(&session, &location).await;
    assert_eq!(staged.exists(), response.unwrap()["status"] == "success");
}

#[tokio::test]
async fn a_statement_that_times_out_before_it_finds_the_backup_starts_no_job() {
    let (original, dir) = (server_with_notes(&[]).await, tempfile::tempdir().unwrap());
    let location = quoted(dir.path());
    let id = back_up(&original.session(), &location).await;
    // A pipe in place of the manifest makes the source slow.
    let path = dir.path().join(format!("manifests/{id}.json"));
    let manifest = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    let created = std::process::Command::new("mkfifo").arg(&path).status();
    assert!(created.unwrap().success());
    let opened = fs::File::options().read(true).write(true).open(&path);
    let mut pipe = opened.unwrap();

    let server = ServerProcess::start(&[("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "1000")]).await;
    let session = server.session();
    let sql = format!("RESTORE DATABASE FROM {location} BACKUP '{id}'");
    failure(&session, &sql, "STATEMENT_TIMEOUT").await;
    pipe.write_all(&manifest).unwrap();
    drop(pipe);
    let sql = "SELECT job_id FROM system.jobs WHERE job_type = 'restore'";
    let jobs = eventually("the list of jobs", async || {
        let response = session.try_sql(sql, Value::Null).await.unwrap();
        (response["status"] == "success").then(|| response["results"][0]["rows"].clone())
    })
    .await;
    assert_eq!(jobs, json!([]));
}
