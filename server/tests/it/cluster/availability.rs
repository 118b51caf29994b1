//! A cluster with default settings serves its users despite delay, broken links, elections and a lack of CPU time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use kalam_testkit::short_or_long;
use serde_json::{Value, json};

use super::cold_tier::run;
use crate::harness::{ClusterProcess, Network, TestCluster, eventually};

const NOTES: &str = "CREATE TABLE notes (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT)";
const WRITE_AND_READ: &str = "INSERT INTO notes (body) VALUES ('hi'); SELECT count(*) FROM notes";

/// Returns whether every running node serves every user.
async fn serves_all(cluster: &TestCluster, users: &[(String, String)]) -> bool {
    let nodes = cluster.nodes.iter().filter(|node| node.is_running());
    let requests = nodes.flat_map(|node| {
        users
            .iter()
            .map(|(_, token)| node.sql_as(token, WRITE_AND_READ))
    });
    join_all(requests)
        .await
        .iter()
        .all(|response| response["status"] == "success")
}

/// Waits until that many rounds of requests in a row succeed without an election. A busy machine may cause one.
async fn wait_until_stable(cluster: &TestCluster, users: &[(String, String)], rounds: usize) {
    let node = cluster.nodes.iter().find(|node| node.is_running()).unwrap();
    let terms = async || {
        node.sql("SELECT max(current_term) FROM system.cluster_groups GROUP BY group_id ORDER BY group_id").await["results"][0]["rows"].take()
    };
    eventually("a stable cluster", async || {
        let before = terms().await;
        for _ in 0..rounds {
            serves_all(cluster, users).await.then_some(())?;
        }
        (before != Value::Null && terms().await == before).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn elections_end_at_a_round_trip_of_100_ms() {
    let (mut cluster, _network) = Network::start_cluster(3, Duration::from_millis(100), "2").await;
    let users = cluster.create_user_per_group(2).await;
    run(&cluster[0], &[NOTES, "CLUSTER STEPDOWN"]).await;
    wait_until_stable(&cluster, &users, short_or_long(6, 40)).await;
    let leader = cluster.leader().await;
    cluster[leader].kill();
    wait_until_stable(&cluster, &users, short_or_long(6, 40)).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn five_nodes_on_one_core_split_into_32_groups_and_restart() {
    use_one_core();
    let (mut cluster, network) = Network::start_cluster(5, Duration::ZERO, "0").await;
    let users = cluster.create_user_per_group(4).await;
    cluster[0].sql_ok(NOTES).await;
    let before = network.connections.load(Ordering::Relaxed);
    // The statement is idempotent. On a busy core, it can time out while the new groups hold their elections.
    let split =
        async || cluster[0].sql("CLUSTER SPLIT INTO 32 GROUPS").await["status"] == "success";
    eventually("the split", async || split().await.then_some(())).await;
    wait_until_stable(&cluster, &users, 2).await;
    cluster.nodes.iter_mut().for_each(ClusterProcess::kill);
    join_all(cluster.nodes.iter_mut().map(ClusterProcess::start)).await;
    wait_until_stable(&cluster, &users, 2).await;
    let opened = network.connections.load(Ordering::Relaxed) - before;
    // A connection per group and pair of nodes would exceed this without any election.
    assert!(opened < 32 * 5 * 4, "{opened} connections");
}

/// Restricts this thread, and the processes that it starts, to the core that it is on.
fn use_one_core() {
    // SAFETY: an empty set is all zeros, and the size is that of the set.
    let result = unsafe {
        let mut cores = std::mem::zeroed::<libc::cpu_set_t>();
        libc::CPU_SET(libc::sched_getcpu() as usize, &mut cores);
        libc::sched_setaffinity(0, size_of_val(&cores), &cores)
    };
    assert_eq!(result, 0);
}

#[tokio::test]
#[ignore = "slow"]
async fn all_nodes_serve_all_users_while_any_one_link_is_cut() {
    let (cluster, network) = Network::start_cluster(5, Duration::ZERO, "4").await;
    let users = cluster.create_user_per_group(4).await;
    cluster[0].sql_ok(NOTES).await;
    cluster[0].wait_until_balanced().await;
    let leader = cluster.leader().await;
    let mut links =
        Vec::from_iter((0..5).flat_map(|first| (0..first).map(move |second| [first, second])));
    links.sort_by_key(|link| !link.contains(&leader));
    for link in short_or_long(&links[3..5], &links) {
        let detours = || {
            link.iter()
                .map(|node| {
                    cluster[*node]
                        .log()
                        .matches("reachable only through other nodes")
                        .count()
                })
                .sum::<usize>()
        };
        let before = detours();
        network.cut(&cluster.nodes, vec![*link]);
        eventually("a detour", async || (detours() > before).then_some(())).await;
        wait_until_stable(&cluster, &users, 3).await;
        let status = cluster[leader].sql_ok("CLUSTER STATUS").await.to_string();
        assert!(
            status.contains("is degraded") && status.contains("only through other nodes"),
            "{status}"
        );
        for node in link {
            let sql = format!(
                "CREATE TABLE t{}_{}_{node} (id INT PRIMARY KEY); STORAGE FLUSH ALL",
                link[0], link[1]
            );
            cluster[*node].sql_ok(&sql).await;
        }
    }
    network.cut(&cluster.nodes, Vec::new());
    eventually("direct links", async || {
        let status = cluster[leader].sql("CLUSTER STATUS").await.to_string();
        status.contains("is healthy").then_some(())
    })
    .await;
    cluster[0].assert_replicas_agree(5).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn an_election_fails_no_administrative_statement() {
    let (cluster, dir) = (
        TestCluster::start(3, &[]).await,
        tempfile::tempdir().unwrap(),
    );
    let (fill, backup) = (
        "INSERT INTO notes SELECT value, 'hi' FROM generate_series(1, 2000)",
        format!("BACKUP DATABASE TO '{}'", dir.path().display()),
    );
    run(&cluster[0], &[NOTES, fill]).await;
    let restore = format!("RESTORE USER 'root' FROM '{}'", dir.path().display());
    for (index, sql) in [
        "STORAGE FLUSH ALL",
        &backup,
        "CLUSTER SPLIT INTO 2 GROUPS",
        "CREATE INDEX ON notes (body)",
        "DELETE FROM notes WHERE id > 1000; STORAGE COMPACT ALL",
        "STORAGE CHECK local EXTENDED",
        &restore,
        "STORAGE FLUSH ALL",
        "ALTER TABLE notes ADD COLUMN extra INT; CREATE NAMESPACE app; DROP NAMESPACE app",
    ]
    .into_iter()
    .enumerate()
    {
        tokio::join!(
            cluster[index % 3].sql("CLUSTER STEPDOWN"),
            cluster[index / 3].sql_ok(sql)
        );
    }
    assert_eq!(
        cluster[1]
            .rows("SELECT count(*)::INT FROM notes WHERE body = 'hi'")
            .await,
        json!([[2000]])
    );
}
