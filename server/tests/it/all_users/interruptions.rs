//! EXECUTE FOR ALL USERS changes no user twice, whatever interrupts it.

use serde_json::{Value, json};

use super::{create_users, rows};
use crate::harness::{ServerProcess, Session, TestCluster, eventually};

/// Enough accounts for several pages.
const USERS: usize = 800;

const SETTINGS: [(&str, &str); 1] = [("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "600000")];

/// Gives root and each new user a counter with the value 0.
async fn prepare(session: &Session) {
    create_users(session, 0..USERS).await;
    let fill = "CREATE USER TABLE t (id INT PRIMARY KEY, n INT); EXECUTE FOR ALL USERS (INSERT INTO t VALUES (1, 0))";
    rows(session, fill).await;
}

/// Starts jobs that increment every counter, until one is seen after its first page. Returns the id of that job.
async fn start_incrementing(session: impl Fn() -> Session) -> String {
    let running = "SELECT job_id FROM system.jobs WHERE job_type = 'all_users' AND status = 'running' AND progress > 0";
    loop {
        let own = session();
        let increment = "EXECUTE FOR ALL USERS (UPDATE t SET n = n + 1)";
        let request = tokio::spawn(async move { own.try_sql(increment, Value::Null).await });
        while !request.is_finished() {
            if let Some(id) = rows(&session(), running).await[0][0].as_str() {
                return id.to_owned();
            }
        }
        let response = request.await.unwrap().unwrap();
        assert_eq!(response["status"], "success", "{response}");
    }
}

/// Waits for the job, and asserts that every increment has reached every counter once.
async fn assert_completes(session: &Session, id: &str) {
    let job = format!(
        "SELECT status, progress, (result->>'rows')::INT FROM system.jobs WHERE job_id = '{id}' AND finished_at IS NOT NULL"
    );
    let finished = eventually("the end of the job", async || {
        let response = session.try_sql(&job, Value::Null).await?;
        response["results"][0]["rows"].get(0).cloned()
    })
    .await;
    assert_eq!(finished[0], "completed");
    assert_eq!(finished[1].as_f64(), Some(1.0));
    assert_eq!(finished[2], json!(USERS + 1));
    let increments = "SELECT (count(*) - 1)::INT FROM system.jobs WHERE job_type = 'all_users'";
    let increments = rows(session, increments).await[0][0].take();
    let counters = "SELECT n, count(*)::INT FROM all_users('t') GROUP BY n";
    let expected = json!([[increments, USERS + 1]]);
    assert_eq!(rows(session, counters).await, expected);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_job_continues_after_a_crash_and_stops_at_kill_job() {
    let server = ServerProcess::start(&SETTINGS).await;
    prepare(&server.session()).await;
    let id = start_incrementing(|| server.session()).await;
    let server = server.start_again().await;
    let session = server.session();
    assert_completes(&session, &id).await;

    // A job can finish before KILL JOB arrives.
    let id = loop {
        let id = start_incrementing(|| server.session()).await;
        let killed = server.sql(&format!("KILL JOB '{id}'")).await;
        if killed["status"] == "success" {
            break id;
        }
        assert_eq!(killed["error"]["code"], "INVALID_INPUT", "{killed}");
    };
    // Jobs run in order, so the runner has left the cancelled job when this one returns.
    rows(
        &session,
        "EXECUTE FOR ALL USERS (DELETE FROM t WHERE id = 2)",
    )
    .await;
    let job = format!("SELECT status, result::TEXT FROM system.jobs WHERE job_id = '{id}'");
    let job = rows(&session, &job).await[0].take();
    assert_eq!(job[0], "cancelled");
    let result: Value = serde_json::from_str(job[1].as_str().unwrap()).unwrap();
    let counters = "SELECT _user, n FROM all_users('t') ORDER BY _user";
    let counters = rows(&session, counters).await;
    let (counters, mut changed) = (counters.as_array().unwrap(), 0);
    for counter in counters {
        let is_reported = counter[0].as_str() <= result["last_user"].as_str()
            || result["later_users"]
                .as_array()
                .unwrap()
                .contains(&counter[0]);
        assert_eq!(
            counter[1] == counters[0][1],
            is_reported,
            "{counter} {result}"
        );
        changed += u64::from(is_reported);
    }
    assert_eq!(result["changed_users"], changed);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_job_continues_after_a_rewrite_of_its_table() {
    let server = ServerProcess::start(&SETTINGS).await;
    let session = server.session();
    prepare(&session).await;
    let id = start_incrementing(|| server.session()).await;
    rows(&session, "ALTER TABLE t ALTER n TYPE INT USING n + 0").await;
    assert_completes(&session, &id).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_job_continues_on_the_next_leader() {
    let cluster = TestCluster::start(3, &SETTINGS).await;
    prepare(&cluster[cluster.leader().await].session()).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let id = start_incrementing(|| cluster[follower].session()).await;
    // A paused leader later continues its page, which must change nothing.
    cluster[leader].signal(libc::SIGSTOP);
    assert_completes(&cluster[follower].session(), &id).await;
    cluster[leader].signal(libc::SIGCONT);
    assert_completes(&cluster[leader].session(), &id).await;
    cluster[follower].assert_replicas_agree(3).await;
}
