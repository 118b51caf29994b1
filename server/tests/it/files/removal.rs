//! A file is deleted with its value.

use futures::future::join_all;
use serde_json::{Value, json};

use super::{
    FileClient, INSERT, KEEP_NOTHING, USER_TABLE, path_of, start, stored, wait_for_stored,
};
use crate::backup::s3_server::S3Server;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i20_every_way_of_removing_a_value_deletes_its_file() {
    let (node, ann, bob) = start(
        "CREATE USER TABLE parents (id INT PRIMARY KEY)",
        &[KEEP_NOTHING],
    )
    .await;
    for (user, sql, left) in [
        ("ann", "DELETE FROM docs", 1),
        ("ann", "UPDATE docs SET f = NULL", 1),
        ("ann", "DELETE FROM parents", 1),
        ("ann", "TRUNCATE docs", 1),
        ("root", "EXECUTE FOR ALL USERS (DELETE FROM docs)", 0),
        (
            "root",
            "ALTER TABLE docs DROP COLUMN f; ALTER TABLE docs ADD COLUMN f FILE",
            0,
        ),
        ("root", "DROP TABLE docs", 0),
    ] {
        let create = "DROP TABLE IF EXISTS docs; CREATE USER TABLE docs (id INT PRIMARY KEY REFERENCES parents ON DELETE CASCADE, f FILE)";
        node.sql_ok("root", create).await;
        for client in [&ann, &bob] {
            client
                .sql("INSERT INTO parents VALUES (1), (2) ON CONFLICT DO NOTHING")
                .await;
        }
        let cold = ann.insert(1, b"cold").await;
        node.sql_ok("root", "STORAGE FLUSH ALL").await;
        let (hot, of_bob) = (ann.insert(2, b"hot").await, bob.insert(1, b"bob").await);
        node.sql_ok(user, sql).await;
        assert_eq!(
            [
                ann.download(&cold).await.status,
                ann.download(&hot).await.status
            ],
            [404; 2],
            "{sql}"
        );
        wait_for_stored(&node.data(), left).await;
        assert_eq!(
            bob.download(&of_bob).await.status == 200,
            left == 1,
            "{sql}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_truncation_spares_unattached_files_and_those_of_later_rows() {
    let (node, ann, _) = start(USER_TABLE, &[KEEP_NOTHING]).await;
    // The search for orphans needs more than one page.
    for first in (0..600).step_by(50) {
        join_all((first..first + 50).map(|id| ann.insert(id, b"old"))).await;
    }
    let (one, two) = (ann.upload("a", b"one").await, ann.upload("a", b"two").await);
    ann.run(
        &format!("BEGIN; TRUNCATE docs; {INSERT}; COMMIT"),
        json!([1, one]),
    )
    .await;
    wait_for_stored(&node.data(), 2).await;
    ann.run(INSERT, json!([2, two])).await;
    assert_eq!(ann.contents().await, [b"one", b"two"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_survive_a_rename_and_keep_their_storage_from_being_dropped() {
    let bucket = S3Server::start().await;
    let schema = format!(
        "{}; {USER_TABLE} WITH (USE_USER_STORAGE = true)",
        bucket.create_storage()
    );
    let (node, ann, _) = start(&schema, &[]).await;
    node.sql_ok("root", "ALTER USER 'ann' SET STORAGE far")
        .await;
    let (root, file) = (
        FileClient::of(&node, "root").await,
        ann.insert(1, b"one").await,
    );
    root.sql("ALTER USER 'ann' SET STORAGE local; ALTER TABLE docs RENAME TO papers")
        .await;
    assert_eq!(
        ann.get(&path_of(&file).replace("docs", "papers"))
            .await
            .text(),
        "one"
    );
    let error = root.error("DROP STORAGE far", Value::Null).await;
    assert!(
        error["message"]
            .as_str()
            .unwrap()
            .contains("uploaded files"),
        "{error}"
    );
    root.sql("DROP TABLE papers; DROP STORAGE far").await;
    assert!(stored(&bucket.root()).is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_deletes_the_files_of_lost_rows() {
    let (node, ann, bob) = start(USER_TABLE, &[]).await;
    ann.insert(1, b"ann").await;
    // An older copy of the database has no record of such files.
    let known = stored(&node.data()).remove(0);
    for name in ["7", "8.tmp"] {
        std::fs::write(known.with_file_name(name), "lost").unwrap();
    }
    bob.insert(1, b"bob").await;
    node.sql_ok("root", "DROP USER 'ann' PURGE").await;
    wait_for_stored(&node.data(), 1).await;
    assert_eq!(bob.contents().await, [b"bob"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_has_at_most_100_unattached_files() {
    let (node, ann, bob) = start(USER_TABLE, &[]).await;
    let files = join_all((0..100).map(|_| ann.upload("a", b""))).await;
    assert_eq!(ann.try_upload("", b"").await.code(), "TOO_MANY_FILES");
    bob.upload("a", b"").await;
    ann.run(INSERT, json!([1, files[0]])).await;
    ann.upload("a", b"").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_sizes_count_the_files_of_all_rows() {
    let (node, ann, bob) = start(USER_TABLE, &[]).await;
    ann.insert(1, b"one").await;
    ann.insert(2, b"four").await;
    bob.insert(1, b"seven").await;
    bob.upload("a", b"unattached").await;
    for (user, change, expected) in [
        ("root", "STORAGE FLUSH ALL", [3, 12]),
        ("ann", "DELETE FROM docs WHERE id = 1", [2, 9]),
        ("root", "ALTER TABLE docs DROP COLUMN f", [0, 0]),
    ] {
        node.sql_ok(user, change).await;
        let sizes = node
            .sql_ok(
                "root",
                "SELECT files::INT, file_bytes::INT FROM system.table_sizes",
            )
            .await;
        assert_eq!(sizes["results"][0]["rows"], json!([expected]), "{change}");
    }
    node.stop().await;
}
