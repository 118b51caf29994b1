//! Tests filtered scans that read ahead on several threads.

use kalam_link_core::ErrorCode;
use serde_json::json;

use crate::support::database::Db;
use crate::support::requests::{code, root};

#[tokio::test]
async fn i14_rows_keep_their_order_across_ranges_and_tiers() {
    let (db, root) = (Db::on_disk(), root());
    let insert = |first, last| {
        format!(
            "INSERT INTO t SELECT value, repeat('x', 500) FROM generate_series({first}, {last}) ORDER BY 1"
        )
    };
    let setup = format!(
        "CREATE TABLE t (id INT PRIMARY KEY, body TEXT); {}; STORAGE FLUSH TABLE t; {}",
        insert(1, 2_000),
        insert(2_001, 12_000)
    );
    db.run(&root, &setup).await;
    // With a step of 1, a range has more matching rows than a task buffers.
    for step in [1, 997] {
        let mut rows = Vec::from_iter(
            (1..=12_000)
                .filter(|id| id % step == 0)
                .map(|id| (id, "x".repeat(500))),
        );
        for order in ["", "ORDER BY _seq DESC"] {
            let sql = format!(
                "SELECT id, body FROM t WHERE id * 2 % {} = 0 {order}",
                step * 2
            );
            let plan = db.rows(&root, &format!("EXPLAIN {sql}")).await;
            assert!(plan.contains("ReadAhead"), "{plan}");
            let expected = json!(rows).to_string();
            assert!(db.rows(&root, &sql).await == expected, "{sql}");
            rows.reverse();
        }
    }
    let failing = "SELECT id FROM t WHERE 1 / (id - 11000) > 0";
    assert_eq!(
        code(&db, &root, failing).await,
        ErrorCode::SqlExecutionError
    );
}
