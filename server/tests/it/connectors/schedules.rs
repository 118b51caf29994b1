//! Schedules across crashes, failovers and restores. `tests/routines/schedules.txt` has their SQL behaviour.

use serde_json::{Value, json};

use super::{run, wait_for};
use crate::backup::restored;
use crate::harness::{ServerProcess, Session, TestCluster, TestNode, eventually};
use crate::ws::test_client::Client;

const USERS: u64 = 100;

/// The readings of each user in one round. A round needs more than one batch.
const READINGS: u64 = 110;

const SCHEMA: &str = "
    CREATE SHARED TABLE runs (id UUID PRIMARY KEY DEFAULT UUID_V7(), name TEXT, since DATETIME, until DATETIME);
    CREATE SCHEDULE by_interval EVERY '1 second' AS INSERT INTO runs (name, since, until) VALUES ('default.by_interval', $1, $2);
    CREATE SCHEDULE by_cron CRON '* * * * * *' AS INSERT INTO runs (name, since, until) VALUES ('default.by_cron', $1, $2);
    CREATE STREAM TABLE readings (value INT) WITH (TTL_SECONDS = 1);
    CREATE SHARED TABLE sums (device TEXT PRIMARY KEY, total BIGINT);
    CREATE TOPIC changes; ALTER TOPIC changes ADD SOURCE readings ON INSERT;
    CREATE SCHEDULE rollup FROM TOPIC changes AS INSERT INTO sums SELECT _user, sum(value) FROM batch GROUP BY 1
        ON CONFLICT (device) DO UPDATE SET total = sums.total + EXCLUDED.total";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i23_schedules_are_exact_after_a_crash_and_a_restore() {
    let mut server = ServerProcess::start(&[]).await;
    create(&server.session()).await;
    resume_with_backlog(&server.session()).await;
    server.kill();
    let server = server.start_again().await;
    check(&server.session(), 1).await;

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    server
        .sql_ok(&format!("STORAGE FLUSH ALL; BACKUP DATABASE TO '{path}'"))
        .await;
    let copy = restored(&[path], &Vec::new()).await;
    wait_for(&copy.session(), "state = 'stopped'").await;
    copy.sql_ok("ALTER SCHEDULE by_interval RESUME; ALTER SCHEDULE by_cron RESUME")
        .await;
    resume_with_backlog(&copy.session()).await;
    check(&copy.session(), 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i23_schedules_are_exact_while_the_leaders_of_a_split_cluster_are_killed() {
    let mut cluster = TestCluster::start(3, super::CLUSTER).await;
    let root = cluster[0].session();
    create(&root).await;
    resume_with_backlog(&root).await;
    for _ in 0..2 {
        let sql = "SELECT max(current_leader)::INT FROM system.cluster_groups WHERE group_id = 0";
        let id = value(&cluster[0].session(), sql).await.as_u64().unwrap() as usize;
        cluster[id - 1].kill();
        check(&cluster[id % 3].session(), 1).await;
        cluster[id - 1].start().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscriber_receives_the_alerts_of_a_schedule() {
    let node = TestNode::start().await;
    let schema = "CREATE SHARED TABLE alerts (device TEXT PRIMARY KEY); CREATE TOPIC high;
        ALTER TOPIC high ADD SOURCE notes ON INSERT WHERE id > 80;
        CREATE SCHEDULE alert FROM TOPIC high AS INSERT INTO alerts SELECT _user FROM batch";
    node.sql_ok("root", &format!("{}; {schema}", super::SCHEMA))
        .await;
    let mut client = Client::open(&node, "root").await;
    client
        .subscribe("alerts", "SELECT * FROM default.alerts")
        .await;
    for (user, id) in [("ann", 20), ("bob", 90)] {
        node.sql_ok(
            "root",
            &format!("EXECUTE AS USER '{user}' (INSERT INTO notes (id) VALUES ({id}))"),
        )
        .await;
    }
    assert_eq!(
        client.changes("alerts", 1).await[0]["rows"][0]["device"],
        "bob"
    );
    node.stop().await;
}

async fn create(root: &Session) {
    run(
        root,
        &for_each_user("CREATE USER {user} WITH INTERNAL ROLE user;"),
    )
    .await;
    run(root, SCHEMA).await;
}

fn for_each_user(sql: &str) -> String {
    (0..USERS)
        .map(|n| sql.replace("{user}", &format!("'device{n}'")))
        .collect()
}

/// Pauses the rollup until a round of readings has expired from its table.
async fn resume_with_backlog(root: &Session) {
    run(root, "ALTER SCHEDULE rollup PAUSE").await;
    let values = Vec::from_iter((1..=READINGS).map(|n| format!("({n})"))).join(",");
    run(
        root,
        &for_each_user(&format!(
            "EXECUTE AS USER {{user}} (INSERT INTO readings VALUES {values});"
        )),
    )
    .await;
    value(
        root,
        "EXECUTE AS USER 'device99' (SELECT nullif(count(*) = 0, false) FROM readings)",
    )
    .await;
    run(root, "ALTER SCHEDULE rollup RESUME").await;
}

/// Waits for further ticks and for the backlog. Then checks the sums, and that each range starts where the last has ended.
async fn check(root: &Session, rounds: u64) {
    let now = value(root, "SELECT NOW()::TEXT").await;
    let (now, messages) = (now.as_str().unwrap(), rounds * USERS * READINGS);
    wait_for(
        root,
        &format!("(last_tick_at > '{now}' OR (positions ->> '0') = '{messages}')"),
    )
    .await;
    let total = rounds * READINGS * (READINGS + 1) / 2;
    let exact = format!("SELECT count(*)::INT FROM sums WHERE total = {total}");
    assert_eq!(value(root, &exact).await, json!(USERS));
    let adjacent = "SELECT bool_and(since = coalesce(previous, created_at) AND since < until AND until = date_trunc('second', until))
        FROM (SELECT *, lag(until) OVER (PARTITION BY name ORDER BY until) AS previous FROM runs) r
        JOIN system.connectors ON connector_id = name";
    assert_eq!(value(root, adjacent).await, true);
}

/// Repeats a query until it returns a value other than NULL.
async fn value(root: &Session, sql: &str) -> Value {
    eventually(sql, async || {
        let value = root.try_sql(sql, Value::Null).await?["results"][0]["rows"][0][0].take();
        (!value.is_null()).then_some(value)
    })
    .await
}
