//! A file follows its row through a table rewrite.

use serde_json::json;

use super::{INSERT, KEEP_NOTHING, USER_TABLE, start, wait_for_stored};
use crate::harness::assert_no_violations;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i20_a_rewrite_and_its_rollback_keep_every_file() {
    let (node, ann, bob) = start(USER_TABLE, &[KEEP_NOTHING]).await;
    ann.insert(1, b"cold").await;
    node.sql_ok("root", "STORAGE FLUSH ALL").await;
    ann.insert(2, b"hot").await;
    bob.insert(1, b"bob").await;
    let unattached = ann.upload("a.txt", b"late").await;
    for change in [
        "BEGIN; ALTER TABLE docs ALTER id TYPE BIGINT USING id + 5; ROLLBACK",
        "BEGIN; ALTER TABLE docs ALTER id TYPE BIGINT USING id + 10; ALTER TABLE docs DROP CONSTRAINT docs_pkey; COMMIT",
        "ALTER TABLE docs ADD PRIMARY KEY (id)",
    ] {
        node.sql_ok("root", change).await;
        assert_eq!(ann.contents().await, [&b"cold"[..], b"hot"], "{change}");
    }
    ann.run(INSERT, json!([13, unattached])).await;
    bob.sql("DELETE FROM docs WHERE id = 11").await;
    // The files of the earlier tables have been searched for orphans by the time this one is deleted.
    wait_for_stored(&node.data(), 3).await;
    assert_eq!(ann.contents().await, [&b"cold"[..], b"hot", b"late"]);
    assert_no_violations(&node.sql("root", "CHECK DATABASE").await);
    node.sql_ok("root", "DROP TABLE docs").await;
    wait_for_stored(&node.data(), 0).await;
    node.stop().await;
}
