//! CLUSTER SPLIT with many users, and the operations whose work it divides among the Raft groups.
//!
//! `KALAMDB_TEST_GROUPS=4` runs the other cluster tests on split clusters.

use std::collections::BTreeSet;

use kalam_model::{GroupLayout, Scope, UserId};
use serde_json::{Value, json};

use super::{new_node, recover_single, wait_for_members};
use crate::backup::restored;
use crate::harness::{ClusterProcess, TestCluster, eventually};

const SPLIT: &str = "CLUSTER SPLIT INTO 4 GROUPS";

/// The number of accounts, including root.
const USERS: u64 = 13;

/// Starts a cluster in which every user has a cold row and a hot row.
async fn filled_cluster() -> TestCluster {
    let cluster = TestCluster::start(3, &[]).await;
    let names = Vec::from_iter((1..USERS).map(|number| format!("user{number}")));
    let layout = GroupLayout::split_into(4).unwrap();
    let groups = names
        .iter()
        .map(|name| layout.group_of(&Scope::User(UserId::new(name).unwrap())));
    assert_eq!(BTreeSet::from_iter(groups).len(), 4);
    for name in names {
        cluster[0]
            .sql_ok(&format!(
                "CREATE USER '{name}' WITH PASSWORD 'a-long-enough-password'"
            ))
            .await;
    }
    let content = "CREATE TABLE notes (id INT PRIMARY KEY, body TEXT); CREATE SHARED TABLE rooms (id INT PRIMARY KEY);
        CREATE TOPIC inserts; ALTER TOPIC inserts ADD SOURCE notes ON INSERT;
        EXECUTE FOR ALL USERS (INSERT INTO notes VALUES (1, 'cold')); STORAGE FLUSH ALL;
        EXECUTE FOR ALL USERS (INSERT INTO notes VALUES (2, 'hot'))";
    cluster[0].sql_ok(content).await;
    cluster
}

/// The queries that count the notes and their topic messages.
const COUNTS: &str =
    "SELECT id FROM all_users('notes'); CONSUME FROM inserts FROM EARLIEST LIMIT 1000";

#[track_caller]
fn assert_notes_per_user(counts: &Value, notes: u64) {
    assert_eq!(
        [0, 1].map(|index| counts["results"][index]["row_count"].as_u64()),
        [Some(notes * USERS); 2]
    );
}

async fn error_code(node: &ClusterProcess, sql: &str) -> Value {
    node.sql(sql).await["error"]["code"].take()
}

#[tokio::test]
#[ignore = "slow"]
async fn transactions_across_groups_are_counted_before_the_split_and_rejected_after_it() {
    let cluster = filled_cluster().await;
    let node = &cluster[cluster.follower().await];
    let transactions = |id| {
        [
            format!(
                "BEGIN; INSERT INTO notes VALUES ({id}, ''); INSERT INTO rooms VALUES ({id}); COMMIT"
            ),
            format!(
                "BEGIN; EXECUTE AS USER 'user1' (INSERT INTO notes VALUES ({id}, '')); EXECUTE AS USER 'user2' (INSERT INTO notes VALUES ({id}, '')); COMMIT"
            ),
            format!(
                "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT * FROM notes; INSERT INTO rooms VALUES ({id} + 100); COMMIT"
            ),
            format!(
                "WITH room AS (INSERT INTO rooms VALUES (-{id}) RETURNING id) INSERT INTO notes SELECT id, '' FROM room"
            ),
        ]
    };
    let read_both = |id| {
        format!("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT * FROM rooms, notes; INSERT INTO notes VALUES ({id}, ''); COMMIT;
        BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM rooms, notes; INSERT INTO rooms VALUES ({id}); COMMIT")
    };
    for sql in transactions(10).into_iter().chain([read_both(11)]) {
        node.sql_ok(&sql).await;
    }
    let counter =
        "SELECT metric_value FROM system.stats WHERE metric_name = 'cross_group_transactions'";
    assert_eq!(node.rows(counter).await, json!([["4"]]));

    node.sql_ok(SPLIT).await;
    node.sql_ok(&read_both(12)).await;
    for sql in transactions(20) {
        assert_eq!(error_code(node, &sql).await, "UNSUPPORTED", "{sql}");
    }
    let written = "SELECT id FROM all_users('notes') WHERE abs(id) = 20 UNION SELECT id FROM rooms WHERE abs(id) = 20";
    assert_eq!(node.rows(written).await, json!([]));
}

#[tokio::test]
async fn a_cluster_is_split_once_and_needs_separate_directories() {
    let cluster = TestCluster::start(3, &[]).await;
    let node = &cluster[0];
    let storage = "CREATE STORAGE mixed TYPE 'filesystem' PATH '/proc/self/cwd/mixed' USER_TABLES_TEMPLATE '{namespace}/{tableName}{userId}'";
    node.sql_ok(storage).await;
    assert_eq!(error_code(node, SPLIT).await, "UNSUPPORTED");
    node.sql_ok(&format!("DROP STORAGE mixed; {SPLIT}; {SPLIT}"))
        .await;
    assert_eq!(error_code(node, storage).await, "UNSUPPORTED");
    assert_eq!(
        error_code(node, "CLUSTER SPLIT INTO 8 GROUPS").await,
        "UNSUPPORTED"
    );
    let groups = "SELECT group_type, slot_from::INT, slot_to::INT FROM system.cluster_groups WHERE node_id = 1 ORDER BY group_id";
    assert_eq!(
        node.rows(groups).await,
        json!([
            ["main", 0, 1023],
            ["user", 0, 255],
            ["user", 256, 511],
            ["user", 512, 767],
            ["user", 768, 1023]
        ])
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn i21_jobs_reach_every_group_and_a_single_node_gets_all_of_them_back() {
    let mut cluster = filled_cluster().await;
    let node = &cluster[cluster.follower().await];
    node.sql_ok(SPLIT).await;
    let work = "EXECUTE FOR ALL USERS (INSERT INTO notes VALUES (3, 'new')); CREATE UNIQUE INDEX ON notes (body) INCLUDE (id);
        ALTER TABLE notes ALTER COLUMN body SET NOT NULL; STORAGE FLUSH ALL;
        EXECUTE FOR ALL USERS (UPDATE notes SET body = 'changed' WHERE id = 2); STORAGE COMPACT ALL";
    assert_eq!(node.sql_ok(work).await["results"][0]["row_count"], USERS);
    for user in 1..USERS {
        let duplicate =
            format!("EXECUTE AS USER 'user{user}' (INSERT INTO notes VALUES (9, 'cold'))");
        assert_eq!(error_code(node, &duplicate).await, "CONSTRAINT_VIOLATION");
    }
    assert_notes_per_user(&node.sql_ok(COUNTS).await, 3);
    node.assert_replicas_agree(3).await;

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    node.sql_ok(&format!("BACKUP DATABASE TO '{path}'")).await;
    assert_notes_per_user(
        &restored(&[path], &Vec::new()).await.sql_ok(COUNTS).await,
        3,
    );
    let undo =
        format!("EXECUTE AS USER 'user1' (TRUNCATE notes); RESTORE USER 'user1' FROM '{path}'");
    node.sql_ok(&undo).await;
    assert_eq!(
        node.rows("EXECUTE AS USER 'user1' (SELECT id FROM notes WHERE body = 'changed')")
            .await,
        json!([[2]])
    );
    node.assert_replicas_agree(3).await;

    cluster.nodes.iter_mut().for_each(ClusterProcess::kill);
    recover_single(&mut cluster[1]).await;
    cluster[1].start().await;
    assert_eq!(
        cluster[1].sql_ok(COUNTS).await["results"][0]["row_count"],
        3 * USERS
    );
    cluster[1]
        .sql_ok("BEGIN; INSERT INTO notes VALUES (9, ''); INSERT INTO rooms VALUES (9); COMMIT")
        .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_that_misses_the_split_and_a_new_node_get_every_group() {
    let mut cluster = filled_cluster().await;
    let index = cluster.follower().await;
    let mut absent = cluster.nodes.remove(index);
    absent.kill();
    cluster[0].sql_ok(&format!("{SPLIT}; EXECUTE FOR ALL USERS (INSERT INTO notes VALUES (3, 'new')); STORAGE FLUSH ALL; CLUSTER SNAPSHOT")).await;
    absent.start().await;
    assert_notes_per_user(&absent.sql_ok(COUNTS).await, 3);

    let mut new = new_node(&absent);
    new.start().await;
    new.sql_ok(&format!("CLUSTER LEAVE {}", cluster[0].id().unwrap()))
        .await;
    wait_for_members(&new, 3, 0).await;
    new.assert_replicas_agree(3).await;
    new.sql_ok("STORAGE FLUSH ALL").await;
    // The remaining two nodes are a majority only if every group has made the new node a voter.
    drop(cluster);
    let counts = eventually("a new leader", async || {
        Some(new.sql(COUNTS).await).filter(|counts| counts["status"] == "success")
    })
    .await;
    assert_notes_per_user(&counts, 3);
}
