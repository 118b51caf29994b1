//! A new policy has PostgreSQL's meaning.

use serde_json::{Value, json};

use super::start;
use crate::harness::PgClient;

const TABLES: &str = "CREATE SHARED TABLE teams (id INT PRIMARY KEY, owner TEXT, is_active BOOLEAN);
    CREATE INDEX ON teams (owner); CREATE SHARED TABLE docs (team INT PRIMARY KEY, author TEXT); CREATE INDEX ON docs (author);
    INSERT INTO teams VALUES (1, 'alice', true), (2, 'alice', false), (3, 'bob', true);
    INSERT INTO docs VALUES (1, 'bob'), (2, 'bob'), (3, 'alice')";
const OWN_TEAMS: &str = "team IN (SELECT id FROM teams WHERE owner = auth.uid())";

async fn docs(client: &mut PgClient) -> Value {
    client.ok("SELECT team FROM docs ORDER BY 1").await
}

#[tokio::test]
async fn subqueries_apply_row_level_security() {
    let (node, mut root) = start(TABLES).await;
    node.create_user("alice", "user").await;
    let mut alice = PgClient::open(&node, "alice").await;
    root.ok("SET client_min_messages = warning").await;
    let create = format!("CREATE POLICY p ON docs USING ({OWN_TEAMS})");
    let negate =
        format!("ALTER POLICY p ON docs USING (NOT {OWN_TEAMS}) WITH (security_invoker = auto)");
    for (sql, rows) in [
        (create.as_str(), json!([[1], [2]])),
        ("ALTER TABLE teams ENABLE ROW LEVEL SECURITY", json!([])),
        (
            "CREATE POLICY active ON teams USING (is_active)",
            json!([[1]]),
        ),
        (negate.as_str(), json!([[2], [3]])),
    ] {
        let response = root.sql(sql).await;
        assert_eq!(response["status"], "success", "{sql}: {response}");
        assert_eq!(response["notices"], json!([]), "{sql}");
        assert_eq!(docs(&mut alice).await, rows, "{sql}");
    }
    let response = root.sql("DROP POLICY active ON teams").await.to_string();
    assert!(response.contains("would break policy 'p'"), "{response}");
    assert_eq!(docs(&mut alice).await, json!([[2], [3]]));
    node.stop().await;
}

#[tokio::test]
async fn a_dump_of_postgres_leaves_its_tables_closed() {
    let (node, mut root) = start(TABLES).await;
    node.create_user("alice", "user").await;
    let mut alice = PgClient::open(&node, "alice").await;
    let allow = "CREATE POLICY allow ON docs USING (true)";
    root.ok("SET row_security = off").await;
    let response = root.sql(allow).await.to_string();
    assert!(response.contains("use kalam import"), "{response}");
    assert_ne!(alice.code("SELECT * FROM docs").await, "");
    root.ok("ALTER TABLE docs ENABLE ROW LEVEL SECURITY").await;
    assert_eq!(root.code(allow).await, "0A000");
    assert_eq!(docs(&mut alice).await, json!([]));

    root.ok("RESET row_security").await;
    root.ok(allow).await;
    assert_eq!(docs(&mut alice).await, json!([[1], [2], [3]]));
    node.stop().await;
}

#[tokio::test]
async fn the_meaning_is_stored_with_the_policy() {
    let (node, mut root) = start(TABLES).await;
    node.create_user("alice", "user").await;
    let mut alice = PgClient::open(&node, "alice").await;
    root.ok("CREATE POLICY active ON teams USING (is_active)")
        .await;
    let create = format!("CREATE POLICY p ON docs USING ({OWN_TEAMS})");
    node.sql_ok("root", &format!("{create} WITH (security_invoker = false)"))
        .await;
    root.ok(&format!("ALTER POLICY p ON docs USING ({OWN_TEAMS})"))
        .await;
    assert_eq!(docs(&mut alice).await, json!([[1], [2]]));

    root.ok(&format!(
        "DROP POLICY p ON docs; DO $$ BEGIN {create}; END $$"
    ))
    .await;
    let shown = root.ok("SHOW CREATE TABLE docs").await;
    let shown = shown.as_array().unwrap().last().unwrap()[0]
        .as_str()
        .unwrap();
    assert!(
        shown.ends_with("WITH (security_invoker = auto, protect_negations = true);"),
        "{shown}"
    );
    node.sql_ok("root", &format!("DROP POLICY p ON docs; {shown}"))
        .await;
    assert_eq!(docs(&mut alice).await, json!([[1]]));

    // A policy that reads its own table does not prevent others from reading its table.
    root.ok("CREATE POLICY mates ON teams USING (id IN (SELECT id FROM teams WHERE owner = auth.uid())) WITH (security_invoker = false);
        ALTER POLICY p ON docs USING (team IN (SELECT id FROM teams)) WITH (security_invoker = true)").await;
    assert_eq!(docs(&mut alice).await, json!([[1], [2], [3]]));
    node.stop().await;
}
