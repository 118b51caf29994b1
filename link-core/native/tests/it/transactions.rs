//! Interactive transactions: the statements that the client sends, and the failures that it retries.

use kalam_link::{Client, Error, Isolation, Json, TransactionOptions, json};
use tokio::task::JoinHandle;

use crate::client;
use crate::mock_server::{Peer, Server, failure, success};

const BEGIN: &str = "BEGIN ISOLATION LEVEL SERIALIZABLE";

/// Starts a transaction that runs the statement `WRITE`.
fn spawn(client: &Client, options: TransactionOptions) -> JoinHandle<Result<(), Error>> {
    let client = client.clone();
    tokio::spawn(async move {
        let body =
            |tx: kalam_link::Transaction| async move { tx.query("WRITE", &[]).await.map(drop) };
        client.transaction_with(options, body).await
    })
}

async fn receive(peer: &mut Peer, sql: &str) -> Json {
    let query = peer.receive().await;
    assert_eq!(query["sql"], sql);
    assert!(query["transaction"].is_string(), "{query}");
    query
}

/// Receives `sql`, and responds with the transaction's state. An empty `code` means success.
async fn respond(peer: &mut Peer, sql: &str, code: &str, state: Json) -> Json {
    let query = receive(peer, sql).await;
    let mut response = match code {
        "" => success(&json!([])),
        code => failure(code),
    };
    response["type"] = json!("query_result");
    response["id"] = query["id"].clone();
    response["transaction"] = state;
    peer.send(&response).await;
    query
}

async fn accept_until_commit(peer: &mut Peer) -> Json {
    let begin = respond(peer, BEGIN, "", json!("open")).await;
    let write = respond(peer, "WRITE", "", json!("open")).await;
    assert_eq!(begin["transaction"], write["transaction"]);
    begin["transaction"].clone()
}

#[tokio::test]
async fn a_conflict_is_retried_in_a_new_transaction_up_to_the_limit() {
    let mut server = Server::start().await;
    let running = spawn(&client(&server), TransactionOptions::default().retries(1));
    let mut peer = server.ready().await;
    let first = accept_until_commit(&mut peer).await;
    respond(&mut peer, "COMMIT", "CONFLICT", json!("closed")).await;
    assert_ne!(accept_until_commit(&mut peer).await, first);
    respond(&mut peer, "COMMIT", "CONFLICT", json!("closed")).await;
    assert_eq!(running.await.unwrap().unwrap_err().code(), Some("CONFLICT"));
}

#[tokio::test]
async fn a_failed_statement_is_rolled_back_and_not_retried() {
    let mut server = Server::start().await;
    let options = TransactionOptions::default()
        .isolation(Isolation::RepeatableRead)
        .read_only()
        .namespace("bank");
    let running = spawn(&client(&server), options);
    let mut peer = server.ready().await;
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
    respond(&mut peer, begin, "", json!("open")).await;
    let write = respond(&mut peer, "WRITE", "INVALID_SQL", json!("failed")).await;
    assert_eq!(write["namespace_id"], "bank");
    respond(&mut peer, "ROLLBACK", "", json!("closed")).await;
    let error = running.await.unwrap().unwrap_err();
    assert_eq!(error.code(), Some("INVALID_SQL"));
}

#[tokio::test]
async fn a_connection_that_is_lost_before_the_commit_restarts_the_transaction() {
    let mut server = Server::start().await;
    let client = client(&server);
    let running = spawn(&client, TransactionOptions::default());
    let mut peer = server.ready().await;
    respond(&mut peer, BEGIN, "", json!("open")).await;
    receive(&mut peer, "WRITE").await;
    drop(peer);
    let mut peer = server.ready().await;
    accept_until_commit(&mut peer).await;
    respond(&mut peer, "COMMIT", "", json!("closed")).await;
    running.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_commit_with_an_unknown_outcome_is_not_retried() {
    let mut server = Server::start().await;
    let client = client(&server);
    let running = spawn(&client, TransactionOptions::default());
    let mut peer = server.ready().await;
    accept_until_commit(&mut peer).await;
    respond(&mut peer, "COMMIT", "CLUSTER_UNAVAILABLE", json!("closed")).await;
    assert!(matches!(running.await.unwrap(), Err(Error::CommitUnknown)));

    let running = spawn(&client, TransactionOptions::default());
    accept_until_commit(&mut peer).await;
    receive(&mut peer, "COMMIT").await;
    drop(peer);
    assert!(matches!(running.await.unwrap(), Err(Error::CommitUnknown)));
}

#[tokio::test]
async fn a_dropped_transaction_is_rolled_back() {
    let mut server = Server::start().await;
    let client = client(&server);
    let options = TransactionOptions::default();
    let (transaction, mut peer) = tokio::join!(client.begin(&options), async {
        let mut peer = server.ready().await;
        respond(&mut peer, BEGIN, "", json!("open")).await;
        peer
    });
    drop(transaction.unwrap());
    receive(&mut peer, "ROLLBACK").await;
}
