//! Every node lists and kills the sessions, live queries, queries and jobs of all nodes, with the usual permissions.

use serde_json::{Value, json};

use super::topics::open_socket;
use crate::harness::{Session, TestCluster, TestResponse, USER_PASSWORD, eventually, login};
use crate::ws::test_client::Client;

const ENDLESS: &str = "SELECT sum(value % 7) FROM range(9000000000000000000)";

async fn sql(session: &Session, sql: &str) -> Value {
    session.try_sql(sql, Value::Null).await.unwrap()
}

/// Waits until a query returns one row, and returns the row's first value.
async fn id_from(session: &Session, query: &str) -> String {
    eventually(query, async || {
        let response = sql(session, query).await;
        let [row] = response["results"][0]["rows"].as_array()?.as_slice() else {
            return None;
        };
        row[0].as_str().map(str::to_owned)
    })
    .await
}

#[tokio::test]
#[ignore = "slow"]
async fn activity_on_one_node_is_listed_and_killed_from_another() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let setup = format!(
        "CREATE USER TABLE notes (id INT PRIMARY KEY); INSERT INTO notes VALUES (1);
         CREATE USER alice WITH PASSWORD '{USER_PASSWORD}' ROLE user"
    );
    cluster[0].sql_ok(&setup).await;
    let root = cluster[1].session();
    let alice = Session {
        token: login(&root.client, &root.url, "alice", USER_PASSWORD).await,
        ..root.clone()
    };
    let mut of_root = open_socket(&cluster[0]).await;
    of_root
        .subscribe("s", "SELECT * FROM system.sessions")
        .await;
    let mut of_alice = Client::connect(&cluster[2].url(), "", None).await;
    of_alice.authenticate(&alice.token).await;
    of_alice.subscribe("notes", "SELECT * FROM notes").await;
    let is_insert_of_alice = |change: &Value| change["rows"][0]["user_id"] == "alice";
    assert_eq!(
        of_root.next_where(is_insert_of_alice).await["rows"][0]["node_id"],
        "3"
    );

    let joined = "SELECT string_agg(l.user_id || '@' || s.node_id, ' ' ORDER BY l.node_id)
        FROM system.live l JOIN system.sessions s ON session_id = connection_id";
    assert_eq!(id_from(&root, joined).await, "root@1 alice@3");
    assert_eq!(id_from(&alice, joined).await, "alice@3");
    let foreign = id_from(
        &root,
        "SELECT session_id FROM system.sessions WHERE node_id = '1'",
    )
    .await;
    for id in [foreign.as_str(), "99-1", "nonsense"] {
        let rejected = sql(&alice, &format!("KILL SESSION '{id}'")).await;
        assert_eq!(rejected["error"]["code"], "NOT_FOUND", "{rejected}");
    }
    let live = id_from(&alice, "SELECT live_id FROM system.live").await;
    assert_eq!(
        sql(&alice, &format!("KILL LIVE QUERY '{live}'")).await["status"],
        "success"
    );
    assert_eq!(of_alice.code_of("notes").await, "SUBSCRIPTION_KILLED");
    let session = id_from(&alice, "SELECT session_id FROM system.sessions").await;
    cluster[1]
        .sql_ok(&format!("KILL SESSION '{session}'"))
        .await;
    of_alice.read_until_closed().await;

    let killing = async {
        let id = id_from(
            &root,
            "SELECT query_id FROM system.queries WHERE node_id = '3'",
        )
        .await;
        cluster[1].sql_ok(&format!("KILL QUERY '{id}'")).await
    };
    let (killed, _) = tokio::join!(cluster[2].sql(ENDLESS), killing);
    assert_eq!(
        killed["error"]["message"],
        "the query was cancelled by KILL QUERY"
    );

    // A job stays on its node when the leadership moves.
    let leader = cluster.leader().await + 1;
    cluster[1].sql_ok("STORAGE FLUSH TABLE notes").await;
    cluster[1].sql_ok("CLUSTER STEPDOWN").await;
    let jobs =
        format!("SELECT job_id FROM system.jobs WHERE job_type = 'flush' AND node_id = '{leader}'");
    for node in &cluster.nodes {
        let job = id_from(&node.session(), &jobs).await;
        assert!(
            job.starts_with(&format!("FL-00{leader}")) && job.len() == 15,
            "{job}"
        );
        let rejected = node.sql(&format!("KILL JOB '{job}'")).await;
        assert!(
            rejected["error"]["message"]
                .as_str()
                .unwrap()
                .contains("finished"),
            "{rejected}"
        );
    }

    // The rows of a node that is down are missing, and the others are still listed.
    let down = if cluster.leader().await == 2 { 1 } else { 2 };
    cluster[down].kill();
    let nodes = cluster[3 - down]
        .rows("SELECT node_id FROM system.sessions")
        .await;
    assert_eq!(nodes, json!([["1"]]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_id_finds_its_failure_on_every_node_also_after_a_restart() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let Session { client, url, token } = cluster[1].session();
    let request = client.post(format!("{url}/v1/api/sql")).bearer_auth(token);
    let body = json!({"sql": "SELECT 1 FROM nowhere"});
    let response = TestResponse::of(request.json(&body)).await;
    let id = response.header("x-request-id").unwrap();
    check_failure_of_second_node(&cluster, id).await;
    cluster[1].stop().await;
    cluster[1].start().await;
    check_failure_of_second_node(&cluster, id).await;
}

async fn check_failure_of_second_node(cluster: &TestCluster, request_id: &str) {
    let query = format!(
        "SELECT node_id || ' ' || user_id || ' ' || error_code FROM system.failed_statements WHERE request_id = '{request_id}'"
    );
    for node in &cluster.nodes {
        let entry = id_from(&node.session(), &query).await;
        assert_eq!(entry, "2 root TABLE_NOT_FOUND");
    }
}
