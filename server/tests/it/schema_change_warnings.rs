//! The warnings of schema changes, and failed backfills. The resulting data is tested in `tests/sql/tables`.

use serde_json::{Value, json};

use crate::harness::TestNode;

async fn message(node: &TestNode, sql: &str) -> String {
    let response = node.sql_ok("root", sql).await;
    response["results"][0]["message"]
        .as_str()
        .unwrap()
        .to_owned()
}

async fn error(node: &TestNode, sql: &str) -> Value {
    node.sql("root", sql).await["error"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schema_change_names_the_views_that_it_breaks() {
    let node = TestNode::start().await;
    let setup = "CREATE SHARED TABLE t (id INT PRIMARY KEY, price INT, unused INT);
        CREATE VIEW prices AS SELECT id, price FROM t; CREATE VIEW total AS SELECT sum(price) AS sum FROM prices;
        CREATE VIEW ids AS SELECT id FROM t; CREATE VIEW top AS SELECT max(id) AS id FROM ids;
        CREATE NAMESPACE other; CREATE TABLE other.t (id INT PRIMARY KEY); CREATE VIEW far AS SELECT id FROM other.t";
    node.sql_ok("root", setup).await;
    let cause = "column `price` of `default.t` was dropped";
    let altered = "Table 'default.t' altered successfully";
    assert_eq!(
        message(&node, "ALTER TABLE t DROP COLUMN unused").await,
        altered
    );
    assert_eq!(
        message(&node, "ALTER TABLE t DROP COLUMN price").await,
        format!(
            "{altered}. Warning: view `default.prices` is broken: {cause}. Warning: view `default.total` is broken: {cause}"
        )
    );
    for sql in ["SELECT * FROM total", "DESCRIBE TABLE prices"] {
        let error = error(&node, sql).await;
        assert_eq!(error["code"], "INVALID_SQL");
        assert_eq!(
            error["message"],
            format!("view `default.prices` is broken: {cause}")
        );
    }
    for (sql, warning) in [
        (
            "CREATE OR REPLACE VIEW ids AS SELECT id AS key FROM t",
            "view `default.top` is broken: column not found: `id`",
        ),
        (
            "DROP NAMESPACE other CASCADE",
            "view `default.far` is broken: `other.t` was dropped",
        ),
    ] {
        let message = message(&node, sql).await;
        assert!(message.contains(warning), "{sql}: {message}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schema_change_names_the_triggers_schedules_and_calling_views_that_it_breaks() {
    let node = TestNode::start().await;
    let setup = "CREATE SHARED TABLE deals (id INT PRIMARY KEY, title TEXT, unused INT);
        CREATE SHARED TABLE audit (id INT PRIMARY KEY); CREATE SHARED TABLE ticks (id INT PRIMARY KEY, n INT);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
          IF NEW.id > 0 THEN NEW.title := 'a'; END IF; RETURN NEW; END $$;
        CREATE TRIGGER note BEFORE UPDATE ON deals FOR EACH ROW EXECUTE FUNCTION note();
        CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO audit VALUES (NEW.id); RETURN NEW; END $$;
        CREATE TRIGGER keep AFTER UPDATE ON deals FOR EACH ROW EXECUTE FUNCTION keep();
        CREATE SCHEDULE tick EVERY '1 hour' AS UPDATE ticks SET n = n + 1;
        CREATE FUNCTION twice(n INT) RETURNS INT RETURN n * 2;
        CREATE VIEW doubled AS SELECT twice(id) AS n FROM deals; CREATE VIEW above AS SELECT n FROM doubled";
    node.sql_ok("root", setup).await;
    let keep = "trigger 'keep' on `default.deals`";
    let views = ["view `default.above`", "view `default.doubled`"];
    let steps: [(&str, &[&str]); 9] = [
        ("ALTER TABLE deals DROP COLUMN unused", &[]),
        ("ALTER TABLE audit RENAME TO history", &[keep]),
        ("ALTER TABLE history RENAME TO audit", &[]),
        (
            "ALTER TABLE ticks RENAME n TO m",
            &["schedule `default.tick`"],
        ),
        ("ALTER TABLE ticks RENAME m TO n", &[]),
        (
            "ALTER TABLE deals DROP COLUMN title",
            &["trigger 'note' on `default.deals`"],
        ),
        ("DROP FUNCTION twice", &views),
        ("SHOW CREATE NAMESPACE default", &views),
        ("DROP TABLE audit", &[keep]),
    ];
    for (sql, broken) in steps {
        let message = message(&node, sql).await;
        assert_eq!(
            message.matches("Warning").count(),
            broken.len(),
            "{sql}: {message}"
        );
        for subject in broken {
            assert!(
                message.contains(&format!("{subject} is broken")),
                "{sql}: {message}"
            );
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_backfill_leaves_no_column_and_names_steps_that_work() {
    let node = TestNode::start().await;
    node.create_user("a_long_name", "user").await;
    node.sql_ok(
        "root",
        "CREATE USER TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1)",
    )
    .await;
    node.sql_ok("a_long_name", "INSERT INTO t VALUES (1)").await;
    let error = error(
        &node,
        "ALTER TABLE t ADD COLUMN owner VARCHAR(4) NOT NULL DEFAULT CURRENT_USER()",
    )
    .await;
    assert_eq!(error["code"], "INVALID_INPUT", "{error}");
    let rows = node.sql_ok("root", "SELECT * FROM t").await;
    assert_eq!(rows["results"][0]["rows"], json!([[1]]));

    let function = "CREATE FUNCTION me() RETURNS TEXT RETURN CURRENT_USER()";
    node.sql_ok("root", function).await;
    let add = "ALTER TABLE t ADD COLUMN owner TEXT NOT NULL DEFAULT me()";
    let response = node.sql("root", add).await;
    let hint = response["error"]["hint"].as_str().unwrap();
    assert!(hint.contains("ALTER COLUMN owner SET DEFAULT"), "{hint}");

    let steps = "ALTER TABLE t ADD COLUMN owner TEXT; ALTER TABLE t ALTER COLUMN owner SET DEFAULT CURRENT_USER();
        EXECUTE FOR ALL USERS (UPDATE t SET owner = CURRENT_USER());
        ALTER TABLE t ALTER COLUMN owner SET NOT NULL";
    node.sql_ok("root", steps).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_default_per_row_fills_a_large_table() {
    let node = TestNode::start().await;
    let fill = "CREATE SHARED TABLE t (id INT PRIMARY KEY); INSERT INTO t SELECT value FROM generate_series(0, 100000)";
    node.sql_ok("root", fill).await;
    let add = "ALTER TABLE t ADD COLUMN token UUID DEFAULT UUID_V7(); SELECT count(DISTINCT token)::int FROM t";
    let response = node.sql_ok("root", add).await;
    assert_eq!(response["results"][1]["rows"], json!([[100_001]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn if_not_exists_warns_of_an_index_with_another_definition() {
    let node = TestNode::start().await;
    node.sql_ok(
        "root",
        "CREATE TABLE t (id INT PRIMARY KEY, a INT); CREATE INDEX by_a ON t (a)",
    )
    .await;
    let exists = "Index 'default.by_a' already exists";
    assert_eq!(
        message(&node, "CREATE INDEX IF NOT EXISTS by_a ON t (a)").await,
        exists
    );
    let unique = message(&node, "CREATE UNIQUE INDEX IF NOT EXISTS by_a ON t (a)").await;
    assert!(
        unique.starts_with(exists) && unique.contains("different definition"),
        "{unique}"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovered_schema_is_dumped_without_its_broken_objects() {
    let mut server = crate::harness::ServerProcess::start(&[]).await;
    server.sql_ok("CREATE NAMESPACE app; USE app; CREATE SHARED TABLE t (id INT PRIMARY KEY, owner TEXT); CREATE INDEX ON t (owner);
        CREATE SHARED TABLE hot (name TEXT PRIMARY KEY);
        CREATE FUNCTION is_odd(n INT) RETURNS BOOLEAN RETURN n % 2 = 1;
        CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
        CREATE TRIGGER keep BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION keep();
        CREATE POLICY intact ON t USING (true);
        CREATE POLICY calls ON t AS RESTRICTIVE USING (is_odd(id));
        CREATE POLICY indexed ON t USING (id IN (SELECT id FROM t WHERE owner = CURRENT_USER())) WITH (security_invoker = false);
        CREATE POLICY listed ON t FOR INSERT WITH CHECK (CURRENT_USER() IN (SELECT name FROM hot));
        INSERT INTO t VALUES (1, 'a'); STORAGE FLUSH TABLE t").await;
    let manifest = server.data().join("storage/shared/app.t/manifest.json");
    crate::harness::eventually("the manifest", async || manifest.exists().then_some(())).await;
    server.kill();
    std::fs::rename(server.data().join("db"), server.data().join("lost")).unwrap();
    let server = server.start_again_with(&["--recover"]).await;
    let response = server.sql_ok("SHOW CREATE NAMESPACE app").await;
    let result = &response["results"][0];
    let message = result["message"].as_str().unwrap();
    assert_eq!(message.matches("is broken").count(), 4, "{message}");
    let rows = result["rows"].as_array().unwrap().iter();
    let script = Vec::from_iter(rows.map(|row| row[0].as_str().unwrap())).join("\n");
    let denial = "\nCREATE POLICY calls ON app.t AS RESTRICTIVE FOR ALL\n  USING (false);";
    assert!(script.contains(denial), "{script}");
    server
        .sql_ok(&format!("DROP NAMESPACE app CASCADE; {script}"))
        .await;
    server.stop().await;
}
