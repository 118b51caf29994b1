//! Policies that apply the policies of the tables that they read: their live queries, notices and SHOW CREATE.

use futures::future::join_all;
use serde_json::Value;

use crate::harness::TestNode;
use crate::ws::test_client::Client;

const SCHEMA: &str = "CREATE NAMESPACE app; USE app;
    CREATE SHARED TABLE docs (id INT PRIMARY KEY, author TEXT, published BOOLEAN);
    CREATE INDEX ON docs (author);
    CREATE SHARED TABLE comments (doc INT, id INT, PRIMARY KEY (doc, id));
    CREATE FUNCTION is_mine(author TEXT) RETURNS BOOLEAN RETURN author = auth.uid();
    CREATE POLICY read ON docs FOR SELECT USING (published OR is_mine(author));
    CREATE POLICY read ON comments FOR SELECT USING (doc IN (SELECT id FROM docs));
    INSERT INTO docs VALUES (1, 'alice', false), (2, 'bob', true), (3, NULL, false);
    INSERT INTO comments VALUES (1, 1), (2, 1), (3, 1)";

#[tokio::test]
async fn i16_hiding_a_draft_removes_its_comments_on_one_node() {
    check_hiding(vec![TestNode::start().await]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i16_hiding_a_draft_removes_its_comments_on_a_split_cluster() {
    check_hiding(
        TestNode::start_cluster(&[("KALAMDB_CLUSTER_INITIAL_GROUPS", "2")])
            .await
            .into(),
    )
    .await;
}

async fn check_hiding(nodes: Vec<TestNode>) {
    nodes[0].sql_ok("root", SCHEMA).await;
    nodes[0].create_user("alice", "user").await;
    let mut alice = Client::open(nodes.last().unwrap(), "alice").await;
    assert_eq!(
        alice
            .subscribe("c", "SELECT * FROM app.comments")
            .await
            .column("doc"),
        [1, 2]
    );
    for (sql, docs) in [
        (
            "UPDATE app.docs SET published = false WHERE id = 2",
            &[1][..],
        ),
        ("UPDATE app.docs SET published = true WHERE id = 3", &[1, 3]),
        (
            "CREATE OR REPLACE FUNCTION app.is_mine(author TEXT) RETURNS BOOLEAN RETURN false",
            &[3],
        ),
        ("ALTER POLICY read ON app.docs USING (id = 2)", &[2]),
        ("DELETE FROM app.docs WHERE id = 2", &[]),
    ] {
        nodes[0].sql_ok("root", sql).await;
        alice.next_typed("c", "resync").await;
        assert_eq!(alice.load("c").await.column("doc"), docs, "{sql}");
    }
    drop(alice);
    join_all(nodes.into_iter().map(TestNode::stop)).await;
}

#[tokio::test]
async fn notices_report_scans_and_unreadable_tables() {
    let node = TestNode::start().await;
    node.sql_ok("root", SCHEMA).await;
    for (sql, expected) in [
        (
            "ALTER POLICY read ON comments WITH (security_invoker = true)",
            Some("scans its table"),
        ),
        (
            "DROP POLICY read ON docs",
            Some("users cannot read `app.docs`"),
        ),
        (
            "CREATE POLICY read ON docs USING (author = CURRENT_USER())",
            None,
        ),
        (
            "CREATE POLICY own ON comments USING (doc IN (SELECT id FROM docs WHERE author = CURRENT_USER()))",
            None,
        ),
        (
            "CREATE POLICY live ON docs AS RESTRICTIVE USING (published)",
            None,
        ),
        (
            "ALTER POLICY own ON comments WITH (security_invoker = false)",
            None,
        ),
        ("DROP POLICY live ON docs", None),
    ] {
        let response = node.sql_in("root", "app", sql).await;
        let message = response["results"][0]["message"].as_str().unwrap();
        assert!(
            expected.map_or(message.ends_with("successfully"), |text| message
                .contains(text)),
            "{sql}: {message}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn show_create_recreates_modes_routines_and_triggers() {
    let node = TestNode::start().await;
    let more = "CREATE POLICY own ON comments USING (doc IN (SELECT id FROM docs WHERE author = CURRENT_USER())) WITH (security_invoker = true);
        CREATE FUNCTION quoted(INT, b NUMERIC = 1.5) RETURNS TABLE (\"Text\" TEXT) STRICT SECURITY DEFINER SET search_path = public
            LANGUAGE sql AS $body$ SELECT $$a
            b$$ -- $_$body$;
        GRANT EXECUTE ON FUNCTION quoted TO user;
        CREATE FUNCTION all_docs() RETURNS SETOF docs LANGUAGE sql AS 'SELECT * FROM docs';
        CREATE PROCEDURE clear() LANGUAGE sql AS 'DELETE FROM docs WHERE true';
        CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
        CREATE TRIGGER keep BEFORE UPDATE OF author OR INSERT ON docs FOR EACH ROW WHEN (NEW.published) EXECUTE FUNCTION keep()";
    node.sql_ok("root", &format!("{SCHEMA}; {more}")).await;
    let show = async || {
        let response = node.sql_ok("root", "SHOW CREATE NAMESPACE app").await;
        let rows = response["results"][0]["rows"].as_array().unwrap();
        Vec::from_iter(rows.iter().map(|row| &row[0]).filter_map(Value::as_str)).join("\n")
    };
    let script = show().await;
    for part in [
        "CURRENT_USER()))\n  WITH (security_invoker = true)",
        "app.is_mine(author)",
        "app.quoted(INT, b NUMERIC DEFAULT 1.5)\n  RETURNS TABLE (\"Text\" TEXT)",
        "SECURITY DEFINER\n  STRICT\n  SET search_path = \"default\"\nAS $__$ SELECT $$a\n",
        "GRANT EXECUTE ON FUNCTION app.quoted TO user",
        "RETURNS SETOF app.docs",
        "PROCEDURE app.clear()",
        "INSERT OR UPDATE OF author ON app.docs\n  FOR EACH ROW WHEN (NEW.published)",
    ] {
        assert!(script.contains(part), "{part} is not in {script}");
    }
    node.sql_ok("root", &format!("DROP NAMESPACE app CASCADE; {script}"))
        .await;
    assert_eq!(show().await, script);
    node.stop().await;
}
