//! Repeated wrong passwords temporarily lock a user name for one IP address, whether or not the account exists.

use serde_json::json;

use super::{log_in, log_in_with, session, sql_with};
use crate::harness::{TestNode, TestResponse, USER_PASSWORD};

const FAILURES_MAX: usize = 5;

fn check_locked(response: &TestResponse) {
    let seconds: u64 = response.header("retry-after").unwrap().parse().unwrap();
    assert!((1..=900).contains(&seconds), "{seconds}");
    assert_eq!(response.status, 429, "{}", response.text());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_passwords_lock_a_name_for_one_address() {
    let node = TestNode::start().await;
    node.create_user("alice", "user").await;
    let (access, _) = session(&node, "alice").await;
    let basic = async |password: &str| {
        let request = node.post("/v1/api/sql").basic_auth("alice", Some(password));
        TestResponse::of(request.json(&json!({"sql": "SELECT 1"}))).await
    };
    for _ in 1..FAILURES_MAX {
        assert_eq!(
            log_in_with(&node, "alice", "wrong-password").await.status,
            401
        );
    }
    assert_eq!(
        log_in(&node, "alice").await.status,
        200,
        "a successful login resets the failure count"
    );
    for _ in 0..FAILURES_MAX {
        assert_eq!(
            basic("wrong-password").await.status_and_code(),
            (401, "INVALID_CREDENTIALS".to_owned())
        );
    }
    for password in ["wrong-password", USER_PASSWORD] {
        let locked = log_in_with(&node, "alice", password).await;
        check_locked(&locked);
        assert_eq!(locked.json()["error"], "account_locked");
        let locked = basic(password).await;
        check_locked(&locked);
        assert_eq!(locked.code(), "RATE_LIMIT_EXCEEDED");
    }
    assert_eq!(
        sql_with(&node, &access).await.status,
        200,
        "existing sessions stay valid"
    );
    assert_eq!(
        log_in(&node, "root").await.status,
        200,
        "other accounts are not affected"
    );
    node.sql_ok(
        "root",
        &format!("ALTER USER 'alice' SET PASSWORD '{USER_PASSWORD}'"),
    )
    .await;
    assert_eq!(
        log_in(&node, "alice").await.status,
        200,
        "a new password unlocks the account"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_that_does_not_exist_is_locked_too() {
    let node = TestNode::start().await;
    for _ in 0..FAILURES_MAX {
        assert_eq!(
            log_in_with(&node, "nobody", "wrong-password").await.status,
            401
        );
    }
    let locked = log_in_with(&node, "nobody", "wrong-password").await;
    check_locked(&locked);
    assert_eq!(locked.json()["error"], "account_locked");
    node.stop().await;
}

/// Logs in as alice through a proxy. The client is the last address in `forwarded_for`.
async fn log_in_through(node: &TestNode, forwarded_for: &str, password: &str) -> TestResponse {
    let request = node
        .post("/v1/api/auth/login")
        .header("x-forwarded-for", forwarded_for);
    TestResponse::of(request.json(&json!({"user": "alice", "password": password}))).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_behind_an_unlisted_local_proxy_cannot_lock_out_the_owner() {
    let node = TestNode::start().await;
    node.create_user("alice", "user").await;
    let without_address = async |password: &str| {
        let request = node.post("/v1/api/auth/login").header("host", "db.example");
        TestResponse::of(request.json(&json!({"user": "alice", "password": password}))).await
    };
    for _ in 0..FAILURES_MAX {
        let stranger = log_in_through(&node, "203.0.113.7", "wrong-password").await;
        assert_eq!(stranger.status, 401);
        assert_eq!(without_address("wrong-password").await.status, 401);
    }
    check_locked(&log_in_through(&node, "203.0.113.7", USER_PASSWORD).await);
    let owner = log_in_through(&node, "198.51.100.4", USER_PASSWORD).await;
    assert_eq!(owner.status, 200);
    assert_eq!(without_address(USER_PASSWORD).await.status, 200);
    assert_eq!(log_in(&node, "alice").await.status, 200);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lockout_does_not_affect_other_addresses() {
    let node = TestNode::start_with(&[("KALAMDB_SERVER_TRUSTED_PROXIES", "127.0.0.1")]).await;
    node.create_user("alice", "user").await;
    for forged in 0..FAILURES_MAX {
        let forwarded_for = format!("198.51.100.{forged}, 203.0.113.7");
        let response = log_in_through(&node, &forwarded_for, "wrong-password").await;
        assert_eq!(response.status, 401, "{}", response.text());
    }
    check_locked(&log_in_through(&node, "203.0.113.7", USER_PASSWORD).await);
    let owner = log_in_through(&node, "198.51.100.4", USER_PASSWORD).await;
    assert_eq!(owner.status, 200, "{}", owner.text());
    let sql = "SELECT failed_login_attempts, locked_until IS NOT NULL FROM system.users \
               WHERE user_id = 'alice'";
    let response = node.sql_ok("root", sql).await;
    assert_eq!(response["results"][0]["rows"], json!([["5", true]]));
    node.stop().await;
}

/// A local proxy may pass on the header of its client.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forged_addresses_do_not_escape_the_limit_of_the_account() {
    let node = TestNode::start().await;
    node.create_user("alice", "user").await;
    for number in 0..100 {
        let response =
            log_in_through(&node, &format!("203.0.113.{number}"), "wrong-password").await;
        assert_eq!(response.status, 401, "{}", response.text());
    }
    check_locked(&log_in_through(&node, "203.0.113.200", USER_PASSWORD).await);
    node.stop().await;
}
