//! Invalid input closes its own connection, and affects no other.

use postgres_protocol::message::frontend;
use serde_json::json;

use super::{TABLE, assert_closed, start};
use crate::harness::{PgClient, ROOT_PASSWORD, TestNode};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_message_closes_the_connection_before_its_body_arrives() {
    let (node, mut bystander) = start(&format!("{TABLE}; INSERT INTO t VALUES (1)")).await;
    for (bytes, code) in [
        (&b"GET / HTTP/1.1\r\n"[..], "54000"),
        (b"\0\0\x27\x11", "54000"),
        (b"\0\0\0\x03", "08P01"),
        (b"\0\0\0\x09\0\x02\0\0\0", "08P01"),
        (b"\0\0\0\x09\0\x03\0\0\0Q", "08P01"),
    ] {
        let mut client = PgClient::connect(node.postgres_address()).await;
        client.output.extend(bytes);
        assert_closed(&mut client, code).await;
    }
    for (bytes, code) in [
        (&b"Q\x40\0\0\0"[..], "54000"),
        (b"?", "08P01"),
        (b"Q\0\0\0\0", "08P01"),
        (b"Q\0\0\0\x05x", "08P01"),
        (b"Q\0\0\0\x06\xff\0", "22021"),
        (b"Q\0\0\0\x1eDELETE FROM t\0WHERE false\0", "08P01"),
        (b"B\0\0\0\x0a\0\0\0\0\xff\xff", "08P01"),
    ] {
        let mut client = PgClient::open(&node, "root").await;
        client.output.extend(bytes);
        assert_closed(&mut client, code).await;
    }
    assert_eq!(bystander.ok("SELECT id FROM t").await, json!([[1]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_statement_fails_without_closing_the_connection() {
    let node = TestNode::start_with(&[
        ("KALAMDB_LIMITS_BODY_BYTES_MAX", "50000"),
        ("KALAMDB_LIMITS_SQL_BYTES_MAX", "100000"),
    ])
    .await;
    let sized = |bytes| format!("SELECT 1::INT WHERE '{}' <> ''", "x".repeat(bytes));
    let mut client = PgClient::open(&node, "root").await;
    client.ok(TABLE).await;
    assert_eq!(client.ok(&sized(90_000)).await, json!([[1]]));
    let large = sized(300_000);
    assert_eq!(client.code(&large).await, "54000");
    for (sql, values) in [(&*large, &[][..]), ("SELECT $1", &[&*large][..])] {
        client.queue("INSERT INTO t VALUES (1)", &[], 0);
        client.queue(sql, values, 0);
        client.queue(sql, values, 0);
        assert_eq!(client.sync().await["error"]["sqlstate"], "54000");
        assert_eq!(client.ok("SELECT id FROM t").await, json!([]));
    }

    client
        .ok("CREATE USER ada WITH PASSWORD 'a long passphrase 1' ROLE user")
        .await;
    let ada = PgClient::log_in(
        node.postgres_address(),
        &[("user", "ada")],
        "a long passphrase 1",
    )
    .await;
    let mut ada = ada.unwrap();
    assert_eq!(ada.code(&sized(90_000)).await, "54000");
    assert_eq!(ada.ok(&sized(40_000)).await, json!([[1]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_client_is_closed() {
    let node = TestNode::start_with(&[("KALAMDB_POSTGRES_AUTH_TIMEOUT_MS", "100")]).await;
    for bytes in [&b""[..], b"\0\0\0\x20", b"\0\0\0\x09\0\x03\0\0\0"] {
        let mut client = PgClient::connect(node.postgres_address()).await;
        client.output.extend(bytes);
        assert!(client.exchange().await["transaction"].is_null());
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_server_rejects_new_connections() {
    let node = TestNode::start_with(&[("KALAMDB_SERVER_CONNECTIONS_MAX", "3")]).await;
    let mut clients = Vec::new();
    while let Ok(client) =
        PgClient::log_in(node.postgres_address(), &[("user", "root")], ROOT_PASSWORD).await
    {
        clients.push(client);
        assert!(clients.len() <= 3);
    }
    assert_closed(
        &mut PgClient::connect(node.postgres_address()).await,
        "53300",
    )
    .await;
    clients[0].ok("SELECT 1").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn valid_messages_in_any_order_leave_the_connection_usable() {
    let (node, mut client) = start(TABLE).await;
    let texts = [
        "",
        "BEGIN",
        "COMMIT",
        "ROLLBACK",
        "SAVEPOINT a",
        "ROLLBACK TO a",
        "RELEASE a",
        "DISCARD ALL",
        "INSERT INTO t VALUES ($1)",
        "DELETE FROM t",
        "SELECT id FROM t WHERE id = -1",
        "COPY t TO STDOUT",
        "DROP VIEW IF EXISTS v",
        "$0",
        "EXECUTE AS (",
    ];
    let mut state = 1_u64;
    let mut pick = |count: usize| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 33) as usize % count
    };
    for _ in 0..2_000 {
        for _ in 0..pick(5) {
            let (name, kind, text) = (["", "a"][pick(2)], b"SP"[pick(2)], texts[pick(texts.len())]);
            match pick(9) {
                0 => frontend::parse(name, text, [], &mut client.output).unwrap(),
                1 => client.bind(name, "", vec![None; pick(2)]),
                2 => frontend::describe(kind, name, &mut client.output).unwrap(),
                3 => frontend::execute(name, pick(3) as i32 - 1, &mut client.output).unwrap(),
                4 => frontend::close(kind, name, &mut client.output).unwrap(),
                _ => client.queue(
                    text,
                    &["1"][..usize::from(text.contains("$1"))],
                    pick(2) as i32,
                ),
            }
        }
        let response = client.sync().await;
        assert!(
            response["transaction"].is_string() && response["error"]["sqlstate"] != "XX000",
            "{response}"
        );
    }
    node.stop().await;
}
