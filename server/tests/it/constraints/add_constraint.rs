//! ADD CONSTRAINT while other nodes write, and with a disconnect or a crash.

use std::time::Duration;

use futures::future::join_all;
use kalam_testkit::short_or_long;
use serde_json::{Value, json};

use super::{count, succeeds};
use crate::harness::{ServerProcess, TestNode, assert_no_violations, eventually};

const FOREIGN_KEY: &str = "FOREIGN KEY (parent) REFERENCES parents";
const HAS_INDEX: &str = "SHOW INDEXES FOR TABLE children";
const STATE: &str = "SELECT is_validated FROM system.constraints WHERE constraint_name = 'added'";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_write_from_another_node_and_the_constraint_that_forbids_it_never_both_succeed() {
    let nodes = TestNode::start_cluster(&[]).await;
    for node in &nodes {
        node.token("root").await;
    }
    for round in 0..short_or_long(8_u64, 16) {
        let node = |offset: u64| &nodes[((round + offset) % 3) as usize];
        let table = format!("t{round}");
        let create = format!(
            "CREATE SHARED TABLE {table} (id INT PRIMARY KEY, n INT); INSERT INTO {table} VALUES (1, NULL), (2, 1)"
        );
        node(0).sql_ok("root", &create).await;
        let foreign_key = format!("FOREIGN KEY (n) REFERENCES {table}");
        let (constraint, write) = match round % 4 {
            0 => (
                "CHECK (n > 0)",
                format!("INSERT INTO {table} VALUES (3, 0)"),
            ),
            1 => ("UNIQUE (n)", format!("INSERT INTO {table} VALUES (3, 1)")),
            2 => (&*foreign_key, format!("INSERT INTO {table} VALUES (3, 0)")),
            _ => (&*foreign_key, format!("DELETE FROM {table} WHERE id = 1")),
        };
        let writing = async {
            // Each round lets the write arrive at another step.
            tokio::time::sleep(Duration::from_millis(round / 4 * round)).await;
            node(1).sql("root", &write).await
        };
        let alter = format!("ALTER TABLE {table} ADD {constraint}");
        let (altered, written) = tokio::join!(node(0).sql("root", &alter), writing);
        assert_ne!(succeeds(&altered), succeeds(&written), "{alter}; {write}");
        let added =
            format!("system.constraints WHERE table_name = '{table}' AND column_names = 'n'");
        assert_eq!(
            count(node(2), &added).await,
            u64::from(succeeds(&altered)),
            "{alter}"
        );
    }
    join_all(nodes.map(TestNode::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_crash_leaves_a_constraint_absent_or_complete() {
    let address = crate::harness::unused_address();
    let mut server =
        ServerProcess::start(&[("KALAMDB_POSTGRES_LISTEN", &address.to_string())]).await;
    let tables = "CREATE SHARED TABLE parents (id INT PRIMARY KEY); INSERT INTO parents VALUES (1);
        CREATE SHARED TABLE children (id BIGINT PRIMARY KEY, parent INT DEFAULT 1, code BIGINT);
        INSERT INTO children (id, code) SELECT value, value FROM range(0, 5000);
        STORAGE FLUSH TABLE children;
        INSERT INTO children (id, code) SELECT value, value FROM range(5000, 10000)";
    server.sql_ok(tables).await;
    for (constraint, violation) in [
        (FOREIGN_KEY, "(-1, 2, NULL)"),
        ("CHECK (code >= 0)", "(-1, 1, -1)"),
        ("UNIQUE (code)", "(-1, 1, 7)"),
    ] {
        let add = format!("ALTER TABLE children ADD CONSTRAINT added {constraint}");
        let violate = format!("INSERT INTO children VALUES {violation}");
        let url = format!("postgres://root:{}@{address}/kalamdb", server.token());
        let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls)
            .await
            .unwrap();
        tokio::spawn(connection);
        client
            .batch_execute(&format!("BEGIN; {add}"))
            .await
            .unwrap();
        server.kill();
        server = server.start_again().await;
        assert_eq!(rows(&server, STATE).await, json!([]), "{add}");
        assert_eq!(rows(&server, HAS_INDEX).await, json!([]), "{add}");
        server
            .sql_ok(&format!("{violate}; DELETE FROM children WHERE id = -1"))
            .await;

        server.sql_ok(&add).await;
        server.kill();
        server = server.start_again().await;
        assert_eq!(rows(&server, STATE).await, json!([[true]]), "{add}");
        assert!(!succeeds(&server.sql(&violate).await), "{add}");
        if constraint == FOREIGN_KEY {
            assert!(!succeeds(
                &server.sql("DELETE FROM parents WHERE id = 1").await
            ));
        }
        assert_no_violations(&server.sql("CHECK DATABASE").await);
        server
            .sql_ok("ALTER TABLE children DROP CONSTRAINT added")
            .await;
        assert_eq!(rows(&server, HAS_INDEX).await, json!([]), "{add}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disconnect_never_leaves_a_new_column_without_its_foreign_key() {
    let node = TestNode::start().await;
    let tables = "CREATE SHARED TABLE parents (id INT PRIMARY KEY); INSERT INTO parents VALUES (1);
        CREATE SHARED TABLE children (id BIGINT PRIMARY KEY);
        INSERT INTO children SELECT value FROM range(10000)";
    node.sql_ok("root", tables).await;
    let add = "ALTER TABLE children ADD COLUMN linked INT DEFAULT 1 REFERENCES parents";
    let index_is_created =
        async { while super::rows(&node, "root", HAS_INDEX).await == json!([]) {} };
    tokio::select! {
        _ = node.sql_ok("root", add) => {}
        () = index_is_created => {}
    }
    eventually("the column is complete or dropped", async || {
        let columns = count(&node, "system.columns WHERE column_name = 'linked'").await;
        let keys = "system.constraints WHERE column_names = 'linked' AND is_validated";
        (columns == count(&node, keys).await).then_some(())
    })
    .await;
    node.stop().await;
}

async fn rows(server: &ServerProcess, sql: &str) -> Value {
    server.sql_ok(sql).await["results"][0]["rows"].take()
}
