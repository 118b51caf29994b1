//! A WebSocket or a PostgreSQL connection that runs interactive transactions, one after another.

use serde_json::{Value, json};

use super::{PgClient, Protocol, TestNode};
use crate::ws::test_client::Client;

/// A connection whose statements all have the same transaction id. Dropping it closes the socket.
pub struct SqlSocket {
    client: Connection,
    state: String,
}

enum Connection {
    WebSocket(Box<Client>),
    Postgres(Box<PgClient>, Protocol),
}

impl SqlSocket {
    pub async fn open(node: &TestNode, user: &str) -> Self {
        Self::connect(&node.url(), &node.token(user).await).await
    }

    pub async fn open_with(protocol: Protocol, node: &TestNode, user: &str) -> Self {
        if protocol == Protocol::Native {
            return Self::open(node, user).await;
        }
        Self {
            client: Connection::Postgres(Box::new(PgClient::open(node, user).await), protocol),
            state: "closed".to_owned(),
        }
    }

    /// Connects to the server at an `http://` URL.
    pub async fn connect(url: &str, token: &str) -> Self {
        let mut client = Client::connect(url, "", None).await;
        client.authenticate(token).await;
        Self {
            client: Connection::WebSocket(Box::new(client)),
            state: "closed".to_owned(),
        }
    }

    /// Returns the transaction's state after the last statement: `open`, `failed` or `closed`.
    pub fn state(&self) -> &str {
        &self.state
    }

    /// Reads until the server closes the socket.
    pub async fn wait_until_closed(&mut self) {
        match &mut self.client {
            Connection::WebSocket(client) => {
                client.read_until_closed().await;
            }
            Connection::Postgres(client, _) => {
                assert!(client.exchange().await["transaction"].is_null())
            }
        }
    }

    /// Runs a statement and returns the response, whether it succeeded or not.
    pub async fn sql(&mut self, sql: &str) -> Value {
        self.sql_params(sql, Value::Null).await
    }

    pub async fn sql_params(&mut self, sql: &str, params: Value) -> Value {
        let fields = json!({"transaction": "test", "params": params});
        let response = match &mut self.client {
            Connection::WebSocket(client) => client.query_with(sql, fields).await,
            Connection::Postgres(client, protocol) => {
                client
                    .run(*protocol, sql, params.as_array().map_or(&[], Vec::as_slice))
                    .await
            }
        };
        self.state = response["transaction"].as_str().unwrap().to_owned();
        response
    }

    /// Runs a statement that must succeed, and returns the response.
    pub async fn ok(&mut self, sql: &str) -> Value {
        let response = self.sql(sql).await;
        assert_eq!(response["status"], "success", "{sql}: {response}");
        response
    }

    /// Runs a statement that must succeed, and returns the rows of the last result.
    pub async fn rows(&mut self, sql: &str) -> Value {
        let response = self.ok(sql).await;
        let last = response["results"].as_array().unwrap().last().unwrap();
        last.get("rows").cloned().unwrap_or_else(|| json!([]))
    }

    /// Runs a statement and returns its error code, or an empty string if it succeeded.
    pub async fn code(&mut self, sql: &str) -> String {
        let response = self.sql(sql).await;
        let code = response["error"]["code"]
            .as_str()
            .or(response["error"]["sqlstate"].as_str());
        code.unwrap_or_default().to_owned()
    }
}
