//! The Rust client's transactions against real servers.

use futures::future::join_all;
use kalam_link::{Auth, Client, Error, SqlResponse, Transaction, TransactionOptions, json};

use crate::harness::TestNode;

async fn connect(node: &TestNode) -> Client {
    let auth = Auth::jwt(node.token("root").await);
    Client::connect(node.url(), auth).await.unwrap()
}

async fn insert(tx: &Transaction, id: u32) -> Result<SqlResponse, Error> {
    tx.query("INSERT INTO t VALUES ($1)", &[json!(id)]).await
}

/// Books one credit if any is left. The decision depends on a read, so concurrent debits conflict.
async fn debit(tx: Transaction, id: usize) -> Result<bool, Error> {
    let account = tx
        .query("SELECT credits FROM accounts WHERE id = 1", &[])
        .await?;
    let credits = account.results[0].rows.as_ref().unwrap()[0][0]
        .as_i64()
        .unwrap();
    if credits == 0 {
        return Ok(false);
    }
    tx.query(
        "UPDATE accounts SET credits = $1 WHERE id = 1",
        &[json!(credits - 1)],
    )
    .await?;
    tx.query("INSERT INTO ledger VALUES ($1)", &[json!(id)])
        .await?;
    Ok(true)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn conflicting_debits_on_three_nodes_book_each_credit_once() {
    let nodes = TestNode::start_cluster(&[]).await;
    let schema = "CREATE TABLE accounts (id INT PRIMARY KEY, credits INT); CREATE TABLE ledger (id INT PRIMARY KEY);
        INSERT INTO accounts VALUES (1, 10)";
    nodes[0].sql_ok("root", schema).await;
    let clients = join_all(nodes.iter().map(connect)).await;
    // Each client has more transactions than its socket allows.
    let debits = (0..60).map(|id| {
        let client = clients[id % 3].clone();
        let options = TransactionOptions::default().retries(30);
        tokio::spawn(async move { client.transaction_with(options, |tx| debit(tx, id)).await })
    });
    let booked = join_all(debits)
        .await
        .into_iter()
        .map(|joined| joined.unwrap().unwrap());
    assert_eq!(booked.filter(|is_booked| *is_booked).count(), 10);
    let ledger = nodes[1].sql_ok("root", "SELECT id FROM ledger").await;
    assert_eq!(ledger["results"][0]["row_count"], 10);
    join_all(nodes.map(TestNode::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn savepoints_and_a_lost_connection_leave_only_the_committed_rows() {
    let node = TestNode::start().await;
    node.sql_ok("root", "CREATE TABLE t (id INT PRIMARY KEY)")
        .await;
    let client = connect(&node).await;

    let lost = client.begin(&TransactionOptions::default()).await.unwrap();
    insert(&lost, 1).await.unwrap();
    let mut link = client.link();
    link.mark_unchanged();
    client.break_connection();
    link.changed().await.unwrap();
    let outcome = client.transaction(async |tx: Transaction| {
        insert(&tx, 2).await?;
        let duplicate = tx.savepoint(async |tx: Transaction| {
            insert(&tx, 3).await?;
            insert(&tx, 2).await
        });
        assert_eq!(
            duplicate.await.unwrap_err().code(),
            Some("CONSTRAINT_VIOLATION")
        );
        insert(&tx, 4).await
    });
    outcome.await.unwrap();
    assert!(matches!(
        insert(&lost, 5).await,
        Err(Error::TransactionLost)
    ));
    assert!(matches!(lost.commit().await, Err(Error::TransactionLost)));

    let rows = node.sql_ok("root", "SELECT id FROM t ORDER BY id").await;
    assert_eq!(rows["results"][0]["rows"], json!([[2], [4]]));
    node.stop().await;
}
