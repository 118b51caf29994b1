//! Tests for the WebSocket: queries, connecting, reconnecting and closing.

use std::time::Duration;

use kalam_link::{
    Auth, Client, DisconnectReason, Error, HeartbeatOptions, Json, Link, NetworkHint, QueryError,
    Role, SqlRequest, SubscribeOptions, Transport, json,
};
use tokio::join;
use tokio_tungstenite::tungstenite::Message;

use crate::mock_server::{ClosedPort, Peer, Server, ack, failure, success};
use crate::{NO_BACKOFF, builder, client, next_summaries, next_summary};

fn result(id: &Json, mut response: Json) -> Json {
    response["type"] = json!("query_result");
    response["id"] = id.clone();
    response
}

/// Receives a query and returns its wire id.
async fn query(peer: &mut Peer, sql: &str) -> Json {
    let query = peer.receive().await;
    assert_eq!(
        (&query["type"], &query["sql"]),
        (&json!("query"), &json!(sql))
    );
    query["id"].clone()
}

#[tokio::test]
async fn responses_are_matched_to_queries_in_any_order() {
    let mut server = Server::start().await;
    let client = client(&server);
    let params = [json!("x")];
    let (one, two, ()) = join!(
        client.query_over_socket("SELECT 1", &[]),
        client.query_over_socket("SELECT 2", &params),
        async {
            let mut peer = server.ready().await;
            let one = query(&mut peer, "SELECT 1").await;
            let two = peer.receive().await;
            assert_eq!(two["params"], json!(["x"]));
            peer.send(&result(&two["id"], success(&json!([])))).await;
            peer.send(&result(&one, failure("TABLE_NOT_FOUND"))).await;
        }
    );
    two.unwrap();
    let error = one.unwrap_err();
    assert_eq!(
        (error.code(), error.hint()),
        (Some("TABLE_NOT_FOUND"), Some("try another"))
    );
}

#[tokio::test]
async fn a_query_in_flight_fails_when_the_connection_is_lost() {
    let mut server = Server::start().await;
    let client = client(&server);
    let (response, ()) = join!(client.query_over_socket("DELETE FROM t", &[]), async {
        let mut peer = server.ready().await;
        query(&mut peer, "DELETE FROM t").await;
    });
    assert!(
        matches!(response, Err(Error::Query(QueryError::Interrupted))),
        "{response:?}"
    );
}

#[tokio::test]
async fn an_idempotent_query_survives_a_reconnect() {
    let mut server = Server::start().await;
    let client = client(&server);
    let request = SqlRequest {
        sql: "DELETE FROM t".to_owned(),
        request_id: Some("once".to_owned()),
        ..SqlRequest::default()
    };
    let (response, ()) = join!(client.request(request, Transport::Socket), async {
        let mut peer = server.ready().await;
        query(&mut peer, "DELETE FROM t").await;
        drop(peer);
        let mut peer = server.ready().await;
        let again = peer.receive().await;
        assert_eq!(again["request_id"], "once");
        peer.send(&result(&again["id"], success(&json!([])))).await;
    });
    response.unwrap();
}

#[tokio::test]
async fn a_slow_response_times_out() {
    let server = Server::start().await;
    let client = builder(&server)
        .request_timeout(Duration::from_millis(20))
        .build()
        .unwrap();
    let response = client.query_over_socket("SELECT 1", &[]).await;
    assert!(
        matches!(response, Err(Error::Timeout { timeout_ms: 20 })),
        "{response:?}"
    );
}

#[tokio::test]
async fn the_response_to_an_abandoned_query_is_ignored() {
    let mut server = Server::start().await;
    let client = client(&server);
    let received = async {
        let mut peer = server.ready().await;
        let id = query(&mut peer, "SELECT 1").await;
        (peer, id)
    };
    // The query's future is dropped once the server has received it.
    let (mut peer, late) = tokio::select! {
        answer = client.query_over_socket("SELECT 1", &[]) => panic!("{answer:?}"),
        received = received => received,
    };
    let mut subscription = client
        .subscribe("SELECT * FROM t", &[], SubscribeOptions::default())
        .await
        .unwrap();
    let (id, _) = peer.subscribe().await;
    peer.send(&result(&late, success(&json!([])))).await;
    peer.send(&ack(&id)).await;
    assert_eq!(next_summary(&mut subscription).await, "fresh");
}

#[tokio::test]
async fn a_binary_message_closes_the_connection() {
    let mut server = Server::start().await;
    let client = client(&server);
    let mut subscription = client
        .subscribe("SELECT * FROM t", &[], SubscribeOptions::default())
        .await
        .unwrap();
    let mut peer = server.ready().await;
    peer.serve(&[], 5).await;
    peer.send_frame(Message::binary(vec![0x1f, 0x8b, 0xff]))
        .await;
    let mut peer = server.ready().await;
    let (_, request) = peer.subscribe().await;
    assert_eq!(request["options"]["from"], 5);
    let words = next_summaries(&mut subscription, 4).await;
    assert_eq!(words, ["fresh", "batch 0", "live", "offline"]);
}

#[tokio::test]
async fn the_next_server_is_dialled_if_one_cannot_be_reached() {
    let port = ClosedPort::new();
    let mut server = Server::start().await;
    let connect = Client::builder(&port.url)
        .url(&server.url)
        .auth(Auth::jwt("token"))
        .backoff(NO_BACKOFF)
        .connect();
    let (client, _peer) = join!(connect, server.ready());
    match &*client.unwrap().link().borrow() {
        Link::Ready { user, role } => {
            assert_eq!((user.as_str(), *role), ("alice", Role::User));
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn connecting_fails_when_every_server_was_tried() {
    let ports = [ClosedPort::new(), ClosedPort::new()];
    let connected = Client::builder(&ports[0].url)
        .url(&ports[1].url)
        .auth(Auth::jwt("token"))
        .backoff(NO_BACKOFF)
        .connect()
        .await;
    match connected {
        Err(Error::Disconnected(DisconnectReason::Unreachable { status: None, .. })) => {}
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_silent_server_is_pinged_and_then_disconnected() {
    let mut server = Server::start().await;
    let connect = builder(&server)
        .heartbeat(HeartbeatOptions {
            idle_ms: 10,
            answer_ms: 10,
        })
        .connect();
    let (client, mut peer) = join!(connect, server.ready());
    let _client = client.unwrap();
    assert_eq!(peer.receive().await, json!({"type": "ping"}));
    let _next = server.ready().await;
    assert_eq!(peer.wait_for_close().await, Some(4408));
}

#[tokio::test]
async fn a_network_hint_triggers_a_ping() {
    let mut server = Server::start().await;
    let (client, mut peer) = join!(builder(&server).connect(), server.ready());
    let client = client.unwrap();
    client.network(NetworkHint::Offline);
    assert_eq!(peer.receive().await, json!({"type": "ping"}));
}

#[tokio::test]
async fn close_is_graceful_and_ends_all_streams() {
    let mut server = Server::start().await;
    let client = client(&server);
    let mut subscription = client
        .subscribe("SELECT * FROM t", &[], SubscribeOptions::default())
        .await
        .unwrap();
    let mut peer = server.ready().await;
    peer.serve(&[], 1).await;
    assert_eq!(next_summaries(&mut subscription, 3).await.len(), 3);
    let (code, ()) = join!(peer.wait_for_close(), client.close());
    assert_eq!(code, Some(1000));
    let words = next_summaries(&mut subscription, 3).await;
    assert_eq!(words, ["offline", "error: the client is closed", "end"]);
    assert!(matches!(&*client.link().borrow(), Link::Offline));
    let response = client.query_over_socket("SELECT 1", &[]).await;
    assert!(matches!(response, Err(Error::Closed)), "{response:?}");
    // Closing is idempotent.
    client.close().await;
}

#[tokio::test]
async fn close_fails_pending_queries() {
    let server = Server::start().await;
    let port = ClosedPort::new();
    let client = Client::builder(&port.url)
        .auth(Auth::jwt("token"))
        .build()
        .unwrap();
    let (response, ()) = join!(client.query_over_socket("SELECT 1", &[]), async {
        // Submit the query before the client closes.
        let mut link = client.link();
        link.wait_for(|link| matches!(link, Link::Waiting { .. }))
            .await
            .unwrap();
        client.close().await;
    });
    assert!(
        matches!(response, Err(Error::Query(QueryError::NotSent))),
        "{response:?}"
    );
    drop(server);
}

#[tokio::test]
async fn dropping_the_last_handle_closes_the_connection() {
    let mut server = Server::start().await;
    let (client, peer) = join!(builder(&server).connect(), server.ready());
    let client = client.unwrap();
    let other = client.clone();
    drop(client);
    drop(other);
    assert_eq!(peer.wait_for_close().await, Some(1000));
}

#[tokio::test]
async fn a_broken_connection_is_reopened() {
    let mut server = Server::start().await;
    let (client, peer) = join!(builder(&server).connect(), server.ready());
    let client = client.unwrap();
    client.break_connection();
    let _peer = server.ready().await;
    assert_eq!(peer.wait_for_close().await, None);
}
