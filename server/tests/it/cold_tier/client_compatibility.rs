//! The job and storage fields that existing KalamDB clients read.

use serde_json::{Value, json};

use super::{FLUSH, TABLE, insert, run, until};
use crate::harness::TestNode;

async fn result(node: &TestNode, sql: &str) -> Value {
    node.sql_ok("root", sql).await["results"][0].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_that_starts_a_job_ends_its_message_with_the_id() {
    let node = TestNode::start().await;
    run(&node, &[TABLE, &insert(1, 3)]).await;
    for (sql, expected, outcome) in [
        (
            FLUSH,
            "Storage flush started for table 'default.t'. Job ID: FL-#",
            "1 file(s)",
        ),
        (
            "STORAGE FLUSH ALL IN default",
            "Storage flush started for namespace 'default'. Job IDs: [FL-#]",
            "0 file(s)",
        ),
        (
            "STORAGE COMPACT TABLE t",
            "Storage compaction started for table 'default.t'. Job ID: CO-#",
            "Compaction completed",
        ),
        (
            "STORAGE COMPACT ALL",
            "Storage compaction started for all tables. Job IDs: [CO-#]",
            "Compaction completed",
        ),
    ] {
        let started = result(&node, sql).await;
        let id = started["rows"][0][0].as_str().unwrap();
        assert_eq!(started["message"], expected.replace('#', &id[3..]));
        assert!(!id.contains('_'));
        let poll = format!("SELECT status, message FROM system.jobs WHERE job_id = '{id}'");
        let job = run(&node, &[&poll]).await;
        assert_eq!(job[0][0], "completed");
        assert!(job[0][1].as_str().unwrap().contains(outcome), "{job}");
    }
    let checked = result(&node, "STORAGE CHECK local EXTENDED").await;
    assert!(checked["message"].to_string().contains(". Job ID: CK-"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_parameters_of_every_job_on_a_table_name_the_table() {
    let node = TestNode::start().await;
    let statements = [
        &format!("{TABLE} WITH (FLUSH_POLICY='rows:100')"),
        "CREATE INDEX ON t (n)",
        FLUSH,
        &insert(1, 100),
    ];
    run(&node, &statements).await;
    until(&node, "SELECT count(*)::INT FROM system.jobs", json!([[3]])).await;
    let named = "SELECT DISTINCT parameters ->> 'table', parameters ->> 'table_id', parameters ->> 'table_name' FROM system.jobs";
    assert_eq!(
        run(&node, &[named]).await,
        json!([["default.t", "default.t", "t"]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_local_storage_has_timestamps_and_passes_its_check() {
    const TIMES: &str = "SELECT created_at, updated_at FROM system.storages";
    let node = TestNode::start().await;
    let checked = result(&node, "STORAGE CHECK local").await;
    let column = |name: &str| {
        let schema = checked["schema"].as_array().unwrap();
        &checked["rows"][0][schema
            .iter()
            .position(|field| field["name"] == name)
            .unwrap()]
    };
    for name in ["readable", "writable", "listable", "deletable"] {
        assert_eq!(*column(name), true, "{name}");
    }
    assert!(!column("latency_ms").is_null() && column("error").is_null());

    let times = run(&node, &[TIMES]).await;
    assert!(!times[0][0].is_null() && !times[0][1].is_null());
    let node = node.restart().await;
    assert_eq!(run(&node, &[TIMES]).await, times);
    node.stop().await;
}
