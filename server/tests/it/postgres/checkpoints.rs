//! The cost of LangGraph's queries, counted in rows.

use serde_json::Value;

use crate::harness::{PgClient, TestNode};

/// 20 threads have 10 checkpoints each, and the thread `long` has 100. A checkpoint has two blobs and one write.
const SETUP: &str = "
    CREATE TABLE checkpoints (thread TEXT, id INT, checkpoint JSONB, PRIMARY KEY (thread, id));
    CREATE TABLE blobs (thread TEXT, channel TEXT, version TEXT, blob BYTEA, PRIMARY KEY (thread, channel, version));
    CREATE TABLE writes (thread TEXT, id INT, idx INT, blob BYTEA, PRIMARY KEY (thread, id, idx));
    CREATE INDEX ON checkpoints (thread);
    CREATE INDEX ON blobs (thread);
    CREATE INDEX ON writes (thread);
    INSERT INTO checkpoints SELECT CASE WHEN n > 100 THEN concat('t_', n % 20) ELSE 'long' END, n,
        jsonb_build_object('versions', jsonb_build_object('a', n, 'b', n)) FROM generate_series(1, 300) n;
    INSERT INTO blobs SELECT thread, key, value, X'00ff' FROM checkpoints, jsonb_each_text(checkpoint -> 'versions');
    INSERT INTO writes SELECT thread, id, 0, NULL FROM checkpoints";

fn history(thread: &str) -> String {
    format!(
        "SELECT id,
            (SELECT array_agg(ARRAY[b.channel::bytea, b.blob]) FROM jsonb_each_text(checkpoint -> 'versions')
                JOIN blobs b ON b.thread = c.thread AND b.channel = jsonb_each_text.key AND b.version = jsonb_each_text.value) AS blobs,
            (SELECT array_agg(ARRAY[w.idx::text::bytea, w.blob] ORDER BY w.idx) FROM writes w WHERE w.thread = c.thread AND w.id = c.id) AS writes
        FROM checkpoints c WHERE thread = '{thread}' ORDER BY id DESC"
    )
}

async fn rows(client: &mut PgClient, sql: &str) -> Vec<Value> {
    serde_json::from_value(client.ok(sql).await).unwrap()
}

async fn assert_plan(client: &mut PgClient, explain: &str, path: &str, rows_read: usize) {
    let last = rows(client, explain).await.pop().unwrap();
    let plan = last[1].as_str().unwrap();
    assert!(
        plan.starts_with(path) && plan.ends_with(&format!("rows_read={rows_read}")),
        "{plan}"
    );
}

async fn check_reads(client: &mut PgClient) {
    for thread in ["t_1", "long"] {
        assert_plan(
            client,
            &format!("EXPLAIN {} LIMIT 1", history(thread)),
            "DirectRead",
            4,
        )
        .await;
    }
    let all = history("long");
    assert_plan(client, &format!("EXPLAIN ANALYZE {all}"), "LongRun", 400).await;
    let listed = rows(client, &all).await;
    assert_eq!(listed.len(), 100);
    assert_eq!(listed[..2], rows(client, &format!("{all} LIMIT 2")).await);
    // The store searches a namespace and its descendants in this way.
    let subtree =
        r"EXPLAIN SELECT checkpoint FROM checkpoints WHERE thread = 't_1' OR thread LIKE 't\_1.%'";
    assert_plan(client, subtree, "DirectRead", 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_latest_checkpoint_reads_only_its_own_rows_in_both_tiers() {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_DIRECT_ROWS_MAX", "50")]).await;
    let mut root = PgClient::open(&node, "root").await;
    root.ok(SETUP).await;
    check_reads(&mut root).await;
    for table in ["checkpoints", "blobs", "writes"] {
        root.ok(&format!("STORAGE FLUSH TABLE {table}")).await;
    }
    check_reads(&mut root).await;
    node.stop().await;
}
