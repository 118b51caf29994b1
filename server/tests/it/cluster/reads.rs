//! Reads are linearizable on a node that lags, and fail with a retryable error on a node that has no majority.

use std::time::Duration;

use futures::future::join_all;
use reqwest::RequestBuilder;
use serde_json::{Value, json};

use crate::harness::{
    ClusterProcess, ROOT_PASSWORD, Session, TestCluster, TestNode, TestResponse, USER_PASSWORD,
    client, login,
};
use crate::ws::test_client::{Client, CloseStatus, is_type};

const SCHEMA: &str = "
    CREATE SHARED TABLE notes (id INT PRIMARY KEY, body TEXT);
    CREATE SHARED TABLE members (user_id TEXT, room INT, PRIMARY KEY (user_id, room));
    CREATE SHARED TABLE posts (room INT PRIMARY KEY);
    CREATE POLICY member ON posts USING (room IN (SELECT room FROM members WHERE user_id = CURRENT_USER()))";

fn request(session: &Session, body: &Value) -> RequestBuilder {
    let url = format!("{}/v1/api/sql", session.url);
    session
        .client
        .post(url)
        .bearer_auth(&session.token)
        .json(body)
}

fn sql(session: &Session, sql: &str) -> RequestBuilder {
    request(session, &json!({"sql": sql}))
}

async fn socket(session: &Session) -> Client {
    let mut socket = Client::connect(&session.url, "", None).await;
    socket.authenticate(&session.token).await;
    socket
}

/// Creates the tables and the user `alice`, and returns her session on `node`.
async fn prepare(node: &ClusterProcess) -> Session {
    node.sql_ok(&format!(
        "{SCHEMA}; CREATE USER 'alice' WITH PASSWORD '{USER_PASSWORD}' ROLE 'user'"
    ))
    .await;
    let token = login(&client(), &node.url(), "alice", USER_PASSWORD).await;
    Session {
        token,
        ..node.session()
    }
}

/// Each statement depends on a row that was written while its node was paused, and is already waiting when the node
/// continues.
#[tokio::test]
async fn i19_a_lagging_node_catches_up_before_it_reads() {
    let cluster = TestCluster::start(3, &[]).await;
    let (leader, follower) = (
        &cluster[cluster.leader().await],
        &cluster[cluster.follower().await],
    );
    let (alice, root) = (prepare(follower).await, follower.session());
    let mut subscriber = socket(&root).await;
    follower.signal(libc::SIGSTOP);
    leader.sql_ok("BEGIN; INSERT INTO members VALUES ('alice', 1); INSERT INTO notes (id) VALUES (1), (2), (3), (4); COMMIT").await;
    let statements = [
        sql(&root, "SELECT id FROM notes WHERE id = 1"),
        sql(&root, "UPDATE notes SET body = 'updated' WHERE id = 2"),
        sql(&root, "DELETE FROM notes WHERE id = 3"),
        sql(
            &root,
            "INSERT INTO notes (id) SELECT id + 10 FROM notes WHERE id = 4",
        ),
        sql(
            &root,
            "INSERT INTO notes (id) VALUES ((SELECT id + 20 FROM notes WHERE id = 4))",
        ),
        sql(&alice, "INSERT INTO posts VALUES (1)"),
    ];
    let stream =
        sql(&root, "SELECT id FROM notes WHERE id = 1").header("accept", "application/x-ndjson");
    let resume = async {
        // The outcome does not depend on this pause. It only makes a stale read more likely.
        tokio::time::sleep(Duration::from_millis(100)).await;
        follower.signal(libc::SIGCONT);
    };
    let (responses, streamed, snapshot, ()) = tokio::join!(
        join_all(statements.map(TestResponse::of)),
        TestResponse::of(stream),
        subscriber.subscribe("s", "SELECT id FROM notes WHERE id = 1"),
        resume,
    );
    for response in responses {
        assert_eq!(
            response.json()["results"][0]["row_count"],
            1,
            "{}",
            response.text()
        );
    }
    assert_eq!(streamed.text(), "[1]\n");
    assert_eq!(snapshot.column("id"), [json!(1)]);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_without_a_majority_serves_only_stale_reads_and_diagnostics() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let last = cluster.leader().await;
    let (alice, root) = (prepare(&cluster[last]).await, cluster[last].session());
    cluster[last]
        .sql_ok("INSERT INTO notes (id) VALUES (1)")
        .await;
    let (mut idle, mut subscribing, mut querying) = (
        socket(&root).await,
        socket(&root).await,
        socket(&root).await,
    );
    let others = [(last + 1) % 3, (last + 2) % 3];
    others.iter().for_each(|index| cluster[*index].kill());

    let subscribe = async {
        subscribing
            .request("s", "SELECT * FROM notes", json!({}))
            .await;
        assert_eq!(
            subscribing.read_until_closed().await,
            (vec![], CloseStatus(Some(1_013)))
        );
    };
    let query = async {
        let message = json!({"type": "query", "id": "q", "sql": "SELECT * FROM notes"});
        querying.send(message).await;
        let (messages, closed) = querying.read_until_closed().await;
        assert_eq!(closed, CloseStatus(Some(1_013)));
        assert!(
            messages.iter().all(|result| is_type(result, "query_result")
                && result["error"]["code"] == "LEADER_NOT_AVAILABLE"),
            "{messages:?}"
        );
    };
    tokio::join!(
        check_rejections(&root, &alice),
        check_diagnostics(&root),
        subscribe,
        query
    );
    assert_eq!(
        idle.read_until_closed().await,
        (vec![], CloseStatus(Some(1_013)))
    );
    let ready = TestResponse::of(client().get(format!("{}/readyz", root.url))).await;
    assert_eq!(
        (ready.status, ready.json()),
        (503, json!({"status": "cluster_unavailable"}))
    );

    let stale = |ms: u64| {
        TestResponse::of(request(
            &root,
            &json!({"sql": "SELECT id FROM notes", "max_staleness_ms": ms}),
        ))
    };
    let accepted = stale(60_000).await.json();
    assert_eq!(accepted["results"][0]["rows"], json!([[1]]));
    assert!(
        accepted["staleness_ms"].as_u64() >= Some(10_000),
        "{accepted}"
    );
    check_diagnostics(&root).await;

    cluster[others[0]].start().await;
    cluster[last].wait_until_ready().await;
    assert_eq!(
        cluster[last]
            .rows("SELECT id FROM notes WHERE id = 1")
            .await,
        json!([[1]])
    );
}

async fn check_rejections(root: &Session, alice: &Session) {
    let url = &root.url;
    let password = |password| {
        client()
            .post(format!("{url}/v1/api/sql"))
            .basic_auth("root", Some(password))
            .json(&json!({"sql": "SELECT 1"}))
    };
    let requests = [
        sql(root, "SELECT * FROM notes WHERE id = 1"),
        sql(root, "SELECT * FROM notes").header("accept", "application/x-ndjson"),
        sql(root, "UPDATE notes SET body = 'none' WHERE id = 0"),
        sql(
            root,
            "INSERT INTO notes (id) VALUES (1) ON CONFLICT DO NOTHING",
        ),
        sql(root, "BEGIN; SELECT * FROM notes; COMMIT"),
        sql(root, "SHOW TABLES"),
        sql(root, "SELECT * FROM system.users"),
        sql(root, "SELECT * FROM system.stats, notes"),
        sql(alice, "SELECT * FROM system.stats"),
        sql(alice, "INSERT INTO posts VALUES (1)"),
        request(
            root,
            &json!({"sql": "SELECT * FROM notes", "max_staleness_ms": 0}),
        ),
        password(ROOT_PASSWORD),
        password("a-password-that-may-be-new"),
    ];
    let statements = async {
        for (index, response) in join_all(requests.map(TestResponse::of))
            .await
            .iter()
            .enumerate()
        {
            let found = (
                response.status,
                response.code(),
                response.header("retry-after"),
            );
            assert_eq!(
                found,
                (503, "LEADER_NOT_AVAILABLE".to_owned(), Some("1")),
                "request {index}: {}",
                response.text()
            );
        }
    };
    let sign_in = async {
        let body = json!({"user": "root", "password": ROOT_PASSWORD});
        let response = TestResponse::of(
            client()
                .post(format!("{url}/v1/api/auth/login"))
                .json(&body),
        )
        .await;
        assert_eq!(
            (response.status, &response.json()["error"]),
            (503, &json!("cluster_unavailable"))
        );
    };
    let socket_login = async {
        let mut socket = Client::connect(url, "", None).await;
        socket.send(json!({"type": "authenticate", "method": "basic", "username": "root", "password": ROOT_PASSWORD})).await;
        assert_eq!(
            socket.read_until_closed().await,
            (vec![], CloseStatus(Some(1_013)))
        );
    };
    // The node may still append the write to its log, and then cannot know the outcome.
    let write = async {
        let response = TestResponse::of(sql(root, "INSERT INTO notes (id) VALUES (2)")).await;
        assert!(
            ["CLUSTER_UNAVAILABLE", "LEADER_NOT_AVAILABLE"].contains(&response.code().as_str()),
            "{}",
            response.text()
        );
        assert_eq!(
            (response.status, response.header("retry-after")),
            (503, Some("1"))
        );
    };
    tokio::join!(statements, sign_in, socket_login, write);
}

async fn check_diagnostics(root: &Session) {
    let body = json!({"sql": "SELECT * FROM system.settings"});
    let by_password = client()
        .post(format!("{}/v1/api/sql", root.url))
        .basic_auth("root", Some(ROOT_PASSWORD))
        .json(&body);
    let health = client()
        .get(format!("{}/v1/api/cluster/health", root.url))
        .bearer_auth(&root.token);
    let health = TestResponse::of(health).await.json();
    assert!(health["nodes"].is_array(), "{health}");
    for response in join_all(
        [
            request(root, &body),
            sql(root, "CLUSTER STATUS"),
            by_password,
        ]
        .map(TestResponse::of),
    )
    .await
    {
        assert_eq!(response.status, 200, "{}", response.text());
    }
}

#[tokio::test]
async fn max_staleness_is_bounded_and_only_for_queries() {
    let node = TestNode::start().await;
    let send = async |sql: &str, ms: i64| {
        node.post_sql("root", &json!({"sql": sql, "max_staleness_ms": ms}))
            .await
    };
    let response = send("USE default; SELECT 'a'", 60_000).await;
    assert_eq!(
        (&response["results"][1]["rows"], &response["staleness_ms"]),
        (&json!([["a"]]), &json!(0)),
        "{response}"
    );
    assert_eq!(
        node.sql_ok("root", "SELECT 1").await.get("staleness_ms"),
        None
    );
    for (sql, ms) in [
        ("SELECT 1", 60_001),
        ("SELECT 1", -1),
        ("SELECT 1; CREATE NAMESPACE app", 1),
    ] {
        let response = send(sql, ms).await;
        assert_eq!(
            (&response["error"]["code"], &response["results"]),
            (&json!("INVALID_INPUT"), &json!([])),
            "{response}"
        );
    }
    node.stop().await;
}
