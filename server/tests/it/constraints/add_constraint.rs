//! ADD CONSTRAINT while other nodes write, and with a disconnect or a crash at each of its steps.

use std::time::Duration;

use futures::future::join_all;
use kalam_testkit::short_or_long;
use serde_json::{Value, json};

use super::{count, succeeds};
use crate::harness::{ServerProcess, TestNode, eventually};

/// The rows that are added before each attempt to interrupt a step, which therefore takes longer each time.
const ROWS_PER_ATTEMPT: u64 = 10_000;

const FOREIGN_KEY: &str = "FOREIGN KEY (parent) REFERENCES parents";
const HAS_INDEX: &str = "SHOW INDEXES FOR TABLE children";
const IS_VALIDATING: &str =
    "SELECT 1 FROM system.constraints WHERE constraint_name = 'added' AND NOT is_validated";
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
async fn add_constraint_continues_after_a_crash_at_each_step() {
    let mut server =
        ServerProcess::start(&[("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "600000")]).await;
    let tables = "CREATE SHARED TABLE parents (id INT PRIMARY KEY); INSERT INTO parents VALUES (1);
        CREATE SHARED TABLE children (id BIGINT PRIMARY KEY, parent INT DEFAULT 1, code BIGINT)";
    server.sql_ok(tables).await;
    let mut filled = 0;
    // Each case has the query that detects its step, the constraint's state after the crash, and a violating row.
    for (constraint, step, state, violation) in [
        (FOREIGN_KEY, HAS_INDEX, json!([]), "(-1, 2, NULL)"),
        (
            FOREIGN_KEY,
            IS_VALIDATING,
            json!([[false]]),
            "(-1, 2, NULL)",
        ),
        (
            "CHECK (code >= 0)",
            IS_VALIDATING,
            json!([[false]]),
            "(-1, 1, -1)",
        ),
    ] {
        let add = format!("ALTER TABLE children ADD CONSTRAINT added {constraint}");
        let violate = format!("INSERT INTO children VALUES {violation}");
        let mut needs_rows = filled == 0;
        loop {
            if needs_rows {
                filled = fill(&server, filled).await;
            }
            server = crash_during(server, &add, step).await;
            if rows(&server, STATE).await == state {
                break;
            }
            // The step was over before the server died.
            server
                .sql_ok("ALTER TABLE children DROP CONSTRAINT added")
                .await;
            needs_rows = true;
        }
        if step == IS_VALIDATING {
            assert!(!succeeds(&server.sql(&violate).await), "{add}");
        }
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
        server
            .sql_ok("ALTER TABLE children DROP CONSTRAINT added")
            .await;
        assert_eq!(rows(&server, HAS_INDEX).await, json!([]), "{add}");
    }

    // The job that builds the index of a UNIQUE constraint continues by itself.
    let add = "ALTER TABLE children ADD CONSTRAINT added UNIQUE (code)";
    server = crash_during(server, add, HAS_INDEX).await;
    while rows(&server, STATE).await == json!([[false]]) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(rows(&server, STATE).await, json!([[true]]));
    assert!(!succeeds(
        &server.sql("INSERT INTO children VALUES (-1, 1, 7)").await
    ));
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

/// Adds rows, half of which are cold. Returns the new number of rows.
async fn fill(server: &ServerProcess, first: u64) -> u64 {
    let (middle, end) = (first + ROWS_PER_ATTEMPT / 2, first + ROWS_PER_ATTEMPT);
    let insert = |from, to| {
        format!("INSERT INTO children (id, code) SELECT value, value FROM range({from}, {to})")
    };
    let (cold, hot) = (insert(first, middle), insert(middle, end));
    server
        .sql_ok(&format!("{cold}; STORAGE FLUSH TABLE children; {hot}"))
        .await;
    end
}

/// Starts a statement, kills the server as soon as `step` returns a row or the statement ends, and restarts the server.
async fn crash_during(mut server: ServerProcess, sql: &str, step: &str) -> ServerProcess {
    // The first query with a plan is slow.
    rows(&server, step).await;
    let (session, sql) = (server.session(), sql.to_owned());
    let running = tokio::spawn(async move { session.try_sql(&sql, Value::Null).await });
    while !running.is_finished() && rows(&server, step).await == json!([]) {}
    server.kill();
    if let Some(response) = running.await.unwrap() {
        assert_eq!(response["status"], "success", "{response}");
    }
    server.start_again().await
}
