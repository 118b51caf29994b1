//! The advice in errors, which a `.slt` file cannot test.

use crate::harness::TestNode;

#[tokio::test]
async fn errors_name_the_next_step() {
    let node = TestNode::start().await;
    node.sql_ok("root", "CREATE NAMESPACE shop; CREATE SHARED TABLE shop.orders (id INT PRIMARY KEY); CREATE TABLE t (id INT PRIMARY KEY, a TEXT, at TIMESTAMP); CREATE STREAM TABLE events (id INT PRIMARY KEY) WITH (TTL_SECONDS = 60); INSERT INTO t (id) VALUES (7)").await;
    let add_column = r#"ALTER TABLE shop.orders ADD COLUMN "dueDate" DATE"#;
    node.sql_ok("root", add_column).await;
    for (sql, advice) in [
        ("SELECT dueDate FROM shop.orders", r#"`\"dueDate\"`?"#),
        ("USE shap", "did you mean `shop`?"),
        (
            "CREATE TABLE shops.x (id INT PRIMARY KEY)",
            "did you mean `shop`?",
        ),
        (
            "CREATE TABLE billing.x (id INT PRIMARY KEY)",
            "CREATE NAMESPACE",
        ),
        (
            "SELECT * FROM billing.x",
            "the namespace `billing` does not exist",
        ),
        ("SELECT * FROM orders", "did you mean `shop.orders`?"),
        ("DELETE FROM shop.t", "did you mean `default.t`?"),
        (
            "INSERT INTO t (id, at) VALUES (1, 1717236000000)",
            "to_timestamp_millis",
        ),
        (
            "INSERT INTO t (id, at) VALUES (1, '1717236000000')",
            "to_timestamp_millis",
        ),
        (
            "SELECT json_object_keys('{}', 2)",
            "function json_object_keys(",
        ),
        (
            "SELECT regexp_split_to_table(1)",
            "function regexp_split_to_table(",
        ),
        (
            "SELECT json_array_elements_text('[]', 2)",
            "json_array_elements_text takes",
        ),
        (
            "SELECT count(json_object_keys(a)) FROM t",
            "select list of a subquery",
        ),
        ("SELECT '1717236000000'::TIMESTAMP", "to_timestamp_millis"),
        (
            "CREATE TOPIK x",
            "POLICY, FUNCTION, PROCEDURE, TRIGGER, TOPIC, SCHEDULE, SINK",
        ),
        ("ALTER TABLE t ALTER a TYPE INT", "USING CAST(a AS INT)"),
        (
            "ALTER TABLE t MODIFY COLUMN id BIGINT",
            "ALTER COLUMN id TYPE BIGINT",
        ),
        (
            "ALTER TABLE events ALTER id TYPE BIGINT",
            "EXECUTE FOR ALL USERS",
        ),
        (
            "ALTER TABLE events DROP CONSTRAINT events_pkey",
            "EXECUTE FOR ALL USERS",
        ),
        ("ALTER TABLE t SET SCHEMA shop", "EXECUTE FOR ALL USERS"),
        ("UPDATE t SET id = 2", "ON DELETE CASCADE"),
    ] {
        let error = node.sql("root", sql).await["error"].to_string();
        assert!(error.contains(advice), "{sql}: {error}");
    }
    node.create_user("ann", "user").await;
    for sql in ["USE shap", "SELECT * FROM orders"] {
        let error = node.sql("ann", sql).await["error"].to_string();
        assert!(
            error.contains("not found") && !error.contains("shop"),
            "{error}"
        );
    }
    node.stop().await;
}
