//! A user group that loses two of its three disks is reported, affects no other user, and is rebuilt from its last replica.

use std::collections::BTreeSet;
use std::path::PathBuf;

use kalam_model::{GroupLayout, UserId};
use serde_json::{Value, json};

use super::cold_tier::{files, run};
use crate::harness::{
    ClusterProcess, Session, TestCluster, TestResponse, USER_PASSWORD, client, eventually, login,
};
use crate::ws::test_client::Client;

const SCHEMA: &str = "CREATE TABLE notes (id INT PRIMARY KEY, body TEXT); CREATE SHARED TABLE rooms (id INT PRIMARY KEY, name TEXT);
    CREATE NAMESPACE old; CREATE TABLE old.a (id INT PRIMARY KEY); CREATE TABLE old.b (id INT PRIMARY KEY);
    CREATE SHARED TABLE posts (id INT PRIMARY KEY, author TEXT, body TEXT) WITH (OWNER_COLUMN = 'author', ON_PURGE = 'DELETE');
    CREATE TABLE indexed (id INT PRIMARY KEY, a INT, b INT); CREATE INDEX by_a ON indexed (a); CREATE INDEX by_b ON indexed (b);
    CREATE TABLE tags (name TEXT); CREATE TOPIC inserts; ALTER TOPIC inserts ADD SOURCE notes ON INSERT";

async fn get(node: &ClusterProcess, path: &str) -> TestResponse {
    let Session { client, url, token } = node.session();
    TestResponse::of(client.get(format!("{url}{path}")).bearer_auth(token)).await
}

fn group_of(user: &str) -> u16 {
    let layout = GroupLayout::split_into(4).unwrap();
    layout.group_of_user(&UserId::new(user).unwrap()).0
}

fn has_segment_of(node: &ClusterProcess, user: &str) -> bool {
    let is_segment = |path: &PathBuf| {
        path.iter().any(|part| part == user) && path.extension().is_some_and(|end| end == "parquet")
    };
    files(&node.data().join("storage")).keys().any(is_segment)
}

async fn rows_as(node: &ClusterProcess, token: &str, sql: &str) -> Value {
    eventually(sql, async || {
        let mut response = node.sql_as(token, sql).await;
        (response["status"] == "success").then(|| response["results"][0]["rows"].take())
    })
    .await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_lost_group_affects_only_its_users_and_is_recovered_from_an_outdated_replica() {
    let mut cluster = TestCluster::start(
        5,
        &[
            ("KALAMDB_CLUSTER_INITIAL_GROUPS", "4"),
            ("KALAMDB_RETENTION_USER_DAYS", "0"),
        ],
    )
    .await;
    let (users, groups) = (
        cluster.create_user_per_group(4).await,
        cluster[0].wait_until_balanced().await,
    );
    // Group 1 is on the first three nodes. The second and third will be lost.
    cluster
        .nodes
        .sort_by_key(|node| !groups[&1].contains(&node.id().unwrap()));
    let gone = BTreeSet::from([1, 2].map(|index| cluster[index].id().unwrap()));
    let lost = Vec::from_iter(
        groups
            .iter()
            .filter(|(_, nodes)| nodes.is_superset(&gone))
            .map(|(group, _)| *group),
    );
    let (owner, victim) = &users[0];
    let (name, bystander) =
        &users[(1..=4).find(|group| !lost.contains(group)).unwrap() as usize - 1];
    let erased = (0..)
        .map(|number| format!("erased{number}"))
        .find(|name| group_of(name) == 1)
        .unwrap();
    let leaver = (0..)
        .map(|number| format!("leaver{number}"))
        .find(|other| group_of(other) == group_of(name))
        .unwrap();
    for user in [&erased, &leaver] {
        let sql = format!("CREATE USER '{user}' WITH PASSWORD '{USER_PASSWORD}'");
        cluster[3].sql_ok(&sql).await;
    }
    let insert = |id| format!("EXECUTE FOR ALL USERS (INSERT INTO notes VALUES ({id}, 'text'))");
    run(
        &cluster[3],
        &[
            SCHEMA,
            &format!(
                "ALTER USER '{owner}' SET QUOTA '10MB'; INSERT INTO posts VALUES (1, '{owner}', '')"
            ),
            "EXECUTE FOR ALL USERS (INSERT INTO old.a VALUES (1))",
            "EXECUTE FOR ALL USERS (INSERT INTO tags VALUES ('a'), ('a'))",
            &insert(1),
            "STORAGE FLUSH ALL",
            &insert(2),
        ],
    )
    .await;
    rows_as(&cluster[0], victim, "SELECT * FROM notes").await;
    for user in [&users[0].0, &erased] {
        eventually("the survivor's copy of the files", async || {
            has_segment_of(&cluster[0], user).then_some(())
        })
        .await;
    }

    cluster[0].stop().await;
    run(
        &cluster[3],
        &[
            &insert(3),
            "CREATE INDEX ON notes (body)",
            "CREATE TABLE later (id INT PRIMARY KEY)",
            "EXECUTE FOR ALL USERS (DELETE FROM tags)",
            "ALTER TABLE tags ADD PRIMARY KEY (name)",
            "ALTER TABLE tags ADD COLUMN token UUID NOT NULL DEFAULT gen_random_uuid()",
        ],
    )
    .await;
    // A new leader purges the dropped users immediately.
    run(
        &cluster[3],
        &[&format!("DROP USER '{erased}'"), "CLUSTER STEPDOWN"],
    )
    .await;
    eventually("the erasure", async || {
        (!has_segment_of(&cluster[1], &erased)).then_some(())
    })
    .await;
    let mut subscriber = Client::connect(&cluster[3].url(), "", Some(victim)).await;
    subscriber.subscribe("s", "SELECT id FROM notes").await;
    cluster.nodes[1..3]
        .iter_mut()
        .for_each(ClusterProcess::kill);
    cluster[0].start().await;

    for node in [0, 3, 4].map(|index| &cluster[index]) {
        let metric = format!("kalamdb_raft_unavailable_groups {}\n", lost.len());
        eventually("the metric", async || {
            get(node, "/metrics")
                .await
                .text()
                .contains(&metric)
                .then_some(())
        })
        .await;
        let ready = get(node, "/readyz").await;
        assert_eq!(
            (ready.status, ready.json()),
            (200, json!({"status": "group_unavailable"}))
        );
        assert_eq!(get(node, "/health").await.json()["status"], "degraded");
        let error = node.sql_as(victim, "SELECT * FROM notes").await["error"].take();
        assert_eq!(error["code"], "LEADER_NOT_AVAILABLE");
        assert!(error.to_string().contains("user group 1"), "{error}");
        node.sql_ok("UPDATE posts SET body = body || 'longer'")
            .await;
        assert_eq!(
            rows_as(node, bystander, "SELECT id FROM notes ORDER BY id").await,
            json!([[1], [2], [3]])
        );
    }
    check_other_users_are_served(&cluster[3], name).await;
    check_other_user_is_erased([0, 3, 4].map(|index| &cluster[index]), &leaver).await;

    let rejected = cluster[3].sql("CLUSTER RECOVER GROUP 1").await;
    assert!(
        rejected
            .to_string()
            .contains("does not respond: start it, or run CLUSTER LEAVE"),
        "{rejected}"
    );
    for id in &gone {
        assert_eq!(
            cluster[3].rows(&format!("CLUSTER LEAVE {id}")).await[0][2],
            "waiting"
        );
    }
    for group in 1..=4 {
        let response = cluster[4]
            .sql_ok(&format!("CLUSTER RECOVER GROUP {group}"))
            .await;
        assert_eq!(
            response.to_string().contains("was recovered"),
            lost.contains(&group),
            "{response}"
        );
        let is_named = response.to_string().contains("tags_displaced");
        assert!(is_named || group != 1, "{response}");
    }
    // The subscriber has seen a row that is lost, so it must not continue.
    subscriber.read_until_closed().await;
    rows_as(
        &cluster[3],
        victim,
        "INSERT INTO notes VALUES (4, 'text'); INSERT INTO later VALUES (1)",
    )
    .await;
    for table in ["tags", "tags_displaced"] {
        let query = format!("SELECT name, token IS NULL FROM {table}");
        let rows = rows_as(&cluster[3], victim, &query).await;
        assert_eq!(rows, json!([["a", false]]));
    }
    eventually("a healthy cluster", async || {
        cluster[3]
            .sql("CLUSTER STATUS")
            .await
            .to_string()
            .contains("is healthy")
            .then_some(())
    })
    .await;
    eventually("the index", async || {
        (cluster[3]
            .rows("SELECT count(*)::INT FROM system.indexes WHERE status <> 'ready'")
            .await
            == json!([[0]]))
        .then_some(())
    })
    .await;
    for node in [0, 3, 4].map(|index| &cluster[index]) {
        let query = "SELECT id FROM notes WHERE body = 'text' ORDER BY id";
        assert_eq!(rows_as(node, victim, query).await, json!([[1], [2], [4]]));
        assert_eq!(
            rows_as(node, bystander, query).await,
            json!([[1], [2], [3]])
        );
    }
    let messages = cluster[3]
        .sql_ok("CONSUME FROM inserts FROM EARLIEST LIMIT 100")
        .await;
    let accounts = cluster[3]
        .rows("SELECT count(DISTINCT _user)::INT FROM all_users('notes')")
        .await[0][0]
        .as_u64()
        .unwrap();
    assert_eq!(messages["results"][0]["row_count"], accounts * 3 + 1);
    run(&cluster[3], &["STORAGE FLUSH ALL"]).await;
    cluster[3].assert_replicas_agree(3).await;
    eventually("the erasure on the survivors", async || {
        [0, 3, 4]
            .iter()
            .all(|index| !has_segment_of(&cluster[*index], &erased))
            .then_some(())
    })
    .await;
}

/// Runs the statements that involve every group, or the slot of a user, although their effects do not need the lost group.
async fn check_other_users_are_served(node: &ClusterProcess, user: &str) {
    for sql in [
        "ALTER TABLE notes ADD COLUMN extra INT",
        &format!("ALTER USER '{user}' SET EMAIL 'user@example.com'"),
        "INSERT INTO rooms VALUES (0, 'lobby'); CREATE INDEX ON rooms (name)",
        "DROP NAMESPACE old CASCADE",
        "DROP INDEX by_a",
        "ALTER TABLE indexed DROP COLUMN b",
    ] {
        node.sql_ok(sql).await;
    }
    // The former slot of a request id depends on the table.
    for number in 0..8 {
        node.sql_ok(&format!(
            "CREATE SHARED TABLE s{number} (id INT PRIMARY KEY)"
        ))
        .await;
        let body = json!({"sql": format!("INSERT INTO s{number} VALUES (1)"), "request_id": format!("r{number}")});
        let request = client()
            .post(format!("{}/v1/api/sql", node.url()))
            .bearer_auth(node.session().token);
        let response = TestResponse::of(request.json(&body)).await;
        assert_eq!(response.status, 200, "{}", response.text());
    }
    let token = login(&client(), &node.url(), user, USER_PASSWORD).await;
    let logout = client()
        .post(format!("{}/v1/api/auth/logout", node.url()))
        .bearer_auth(token);
    assert!(logout.send().await.unwrap().status().is_success());
}

/// Erases a user who has files of a table that was dropped during the outage.
async fn check_other_user_is_erased(nodes: [&ClusterProcess; 3], user: &str) {
    run(
        nodes[1],
        &[
            &format!("DROP USER '{user}' PURGE"),
            "STORAGE FLUSH TABLE rooms",
        ],
    )
    .await;
    let erasures = format!(
        "SELECT count(DISTINCT node_id)::INT FROM system.jobs WHERE job_type = 'user_erasure' AND status = 'completed' AND parameters LIKE '%{user}%'"
    );
    eventually("the erasure on every running node", async || {
        (nodes[1].rows(&erasures).await == json!([[3]])).then_some(())
    })
    .await;
}
