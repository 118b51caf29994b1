//! Format 17: declared types, hidden keys, sequences and PostgreSQL's index forms.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_format_17_is_readable() {
    let node = TestNode::start()
        .await
        .restart_after(|data| unpack(17, data))
        .await;
    for (sql, rows) in [
        (
            "SELECT * FROM keyless ORDER BY a",
            json!([[1, "x"], [1, "x"], [2, "y"]]),
        ),
        ("SELECT b FROM keyed_later WHERE a = 2", json!([["y"]])),
        ("SELECT * FROM \"Sales 2024\"", json!([[1, 9.5]])),
        (
            "SELECT state FROM enum_tickets ORDER BY state",
            json!([["waiting"], ["closed"]]),
        ),
        (
            "SELECT tags FROM tagged ORDER BY id",
            json!([[["a", null, "b c"]], [[]]]),
        ),
        (
            "SELECT id FROM mapped WHERE v::text = '[0.5]'",
            json!([[2]]),
        ),
        (
            "INSERT INTO numbered (parent) VALUES (100) RETURNING id > 100",
            json!([[true]]),
        ),
        (
            "SELECT max(default_table_type) FROM system.users",
            json!([["shared"]]),
        ),
    ] {
        assert_eq!(run(&node, &[sql]).await, rows, "{sql}");
    }
    for (sql, reason) in [
        (
            "INSERT INTO mapped VALUES (3, 'ADA', 1, NULL)",
            "mapped_emails",
        ),
        ("INSERT INTO keyed_later VALUES (1, 'z')", "PRIMARY_KEY"),
        (
            "UPDATE enum_tickets SET state = 'lost' WHERE id = 1",
            "ticket_state",
        ),
    ] {
        let error = node.sql("root", sql).await["error"].to_string();
        assert!(error.contains(reason), "{sql}: {error}");
    }
    node.stop().await;
}
