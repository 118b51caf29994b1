//! A well-behaved WebSocket client for tests. It asserts that every received message has exactly the fields of the
//! protocol's types.

use std::collections::VecDeque;

use futures::{SinkExt as _, StreamExt as _};
use kalam_link_core::message::ClientMessage;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};

use super::raw_client::{HANG_TIMEOUT, assert_known};
use crate::harness::TestNode;

/// The close code of a socket, or `None` if it ended without a close frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CloseStatus(pub Option<u16>);

/// A test connection to `/v1/ws`.
pub struct Client {
    socket: WebSocketStream<MaybeTlsStream<TcpStream>>,
    /// Messages that have been received but not consumed by the test yet.
    waiting: VecDeque<Value>,
    queries: u64,
    /// Whether `commit` messages are returned instead of skipped.
    pub keeps_commits: bool,
}

/// Everything that a subscription sent before its live changes.
#[derive(Debug)]
pub struct InitialSnapshot {
    pub ack: Value,
    pub rows: Vec<Value>,
    /// The `batch_control` of each batch.
    pub batches: Vec<Value>,
    /// The deletes sent during a resume.
    pub changes: Vec<Value>,
}

impl InitialSnapshot {
    /// Returns one column of the rows.
    pub fn column(&self, name: &str) -> Vec<Value> {
        column(&self.rows, name)
    }

    /// Returns the seq up to which everything has been sent.
    pub fn last_seq(&self) -> u64 {
        let control = self.batches.last().unwrap_or(&self.ack["batch_control"]);
        control["last_seq_id"]
            .as_u64()
            .unwrap_or_else(|| panic!("no last_seq_id: {control}"))
    }
}

pub fn column(rows: &[Value], name: &str) -> Vec<Value> {
    rows.iter().map(|row| row[name].clone()).collect()
}

impl Client {
    /// Opens a socket, optionally with a Bearer token on the upgrade.
    pub async fn connect(url: &str, query: &str, bearer: Option<&str>) -> Self {
        let url = format!("{}/v1/ws{query}", url.replace("http://", "ws://"));
        let mut request = url.into_client_request().unwrap();
        if let Some(token) = bearer {
            let value = format!("Bearer {token}").parse().unwrap();
            request.headers_mut().insert("authorization", value);
        }
        let (socket, _) = connect_async(request).await.unwrap();
        Self {
            socket,
            waiting: VecDeque::new(),
            queries: 0,
            keeps_commits: false,
        }
    }

    /// Connects and authenticates.
    pub async fn open(node: &TestNode, user: &str) -> Self {
        let token = node.token(user).await;
        Self::open_by_token(node, &token).await
    }

    pub async fn open_by_token(node: &TestNode, token: &str) -> Self {
        let mut client = Self::connect(&node.url(), "", None).await;
        client.authenticate(token).await;
        client
    }

    /// Authenticates, and asserts that it succeeds.
    pub async fn authenticate(&mut self, token: &str) {
        let message = json!({"type": "authenticate", "method": "jwt", "token": token});
        self.send(message).await;
        let response = self
            .next_where(|message| {
                is_type(message, "auth_success") || is_type(message, "auth_error")
            })
            .await;
        assert_eq!(response["type"], "auth_success", "{response}");
    }

    pub async fn send(&mut self, message: Value) {
        let parsed = serde_json::from_value::<ClientMessage>(message.clone());
        assert!(parsed.is_ok(), "{parsed:?}: {message}");
        self.send_unchecked(message).await;
    }

    /// Sends a value that need not be a valid message. Write errors are ignored, because a closed socket is noticed on
    /// the next read.
    pub async fn send_unchecked(&mut self, message: Value) {
        self.send_frame(Message::text(message.to_string())).await;
    }

    /// Sends JSON messages in one write, so that they reach the server together.
    pub async fn send_together(&mut self, messages: impl Iterator<Item = Value>) {
        for message in messages {
            let frame = Message::text(message.to_string());
            self.socket.feed(frame).await.unwrap();
        }
        self.socket.flush().await.unwrap();
    }

    pub async fn send_frame(&mut self, frame: Message) {
        let _ = tokio::time::timeout(HANG_TIMEOUT, self.socket.send(frame))
            .await
            .expect("the server reads the frame in time");
    }

    /// Returns the next message from the wire, or the close status. It skips `progress`, whose timing varies.
    pub async fn receive(&mut self) -> Result<Value, CloseStatus> {
        loop {
            let next = tokio::time::timeout(HANG_TIMEOUT, self.socket.next())
                .await
                .expect("the server sends a message in time");
            match next {
                Some(Ok(Message::Text(text))) => {
                    let message = serde_json::from_str(&text).unwrap();
                    assert_known(&message);
                    let is_skipped = is_type(&message, "progress")
                        || (is_type(&message, "commit") && !self.keeps_commits);
                    if !is_skipped {
                        return Ok(message);
                    }
                }
                Some(Ok(Message::Binary(_))) => panic!("the server sent a binary message"),
                Some(Ok(Message::Close(frame))) => {
                    self.wait_for_the_connection_to_end().await;
                    return Err(CloseStatus(frame.map(|frame| frame.code.into())));
                }
                Some(Ok(_)) => {}
                Some(Err(_)) | None => return Err(CloseStatus(None)),
            }
        }
    }

    /// Completes the close handshake. The side that sent the first close frame closes the connection.
    async fn wait_for_the_connection_to_end(&mut self) {
        let end = async { while let Some(Ok(_)) = self.socket.next().await {} };
        tokio::time::timeout(HANG_TIMEOUT, end)
            .await
            .expect("the server closes the connection");
    }

    /// Returns the next message that has not been consumed yet.
    pub async fn next(&mut self) -> Value {
        match self.waiting.pop_front() {
            Some(message) => message,
            None => self.next_from_wire().await,
        }
    }

    async fn next_from_wire(&mut self) -> Value {
        match self.receive().await {
            Ok(message) => message,
            Err(ending) => panic!("the socket closed with {ending:?}"),
        }
    }

    /// Returns the first matching message. The others stay buffered.
    pub async fn next_where(&mut self, wanted: impl Fn(&Value) -> bool) -> Value {
        if let Some(at) = self.waiting.iter().position(&wanted) {
            return self.waiting.remove(at).unwrap();
        }
        loop {
            let message = self.next_from_wire().await;
            if wanted(&message) {
                return message;
            }
            self.waiting.push_back(message);
        }
    }

    /// Returns the next message of one subscription.
    pub async fn next_of(&mut self, id: &str) -> Value {
        self.next_where(|message| message["subscription_id"] == id)
            .await
    }

    /// Returns the next message of one subscription, and asserts its type.
    pub async fn next_typed(&mut self, id: &str, wanted: &str) -> Value {
        let message = self.next_of(id).await;
        assert_eq!(message["type"], wanted, "{message}");
        message
    }

    /// Returns the next message of one subscription, which must be an error.
    pub async fn error_of(&mut self, id: &str) -> Value {
        let error = self.next_typed(id, "error").await;
        assert!(!error["message"].as_str().unwrap().is_empty(), "{error}");
        error
    }

    /// Returns the code of a subscription's next error.
    pub async fn code_of(&mut self, id: &str) -> String {
        self.error_of(id).await["code"].as_str().unwrap().to_owned()
    }

    /// Returns the next `count` changes of one subscription.
    pub async fn changes(&mut self, id: &str, count: usize) -> Vec<Value> {
        let mut changes = Vec::new();
        for _ in 0..count {
            changes.push(self.next_typed(id, "change").await);
        }
        changes
    }

    /// Pings and waits for the pong, so that all earlier messages have arrived.
    pub async fn ping(&mut self) {
        self.send(json!({"type": "ping"})).await;
        self.next_where(|message| is_type(message, "pong")).await;
    }

    /// Takes the buffered messages of one subscription.
    pub fn received_of(&mut self, id: &str) -> Vec<Value> {
        let (of, others) = self
            .waiting
            .drain(..)
            .partition::<Vec<Value>, _>(|message| message["subscription_id"] == id);
        self.waiting = others.into();
        of
    }

    /// Takes all buffered messages.
    pub fn received(&mut self) -> Vec<Value> {
        self.waiting.drain(..).collect()
    }

    /// Asserts that nothing arrives before the response to a ping.
    pub async fn assert_quiet(&mut self) {
        self.ping().await;
        assert_eq!(self.waiting, Vec::<Value>::new());
    }

    /// Reads until the socket closes. Returns the messages and the close status.
    pub async fn read_until_closed(&mut self) -> (Vec<Value>, CloseStatus) {
        let mut messages: Vec<Value> = self.waiting.drain(..).collect();
        loop {
            match self.receive().await {
                Ok(message) => messages.push(message),
                Err(ending) => return (messages, ending),
            }
        }
    }

    pub async fn request(&mut self, id: &str, sql: &str, options: Value) {
        let mut subscription = json!({"id": id, "sql": sql});
        if !options.is_null() {
            subscription["options"] = options;
        }
        self.send(json!({"type": "subscribe", "subscription": subscription}))
            .await;
    }

    /// Subscribes and reads the whole initial snapshot.
    pub async fn subscribe(&mut self, id: &str, sql: &str) -> InitialSnapshot {
        self.subscribe_with(id, sql, json!({})).await
    }

    pub async fn subscribe_with(&mut self, id: &str, sql: &str, options: Value) -> InitialSnapshot {
        self.request(id, sql, options).await;
        self.load(id).await
    }

    /// Reads the acknowledgement, then requests and reads every batch.
    pub async fn load(&mut self, id: &str) -> InitialSnapshot {
        let ack = self.next_typed(id, "subscription_ack").await;
        let mut load = InitialSnapshot {
            rows: Vec::new(),
            batches: Vec::new(),
            changes: Vec::new(),
            ack,
        };
        if load.ack["batch_control"]["status"] == "ready" {
            return load;
        }
        loop {
            let message = self.next_of(id).await;
            if is_type(&message, "change") {
                load.changes.push(message);
                continue;
            }
            assert_eq!(message["type"], "initial_data_batch", "{message}");
            load.rows
                .extend(message["rows"].as_array().unwrap().iter().cloned());
            let control = message["batch_control"].clone();
            let has_more = control["has_more"] == true;
            load.batches.push(control);
            if !has_more {
                return load;
            }
            self.next_batch(id).await;
        }
    }

    pub async fn next_batch(&mut self, id: &str) {
        self.send(json!({"type": "next_batch", "subscription_id": id}))
            .await;
    }

    pub async fn unsubscribe(&mut self, id: &str) {
        self.send(json!({"type": "unsubscribe", "subscription_id": id}))
            .await;
    }

    /// Runs a statement over the socket and returns its result.
    pub async fn query(&mut self, sql: &str) -> Value {
        self.query_with(sql, json!({})).await
    }

    /// Runs a statement with extra message fields.
    pub async fn query_with(&mut self, sql: &str, mut fields: Value) -> Value {
        self.queries += 1;
        let id = format!("query-{}", self.queries);
        fields["type"] = json!("query");
        fields["id"] = json!(id);
        fields["sql"] = json!(sql);
        self.send(fields).await;
        self.next_where(|message| is_type(message, "query_result") && message["id"] == id.as_str())
            .await
    }
}

pub fn is_type(message: &Value, wanted: &str) -> bool {
    message["type"] == wanted
}
