//! A session that starts on one node is valid on all nodes, and a revocation on one node holds on all.

use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};

use crate::auth::mock_oidc_provider::Issuer;
use crate::harness::{ClusterProcess, TestCluster, TestResponse, USER_PASSWORD, client};
use crate::ws::test_client::{Client, CloseStatus};

async fn auth_route(node: &ClusterProcess, route: &str, token: &Value) -> TestResponse {
    let request = client().post(format!("{}/v1/api/auth/{route}", node.url()));
    TestResponse::of(request.bearer_auth(token.as_str().unwrap())).await
}

async fn sign_in(node: &ClusterProcess) -> Value {
    let request = client().post(format!("{}/v1/api/auth/login", node.url()));
    TestResponse::of(request.json(&json!({"user": "alice", "password": USER_PASSWORD})))
        .await
        .json()
}

/// Returns the status of a plain INSERT, for which only the authentication catches up.
async fn status(node: &ClusterProcess, token: &Value) -> u16 {
    let request = client()
        .post(format!("{}/v1/api/sql", node.url()))
        .bearer_auth(token.as_str().unwrap());
    TestResponse::of(request.json(&json!({"sql": "INSERT INTO notes (body) VALUES ('hi')"})))
        .await
        .status
}

async fn socket(node: &ClusterProcess, token: &Value) -> Client {
    let mut socket = Client::connect(&node.url(), "", None).await;
    socket.authenticate(token.as_str().unwrap()).await;
    socket
}

/// Uses the token on every node, revokes it, and checks that no node accepts it any more.
async fn check_revocation(cluster: &TestCluster, token: &Value, revoke: impl Future<Output = ()>) {
    let statuses = || join_all(cluster.nodes.iter().map(|node| status(node, token)));
    assert_eq!(statuses().await, [200; 3]);
    let sockets = join_all(cluster.nodes.iter().map(|node| socket(node, token))).await;
    revoke.await;
    assert_eq!(statuses().await, [401; 3]);
    for mut socket in sockets {
        assert_eq!(
            socket.read_until_closed().await,
            (vec![], CloseStatus(Some(4_401)))
        );
    }
}

/// Continues a paused node once `request` has probably reached it. The outcome does not depend on that.
async fn on_paused_node<T>(node: &ClusterProcess, request: impl Future<Output = T>) -> T {
    let resume = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        node.signal(libc::SIGCONT);
    };
    tokio::join!(request, resume).0
}

#[tokio::test]
#[ignore = "slow"]
async fn sessions_start_and_end_on_all_nodes() {
    let cluster = TestCluster::start(3, &[]).await;
    let (leader, follower) = (
        &cluster[cluster.leader().await],
        &cluster[cluster.follower().await],
    );
    leader
        .sql_ok("CREATE USER TABLE notes (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT)")
        .await;
    leader
        .sql_ok(&format!(
            "CREATE USER 'alice' WITH PASSWORD '{USER_PASSWORD}' ROLE 'user'"
        ))
        .await;

    let token = &sign_in(leader).await["access_token"];
    let logout = async { assert_eq!(auth_route(follower, "logout", token).await.status, 200) };
    check_revocation(&cluster, token, logout).await;

    let first = sign_in(&cluster[0]).await;
    let second = auth_route(&cluster[1], "refresh", &first["refresh_token"])
        .await
        .json();
    let reuse = async {
        assert_eq!(
            auth_route(&cluster[2], "refresh", &first["refresh_token"])
                .await
                .status,
            401
        )
    };
    check_revocation(&cluster, &second["access_token"], reuse).await;

    let token = &sign_in(follower).await["access_token"];
    let change_role = async { drop(leader.sql_ok("ALTER USER 'alice' SET ROLE service").await) };
    check_revocation(&cluster, token, change_role).await;

    // The paused node misses a login, and then a logout.
    follower.signal(libc::SIGSTOP);
    let token = &sign_in(leader).await["access_token"];
    assert_eq!(on_paused_node(follower, status(follower, token)).await, 200);
    let mut open = socket(follower, token).await;
    follower.signal(libc::SIGSTOP);
    assert_eq!(auth_route(leader, "logout", token).await.status, 200);
    open.send(json!({"type": "query", "id": "q", "sql": "INSERT INTO notes (id) VALUES (1)"}))
        .await;
    assert_eq!(on_paused_node(follower, status(follower, token)).await, 401);
    assert_eq!(open.read_until_closed().await.1, CloseStatus(Some(4_401)));
    let written = follower
        .sql_ok("EXECUTE AS USER 'alice' (SELECT id FROM notes WHERE id = 1)")
        .await;
    assert_eq!(written["results"][0]["row_count"], 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn api_keys_and_provider_tokens_work_and_are_revoked_on_all_nodes() {
    let issuer = Issuer::start().await;
    let mut provider = issuer.setting();
    provider["sign_up_prefix"] = json!("id:");
    let providers = json!([provider]).to_string();
    let cluster = TestCluster::start(3, &[("KALAMDB_OIDC_PROVIDERS", &providers)]).await;
    let follower = &cluster[cluster.follower().await];
    follower
        .sql_ok(&format!(
            "CREATE USER TABLE notes (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT);
             CREATE USER 'worker' WITH PASSWORD '{USER_PASSWORD}' ROLE 'service'"
        ))
        .await;

    let created = follower.rows("CREATE API KEY 'key' FOR 'worker'").await;
    let drop_key = async { drop(follower.sql_ok("DROP API KEY 'key'").await) };
    check_revocation(&cluster, &created[0][2], drop_key).await;

    // All nodes get the first request of this user concurrently, so each of them tries to create the account.
    let token = json!(issuer.token("42"));
    let drop_user = async { drop(follower.sql_ok("DROP USER 'id:42'").await) };
    check_revocation(&cluster, &token, drop_user).await;
}
