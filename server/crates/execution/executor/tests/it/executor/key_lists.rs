//! Tests that a long list of keys is looked up like a short one.

use serde_json::json;

use crate::support::database::Db;
use crate::support::requests::root;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn thousands_of_keys_are_looked_up_without_a_scan() {
    let (db, root) = (Db::open(), root());
    let table = "CREATE TABLE t (id INT PRIMARY KEY, n INT); INSERT INTO t SELECT value, value FROM range(6000)";
    db.run(&root, table).await;
    let keys = [json!(Vec::from_iter(1_000..7_000))];
    let rows = async |sql: &str| db.try_run(&root, sql, &keys).await.unwrap().rows;
    // Reading the counter plans a query too.
    let planned = async || db.stat("plan_cache_misses").await + db.stat("plan_cache_hits").await;
    let (first, before) = (planned().await, planned().await);
    let found = rows("SELECT n FROM t WHERE id = ANY($1)").await;
    assert_eq!(planned().await - before, before - first);
    let expected = json!(Vec::from_iter((1_000..6_000).map(|n| [n])));
    assert_eq!(found, expected.to_string());
    // The planner keeps the list, instead of comparing with each of its items.
    let other_column = rows("SELECT count(*)::INT, min(id) FROM t WHERE n = ANY($1)").await;
    assert_eq!(other_column, "[[5000,1000]]");
    let planning = db.with_direct_rows(0);
    let by_key = "SELECT count(*)::INT, min(id), max(id) FROM t WHERE id = ANY($1)";
    let found = planning.rows_with(&root, by_key, &keys).await;
    assert_eq!(found, "[[5000,1000,5999]]");
    rows("UPDATE t SET n = 0 WHERE id = ANY($1)").await;
    assert_eq!(db.rows(&root, "SELECT max(n) FROM t").await, "[[999]]");
    rows("DELETE FROM t WHERE id = ANY($1)").await;
    assert_eq!(db.rows(&root, "SELECT max(id) FROM t").await, "[[999]]");
}
