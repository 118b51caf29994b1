//! Tests for statements over HTTP: the request, and the handling of each kind of response.

use std::time::Duration;

use kalam_link::{Auth, Client, Error, ErrorCode, SqlRequest, Transport, json};
use tokio::join;

use crate::mock_server::{ClosedPort, Server};
use crate::{builder, client};

#[tokio::test]
async fn a_statement_is_sent_with_its_parameters_and_returns_rows() {
    let mut server = Server::start().await;
    let client = client(&server);
    let params = [json!(7)];
    let (response, ()) = join!(client.query("SELECT $1 AS n", &params), async {
        let request = server.request().await;
        assert_eq!(request.path, "/v1/api/sql");
        assert_eq!(request.authorization, "Bearer token");
        assert_eq!(
            request.body,
            json!({"sql": "SELECT $1 AS n", "params": [7]})
        );
        request.succeed(
            &json!([{"schema": [{"name": "n", "data_type": "BigInt", "index": 0}],
            "rows": [["7"]], "row_count": 1, "as_user": "alice", "truncated": false}]),
        );
    });
    let response = response.unwrap();
    assert_eq!(response.results[0].rows, Some(vec![vec![json!("7")]]));
    assert_eq!(response.results[0].schema[0].name, "n");
}

#[tokio::test]
async fn a_call_has_a_request_id() {
    let mut server = Server::start().await;
    let client = client(&server);
    let (response, ()) = join!(client.call("app.f", json!({"b": 1})), async {
        let request = server.request().await;
        assert_eq!(request.body["sql"], r#"CALL "app"."f"("b" => $1)"#);
        assert_eq!(request.body["params"], json!([1]));
        assert!(request.body["request_id"].is_string());
        request.succeed(&json!([]));
    });
    response.unwrap();
}

#[tokio::test]
async fn a_request_sends_all_of_its_fields() {
    let mut server = Server::start().await;
    let client = Client::builder(&server.url).build().unwrap();
    let request = SqlRequest {
        sql: "DELETE FROM t".to_owned(),
        params: None,
        namespace_id: Some("chat".to_owned()),
        request_id: Some("once".to_owned()),
    };
    let (response, ()) = join!(client.request(request, Transport::Http), async {
        let request = server.request().await;
        // The client has no credentials.
        assert_eq!(request.authorization, "");
        assert_eq!(
            request.body,
            json!({"sql": "DELETE FROM t", "namespace_id": "chat", "request_id": "once"})
        );
        request.succeed(&json!([]));
    });
    assert!(response.unwrap().results.is_empty());
}

#[tokio::test]
async fn a_stale_query_sends_its_limit() {
    let mut server = Server::start().await;
    let client = client(&server);
    let query = client.query_stale("SELECT 1", &[], Duration::from_secs(2));
    let (response, ()) = join!(query, async {
        let request = server.request().await;
        assert_eq!(
            request.body,
            json!({"sql": "SELECT 1", "max_staleness_ms": 2_000})
        );
        request.succeed(&json!([]));
    });
    response.unwrap();
}

#[tokio::test]
async fn a_server_error_keeps_its_code_hint_and_completed_results() {
    let mut server = Server::start().await;
    let client = client(&server);
    let (response, ()) = join!(client.query("SELECT 1; SELECT x", &[]), async {
        server.request().await.fail(404, "TABLE_NOT_FOUND");
    });
    let error = response.unwrap_err();
    assert_eq!(error.code(), Some("TABLE_NOT_FOUND"));
    assert_eq!(error.hint(), Some("try another"));
    assert_eq!(error.to_string(), "it failed");
    match error {
        Error::Server { error, completed } => {
            assert_eq!(error.code, ErrorCode::TableNotFound);
            assert_eq!(completed.len(), 1);
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn an_unexpected_response_is_included_in_the_error() {
    let mut server = Server::start().await;
    let client = client(&server);
    let (response, ()) = join!(client.query("SELECT 1", &[]), async {
        let request = server.request().await;
        request.reply_text(502, "<html>Bad Gateway</html>");
    });
    match response.unwrap_err() {
        Error::UnexpectedAnswer {
            address,
            status: 502,
            body,
        } => assert_eq!(
            (address, &*body),
            (server.url.clone(), "<html>Bad Gateway</html>")
        ),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn an_unreachable_server_is_named() {
    let port = ClosedPort::new();
    let client = Client::builder(&port.url).build().unwrap();
    match client.query("SELECT 1", &[]).await.unwrap_err() {
        Error::Unreachable { address, .. } => assert_eq!(address, port.url),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_slow_response_times_out() {
    let server = Server::start().await;
    let client = builder(&server)
        .request_timeout(Duration::from_millis(20))
        .build()
        .unwrap();
    let response = client.query("SELECT 1", &[]).await;
    assert!(
        matches!(response, Err(Error::Timeout { timeout_ms: 20 })),
        "{response:?}"
    );
}

#[tokio::test]
async fn redirects_are_not_followed() {
    let mut server = Server::start().await;
    let client = client(&server);
    let (response, ()) = join!(client.query("SELECT 1", &[]), async {
        server.request().await.reply_text(307, "elsewhere");
    });
    assert!(matches!(
        response,
        Err(Error::UnexpectedAnswer { status: 307, .. })
    ));
    assert!(server.is_idle());
}

#[test]
fn without_a_runtime_there_is_no_client() {
    let built = Client::builder("http://127.0.0.1:1")
        .auth(Auth::none())
        .build();
    assert!(matches!(built, Err(Error::NoRuntime)));
}
