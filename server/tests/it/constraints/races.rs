//! Races deletes of parents against inserts of children.

use futures::future::join_all;
use kalam_testkit::by_form;

use super::{count, succeeds};
use crate::harness::TestNode;

const LANES: usize = 12;

/// The child tables, each with its action. Race number `n` uses the table `n % 3`.
const CHILDREN: [(&str, &str); 3] = [
    ("restricted", "RESTRICT"),
    ("cascaded", "CASCADE"),
    ("detached", "SET NULL"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn races_leave_no_orphan() {
    let node = TestNode::start().await;
    check_races(std::slice::from_ref(&node)).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn races_between_three_nodes_leave_no_orphan() {
    let nodes = TestNode::start_cluster(&[]).await;
    check_races(&nodes).await;
    join_all(nodes.map(TestNode::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_insert_and_the_delete_of_its_parent_never_both_succeed() {
    let node = TestNode::start().await;
    let tables = "CREATE SHARED TABLE parents (id INT PRIMARY KEY); INSERT INTO parents VALUES (0), (1), (2), (3);
        CREATE SHARED TABLE children (parent INT REFERENCES parents, id INT, PRIMARY KEY (parent, id))";
    node.sql_ok("root", tables).await;
    let mut delay = std::time::Duration::ZERO;
    for parent in 0..4 {
        // This many rows are applied to a draft, beside the other writes.
        let insert = format!("INSERT INTO children SELECT {parent}, value FROM range(5000)");
        let delete = async {
            tokio::time::sleep(delay * parent / 4).await;
            node.sql("root", &format!("DELETE FROM parents WHERE id = {parent}"))
                .await
        };
        let started = std::time::Instant::now();
        let (inserted, deleted) = tokio::join!(node.sql("root", &insert), delete);
        // Later deletes arrive at later stages of the insert.
        delay = started.elapsed();
        assert_ne!(
            succeeds(&inserted),
            succeeds(&deleted),
            "{inserted} {deleted}"
        );
    }
    assert_eq!(
        count(&node, "children").await,
        count(&node, "parents").await * 5000
    );
    node.stop().await;
}

async fn check_races(nodes: &[TestNode]) {
    let races = by_form(96, 720, 10_000);
    set_up(nodes, races).await;
    let lane = async |lane: usize| {
        let mut kept = 0;
        for number in (lane..races).step_by(LANES) {
            kept += u64::from(!race(nodes, number).await);
            if lane == 0 && number % (LANES * 10) == 0 {
                nodes[0]
                    .sql_ok("root", "STORAGE FLUSH TABLE cascaded")
                    .await;
            }
        }
        kept
    };
    let kept: u64 = join_all((0..LANES).map(lane)).await.into_iter().sum();
    for node in nodes {
        assert_eq!(count(node, "parents").await, kept);
        assert_eq!(count(node, "restricted").await, kept);
        assert_eq!(count(node, "cascaded").await, 0);
        assert_eq!(count(node, "detached WHERE parent IS NOT NULL").await, 0);
        assert_eq!(
            count(node, "detached WHERE id >= 0").await,
            races as u64 / 3
        );
        let orphans = "restricted WHERE parent NOT IN (SELECT id FROM parents)";
        assert_eq!(count(node, orphans).await, 0);
    }
}

/// Creates a parent for each race, and a first child unless the action is RESTRICT. Half of these rows are cold.
async fn set_up(nodes: &[TestNode], races: usize) {
    let mut sql = "CREATE SHARED TABLE parents (id INT PRIMARY KEY);".to_owned();
    for (table, action) in CHILDREN {
        sql += &format!(
            "CREATE SHARED TABLE {table} (id INT PRIMARY KEY, parent INT REFERENCES parents ON DELETE {action});"
        );
    }
    for half in 0..2 {
        let numbers = format!("FROM range({races}) WHERE value % 2 = {half}");
        sql += &format!(
            "STORAGE FLUSH ALL; INSERT INTO parents SELECT value {numbers};
            INSERT INTO cascaded SELECT value, value {numbers} AND value % 3 = 1;
            INSERT INTO detached SELECT value, value {numbers} AND value % 3 = 2;"
        );
    }
    nodes[0].sql_ok("root", &sql).await;
    for node in nodes {
        node.token("root").await;
    }
}

/// Runs one race, and returns whether the parent was deleted.
async fn race(nodes: &[TestNode], number: usize) -> bool {
    let (table, action) = CHILDREN[number % 3];
    let node = |offset: usize| &nodes[(number / 3 + offset) % nodes.len()];
    let insert = format!("INSERT INTO {table} VALUES (-1 - {number}, {number})");
    let delete = format!("DELETE FROM parents WHERE id = {number}");
    let (inserting, deleting) = (node(0).sql("root", &insert), node(1).sql("root", &delete));
    // The statements take turns at being sent first.
    let (inserted, deleted) = if (number / LANES).is_multiple_of(2) {
        tokio::join!(inserting, deleting)
    } else {
        let (deleted, inserted) = tokio::join!(deleting, inserting);
        (inserted, deleted)
    };
    let (is_inserted, is_deleted) = (succeeds(&inserted), succeeds(&deleted));
    let is_blocked = is_inserted && action == "RESTRICT";
    assert_eq!(is_deleted, !is_blocked, "{inserted} {deleted}");
    is_deleted
}
