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
async fn a_list_of_bans_fails_closed_in_each_order_of_a_dump() {
    const ENABLE: &str = "ALTER TABLE bans ENABLE ROW LEVEL SECURITY";
    const OWN: &str = "CREATE POLICY own ON bans USING (name = CURRENT_USER)";
    const UNBANNED: &str = "CREATE POLICY unbanned ON docs USING (NOT EXISTS (SELECT 1 FROM bans WHERE name = CURRENT_USER))";
    const AS_INVOKER: &str = "CREATE POLICY unbanned ON docs USING (NOT EXISTS (SELECT 1 FROM bans WHERE name = (SELECT CURRENT_USER)))";
    const MODERATOR: &str = "CREATE POLICY moderator ON bans USING (CURRENT_USER = 'dan')";
    const REMEDY: &str = "allows nothing until you add a SELECT policy to `default.bans`";
    let (node, mut root) = start(TABLES).await;
    node.create_user("alice", "user").await;
    node.create_user("bob", "user").await;
    let mut alice = PgClient::open(&node, "alice").await;
    let mut bob = PgClient::open(&node, "bob").await;
    root.ok("CREATE POLICY nested ON teams USING (id IN (SELECT team FROM docs)) WITH (security_invoker = true)").await;
    for order in [
        &[ENABLE, UNBANNED][..],
        &[UNBANNED, ENABLE],
        &[AS_INVOKER],
        &[AS_INVOKER, ENABLE],
        &[MODERATOR, UNBANNED],
        &[ENABLE, UNBANNED, MODERATOR],
        &[OWN, UNBANNED, "DROP POLICY own ON bans"],
    ] {
        root.ok(
            "CREATE SHARED TABLE bans (name TEXT PRIMARY KEY); INSERT INTO bans VALUES ('alice')",
        )
        .await;
        let mut notices = String::new();
        for sql in order {
            let response = root.sql(sql).await;
            assert_eq!(response["status"], "success", "{sql}: {response}");
            notices.push_str(&response["notices"].to_string());
        }
        assert!(notices.contains(REMEDY), "{order:?}: {notices}");
        let renamed = root.sql("ALTER TABLE bans RENAME TO b").await.to_string();
        assert!(renamed.contains(REMEDY), "{order:?}: {renamed}");
        let dump = root.sql("SHOW CREATE TABLE docs").await.to_string();
        assert!(
            dump.contains(REMEDY) && !dump.contains("is broken"),
            "{order:?}: {dump}"
        );
        for sql in ["SELECT * FROM docs", "SELECT * FROM teams"] {
            assert_ne!(
                alice.sql(sql).await["status"],
                "success",
                "{order:?}: {sql}"
            );
        }
        root.ok(OWN).await;
        assert_eq!(docs(&mut alice).await, json!([]));
        assert_eq!(docs(&mut bob).await, json!([[1], [2], [3]]));
        assert_eq!(bob.ok("SELECT count(*) FROM teams").await, json!([["3"]]));
        root.ok("DROP POLICY unbanned ON docs; DROP TABLE bans")
            .await;
    }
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
        shown.ends_with("WITH (security_invoker = auto);"),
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
