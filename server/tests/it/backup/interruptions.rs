//! Interruptions of a running backup: a crash, a cancellation, or a compaction of the segments that it copies.

use hyper::Method;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::s3_server::{S3Server, SOURCE};
use super::{
    COUNT, NOTES, back_up, command, files, quoted, restore, restored, rows, statuses, verify,
};
use crate::harness::{ServerProcess, eventually};

/// Starts a backup, and returns the task that waits for its response.
fn start_backup(server: &ServerProcess, destination: &str) -> JoinHandle<Option<Value>> {
    let (session, sql) = (
        server.session(),
        format!("BACKUP DATABASE TO {destination}"),
    );
    tokio::spawn(async move { session.try_sql(&sql, Value::Null).await })
}

/// Starts a server with one row in a bucket. A backup pauses when it reads a segment that the bucket holds back.
async fn server_with_bucket(s3: &S3Server) -> ServerProcess {
    let server = ServerProcess::start(&[]).await;
    server.sql_ok(&s3.create_storage()).await;
    let fill = "INSERT INTO notes VALUES (1, 'a'); STORAGE FLUSH ALL";
    server
        .sql_ok(&format!("{NOTES} WITH (STORAGE_ID = 'far'); {fill}"))
        .await;
    server
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_crash_during_a_backup_leaves_earlier_backups_valid() {
    let (s3, dir) = (S3Server::start().await, tempfile::tempdir().unwrap());
    let (mut server, destination) = (server_with_bucket(&s3).await, quoted(dir.path()));
    back_up(&server.session(), &destination).await;
    server
        .sql_ok("INSERT INTO notes VALUES (2, 'b'); STORAGE FLUSH ALL")
        .await;
    s3.hold(Method::GET, ".parquet");
    let backup = start_backup(&server, &destination);
    s3.wait_until_held().await;
    let listed = rows(&server.session(), "SHOW BACKUPS").await;
    let interrupted = listed[0][0].as_str().unwrap();
    assert!(server.data().join("db/checkpoint").exists());
    server.kill();
    assert_eq!(backup.await.unwrap(), None);
    s3.release();

    let verified = verify(dir.path()).await.unwrap();
    assert!(
        verified.contains(&format!("{interrupted}: incomplete")),
        "{verified}"
    );
    let source = dir.path().to_str().unwrap();
    let copy = restored(&[source], &Vec::new()).await;
    assert_eq!(rows(&copy.session(), COUNT).await, json!([[1]]));
    let data = dir.path().join("data");
    let rejected = restore(&[source, "--backup", interrupted], &data, &Vec::new()).await;
    assert!(
        rejected
            .unwrap_err()
            .contains(&format!("{interrupted}.json is missing"))
    );
    assert!(!data.exists());

    // The links of a leftover checkpoint would keep erased rows on the disk.
    let server = server.start_again().await;
    assert!(!server.data().join("db/checkpoint").exists());
    let session = server.session();
    assert_eq!(
        statuses(&session, &destination).await,
        json!(["incomplete", "complete"])
    );
    back_up(&session, &destination).await;
    assert_eq!(
        statuses(&session, &destination).await,
        json!(["complete", "complete"])
    );
    let is_left_over = |path: &std::path::PathBuf| path.to_str().unwrap().contains(interrupted);
    assert!(!files(dir.path()).iter().any(is_left_over));
    verify(dir.path()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_backup_reports_progress_and_a_cancelled_one_leaves_nothing() {
    let (s3, dir) = (S3Server::start().await, tempfile::tempdir().unwrap());
    let server = server_with_bucket(&s3).await;
    let session = server.session();
    s3.hold(Method::GET, ".parquet");
    let backup = start_backup(&server, &quoted(dir.path()));
    s3.wait_until_held().await;
    let running = "SELECT job_id FROM system.jobs
                   WHERE job_type = 'backup' AND status = 'running' AND progress > 0 AND progress < 1";
    let job = eventually("progress", async || {
        rows(&session, running).await[0][0]
            .as_str()
            .map(str::to_owned)
    })
    .await;
    rows(&session, &format!("KILL JOB '{job}'")).await;
    let response = backup.await.unwrap().unwrap();
    assert_eq!(
        response["error"]["message"],
        format!("job '{job}' was cancelled")
    );
    s3.release();
    eventually("the files to be removed", async || {
        files(dir.path()).is_empty().then_some(())
    })
    .await;
    assert!(!server.data().join("db/checkpoint").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn segments_that_are_replaced_during_a_backup_stay_until_it_ends() {
    const TABLES: usize = 8;
    let s3 = S3Server::start().await;
    let server = ServerProcess::start(&[("KALAMDB_STORAGE_KEEP_REPLACED_HOURS", "0")]).await;
    let for_each_table = |sql: &str| {
        Vec::from_iter((0..TABLES).map(|n| sql.replace('#', &n.to_string()))).join("; ")
    };
    let create = "CREATE SHARED TABLE t# (id INT PRIMARY KEY); INSERT INTO t# VALUES (1), (2)";
    server.sql_ok(&s3.create_storage()).await;
    server
        .sql_ok(&format!("{}; STORAGE FLUSH ALL", for_each_table(create)))
        .await;

    // Each of the backup's few threads stops at its first upload, so most segments have not been read.
    s3.hold(Method::PUT, "/files/");
    let backup = start_backup(&server, "STORAGE far");
    s3.wait_until_held().await;
    let delete = for_each_table("DELETE FROM t# WHERE id = 1");
    server
        .sql_ok(&format!("{delete}; STORAGE COMPACT ALL; STORAGE FLUSH ALL"))
        .await;
    let replaced = server.data().join("storage/.replaced");
    assert_eq!(files(&replaced).len(), TABLES);
    s3.release();
    assert_eq!(backup.await.unwrap().unwrap()["status"], "success");

    let copy = restored(&[SOURCE], &s3.variables()).await;
    for table in 0..TABLES {
        let ids = rows(
            &copy.session(),
            &format!("SELECT id FROM t{table} ORDER BY id"),
        )
        .await;
        assert_eq!(ids, json!([[1], [2]]));
    }
    eventually("the replaced files to be deleted", async || {
        files(&replaced).is_empty().then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_backup_that_is_deleted_during_verify_is_not_damaged() {
    let s3 = S3Server::start().await;
    let server = server_with_bucket(&s3).await;
    let session = server.session();
    let deleted = back_up(&session, "STORAGE far").await;
    let kept = back_up(&session, "STORAGE far").await;
    // Backups never share their keys, so the deletion removes this part.
    s3.hold(Method::GET, "-jwt-secret");
    let delete = async {
        s3.wait_until_held().await;
        std::fs::remove_file(s3.backups().join(format!("manifests/{deleted}.json"))).unwrap();
        back_up(&session, "STORAGE far").await;
        s3.release();
    };
    let (arguments, variables) = (["verify", SOURCE], s3.variables());
    let (verified, ()) = tokio::join!(command(&arguments, &variables), delete);
    let verified = verified.unwrap();
    assert!(verified.contains(&format!("{kept}: ok")), "{verified}");
    assert!(!verified.contains(&deleted), "{verified}");
}
