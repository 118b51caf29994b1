//! Passwords, API keys, tokens, TLS and revocation.

use postgres_protocol::message::frontend;
use serde_json::json;

use super::{assert_closed, ids, start};
use crate::harness::{PgClient, ROOT_PASSWORD, TestNode, TestResponse, USER_PASSWORD};

async fn api_key(root: &mut PgClient) -> String {
    root.ok("CREATE API KEY 'k' FOR 'service'").await[0][2]
        .as_str()
        .unwrap()
        .to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_a_key_or_a_token_authenticates_only_its_own_user() {
    let (node, mut root) =
        start("CREATE USER 'lookalike' WITH PASSWORD 'kalam_my_password.a.b' ROLE 'user'").await;
    node.create_user("service", "service").await;
    let log_in = async |user, password: &str| {
        PgClient::log_in(node.postgres_address(), &[("user", user)], password).await
    };
    for secret in [
        USER_PASSWORD.to_owned(),
        api_key(&mut root).await,
        node.token("service").await,
    ] {
        assert_eq!(
            log_in("service", &secret)
                .await
                .unwrap()
                .ok("SELECT current_user")
                .await,
            json!([["service"]])
        );
        for (user, secret) in [
            ("root", &*secret),
            ("nobody", &secret),
            ("service", &secret[..secret.len() - 2]),
        ] {
            let expected = json!({"sqlstate": "28P01", "message": format!("password authentication failed for user \"{user}\"")});
            assert_eq!(log_in(user, secret).await.err(), Some(expected));
        }
    }
    assert!(log_in("lookalike", "kalam_my_password.a.b").await.is_ok());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocation_closes_an_idle_connection_and_rolls_it_back() {
    let (node, mut root) = start("CREATE SHARED TABLE t (id INT PRIMARY KEY)").await;
    node.create_user("service", "service").await;
    for (secret, revoke) in [
        (api_key(&mut root).await, "DROP API KEY 'k'"),
        (USER_PASSWORD.to_owned(), "DROP USER 'service'"),
    ] {
        let mut client = PgClient::log_in(node.postgres_address(), &[("user", "service")], &secret)
            .await
            .unwrap();
        client.ok("BEGIN; INSERT INTO t VALUES (1)").await;
        root.ok(revoke).await;
        assert_closed(&mut client, "28000").await;
    }
    assert_eq!(ids(&node).await, json!([]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_closes_when_its_token_expires() {
    let node = TestNode::start_with(&[("KALAMDB_JWT_ACCESS_SECONDS", "5")]).await;
    let credentials = json!({"user": "root", "password": ROOT_PASSWORD});
    let login = node.post("/v1/api/auth/login").json(&credentials);
    let session = TestResponse::of(login).await.json();
    let token = session["access_token"].as_str().unwrap();
    let mut client = PgClient::log_in(node.postgres_address(), &[("user", "root")], token)
        .await
        .unwrap();
    assert_closed(&mut client, "28000").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn startup_parameters_are_applied_or_rejected() {
    let (node, _) = start("CREATE SCHEMA app").await;
    let log_in = async |parameter| {
        PgClient::log_in(
            node.postgres_address(),
            &[("user", "root"), parameter],
            ROOT_PASSWORD,
        )
        .await
    };
    for (parameter, code) in [
        (("database", "other"), "3D000"),
        (("replication", "database"), "0A000"),
        (("client_encoding", "LATIN1"), "22023"),
        (("work_mem", "1"), "42704"),
    ] {
        assert_eq!(log_in(parameter).await.err().unwrap()["sqlstate"], code);
    }
    let mut client = log_in((
        "options",
        "-c search_path=app --statement-timeout=5000 -cTimeZone=Asia/Tokyo",
    ))
    .await
    .unwrap();
    let settings = "DISCARD ALL; SELECT current_schema(), current_setting('statement_timeout'), current_setting('TimeZone')";
    assert_eq!(
        client.ok(settings).await,
        json!([["app", "5s", "Asia/Tokyo"]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_makes_tls_mandatory() {
    let (dir, identity) = (
        tempfile::tempdir().unwrap(),
        rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap(),
    );
    let path = dir.path().join("server.pem");
    std::fs::write(
        &path,
        pem("CERTIFICATE", identity.cert.der())
            + &pem("PRIVATE KEY", &identity.signing_key.serialize_der()),
    )
    .unwrap();
    let node = TestNode::start_with(&[("KALAMDB_POSTGRES_TLS_CERT", path.to_str().unwrap())]).await;
    let address = node.postgres_address();

    let url = format!(
        "postgres://root:{ROOT_PASSWORD}@{address}/kalamdb?sslmode=verify-full&sslrootcert={}",
        path.display()
    );
    let psql = tokio::process::Command::new(crate::harness::postgres_server::binary_path("psql"))
        .args(["-XAt", "-c", "SELECT repeat('x', 100000)", &url])
        .output()
        .await
        .unwrap();
    assert_eq!(
        psql.stdout.len(),
        100_001,
        "{}",
        String::from_utf8_lossy(&psql.stderr)
    );

    let error = PgClient::log_in(address, &[("user", "root")], ROOT_PASSWORD)
        .await
        .err()
        .unwrap();
    assert_eq!(error["message"], "this port requires TLS");

    let mut early = PgClient::connect(address).await;
    frontend::ssl_request(&mut early.output);
    frontend::startup_message([("user", "root")], &mut early.output).unwrap();
    assert_closed(&mut early, "08P01").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_network_address_needs_a_certificate() {
    let (dir, mut config) = (
        tempfile::tempdir().unwrap(),
        kalam_server::config::Config::default(),
    );
    (config.data.dir, config.server.port, config.postgres.listen) =
        (dir.path().into(), 0, "0.0.0.0:0".to_owned());
    let error = kalam_server::Node::start(config).await.err().unwrap();
    assert!(
        error.to_string().contains("postgres.allow_plaintext"),
        "{error}"
    );
}

pub(super) fn pem(label: &str, der: &[u8]) -> String {
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        base64::Engine::encode(&base64::engine::general_purpose::STANDARD, der)
    )
}
