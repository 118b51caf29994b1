//! Full-text and vector indexes on three nodes.

use serde_json::json;

use crate::backup::restored;
use crate::harness::TestCluster;

fn insert(ids: &str) -> String {
    format!(
        "INSERT INTO t SELECT value, 'Meetings über 東京 w' || value, CAST('[1,' || value || ',0]' AS EMBEDDING(3)) FROM generate_series({ids})"
    )
}

#[tokio::test]
#[ignore = "slow"]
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

#[tokio::test]
#[ignore = "slow"]
async fn i16_hidden_rows_change_no_result_on_any_node_or_in_a_restored_backup() {
    let cluster = TestCluster::start(3, &[]).await;
    cluster[0]
        .sql_ok("CREATE USER 'ann' WITH PASSWORD 'a-long-enough-password'")
        .await;
    for (table, ids) in [("t", "1, 2400"), ("twin", "2, 2400, 2")] {
        let schema = "CREATE SHARED TABLE t (id INT PRIMARY KEY, body TEXT, e EMBEDDING(3)); CREATE POLICY p ON t USING (id % 2 = 0);
            CREATE INDEX ON t USING fulltext (body); CREATE INDEX ON t USING vector (e)";
        cluster[0]
            .sql_ok(&format!("{schema}; {}", insert(ids)).replace(" t ", &format!(" {table} ")))
            .await;
    }
    let queries = |table| {
        format!(
            "EXECUTE AS USER 'ann' (SELECT id, _score FROM text_search('{table}', 'body', 'uber w1*') ORDER BY 2 DESC, 1 LIMIT 9);
            EXECUTE AS USER 'ann' (SELECT id FROM {table} ORDER BY e <-> '[1, 7.1, 0]' LIMIT 9)"
        )
    };
    let expected = cluster[0].sql_ok(&queries("twin")).await["results"].take();
    assert_eq!(
        [&expected[0]["row_count"], &expected[1]["row_count"]],
        [9, 9]
    );
    for node in &cluster.nodes {
        assert_eq!(node.sql_ok(&queries("t")).await["results"], expected);
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    cluster[0]
        .sql_ok(&format!("STORAGE FLUSH ALL; BACKUP DATABASE TO '{path}'"))
        .await;
    assert_eq!(
        restored(&[path], &Vec::new())
            .await
            .sql_ok(&queries("t"))
            .await["results"],
        expected
    );
}
