//! Tables without a primary key, and ADD PRIMARY KEY, together with backups, recovery and concurrent statements.

use std::cell::Cell;
use std::fs;

use futures::future::join_all;
use serde_json::json;

use super::restore::back_up;
use super::{count, rows};
use crate::harness::{ServerProcess, TestNode, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn duplicate_rows_are_restored_and_purged() {
    let node = TestNode::start().await;
    node.create_user("alice", "user").await;
    let tables = "CREATE TABLE t (a INT); INSERT INTO t VALUES (1), (1); STORAGE FLUSH TABLE t; INSERT INTO t VALUES (2);
        CREATE SHARED TABLE posts (author TEXT) WITH (OWNER_COLUMN='author', ON_PURGE='DELETE');
        INSERT INTO posts VALUES ('alice'), ('alice'), ('root'); STORAGE FLUSH TABLE posts";
    node.sql_ok("root", tables).await;
    let shown = rows(&node, "root", "SHOW CREATE NAMESPACE default")
        .await
        .to_string();
    assert!(
        !shown.contains("_row_id") && !shown.contains("PRIMARY"),
        "{shown}"
    );

    let (_dir, restore) = back_up(&node).await;
    let damage = "DELETE FROM t WHERE a = 1 LIMIT 1; UPDATE t SET a = 7; INSERT INTO t VALUES (1)";
    node.sql_ok("root", damage).await;
    node.sql_ok("root", &restore).await;
    assert_eq!(
        rows(&node, "root", "SELECT * FROM t ORDER BY a").await,
        json!([[1], [1], [2]])
    );

    node.sql_ok("root", "DROP USER 'alice' PURGE").await;
    eventually("the purge", async || {
        (count(&node, "posts").await == 1).then_some(())
    })
    .await;
    node.stop().await;
}

#[tokio::test]
async fn an_added_key_survives_a_crash_and_a_rebuild_from_segments() {
    let mut server = ServerProcess::start(&[]).await;
    server
        .sql_ok(
            "CREATE TABLE t (id INT); INSERT INTO t VALUES (2), (1); STORAGE FLUSH TABLE t;
        ALTER TABLE t ADD PRIMARY KEY (id); INSERT INTO t VALUES (3); STORAGE FLUSH TABLE t",
        )
        .await;
    for arguments in [&[][..], &["--recover"]] {
        server.kill();
        if !arguments.is_empty() {
            fs::remove_dir_all(server.data().join("db")).unwrap();
        }
        server = server.start_again_with(arguments).await;
        let found = server.sql_ok("SELECT * FROM t WHERE id = 2").await;
        assert_eq!(found["results"][0]["rows"], json!([[2]]));
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i15_a_split_cluster_misses_no_row_while_a_key_is_added() {
    let nodes = TestNode::start_cluster(&[("KALAMDB_CLUSTER_INITIAL_GROUPS", "2")]).await;
    let table = "CREATE TABLE t (id INT, n INT UNIQUE); INSERT INTO t SELECT value, value FROM range(500); STORAGE FLUSH TABLE t";
    nodes[0].sql_ok("root", table).await;
    join_all(nodes.iter().map(|node| node.token("root"))).await;
    let (is_done, next) = (Cell::new(false), Cell::new(500));
    let alter = async {
        nodes[0]
            .sql_ok("root", "ALTER TABLE t ADD PRIMARY KEY (id)")
            .await;
        is_done.set(true);
    };
    let write = async {
        while !is_done.get() {
            let id = next.replace(next.get() + 1);
            nodes[1]
                .sql_ok("root", &format!("INSERT INTO t VALUES ({id}, {id})"))
                .await;
        }
    };
    let read = async {
        while !is_done.get() {
            let found = nodes[2].sql("root", "SELECT * FROM t WHERE id = 7").await;
            assert!(
                found["results"][0]["rows"] == json!([[7, 7]])
                    || found["error"]["code"] == "CONFLICT",
                "{found}"
            );
        }
    };
    tokio::join!(alter, write, read);
    for node in &nodes {
        for column in ["id", "n"] {
            assert_eq!(
                count(node, &format!("t WHERE {column} >= 0")).await,
                next.get()
            );
        }
    }
    join_all(nodes.map(TestNode::stop)).await;
}
