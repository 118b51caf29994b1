//! Settings, roles, topics and the limits that a connection shares with HTTP.

use kalam_testkit::short_or_long;
use postgres_protocol::message::frontend;
use serde_json::json;

use super::{TABLE, ids, start};
use crate::harness::{PgClient, ServerProcess, TestNode, unused_address};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_role_has_exactly_the_permissions_of_the_user() {
    let (node, mut root) = start("CREATE USER ada WITH INTERNAL;
        CREATE USER TABLE plans (id INT PRIMARY KEY, plan TEXT, note TEXT); REVOKE UPDATE (plan) ON plans FROM user;
        CREATE USER TABLE credits (id INT PRIMARY KEY) WITH (WRITE_LEVEL = 'SERVICE');
        CREATE STREAM TABLE cursors (x INT) WITH (TTL_SECONDS = 60, ACCESS_LEVEL = 'PUBLIC')").await;
    root.ok("SET ROLE ada; INSERT INTO plans VALUES (1, 'free', ''); UPDATE plans SET note = 'a'")
        .await;
    let protected = [
        "UPDATE plans SET plan = 'pro'",
        "INSERT INTO credits VALUES (1)",
    ];
    for sql in protected {
        assert_eq!(root.code(sql).await, "42501", "{sql}");
    }
    let copied = root.copy_in("COPY credits FROM STDIN", "1\n", 8).await;
    assert_eq!(copied["error"]["sqlstate"], "42501");
    let privileges = "SELECT has_table_privilege('credits', 'INSERT'), has_table_privilege('cursors', 'DELETE'), has_table_privilege('plans', 'DELETE')";
    assert_eq!(root.ok(privileges).await, json!([[false, false, true]]));
    root.ok("SET kalam.service_writes = on").await;
    for sql in protected {
        root.ok(sql).await;
    }
    assert_eq!(root.ok("SELECT plan FROM plans").await, json!([["pro"]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_role_impersonates_with_policies_and_an_audit_record() {
    let (node, mut root) = start("CREATE SHARED TABLE t (id INT PRIMARY KEY, owner TEXT DEFAULT CURRENT_USER()); CREATE POLICY own ON t USING (owner = CURRENT_USER()); INSERT INTO t (id) VALUES (1)").await;
    root.ok("STORAGE FLUSH TABLE t").await;
    for (user, role) in [("service", "service"), ("alice", "user"), ("none", "user")] {
        node.create_user(user, role).await;
    }
    let mut service = PgClient::open(&node, "service").await;
    assert_eq!(
        service
            .ok("SET ROLE alice; INSERT INTO t (id) VALUES (2); RESET ALL; SELECT * FROM t")
            .await,
        json!([[2, "alice"]])
    );
    assert_eq!(service.ok("COPY t TO STDOUT").await, json!(["2\talice\n"]));
    assert_eq!(
        service.copy_in("COPY t FROM STDIN", "3\troot\n", 9).await["error"]["sqlstate"],
        "42501"
    );
    assert_eq!(
        service.code("SELECT 1) UNION (SELECT id FROM t").await,
        "42601"
    );
    for (sql, code, user) in [
        ("SET ROLE root", "42501", "alice"),
        (
            "SELECT set_config('role', 'missing', false)",
            "42501",
            "alice",
        ),
        ("DISCARD ALL", "", "service"),
        ("BEGIN; SELECT set_config('role', 'none', true)", "", "none"),
        ("COMMIT", "", "service"),
        (
            "SET ROLE alice; SET SESSION AUTHORIZATION DEFAULT; UNLISTEN *; DISCARD TEMP",
            "",
            "service",
        ),
        ("BEGIN; SET ROLE alice; ROLLBACK", "", "service"),
        ("SET ROLE alice; SET ROLE NONE", "", "service"),
    ] {
        assert_eq!(service.code(sql).await, code, "{sql}");
        assert_eq!(
            service.ok("SELECT current_user").await,
            json!([[user]]),
            "{sql}"
        );
    }
    service.ok("BEGIN; SET LOCAL ROLE alice").await;
    frontend::parse("all", "SELECT * FROM t", [], &mut service.output).unwrap();
    service.bind("cursor", "all", Vec::new());
    service.queue("RESET ROLE", &[], 0);
    frontend::execute("cursor", 0, &mut service.output).unwrap();
    assert_eq!(service.sync().await["error"]["sqlstate"], "0A000");
    service.ok("ROLLBACK").await;

    let audit = root
        .ok("SELECT * FROM system.audit_log WHERE action = 'EXECUTE_AS' AND details = 'default.t'")
        .await[0]
        .to_string();
    assert!(
        ["service", "alice", "127.0.0.1"]
            .iter()
            .all(|part| audit.contains(part)),
        "{audit}"
    );

    service
        .ok("SET ROLE alice; BEGIN; INSERT INTO t (id) VALUES (4)")
        .await;
    root.ok("DROP USER 'alice'").await;
    assert_eq!(service.code("COMMIT").await, "42501");
    assert_eq!(ids(&node).await, json!([[1], [2]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_choose_the_schema_and_the_table_type() {
    let (node, mut client) = start("CREATE SCHEMA IF NOT EXISTS public; CREATE SCHEMA app; CREATE TABLE public.t (id INT PRIMARY KEY)").await;
    client.ok(&format!("SET search_path = missing, app, public; SET kalam.table_type = 'SHARED'; {TABLE}; CREATE TABLE u (id INT PRIMARY KEY) WITH (TYPE = 'USER')")).await;
    client
        .ok("DROP SHARED TABLE app.t; DROP USER TABLE app.u; USE public; INSERT INTO t VALUES (1)")
        .await;
    assert_eq!(ids(&node).await, json!([[1]]));
    assert_eq!(
        client.sql("SET application_name TO 'worker'").await["settings"],
        json!({"application_name": "worker"})
    );
    for (sql, code) in [
        ("SET TIME ZONE 'UTC'", ""),
        ("SET TIME ZONE 'Asia/Nowhere'", "22023"),
        ("SET work_mem = 1", "42704"),
        ("SET server_version = 1", "55P02"),
    ] {
        assert_eq!(client.code(sql).await, code, "{sql}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn public_is_an_alias_until_a_namespace_has_that_name() {
    let (node, mut client) = start(TABLE).await;
    node.sql_ok(
        "root",
        "INSERT INTO public.t VALUES (1); CREATE VIEW public.v AS SELECT public.t.id FROM public.t",
    )
    .await;
    node.sql_ok(
        "root",
        "CREATE NAMESPACE public; CREATE TABLE public.t (id INT PRIMARY KEY)",
    )
    .await;
    assert_eq!(
        client
            .ok("INSERT INTO public.t VALUES (2); SELECT * FROM public.t, v")
            .await,
        json!([[2, 1]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_lasts_as_long_as_the_connection() {
    let (node, mut client) = start(&format!(
        "{TABLE}; CREATE TOPIC q; ALTER TOPIC q ADD SOURCE t ON INSERT; INSERT INTO t VALUES (1)"
    ))
    .await;
    let consume = "CONSUME FROM q GROUP 'g' FROM EARLIEST";
    let first = PgClient::open(&node, "root").await.ok(consume).await;
    let second = client.ok(&format!("{consume} WAIT 45")).await;
    assert_eq!([&first[0][9], &second[0][9]], [1, 2]);
    assert_eq!(
        client.code("BEGIN; ACK q GROUP 'g' OFFSETS (0)").await,
        "25001"
    );
    client.ok("ROLLBACK").await;
    client.queue(
        "ACK q GROUP $1 PARTITION $2 OFFSETS ($3)",
        &["g", "0", second[0][2].as_str().unwrap()],
        0,
    );
    assert_eq!(client.sync().await["status"], "success");
    let node = node.restart().await;
    assert_eq!(
        PgClient::open(&node, "root").await.ok(consume).await,
        json!([])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rate_limit_applies_but_never_to_a_rollback() {
    let node = TestNode::start_with(&[
        ("KALAMDB_SERVER_BEHIND_PROXY", "true"),
        ("KALAMDB_LIMITS_STATEMENTS_PER_SECOND", "2"),
    ])
    .await;
    let mut client = PgClient::open(&node, "root").await;
    assert_eq!(
        client
            .code(&format!("BEGIN; {}", "SELECT 1;".repeat(500)))
            .await,
        "53400"
    );
    client.ok("ROLLBACK").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_idle_connection_takes_less_than_20_kb() {
    let count: u64 = short_or_long(800, 10_000);
    let address = unused_address();
    let server = ServerProcess::start(&[("KALAMDB_POSTGRES_LISTEN", &address)]).await;
    server
        .sql_ok(&format!(
            "{TABLE}; INSERT INTO t VALUES (1, repeat('x', 30000))"
        ))
        .await;
    let open = async || {
        let mut client = PgClient::log_in(
            address.parse().unwrap(),
            &[("user", "root")],
            server.token(),
        )
        .await
        .unwrap();
        client.queue(
            "SELECT body FROM t WHERE id = $1 AND body <> $2",
            &["1", &"y".repeat(30_000)],
            0,
        );
        assert_eq!(client.sync().await["results"][0]["row_count"], 1);
        client
    };
    let mut clients = vec![open().await];
    let limit_kib = server.memory_kib() + count * 20_000 / 1_024;
    for _ in 0..count {
        clients.push(open().await);
    }
    let memory_kib = server.settled_memory_kib(limit_kib).await;
    assert!(
        memory_kib < limit_kib,
        "{memory_kib} KiB, but the limit is {limit_kib}"
    );
    for mut client in clients {
        assert_eq!(
            client.ok("SELECT id FROM t WHERE id = 1").await,
            json!([[1]])
        );
    }
}
