//! The CLUSTER statements, the health route and the Raft metrics.

use std::collections::BTreeSet;

use kalam_store::system_records::COUNTERS;
use kalam_store::{Store, StoreOptions};
use serde_json::{Value, json};

use crate::harness::{
    ClusterProcess, TestCluster, TestNode, TestResponse, eventually, unused_address,
};

const HEALTH: &str = "/v1/api/cluster/health";

/// Returns one column of a response's first result.
fn column(response: &Value, name: &str) -> Value {
    let result = &response["results"][0];
    let schema = result["schema"].as_array();
    let index = schema.and_then(|schema| schema.iter().position(|field| field["name"] == name));
    let index = index.unwrap_or_else(|| panic!("no column {name} in {response}"));
    let rows = result["rows"].as_array().unwrap();
    rows.iter().map(|row| row[index].clone()).collect()
}

fn message(response: &Value) -> &str {
    response["results"][0]["message"].as_str().unwrap()
}

/// Repeats a statement until one of its columns has the expected values, and returns the response.
async fn wait_for(node: &ClusterProcess, sql: &str, name: &str, expected: Value) -> Value {
    eventually(&format!("{name} = {expected} in {sql}"), async || {
        let response = node.sql(sql).await;
        let is_expected = response["status"] == "success" && column(&response, name) == expected;
        is_expected.then_some(response)
    })
    .await
}

async fn get(node: &ClusterProcess, path: &str) -> TestResponse {
    let session = node.session();
    let request = session.client.get(node.url() + path);
    TestResponse::of(request.bearer_auth(&session.token)).await
}

/// Compares the names and types of a leader's Raft metrics with those in the reference.
fn assert_documented(metrics: &str) {
    let served = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE kalamdb_raft_")?.split_once(' '));
    let page =
        std::fs::read_to_string(crate::package_dir().join("../docs/sql/cluster.md")).unwrap();
    let documented = page.lines().filter_map(|line| {
        let (name, rest) = line.strip_prefix("| `kalamdb_raft_")?.split_once("` | ")?;
        Some((name, rest.split_once(" | ")?.0))
    });
    assert_eq!(BTreeSet::from_iter(served), BTreeSet::from_iter(documented));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_is_its_own_leader() {
    let node = TestNode::start().await;
    let list = node.sql_ok("root", "CLUSTER LIST").await;
    assert_eq!(column(&list, "is_leader"), json!([true]));
    assert_eq!(column(&list, "api_addr"), json!([node.url()]));
    for (sql, success) in [
        ("CLUSTER TRANSFER LEADER 0", true),
        ("CLUSTER TRIGGER ELECTION", true),
        ("CLUSTER STEPDOWN", false),
    ] {
        let response = node.sql_ok("root", sql).await;
        assert_eq!(column(&response, "success"), json!([success]), "{sql}");
    }
    for sql in [
        "CLUSTER LEAVE 0",
        "CLUSTER JOIN 2 RPC '127.0.0.1:1' API '127.0.0.1:2'",
    ] {
        assert_eq!(
            node.sql("root", sql).await["error"]["code"],
            "INVALID_INPUT"
        );
    }

    node.create_user("robot", "service").await;
    assert_eq!(TestResponse::of(node.get(HEALTH)).await.status, 401);
    let as_service = node.get(HEALTH).bearer_auth(node.token("robot").await);
    assert_eq!(TestResponse::of(as_service).await.status, 403);
    let as_root = node.get(HEALTH).bearer_auth(node.token("root").await);
    let health = TestResponse::of(as_root).await.json();
    assert_eq!(health["status"], "healthy", "{health}");
    assert_eq!(health["is_cluster_mode"], false);
    assert_eq!(health["nodes"][0]["node_id"], 0);
    node.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn the_leadership_moves_and_the_status_follows_failures() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let all_active = json!(["active", "active", "active"]);
    let status = wait_for(&cluster[1], "CLUSTER STATUS", "status", all_active).await;
    assert!(
        message(&status).ends_with("is healthy, as seen from node 2"),
        "{status}"
    );
    for (node, sql, action, is_third_leading) in [
        (1, "CLUSTER TRANSFER LEADER 3", "transfer-leader", true),
        (2, "CLUSTER STEPDOWN", "stepdown", false),
        (2, "CLUSTER TRIGGER ELECTION", "trigger-election", true),
        (0, "CLUSTER REBALANCE", "rebalance", true),
    ] {
        let response = wait_for(&cluster[node], sql, "success", json!([true])).await;
        assert_eq!(column(&response, "action"), json!([action]));
        let is_third = column(&response, "leader_id") == json!(["3"]);
        assert_eq!(is_third, is_third_leading, "{response}");
    }
    let states = json!(["follower", "follower", "leader"]);
    wait_for(
        &cluster[0],
        "SELECT state FROM system.cluster_groups",
        "state",
        states,
    )
    .await;
    let lag = "kalamdb_raft_replication_lag_entries{node=\"2\"}";
    let metrics = get(&cluster[2], "/metrics").await;
    assert!(
        metrics.text().contains("\nkalamdb_raft_is_leader 1\n") && metrics.text().contains(lag)
    );
    assert_documented(metrics.text());
    let metrics = get(&cluster[0], "/metrics").await;
    assert!(
        metrics.text().contains("\nkalamdb_raft_is_leader 0\n") && !metrics.text().contains(lag)
    );

    cluster[1].signal(libc::SIGSTOP);
    let one_offline = json!(["active", "offline", "active"]);
    wait_for(
        &cluster[0],
        "SELECT status FROM system.cluster",
        "status",
        one_offline,
    )
    .await;
    let health = get(&cluster[0], HEALTH).await;
    assert_eq!(
        (health.status, &health.json()["status"]),
        (200, &json!("degraded"))
    );
    let transfer = cluster[0].sql_ok("CLUSTER TRANSFER LEADER 2").await;
    assert_eq!(column(&transfer, "success"), json!([false]));
    assert_eq!(column(&transfer, "leader_id"), json!(["3"]));
    let audited = "SELECT target FROM system.audit_log WHERE result = 'failed' AND details LIKE '%node 2 is unreachable%'";
    assert_eq!(cluster[0].rows(audited).await[0], json!(["node 2"]));

    cluster[1].kill();
    cluster[2].kill();
    let no_leader = json!([false, false, false]);
    let list = wait_for(&cluster[0], "CLUSTER LIST", "is_leader", no_leader).await;
    assert_eq!(
        column(&list, "status"),
        json!(["active", "offline", "offline"])
    );
    let health = get(&cluster[0], HEALTH).await;
    assert_eq!(
        (health.status, &health.json()["status"]),
        (503, &json!("unhealthy"))
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn nodes_join_under_a_reserved_id_and_leave() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let (first, address) = (
        cluster[0].settings["KALAMDB_CLUSTER_ADDRESS"].clone(),
        unused_address(),
    );
    let mut new = ClusterProcess::new(&address, std::slice::from_ref(&first), &[]);
    let url = new.url();
    let join = |id: u32, address: &str| format!("CLUSTER JOIN {id} RPC '{address}' API '{url}'");
    for taken in [join(2, &address), join(7, &first)] {
        assert_eq!(
            cluster[1].sql(&taken).await["error"]["code"],
            "ALREADY_EXISTS"
        );
    }
    let reserved = cluster[1].sql_ok(&join(7, &address)).await;
    assert_eq!(column(&reserved, "status"), json!(["waiting"]));
    let statuses = json!(["active", "active", "active", "joining"]);
    wait_for(&cluster[1], "CLUSTER STATUS", "status", statuses).await;

    // Two voters would survive no failure, so the node stays until the new one can replace it.
    let leaving = cluster[1].sql_ok("CLUSTER LEAVE 3").await;
    assert_eq!(column(&leaving, "status"), json!(["waiting"]));
    let status = cluster[1].sql_ok("CLUSTER STATUS").await;
    assert!(
        message(&status).contains("warning: node 3 has left"),
        "{status}"
    );
    new.start().await;
    assert_eq!(new.id(), Some(7));
    wait_for(&cluster[1], &join(7, &address), "status", json!(["done"])).await;
    wait_for(&cluster[1], "CLUSTER LEAVE 3", "status", json!(["done"])).await;
    wait_for(&new, "CLUSTER LIST", "node_id", json!(["1", "2", "7"])).await;

    // The leader removes itself, and a learner takes its place.
    cluster[2].wait_for_exit().await;
    cluster[2].wipe();
    cluster[2].start().await;
    wait_for(&new, "CLUSTER TRIGGER ELECTION", "success", json!([true])).await;
    assert_eq!(
        column(&new.sql_ok("CLUSTER LEAVE 7").await, "status"),
        json!(["done"])
    );
    let list = wait_for(
        &cluster[0],
        "CLUSTER LIST",
        "node_id",
        json!(["1", "2", "4"]),
    )
    .await;
    assert_eq!(column(&list, "is_voter"), json!([true, true, true]));
}

#[tokio::test]
async fn i2_check_compares_the_replicas_at_one_entry_while_they_are_written() {
    let mut cluster = TestCluster::start(3, &[]).await;
    cluster[0]
        .sql_ok("CREATE SHARED TABLE notes (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), n INT)")
        .await;
    let writing = async {
        loop {
            cluster[0].sql("INSERT INTO notes (n) VALUES (1)").await;
        }
    };
    let checking = async {
        for node in &cluster.nodes {
            let check = node.sql_ok("CLUSTER CHECK").await;
            assert_eq!(
                column(&check, "status"),
                json!(["ok", "ok", "ok"]),
                "{check}"
            );
        }
    };
    tokio::select! {
        () = checking => {}
        () = writing => {}
    }
    let purged = "SELECT min(purged)::INT FROM system.cluster_groups";
    let before = cluster[1].rows(purged).await[0][0].as_u64();
    assert_eq!(
        column(&cluster[1].sql_ok("CLUSTER SNAPSHOT").await, "success"),
        json!([true])
    );
    assert!(cluster[1].rows(purged).await[0][0].as_u64() > before);

    cluster[2].stop().await;
    let check = cluster[0].sql_ok("CLUSTER CHECK").await;
    assert_eq!(column(&check, "status"), json!(["ok", "ok", "unavailable"]));
    let store = Store::open(&cluster[2].data().join("db"), &StoreOptions::default()).unwrap();
    let mut batch = store.batch();
    COUNTERS.put(&mut batch, "not from the log", &1);
    batch.commit(kalam_store::Sync::Yes).unwrap();
    drop(store);
    cluster[2].start().await;
    let check = cluster[0].sql_ok("CLUSTER CHECK").await;
    assert_eq!(column(&check, "status"), json!(["ok", "ok", "mismatch"]));

    cluster[2].kill();
    let snapshot = cluster[0].sql_ok("CLUSTER SNAPSHOT").await;
    assert!(
        column(&snapshot, "error")[0]
            .as_str()
            .unwrap()
            .starts_with("node 3: "),
        "{snapshot}"
    );
}
