//! Tests which requests a client with several URLs sends to the next server.

use kalam_link::{Auth, Client, Error, json};
use tokio::join;

use crate::mock_server::{ClosedPort, Server};

async fn two_servers(auth: Auth) -> (Server, Server, Client) {
    let (first, second) = (Server::start().await, Server::start().await);
    let builder = Client::builder(&first.url).url(&second.url);
    (first, second, builder.auth(auth).build().unwrap())
}

async fn accept_health_check(server: &mut Server) {
    let request = server.request().await;
    assert_eq!(request.path, "/v1/api/healthcheck");
    request.reply(200, &json!({}));
}

#[tokio::test]
async fn the_next_server_is_tried_if_one_is_unreachable() {
    let port = ClosedPort::new();
    let mut server = Server::start().await;
    let client = Client::builder(&port.url).url(&server.url).build().unwrap();
    for _ in 0..2 {
        let (response, ()) = join!(client.query("SELECT 1", &[]), async {
            server.request().await.succeed(&json!([]));
        });
        response.unwrap();
    }
}

#[tokio::test]
async fn a_write_is_repeated_with_the_same_request_id() {
    let (mut first, mut second, client) = two_servers(Auth::none()).await;
    let (response, ()) = join!(client.query("DELETE FROM t", &[]), async {
        let request = first.request().await;
        let body = request.body.clone();
        assert!(body["request_id"].is_string(), "{body}");
        request.break_off();
        second.request().await.fail(503, "CLUSTER_UNAVAILABLE");
        first.request().await.reply_text(502, "Bad Gateway");
        let request = second.request().await;
        assert_eq!(request.body, body);
        request.succeed(&json!([]));
    });
    response.unwrap();
    assert_eq!(client.address(), second.url);
}

#[tokio::test]
async fn a_schema_change_that_may_have_been_executed_is_not_sent_to_another_server() {
    let (mut first, mut second, client) = two_servers(Auth::none()).await;
    let (response, ()) = join!(client.query("DROP TABLE t", &[]), async {
        accept_health_check(&mut first).await;
        first.request().await.break_off();
    });
    assert!(
        matches!(response, Err(Error::Unreachable { .. })),
        "{response:?}"
    );
    assert!(first.is_idle() && second.is_idle());
}

#[tokio::test]
async fn a_schema_change_that_was_not_executed_is_sent_to_another_server() {
    let (mut first, mut second, client) = two_servers(Auth::none()).await;
    let (response, ()) = join!(client.query("DROP TABLE t", &[]), async {
        accept_health_check(&mut first).await;
        let error = json!({"code": "SHUTTING_DOWN", "message": "", "details": null});
        let body = json!({"status": "error", "results": [], "took": 0.0, "error": error});
        first.request().await.reply(503, &body);
        accept_health_check(&mut second).await;
        second.request().await.succeed(&json!([]));
    });
    response.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_request_leaves_a_server_that_stops_responding() {
    let (_first, mut second, client) = two_servers(Auth::none()).await;
    let (response, ()) = join!(client.query("SELECT 1", &[]), async {
        second.request().await.succeed(&json!([]));
    });
    response.unwrap();
}

#[tokio::test]
async fn a_refresh_is_repeated_with_the_same_retry_key() {
    let (mut first, mut second, client) = two_servers(Auth::basic("alice", "secret")).await;
    let (response, ()) = join!(client.query("SELECT 1", &[]), async {
        first.request().await.sign_in("old", "refresh");
        first.request().await.fail(401, "TOKEN_EXPIRED");
        let lost = first.request().await;
        let body = lost.body.clone();
        assert!(body["retry_key"].is_string(), "{body}");
        lost.break_off();
        let repeated = second.request().await;
        assert_eq!(repeated.authorization, "Bearer refresh");
        assert_eq!(repeated.body, body);
        repeated.sign_in("new", "next");
        second.request().await.succeed(&json!([]));
    });
    response.unwrap();
}

#[tokio::test]
async fn an_arrow_insert_is_resent_with_the_same_generated_request_id() {
    let (mut first, mut second, client) = two_servers(Auth::none()).await;
    let insert = client.insert_arrow("a", "b/c").on_behalf_of("ann & bob");
    let servers = async {
        let lost = first.request().await;
        assert_eq!(lost.path, "/v1/api/tables/a/b%2Fc/rows");
        let query = lost.query.clone();
        lost.fail(503, "CLUSTER_UNAVAILABLE");
        let repeated = second.request().await;
        assert_eq!((&repeated.query, &repeated.body), (&query, &json!(42)));
        repeated.succeed(&json!([{"row_count": 3, "as_user": "ann"}]));
        query
    };
    let (response, query) = join!(insert.send("42"), servers);
    assert_eq!(response.unwrap().results[0].row_count, 3);
    assert!(
        query.starts_with("request_id=") && query.ends_with("&user_id=ann+%26+bob"),
        "{query}"
    );
}
