//! The requests for agent tokens, and the routes and statements that accept one.

use std::collections::BTreeSet;

use reqwest::Method;
use serde_json::json;

use super::{assert_fails, post, request_token, rows, run, run_ok, start, token};
use crate::harness::{PgClient, TestResponse, eventually};
use crate::ws::test_client::Client;

const TASKS: &str = "CREATE USER TABLE tasks (id INT PRIMARY KEY, title TEXT);";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i25_only_the_listed_routes_accept_an_agent_token() {
    let node = start(TASKS).await;
    let token = token(&node, json!({"tables": {"tasks": []}})).await;
    let description = TestResponse::of(node.get("/v1/openapi.json")).await.json();
    let mut accepting = BTreeSet::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        for method in methods.as_object().unwrap().keys() {
            // Logout revokes the token, and is tested below.
            if path == "/v1/api/auth/logout" {
                continue;
            }
            let send = async |token: &str| {
                let method = Method::from_bytes(method.to_uppercase().as_bytes()).unwrap();
                let url = node.url() + &path.replace(['{', '}'], "");
                let cookies = format!("kalamdb_access={token}; kalamdb_refresh={token}");
                let request = node.client().request(method, url).bearer_auth(token);
                let request = request
                    .header("cookie", cookies)
                    .json(&json!({"sql": "SELECT 1"}));
                TestResponse::of(request).await.status
            };
            // A route that needs no token treats every token alike.
            if send(&token).await != send("invalid").await {
                accepting.insert(path.as_str());
            }
        }
    }
    assert_eq!(accepting, ["/v1/api/agent/sql"].into());

    let mut socket = Client::connect(&node.url(), "", None).await;
    socket
        .send(json!({"type": "authenticate", "method": "jwt", "token": token}))
        .await;
    assert_eq!(socket.next().await["type"], "auth_error");
    let listener = PgClient::log_in(node.postgres_address(), &[("user", "ann")], &token).await;
    assert!(listener.is_err());
    let own = run(&node, &node.token("ann").await, "SELECT 1").await;
    assert_fails(&own, "INVALID_CREDENTIALS", "needs an agent token");

    run_ok(&node, &token, "SELECT 1").await;
    let logout = node.post("/v1/api/auth/logout").bearer_auth(&token);
    assert_eq!(TestResponse::of(logout).await.status, 200);
    assert_fails(
        &run(&node, &token, "SELECT 1").await,
        "INVALID_CREDENTIALS",
        "no longer valid",
    );
    rows(&node, "SELECT 1").await;
    node.stop().await;
}

/// One statement of each kind, and whether an agent may run it.
const STATEMENTS: &[(&str, bool)] = &[
    ("SELECT * FROM tasks", true),
    ("INSERT INTO tasks VALUES (1, 'one')", true),
    ("UPDATE tasks SET title = 'two'", true),
    ("UPDATE tasks SET title = one()::text", true),
    ("SELECT one()", true),
    (
        "WITH gone AS (DELETE FROM tasks RETURNING id) SELECT * FROM gone",
        true,
    ),
    ("DELETE FROM tasks", true),
    ("CALL missing()", false),
    ("DO $$ BEGIN NULL; END $$", false),
    ("DO $$ BEGIN CREATE TABLE t (id INT); END $$", false),
    ("EXPLAIN SELECT 1", false),
    ("TRUNCATE tasks", false),
    ("BEGIN", false),
    ("COMMIT", false),
    ("ROLLBACK", false),
    ("SAVEPOINT s", false),
    ("EXECUTE AS USER 'ann' (SELECT 1)", false),
    ("EXECUTE FOR ALL USERS (DELETE FROM tasks)", false),
    ("UNDO RUN 'r'", false),
    ("CREATE NAMESPACE n", false),
    ("COMMENT ON SCHEMA n IS 'x'", false),
    ("DROP NAMESPACE n", false),
    ("CHECK DATABASE", false),
    ("SHOW NAMESPACES", false),
    ("USE agent", false),
    ("CREATE TABLE t (id INT)", false),
    ("CREATE TABLE t AS SELECT 1 AS id", false),
    ("ALTER TABLE tasks ADD COLUMN c INT", false),
    ("DROP TABLE tasks", false),
    ("CREATE VIEW v AS SELECT 1", false),
    ("DROP VIEW v", false),
    ("SHOW TABLES", false),
    ("DESCRIBE tasks", false),
    ("SHOW STATS FOR TABLE tasks", false),
    ("SHOW CREATE TABLE tasks", false),
    ("CREATE INDEX ON tasks (title)", false),
    ("CREATE EXTENSION vector", false),
    ("DROP POLICY p ON tasks", false),
    ("DROP FUNCTION one", false),
    ("ANALYZE tasks", false),
    ("CREATE TYPE t AS ENUM ('a')", false),
    ("STORAGE FLUSH ALL", false),
    ("CLUSTER STATUS", false),
    ("BACKUP DATABASE TO 'backups'", false),
    ("CREATE USER 'bob' WITH PASSWORD 'a-long-password'", false),
    ("ALTER USER 'ann' SET PASSWORD 'a-long-password'", false),
    ("DROP USER 'ann'", false),
    ("RESTORE USER 'ann'", false),
    ("SHOW API KEYS", false),
    ("EXPORT USER DATA", false),
    ("SUBSCRIBE TO tasks", false),
    ("KILL LIVE QUERY 'x'", false),
    ("KILL QUERY 'x'", false),
    ("KILL SESSION 'x'", false),
    ("DROP SAVED QUERY 'x'", false),
    ("SHOW TOPICS", false),
    ("DROP SINK s", false),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i25_only_the_listed_statements_accept_an_agent_token() {
    let function = "CREATE FUNCTION one() RETURNS INT LANGUAGE sql AS 'SELECT 1'; GRANT EXECUTE ON FUNCTION one TO user";
    let node = start(&format!("{TASKS}{function}")).await;
    let token = token(
        &node,
        json!({"tables": {"tasks": ["insert", "update", "delete"]}}),
    )
    .await;
    let mut kinds = BTreeSet::new();
    for (sql, is_allowed) in STATEMENTS {
        kinds.extend(crate::harness::statement_kinds::of(sql));
        if *is_allowed {
            run_ok(&node, &token, sql).await;
        } else {
            assert_fails(
                &run(&node, &token, sql).await,
                "PERMISSION_DENIED",
                "only one SELECT",
            );
        }
    }
    assert_eq!(
        kinds,
        crate::harness::statement_kinds::all(),
        "list each new kind of statement"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_names_what_is_wrong_with_it() {
    let node = start(&format!(
        "{TASKS} CREATE SHARED TABLE board (id INT PRIMARY KEY); CREATE USER TABLE loose (id INT);
        CREATE USER TABLE docs (id INT PRIMARY KEY, f FILE); CREATE VIEW v AS SELECT * FROM tasks;
        CREATE USER TABLE credits (id INT PRIMARY KEY) WITH (WRITE_LEVEL = 'SERVICE')"
    ))
    .await;
    let tasks = json!({"tasks": ["insert"]});
    for (request, code, words) in [
        (
            json!({"tables": {"board": ["insert"]}}),
            "PERMISSION_DENIED",
            "not a USER table",
        ),
        (
            json!({"tables": {"loose": ["insert"]}}),
            "PERMISSION_DENIED",
            "no primary key",
        ),
        (
            json!({"tables": {"docs": ["delete"]}}),
            "PERMISSION_DENIED",
            "FILE column",
        ),
        (
            json!({"tables": {"credits": ["update"]}}),
            "PERMISSION_DENIED",
            "WRITE_LEVEL",
        ),
        (
            json!({"tables": {"agent.changes": ["delete"]}}),
            "PERMISSION_DENIED",
            "the journal",
        ),
        (json!({"tables": {"v": []}}), "INVALID_INPUT", "is a view"),
        (json!({"tables": {"taks": []}}), "TABLE_NOT_FOUND", "taks"),
        (
            json!({"tables": {"tasks": ["truncate"]}}),
            "INVALID_INPUT",
            "`insert`",
        ),
        (json!({"tables": {}}), "INVALID_INPUT", "1 to 100 tables"),
        (
            json!({"tables": tasks, "run": ""}),
            "INVALID_INPUT",
            "`run`",
        ),
        (
            json!({"tables": tasks, "max_rows": 10_001}),
            "INVALID_INPUT",
            "`max_rows`",
        ),
        (
            json!({"tables": tasks, "seconds": 0}),
            "INVALID_INPUT",
            "`seconds`",
        ),
        (
            json!({"tables": tasks, "user": "root"}),
            "NOT_FOUND",
            "role user",
        ),
    ] {
        assert_fails(&request_token(&node, request).await, code, words);
    }
    let request = json!({"user": "ann", "run": "r", "tables": tasks});
    let by_user = post(
        &node,
        "/v1/api/agent/token",
        &node.token("ann").await,
        &request,
    )
    .await;
    assert_fails(&by_user, "PERMISSION_DENIED", "service");

    let earlier = token(&node, request.clone()).await;
    node.sql_ok("root", "ALTER TABLE tasks ADD COLUMN f FILE")
        .await;
    let insert = "INSERT INTO tasks (id) VALUES (1)";
    assert_fails(
        &run(&node, &earlier, insert).await,
        "PERMISSION_DENIED",
        "FILE column",
    );
    node.sql_ok(
        "root",
        "ALTER TABLE tasks DROP COLUMN f; DROP TABLE agent.changes",
    )
    .await;
    assert_fails(
        &run(&node, &earlier, insert).await,
        "INVALID_INPUT",
        "journal",
    );
    assert_fails(
        &request_token(&node, request).await,
        "INVALID_INPUT",
        "journal",
    );
    token(&node, json!({"tables": {"tasks": []}})).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_description_has_the_listed_definitions_and_no_values() {
    let node = start(
        "CREATE NAMESPACE app; USE app; CREATE TYPE state AS ENUM ('open', 'done');
        CREATE USER TABLE lists (id INT PRIMARY KEY); CREATE USER TABLE diary (id INT PRIMARY KEY);
        CREATE USER TABLE tasks (id INT PRIMARY KEY, state state, list INT REFERENCES lists, entry INT REFERENCES diary);
        COMMENT ON COLUMN tasks.state IS 'Set it to done instead of deleting.'",
    )
    .await;
    let response = request_token(
        &node,
        json!({"tables": {"app.tasks": ["update", "insert"], "APP.lists": []}}),
    )
    .await;
    assert_eq!(response["namespace_id"], "app");
    let description = response["description"].as_str().unwrap();
    assert_eq!(description, include_str!("description.txt").trim_end());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_ends_with_its_time_its_user_and_its_requester() {
    let node = start(TASKS).await;
    node.create_user("backend", "service").await;
    let brief = token(&node, json!({"tables": {"tasks": []}, "seconds": 1})).await;
    let has_expired =
        async || run(&node, &brief, "SELECT 1").await["error"]["code"] == "TOKEN_EXPIRED";
    eventually("the expiry", async || has_expired().await.then_some(())).await;
    for account in ["backend", "ann"] {
        let request = json!({"user": "ann", "run": "r", "tables": {"tasks": []}});
        let requester = node
            .token(if account == "ann" { "root" } else { account })
            .await;
        let response = post(&node, "/v1/api/agent/token", &requester, &request).await;
        let token = response["token"].as_str().unwrap();
        run_ok(&node, token, "SELECT 1").await;
        node.sql_ok("root", &format!("DROP USER '{account}'")).await;
        assert_fails(
            &run(&node, token, "SELECT 1").await,
            "INVALID_CREDENTIALS",
            "no longer valid",
        );
    }
    let audit = "SELECT count(*)::int FROM system.audit_log WHERE action = 'ISSUE_AGENT_TOKEN' AND target = 'ann'";
    assert_eq!(
        node.sql_ok("root", audit).await["results"][0]["rows"],
        json!([[3]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn results_are_bounded_and_requests_are_idempotent_within_their_run() {
    let node = start(TASKS).await;
    let grant = |run: &str| json!({"run": run, "tables": {"tasks": ["insert"]}, "max_rows": 300});
    let (first, second) = (
        token(&node, grant("r")).await,
        token(&node, grant("other")).await,
    );
    let many = "INSERT INTO tasks SELECT value, 'x' FROM generate_series(1, 201) RETURNING id";
    for sql in [
        many,
        "SELECT repeat('x', 32000)",
        "SELECT * FROM generate_series(1, 201)",
    ] {
        let response = run(&node, &first, sql).await;
        assert_fails(&response, "RESULT_TOO_LARGE", "");
        assert!(
            response["error"]["hint"]
                .as_str()
                .unwrap()
                .contains("LIMIT")
        );
    }
    assert_fails(
        &run(&node, &first, "SELECT auth.email()").await,
        "PERMISSION_DENIED",
        "account",
    );

    let sql = "INSERT INTO tasks SELECT coalesce(max(id), 0) + 1, 'x' FROM tasks RETURNING id";
    let body = json!({"sql": sql, "request_id": "call"});
    node.post_sql("ann", &body).await;
    for (token, id) in [(&first, 2), (&first, 2), (&second, 3)] {
        let response = post(&node, "/v1/api/agent/sql", token, &body).await;
        assert_eq!(response["results"][0]["rows"], json!([[id]]), "{response}");
    }
    assert_eq!(
        rows(&node, "SELECT count(*)::int FROM agent.changes").await,
        json!([[2]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i25_concurrent_statements_and_renewed_tokens_share_one_budget() {
    let node = start(TASKS).await;
    let grant = json!({"tables": {"tasks": ["insert"]}, "max_rows": 10});
    let tokens = [token(&node, grant.clone()).await, token(&node, grant).await];
    let insert = async |id: usize| {
        run(
            &node,
            &tokens[id % 2],
            &format!("INSERT INTO tasks (id) VALUES ({id})"),
        )
        .await
    };
    let responses = futures::future::join_all((0..16).map(insert)).await;
    for response in responses
        .iter()
        .filter(|response| response["status"] != "success")
    {
        assert_fails(response, "PERMISSION_DENIED", "may change only 0 more");
    }
    let counts =
        "SELECT (SELECT count(*) FROM tasks)::int, count(*)::int, max(position) FROM agent.changes";
    assert_eq!(rows(&node, counts).await, json!([[10, 10, 10]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i25_a_cascade_neither_shows_unlisted_rows_nor_makes_an_irreversible_change() {
    let node = start(
        "CREATE USER TABLE lists (id INT PRIMARY KEY, code TEXT UNIQUE);
        CREATE USER TABLE diary (id INT PRIMARY KEY, body TEXT, list INT REFERENCES lists ON DELETE CASCADE);
        CREATE USER TABLE pins (id INT PRIMARY KEY, code TEXT REFERENCES lists (code) ON UPDATE CASCADE ON DELETE SET NULL);
        REVOKE UPDATE (code) ON pins FROM user;
        CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION 'keeps %', OLD.body; END $$;
        CREATE TRIGGER tell BEFORE DELETE ON diary FOR EACH ROW EXECUTE FUNCTION tell()",
    )
    .await;
    let fill = "INSERT INTO lists VALUES (1, 'a'), (2, 'b'), (3, 'c'); INSERT INTO diary VALUES (1, 'secret', 1); INSERT INTO pins VALUES (1, 'b')";
    node.sql_ok("ann", fill).await;
    let token = token(
        &node,
        json!({"tables": {"lists": ["update", "delete"], "pins": ["update"]}}),
    )
    .await;
    for (sql, words) in [
        (
            "DELETE FROM lists WHERE id = 1",
            "a foreign key would change rows",
        ),
        (
            "DELETE FROM lists WHERE id = 2",
            "column 'code' of `default.pins`",
        ),
        (
            "UPDATE lists SET code = 'd' WHERE id = 3",
            "column 'code' of `default.lists`",
        ),
    ] {
        assert_fails(&run(&node, &token, sql).await, "PERMISSION_DENIED", words);
    }
    node.stop().await;
}
