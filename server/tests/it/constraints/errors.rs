//! The names that errors report, and the limit on constraints.

use serde_json::json;

use crate::harness::TestNode;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_violation_names_its_constraint_unless_the_table_is_hidden() {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    let tables = "CREATE SHARED TABLE rooms (id INT PRIMARY KEY CHECK (id > 0), name TEXT NOT NULL UNIQUE)
            WITH (ACCESS_LEVEL='PUBLIC', WRITE_LEVEL='PUBLIC');
        CREATE SHARED TABLE secrets (id INT PRIMARY KEY REFERENCES rooms);
        CREATE SHARED TABLE secret_notes (id INT PRIMARY KEY, secret_room INT NOT NULL REFERENCES rooms ON DELETE SET NULL);
        INSERT INTO rooms VALUES (1, 'a'), (2, 'b'); INSERT INTO secrets VALUES (1); INSERT INTO secret_notes VALUES (1, 2)";
    node.sql_ok("root", tables).await;
    for (sql, details) in [
        (
            "INSERT INTO rooms VALUES (1, 'c')",
            "PRIMARY_KEY rooms_pkey",
        ),
        ("INSERT INTO rooms VALUES (3, 'a')", "UNIQUE rooms_name_key"),
        ("INSERT INTO rooms VALUES (0, 'c')", "CHECK rooms_id_check"),
        ("INSERT INTO rooms VALUES (3, NULL)", "NOT_NULL name"),
        (
            "INSERT INTO secrets VALUES (3)",
            "FOREIGN_KEY secrets_id_fkey",
        ),
        (
            "DELETE FROM rooms WHERE id = 1",
            "FOREIGN_KEY secrets_id_fkey",
        ),
        ("SELECT 1; TRUNCATE rooms", "FOREIGN_KEY secrets_id_fkey"),
        (
            "ALTER TABLE rooms ADD CONSTRAINT small CHECK (id < 2)",
            "CHECK small",
        ),
    ] {
        let error = node.sql("root", sql).await["error"].take();
        let expected = json!(["CONSTRAINT_VIOLATION", details]);
        assert_eq!(
            json!([error["code"], error["details"]]),
            expected,
            "{error}"
        );
    }
    for sql in [
        "DELETE FROM rooms WHERE id = 1",
        "DELETE FROM rooms WHERE id = 2",
        "TRUNCATE rooms",
    ] {
        let error = node.sql("ann", sql).await["error"].take();
        assert_eq!(error["details"], "FOREIGN_KEY", "{error}");
        assert!(!error.to_string().contains("secret"), "{error}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_has_at_most_64_constraints() {
    let node = TestNode::start().await;
    let create = |checks: usize| {
        let checks = " CHECK (id > 0)".repeat(checks);
        format!("CREATE TABLE t (id INT PRIMARY KEY{checks})")
    };
    assert_eq!(
        node.sql("root", &create(65)).await["error"]["code"],
        "INVALID_INPUT"
    );
    node.sql_ok("root", &create(64)).await;
    let added = node.sql("root", "ALTER TABLE t ADD UNIQUE (id)").await;
    assert_eq!(added["error"]["code"], "INVALID_INPUT", "{added}");
    node.stop().await;
}
