//! Invariants that hold while 32 clients compete, on one node and on three.

use std::cell::Cell;

use futures::future::join_all;
use kalam_testkit::short_or_long;
use serde_json::{Value, json};

use super::committed;
use crate::harness::{SqlSocket, TestNode};

const CLIENTS: usize = 32;

const SETUP: &str = "CREATE SHARED TABLE counter (id INT PRIMARY KEY, n INT);
    CREATE SHARED TABLE accounts (id INT PRIMARY KEY, credits INT);
    CREATE SHARED TABLE ledger (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), account INT);
    CREATE SHARED TABLE owners (org INT, id INT, PRIMARY KEY (org, id));
    INSERT INTO counter VALUES (1, 0);
    INSERT INTO accounts VALUES (1, 0);
    INSERT INTO owners SELECT org.value, id.value FROM generate_series(1, 2) org, generate_series(0, 31) id";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i10_invariants_hold_under_contention_on_one_node() {
    check(vec![TestNode::start().await]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i10_invariants_hold_under_contention_on_three_nodes() {
    check(TestNode::start_cluster(&[]).await.into()).await;
}

async fn check(nodes: Vec<TestNode>) {
    nodes[0].sql_ok("root", SETUP).await;
    let mut clients = Vec::new();
    for node in nodes.iter().cycle().take(CLIENTS) {
        clients.push(SqlSocket::open(node, "root").await);
    }
    a_snapshot_has_the_commits_of_other_nodes(&mut clients).await;
    increments_never_conflict(&nodes[0], &mut clients).await;
    debits_never_exceed_the_credits(&nodes[0], &mut clients).await;
    the_last_owner_stays(&nodes[0], &mut clients).await;
    the_last_owner_stays_with_one_request_each(&nodes).await;
    drop(clients);
    join_all(nodes.into_iter().map(TestNode::stop)).await;
}

/// Commits, and returns false if the transaction must run again.
async fn commit(client: &mut SqlSocket) -> bool {
    let response = client.sql("COMMIT").await;
    let is_committed = response["status"] == "success";
    assert!(
        is_committed || response["error"]["code"] == "CONFLICT",
        "{response}"
    );
    is_committed
}

async fn number(client: &mut SqlSocket, query: &str) -> i64 {
    client.rows(query).await[0][0].as_i64().unwrap()
}

/// Neighbouring clients are on different nodes (I19).
async fn a_snapshot_has_the_commits_of_other_nodes(clients: &mut [SqlSocket]) {
    for client in &mut clients[..6] {
        client.ok("BEGIN").await;
    }
    for (id, client) in (2..).zip(&mut clients[..6]) {
        assert_eq!(number(client, "SELECT max(id) FROM accounts").await, id - 1);
        client
            .ok(&format!("INSERT INTO accounts VALUES ({id}, 0); COMMIT"))
            .await;
    }
}

async fn increments_never_conflict(node: &TestNode, clients: &mut [SqlSocket]) {
    let increments: usize = short_or_long(2, 5);
    join_all(clients.iter_mut().map(|client| async move {
        for _ in 0..increments {
            client.ok("BEGIN").await;
            client.ok("UPDATE counter SET n = n + 1 WHERE id = 1").await;
            client.ok("COMMIT").await;
        }
    }))
    .await;
    let total = committed(node, "SELECT n FROM counter").await;
    assert_eq!(total, json!([[CLIENTS * increments]]));
}

/// Books one debit if a credit is left. A client decides either in SQL or after reading the account.
async fn debit(client: &mut SqlSocket, reads_first: bool) {
    client.ok("BEGIN").await;
    let is_covered = if reads_first {
        let credits = number(client, "SELECT credits FROM accounts WHERE id = 1").await;
        if credits > 0 {
            let left = credits - 1;
            client
                .ok(&format!(
                    "UPDATE accounts SET credits = {left} WHERE id = 1"
                ))
                .await;
        }
        credits > 0
    } else {
        let update = "UPDATE accounts SET credits = credits - 1 WHERE id = 1 AND credits > 0";
        client.ok(update).await["results"][0]["row_count"] == 1
    };
    if is_covered {
        client.ok("INSERT INTO ledger (account) VALUES (1)").await;
    }
}

async fn debits_never_exceed_the_credits(node: &TestNode, clients: &mut [SqlSocket]) {
    let credits = short_or_long(15, 100);
    node.sql_ok(
        "root",
        &format!("UPDATE accounts SET credits = {credits} WHERE id = 1"),
    )
    .await;
    let remaining = &Cell::new(3 * credits);
    join_all(
        clients
            .iter_mut()
            .enumerate()
            .map(|(id, client)| async move {
                while remaining.get() > 0 {
                    remaining.set(remaining.get() - 1);
                    debit(client, id % 4 == 0).await;
                    while !commit(client).await {
                        debit(client, id % 4 == 0).await;
                    }
                }
            }),
    )
    .await;
    let totals = "SELECT credits, (SELECT count(*)::INT FROM ledger) FROM accounts WHERE id = 1";
    assert_eq!(committed(node, totals).await, json!([[0, credits]]));
}

async fn owners(node: &TestNode, org: u32) -> Value {
    committed(
        node,
        &format!("SELECT count(*)::INT FROM owners WHERE org = {org}"),
    )
    .await
}

async fn the_last_owner_stays(node: &TestNode, clients: &mut [SqlSocket]) {
    join_all(clients.iter_mut().enumerate().map(|(id, client)| async move {
        loop {
            let count = "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*)::INT FROM owners WHERE org = 1";
            if number(client, count).await > 1 {
                client.ok(&format!("DELETE FROM owners WHERE org = 1 AND id = {id}")).await;
            }
            if commit(client).await {
                break;
            }
        }
    }))
    .await;
    assert_eq!(owners(node, 1).await, json!([[1]]));
}

/// The server retries these transactions itself.
async fn the_last_owner_stays_with_one_request_each(nodes: &[TestNode]) {
    let senders = nodes.iter().cycle().take(CLIENTS).enumerate();
    join_all(senders.map(|(id, node)| async move {
        let leave = format!(
            "BEGIN ISOLATION LEVEL SERIALIZABLE;
            DELETE FROM owners WHERE org = 2 AND id = {id} AND (SELECT count(*) FROM owners WHERE org = 2) > 1;
            COMMIT"
        );
        node.sql_ok("root", &leave).await;
    }))
    .await;
    assert_eq!(owners(&nodes[0], 2).await, json!([[1]]));
}
