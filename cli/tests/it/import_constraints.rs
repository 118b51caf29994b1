//! Imports into tables that reference themselves or have serial columns.

use kalam_link::json;

use crate::import_export_harness::Node;

const TREE: &str = "CREATE TABLE t (id BIGSERIAL PRIMARY KEY, parent BIGINT REFERENCES t, twin BIGINT REFERENCES t, note TEXT DEFAULT 'new')";

#[tokio::test]
#[ignore = "slow"]
async fn an_export_with_late_parents_and_cycles_is_imported_whole() {
    let node = Node::start();
    node.rows(&format!("{TREE}; INSERT INTO t (id, parent) SELECT value, nullif(value / 2, 0) FROM range(1, 301);
        UPDATE t SET twin = 501 - id WHERE id > 200; UPDATE t SET twin = id + 1 WHERE id BETWEEN 100 AND 150;
        UPDATE t SET twin = 100 WHERE id = 120; UPDATE t SET note = NULL, twin = id WHERE id = 2; UPDATE t SET note = 'edited' WHERE id = 1")).await;
    let all = "SELECT * FROM t ORDER BY id";
    let expected = node.rows(all).await;
    let files = ["t.csv", "t.ndjson", "t.parquet"];
    for file in files {
        node.run(&["export", "t", "--to", file]).ok();
    }
    for file in files {
        node.rows(&format!("DROP TABLE t; {TREE}")).await;
        node.run(&["import", file, "--into", "public.t", "--batch-rows", "7"])
            .ok();
        assert_eq!(node.rows(all).await, expected, "{file}");
        assert_eq!(
            node.rows("INSERT INTO t (note) VALUES ('next') RETURNING id")
                .await,
            [[json!("301")]]
        );
    }
}

#[tokio::test]
async fn held_rows_keep_their_lines_defaults_and_order_when_resumed() {
    let node = Node::start();
    node.rows(TREE).await;
    let rows = [
        json!({"id": 3, "parent": 2}),
        json!({"id": 2, "parent": 1, "note": null}),
        json!({"id": 2, "note": "duplicate"}),
        json!({"id": 4, "parent": 9}),
        json!({"id": 1}),
    ];
    std::fs::write(
        node.path("t.ndjson"),
        rows.map(|row| row.to_string()).join("\n"),
    )
    .unwrap();
    let import = |option| {
        node.run(&[
            "import",
            "t.ndjson",
            "--into",
            "t",
            "--batch-rows=1",
            option,
        ])
        .stderr
    };
    let output = import("--max-rejects=0") + &import("--resume");
    for part in [
        "line 3: CONSTRAINT_VIOLATION: Primary key",
        "line 4: CONSTRAINT_VIOLATION: Foreign key",
    ] {
        assert_eq!(output.matches(part).count(), 1, "{output}");
    }
    assert_eq!(
        json!(node.rows("SELECT id::INT, note FROM t ORDER BY id").await),
        json!([[1, "new"], [2, null], [3, "new"]])
    );
}

#[tokio::test]
async fn an_import_never_lowers_a_counter_and_warns_other_roles() {
    let node = Node::start();
    node.rows(&format!("{TREE}; ALTER TABLE t ALTER id RESTART WITH 50; CREATE USER 'ann' WITH PASSWORD 'correct-horse'")).await;
    std::fs::write(node.path("t.csv"), "id,note\n7,a\n").unwrap();
    node.run(&["import", "t.csv", "--into", "t"]).ok();
    assert_eq!(
        node.rows("INSERT INTO t (note) VALUES ('next') RETURNING id")
            .await,
        [[json!("50")]]
    );
    let output = node
        .run(&[
            "import",
            "t.csv",
            "--into",
            "t",
            "-u",
            "ann",
            "--password",
            "correct-horse",
        ])
        .ok();
    assert!(
        output
            .stderr
            .contains("ALTER COLUMN \"id\" RESTART AFTER 7"),
        "{output:?}"
    );
}
