//! A mock server that hands every request and socket to the test, which scripts the responses.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::AUTHORIZATION;
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use futures::{SinkExt as _, StreamExt as _};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use kalam_link::{Json, json};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Message, Role};

/// A mock server on a free loopback port.
pub struct Server {
    pub url: String,
    requests: mpsc::UnboundedReceiver<Exchange>,
    sockets: mpsc::UnboundedReceiver<Peer>,
    upgrade_rejections: Arc<Mutex<VecDeque<StatusCode>>>,
    task: JoinHandle<()>,
}

/// An HTTP request that is waiting for the test's response.
#[derive(Debug)]
pub struct Exchange {
    pub path: String,
    pub query: String,
    pub authorization: String,
    pub accept: String,
    pub body: Json,
    reply: oneshot::Sender<Response>,
}

/// The server's end of a WebSocket. Dropping it breaks the connection.
pub struct Peer {
    socket: WebSocketStream<TokioIo<Upgraded>>,
    /// The `Authorization` header of the upgrade request.
    pub authorization: String,
    pub query: String,
}

/// An incoming HTTP request or WebSocket.
pub enum Arrival {
    Request(Exchange),
    Socket(Box<Peer>),
}

/// The channels from the HTTP handlers to the test.
#[derive(Clone)]
struct Channels {
    requests: mpsc::UnboundedSender<Exchange>,
    sockets: mpsc::UnboundedSender<Peer>,
    upgrade_rejections: Arc<Mutex<VecDeque<StatusCode>>>,
}

impl Server {
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (requests, requests_in) = mpsc::unbounded_channel();
        let (sockets, sockets_in) = mpsc::unbounded_channel();
        let upgrade_rejections = Arc::default();
        let channels = Channels {
            requests,
            sockets,
            upgrade_rejections: Arc::clone(&upgrade_rejections),
        };
        let routes = Router::new()
            .route("/v1/ws", any(upgrade))
            .fallback(exchange)
            .with_state(channels);
        let task = tokio::spawn(async move { axum::serve(listener, routes).await.unwrap() });
        Self {
            url,
            requests: requests_in,
            sockets: sockets_in,
            upgrade_rejections,
            task,
        }
    }

    /// Waits for the next HTTP request.
    pub async fn request(&mut self) -> Exchange {
        self.requests
            .recv()
            .await
            .expect("the mock server is running")
    }

    pub async fn next(&mut self) -> Arrival {
        tokio::select! {
            Some(request) = self.requests.recv() => Arrival::Request(request),
            Some(peer) = self.sockets.recv() => Arrival::Socket(Box::new(peer)),
        }
    }

    /// Returns whether the test has seen every HTTP request.
    pub fn is_idle(&mut self) -> bool {
        self.requests.try_recv().is_err()
    }

    /// Waits for the next WebSocket, without authenticating it.
    pub async fn socket(&mut self) -> Peer {
        self.sockets
            .recv()
            .await
            .expect("the mock server is running")
    }

    /// Waits for the next WebSocket and accepts its token.
    pub async fn ready(&mut self) -> Peer {
        let mut peer = self.socket().await;
        peer.authenticate().await;
        peer
    }

    /// Fails the next upgrade request with `status`.
    pub fn reject_upgrade(&self, status: u16) {
        let status = StatusCode::from_u16(status).unwrap();
        self.upgrade_rejections.lock().unwrap().push_back(status);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn exchange(State(channels): State<Channels>, request: Request) -> Response {
    let path = request.uri().path().to_owned();
    let query = request.uri().query().unwrap_or_default().to_owned();
    let authorization = header(&request);
    let accept = request.headers().get(axum::http::header::ACCEPT);
    let accept = accept.map_or_else(String::new, |value| value.to_str().unwrap().to_owned());
    let body = axum::body::to_bytes(request.into_body(), 1 << 20).await;
    let (reply, pending_response) = oneshot::channel();
    let _ = channels.requests.send(Exchange {
        path,
        query,
        authorization,
        accept,
        body: serde_json::from_slice(&body.unwrap()).unwrap_or(Json::Null),
        reply,
    });
    match pending_response.await {
        Ok(response) => response,
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

async fn upgrade(State(channels): State<Channels>, request: Request) -> Response {
    let rejection = channels.upgrade_rejections.lock().unwrap().pop_front();
    if let Some(status) = rejection {
        return status.into_response();
    }
    let authorization = header(&request);
    let query = request.uri().query().unwrap_or_default().to_owned();
    let response = create_response_with_body(&request, Body::empty).unwrap();
    tokio::spawn(async move {
        // The client may disconnect before the upgrade.
        if let Ok(stream) = hyper::upgrade::on(request).await {
            let socket =
                WebSocketStream::from_raw_socket(TokioIo::new(stream), Role::Server, None).await;
            let _ = channels.sockets.send(Peer {
                socket,
                authorization,
                query,
            });
        }
    });
    response
}

fn header(request: &Request) -> String {
    let value = request.headers().get(AUTHORIZATION);
    value.map_or_else(String::new, |value| value.to_str().unwrap().to_owned())
}

impl Exchange {
    pub fn reply(self, status: u16, body: &Json) {
        self.reply_text(status, &body.to_string());
    }

    pub fn reply_text(self, status: u16, body: &str) {
        let status = StatusCode::from_u16(status).unwrap();
        let _ = self.reply.send((status, body.to_owned()).into_response());
    }

    /// Responds to `/v1/api/sql` with these results.
    pub fn succeed(self, results: &Json) {
        self.reply(200, &success(results));
    }

    /// Responds to `/v1/api/sql` with an error.
    pub fn fail(self, status: u16, code: &str) {
        self.reply(status, &failure(code));
    }

    /// Responds to a login or refresh request with these tokens.
    pub fn sign_in(self, access: &str, refresh: &str) {
        let time = "2026-01-31T10:00:00Z";
        self.reply(
            200,
            &json!({
                "user": {"id": "alice", "username": "alice", "role": "user", "email": null,
                    "created_at": time, "updated_at": time},
                "admin_ui_access": false, "expires_at": time, "access_token": access,
                "refresh_token": refresh, "refresh_expires_at": time,
            }),
        );
    }

    pub fn reject_sign_in(self, status: u16, word: &str) {
        self.reply(status, &json!({"error": word, "message": "no"}));
    }

    /// Responds in chunks. Unless `whole` is set, the connection breaks after the last chunk.
    pub fn stream(self, content_type: &'static str, pieces: &[&str], whole: bool) {
        let cut = (!whole).then(|| Err(std::io::Error::other("cut")));
        let pieces: Vec<_> = pieces.iter().map(|piece| Ok((*piece).to_owned())).collect();
        let pieces = futures::stream::iter(pieces.into_iter().chain(cut));
        // Let each chunk be sent before the next is ready. Otherwise the failure would discard the buffered chunks.
        let pieces = pieces.then(async |piece| {
            tokio::task::yield_now().await;
            piece
        });
        let body = Body::from_stream(pieces);
        let headers = [(axum::http::header::CONTENT_TYPE, content_type)];
        let _ = self.reply.send((headers, body).into_response());
    }

    /// Breaks the connection in the middle of the response.
    pub fn break_off(self) {
        let broken =
            futures::stream::once(async { Err::<String, _>(std::io::Error::other("cut")) });
        let _ = self.reply.send(Response::new(Body::from_stream(broken)));
    }
}

impl Peer {
    /// Receives the client's next message.
    pub async fn receive(&mut self) -> Json {
        self.next().await.expect("the client is connected")
    }

    /// Receives the client's next message, or `None` once it has disconnected.
    pub async fn next(&mut self) -> Option<Json> {
        loop {
            match self.socket.next().await? {
                Ok(Message::Text(text)) => return Some(serde_json::from_str(&text).unwrap()),
                Ok(Message::Ping(_) | Message::Pong(_)) => {}
                Ok(Message::Close(_)) | Err(_) => return None,
                Ok(other) => panic!("not text: {other:?}"),
            }
        }
    }

    pub async fn send(&mut self, message: &Json) {
        self.send_frame(Message::text(message.to_string())).await;
    }

    pub async fn send_frame(&mut self, frame: Message) {
        self.socket.send(frame).await.unwrap();
    }

    /// Receives `authenticate`, accepts it and returns its token.
    pub async fn authenticate(&mut self) -> String {
        let token = self.token().await;
        self.accept().await;
        token
    }

    /// Receives `authenticate` and returns its token.
    pub async fn token(&mut self) -> String {
        let message = self.receive().await;
        assert_eq!(message["type"], "authenticate");
        text(&message["token"])
    }

    pub async fn accept(&mut self) {
        self.send(
            &json!({"type": "auth_success", "user_id": "alice", "user": "alice", "role": "user",
            "protocol": {"serialization": "json", "compression": "none",
                "features": ["resync", "auth_expiring", "pong", "seq"]}}),
        )
        .await;
    }

    pub async fn reject(mut self) {
        self.send(&json!({"type": "auth_error", "message": "invalid token"}))
            .await;
    }

    /// Receives `subscribe`, and returns its wire id and the whole subscription.
    pub async fn subscribe(&mut self) -> (String, Json) {
        let mut message = self.receive().await;
        assert_eq!(message["type"], "subscribe", "{message}");
        let subscription = message["subscription"].take();
        (text(&subscription["id"]), subscription)
    }

    /// Receives `subscribe` and responds with a snapshot of one batch.
    pub async fn serve(&mut self, rows: &[Json], seq: u64) -> String {
        let (id, _) = self.subscribe().await;
        self.send(&ack(&id)).await;
        self.send(&batch(&id, rows, Some(seq), false)).await;
        id
    }

    pub async fn close(mut self, code: u16) {
        let (code, reason) = (code.into(), "".into());
        let frame = Message::Close(Some(CloseFrame { code, reason }));
        self.send_frame(frame).await;
    }

    /// Waits for the client to disconnect. Returns its close code, if it sent one.
    pub async fn wait_for_close(mut self) -> Option<u16> {
        let mut code = None;
        while let Some(Ok(frame)) = self.socket.next().await {
            if let Message::Close(frame) = frame {
                code = frame.map(|frame| frame.code.into());
            }
        }
        code
    }
}

/// A reserved port on which nothing listens.
pub struct ClosedPort {
    pub url: String,
    _socket: tokio::net::TcpSocket,
}

impl ClosedPort {
    pub fn new() -> Self {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        Self {
            url: format!("http://{}", socket.local_addr().unwrap()),
            _socket: socket,
        }
    }
}

pub fn text(value: &Json) -> String {
    value.as_str().expect("the value is a string").to_owned()
}

pub fn success(results: &Json) -> Json {
    json!({"status": "success", "results": results, "took": 0.5})
}

pub fn failure(code: &str) -> Json {
    json!({"status": "error", "results": [{"row_count": 1, "as_user": "alice"}], "took": 0.5,
        "error": {"code": code, "message": "it failed", "details": null, "hint": "try another"}})
}

pub fn ack(id: &str) -> Json {
    json!({"type": "subscription_ack", "subscription_id": id, "total_rows": 0,
        "batch_control": {"batch_num": 0, "has_more": true, "status": "loading", "last_seq_id": null},
        "schema": [{"name": "id", "data_type": "BigInt", "index": 0, "flags": ["pk", "nn"]},
            {"name": "value", "data_type": "Text", "index": 1}],
        "key": [{"name": "id", "data_type": "BigInt"}]})
}

/// Returns the acknowledgement of a query with LIMIT.
pub fn window_ack(id: &str) -> Json {
    let mut ack = ack(id);
    ack["limit"] = json!(2);
    ack
}

pub fn row(id: u64, value: &str, seq: u64) -> Json {
    json!({"id": id.to_string(), "value": value, "_seq": seq.to_string()})
}

pub fn batch(id: &str, rows: &[Json], last: Option<u64>, has_more: bool) -> Json {
    let status = if has_more { "loading" } else { "ready" };
    json!({"type": "initial_data_batch", "subscription_id": id, "rows": rows, "batch_control":
        {"batch_num": 0, "has_more": has_more, "status": status, "last_seq_id": last}})
}

pub fn insert(id: &str, key: u64, value: &str, seq: u64) -> Json {
    json!({"type": "change", "subscription_id": id, "change_type": "insert",
        "rows": [row(key, value, seq)], "seq": seq})
}

pub fn delete(id: &str, key: u64, seq: u64) -> Json {
    json!({"type": "change", "subscription_id": id, "change_type": "delete",
        "old_values": [{"id": key.to_string(), "_seq": seq.to_string()}], "seq": seq})
}
