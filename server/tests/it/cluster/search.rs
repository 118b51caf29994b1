//! Full-text and vector indexes on three nodes.

use serde_json::json;

use crate::harness::TestCluster;

fn insert(ids: &str) -> String {
    format!(
        "INSERT INTO t SELECT value, 'Meetings über 東京 w' || value, CAST('[1,' || value || ',0]' AS EMBEDDING(3)) FROM generate_series({ids})"
    )
}

#[tokio::test]
async fn i2_every_node_has_the_same_entries_and_results() {
    let cluster = TestCluster::start(3, &[]).await;
    let follower = &cluster.nodes[cluster.follower().await];
    for sql in [
        "CREATE TABLE t (id INT PRIMARY KEY, body TEXT, e EMBEDDING(3))",
        &insert("1, 600"),
        "STORAGE FLUSH TABLE t",
        "CREATE INDEX ON t USING fulltext (body) WITH (LANGUAGE = 'english'); CREATE INDEX ON t USING vector (e)",
        &insert("601, 1200"),
        "DELETE FROM t WHERE id = 7; UPDATE t SET body = 'meet w7' WHERE id = 9",
    ] {
        follower.sql_ok(sql).await;
    }
    for node in &cluster.nodes {
        assert_eq!(
            node.rows("SELECT id FROM text_search('t', 'body', 'meeting w7 OR w700')")
                .await,
            json!([[9], [700]])
        );
        assert_eq!(
            node.rows("SELECT id FROM t ORDER BY e <-> '[1, 7.1, 0]' LIMIT 2")
                .await,
            json!([[8], [6]])
        );
    }
    follower.assert_replicas_agree(3).await;
}
