//! Runs random statements with the SQL of real applications on PostgreSQL and on KalamDB, and compares the results.
//!
//! A script has one statement per line, in sections that start with a comment. After the schema come the statements that are `rejected`,
//! the templates of the `random` ones, the queries that show the `state`, and statements that are `compared` at the end.

use kalam_testkit::by_form;
use serde_json::json;
use tokio_postgres::Client;

use super::import::outcome;
use crate::harness::postgres_server::{PostgresServer, ROOT};
use crate::harness::{TestNode, assert_no_violations};
use crate::text_generator::SeededRng;
use crate::ws::test_client;

const SCRIPTS: [&str; 6] = [
    "unique_references",
    "computed_columns",
    "citext",
    "dynamic_sql",
    "small_forms",
    "calls_in_writes",
];
const WORDS: [&str; 6] = ["a", "A", "b", "B", "Ab", "aB"];

fn sections(name: &str) -> [Vec<String>; 5] {
    let path = crate::package_dir().join(format!("tests/it/postgres/application_forms/{name}.sql"));
    let script = format!("\n{}", std::fs::read_to_string(path).unwrap());
    Vec::from_iter(
        script
            .split("\n-- ")
            .map(|section| section.lines().skip(1).map(str::to_owned).collect()),
    )
    .try_into()
    .unwrap()
}

/// Runs each statement of a line separately. A row that violates several constraints may get either error.
async fn run(client: &Client, line: &str) -> Vec<Option<Vec<String>>> {
    let mut outcomes = Vec::new();
    for sql in line.split("; ") {
        outcomes.push(outcome(client, sql).await.ok());
    }
    outcomes
}

async fn dump(node: &TestNode) -> Vec<String> {
    let response = node.sql_ok(ROOT, "SHOW CREATE NAMESPACE default").await;
    response["results"][0]["rows"]
        .as_array()
        .unwrap()
        .iter()
        .map(|row| row[0].as_str().unwrap().to_owned())
        .collect()
}

async fn compare(
    server: &mut PostgresServer,
    name: &str,
    nodes: &[TestNode],
    table_type: &str,
    seed: u64,
) {
    let [schema, rejected, random, state, compared] = sections(name);
    let node = &nodes[nodes.len() - 1];
    let (postgres, kalam) = (server.connect(ROOT).await, super::connect(node, ROOT).await);
    let reset = "DROP SCHEMA public CASCADE; CREATE SCHEMA public";
    postgres.batch_execute(reset).await.unwrap();
    kalam
        .batch_execute(&format!("SET kalam.table_type = '{table_type}'"))
        .await
        .unwrap();
    for client in [&postgres, &kalam] {
        for sql in &schema {
            client.batch_execute(sql).await.expect(sql);
        }
        for sql in &rejected {
            assert!(client.batch_execute(sql).await.is_err(), "{sql}");
        }
    }
    let (mut rng, mut history) = (SeededRng::seeded(seed), Vec::new());
    for _ in 0..by_form(120, 3_000, 30_000) {
        let mut sql = rng
            .pick(&Vec::from_iter(random.iter().map(String::as_str)))
            .to_owned();
        while sql.contains("{n}") || sql.contains("{w}") {
            sql = sql.replacen("{n}", &rng.below(5).to_string(), 1).replacen(
                "{w}",
                rng.pick(&WORDS),
                1,
            );
        }
        history.push(sql.clone());
        for line in [&sql].into_iter().chain(&state) {
            assert_eq!(
                run(&kalam, line).await,
                run(&postgres, line).await,
                "{line} after {history:#?}"
            );
        }
        if rng.one_in(12) {
            node.sql_ok(ROOT, "STORAGE FLUSH ALL IN default").await;
        }
        if sql.starts_with("ALTER") {
            assert_no_violations(&node.sql(ROOT, "CHECK DATABASE").await);
        }
    }
    assert_no_violations(&node.sql(ROOT, "CHECK DATABASE").await);
    let (statements, copy) = (dump(node).await, TestNode::start().await);
    copy.sql_ok(ROOT, &statements.join("\n")).await;
    assert_eq!(dump(&copy).await, statements);
    for sql in &compared {
        assert_eq!(
            outcome(&kalam, sql).await,
            outcome(&postgres, sql).await,
            "{sql}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_forms_match_postgres() {
    let mut server = PostgresServer::spawn();
    for name in SCRIPTS {
        compare(&mut server, name, &[TestNode::start().await], "shared", 1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_forms_match_postgres_through_the_planner() {
    let mut server = PostgresServer::spawn();
    for name in SCRIPTS {
        compare(
            &mut server,
            name,
            &[TestNode::start_with(&[("KALAMDB_LIMITS_DIRECT_ROWS_MAX", "0")]).await],
            "user",
            2,
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_forms_match_postgres_in_a_split_cluster() {
    let mut server = PostgresServer::spawn();
    for name in SCRIPTS {
        compare(
            &mut server,
            name,
            &TestNode::start_cluster(&[("KALAMDB_CLUSTER_INITIAL_GROUPS", "1")]).await,
            "user",
            3,
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn live_queries_and_restores_follow_cascades_into_generated_columns() {
    const SCHEMA: &str = "CREATE TABLE tags (id INT PRIMARY KEY, slug TEXT UNIQUE);
        CREATE TABLE posts (id INT PRIMARY KEY, tag TEXT REFERENCES tags (slug) ON UPDATE CASCADE, title CITEXT GENERATED ALWAYS AS (tag || '!') STORED);
        INSERT INTO tags VALUES (1, 'a'), (2, 'b'), (3, 'c'); INSERT INTO posts (id, tag) VALUES (1, 'a'), (2, 'b'), (3, 'c'); STORAGE FLUSH ALL";
    const DAMAGE: &str = "DELETE FROM posts WHERE id = 2; DELETE FROM tags WHERE id = 2;
        BEGIN; UPDATE tags SET slug = 'b' WHERE id = 3; INSERT INTO tags VALUES (4, 'c'); UPDATE posts SET tag = 'c' WHERE id = 3; COMMIT";
    let (node, dir) = (TestNode::start().await, tempfile::tempdir().unwrap());
    node.sql_ok(
        ROOT,
        &format!("{SCHEMA}; BACKUP DATABASE TO '{}'", dir.path().display()),
    )
    .await;
    let token = crate::harness::login(
        node.client(),
        &node.url(),
        ROOT,
        crate::harness::ROOT_PASSWORD,
    )
    .await;
    let mut client = test_client::Client::open_by_token(&node, &token).await;
    assert!(
        client
            .subscribe("posts", "SELECT * FROM default.posts WHERE title = 'NEW!'")
            .await
            .column("id")
            .is_empty()
    );
    node.sql_ok(ROOT, "UPDATE tags SET slug = 'New' WHERE id = 1")
        .await;
    assert!(
        client
            .next_typed("posts", "change")
            .await
            .to_string()
            .contains("New!")
    );

    node.sql_ok(
        ROOT,
        &format!(
            "{DAMAGE}; RESTORE USER 'root' FROM '{}'",
            dir.path().display()
        ),
    )
    .await;
    let joined = node
        .sql_ok(
            ROOT,
            "SELECT tags.id, title FROM tags LEFT JOIN posts ON tag = slug ORDER BY 1",
        )
        .await;
    assert_eq!(
        joined["results"][0]["rows"],
        json!([[1, "a!"], [2, "b!"], [3, "c!"]])
    );
    assert_no_violations(&node.sql(ROOT, "CHECK DATABASE").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn execute_has_only_the_access_that_its_body_shows() {
    const SCHEMA: &str = "CREATE SHARED TABLE secrets (id INT PRIMARY KEY); CREATE TABLE own (id INT PRIMARY KEY);
        CREATE FUNCTION run(query TEXT) RETURNS INT LANGUAGE plpgsql AS $$ DECLARE n INT; BEGIN EXECUTE query INTO n; RETURN n; END $$;
        GRANT EXECUTE ON FUNCTION run TO user";
    let node = TestNode::start().await;
    node.sql_ok(ROOT, SCHEMA).await;
    node.create_user("alice", "user").await;
    assert_eq!(
        node.sql_ok("alice", "SELECT run('SELECT count(*) FROM own')")
            .await["results"][0]["rows"],
        json!([[0]])
    );
    for (user, query, code) in [
        ("alice", "SELECT id FROM secrets", "TABLE_NOT_FOUND"),
        (
            "alice",
            "INSERT INTO own VALUES (1) RETURNING id",
            "UNSUPPORTED",
        ),
        (ROOT, "SELECT 1; SELECT 2", "UNSUPPORTED"),
        (ROOT, "SELECT count(*) FROM system.users", "UNSUPPORTED"),
        (ROOT, "DROP TABLE own", "UNSUPPORTED"),
    ] {
        assert_eq!(
            node.sql(user, &format!("SELECT run('{query}')")).await["error"]["code"],
            code,
            "{query}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_setting_gives_plain_numeric_columns_more_decimals() {
    let node = TestNode::start().await;
    let client = super::connect(&node, ROOT).await;
    for sql in [
        "SET kalam.numeric_scale = 17",
        "CREATE TABLE sums (n numeric, d decimal(4, 1))",
        "INSERT INTO sums VALUES (0.30000000000000004, 1.5)",
    ] {
        client.batch_execute(sql).await.unwrap();
    }
    assert_eq!(
        outcome(&client, "SELECT * FROM sums").await.unwrap()[0],
        "0.30000000000000004|1.5"
    );
    for reserved in [
        "SET request.jwt.claims = '{}'",
        "SET kalam.other = 1",
        "SHOW datafusion.execution.batch_size",
    ] {
        assert_eq!(outcome(&client, reserved).await, Err("42704".to_owned()));
    }
    node.stop().await;
}
