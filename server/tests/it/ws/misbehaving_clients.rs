//! Clients that violate the protocol in every way. Each gets an error or is closed, and the server is unharmed.

use futures::StreamExt as _;
use kalam_testkit::{by_form, short_or_long};
use serde_json::{Value, json};

use super::raw_client::{
    BINARY, CLOSE, CONTINUATION, Frame, PING, PONG, RawSocket, Received, TEXT, assert_known,
};
use crate::harness::ServerProcess;
use crate::text_generator::{SeededRng, message};

const PARALLEL: usize = 48;
const GROWTH_MAX_KIB: u64 = 64 * 1_024;

/// The close codes that the server may use for a misbehaving client.
const CLOSES: [u16; 5] = [1002, 1003, 1007, 1008, 1009];

const ALL: &str = "SELECT * FROM app.t";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn misbehaving_clients_get_errors_and_do_not_harm_the_server() {
    let server = ServerProcess::start(&[]).await;
    server.sql_ok("CREATE NAMESPACE app").await;
    server
        .sql_ok("CREATE TABLE app.t (id BIGINT PRIMARY KEY, body TEXT, n INT)")
        .await;
    let rows: Vec<String> = (0..200)
        .map(|id| format!("({id}, repeat('x', 1000), {id})"))
        .collect();
    server
        .sql_ok(&format!("INSERT INTO app.t VALUES {}", rows.join(", ")))
        .await;
    // These connections stay half-open until the end, and must not block anything.
    let mut idle = Vec::new();
    for _ in 0..20 {
        idle.push(RawSocket::open(server.url(), "/v1/ws", &[]).await.unwrap());
    }
    let warm_up = short_or_long(100, 1_000);
    run(&server, 0..warm_up).await;
    let before = server.memory_kib();
    let sequences = by_form(400, 10_000, 100_000);
    run(&server, warm_up..sequences).await;
    for mut socket in idle {
        let all = socket.rest().await;
        let message = all[0].message().unwrap();
        let expected = json!({"type": "auth_error", "message": "Authentication timeout"});
        assert_eq!(message, expected);
    }
    let after = server.settled_memory_kib(before + GROWTH_MAX_KIB).await;
    println!("{sequences} sequences, {before} KiB before and {after} KiB after");
    assert!(
        after <= before + GROWTH_MAX_KIB,
        "memory grew from {before} to {after} KiB"
    );
    let response = server.sql_ok("SELECT count(*) FROM app.t").await;
    assert_eq!(response["results"][0]["rows"], json!([["200"]]));
    let metrics = server
        .client()
        .get(format!("{}/metrics", server.url()))
        .bearer_auth(server.token())
        .send()
        .await
        .unwrap();
    let metrics = metrics.text().await.unwrap();
    assert!(metrics.contains("kalamdb_panics_total 0\n"), "{metrics}");
    assert!(!server.log().contains("panicked"), "{}", server.log());
    server.stop().await;
}

async fn run(server: &ServerProcess, seeds: std::ops::Range<u64>) {
    futures::stream::iter(seeds)
        .for_each_concurrent(PARALLEL, |seed| async move {
            let mut sequence = Sequence {
                seed,
                rng: SeededRng::seeded(seed + 1),
                url: server.url(),
                token: server.token(),
            };
            sequence.run().await;
        })
        .await;
}

/// The randomized behaviour of one client.
struct Sequence<'a> {
    seed: u64,
    rng: SeededRng,
    url: &'a str,
    token: &'a str,
}

/// The messages that a socket received, and its final state.
#[derive(Debug)]
struct Outcome {
    messages: Vec<Value>,
    /// The close code, or `None` if the socket is still open.
    closed: Option<u16>,
}

impl Outcome {
    fn codes(&self) -> Vec<&str> {
        self.messages
            .iter()
            .filter(|message| message["type"] == "error")
            .filter_map(|message| message["code"].as_str())
            .collect()
    }
}

impl Sequence<'_> {
    async fn run(&mut self) {
        match self.rng.below(22) {
            0 => self.unauthenticated_sends_a_request().await,
            1 => self.unauthenticated_sends_garbage().await,
            2 => self.unauthenticated_sends_bad_credentials().await,
            3 => self.unauthenticated_sends_too_much().await,
            4 => self.peer_aborts_the_upgrade().await,
            5 | 6 => self.known_peer_mutates_messages().await,
            7 => self.known_peer_sends_wrong_types().await,
            8 => self.known_peer_names_unknown_ids().await,
            9 => self.known_peer_names_invalid_ids().await,
            10 => self.known_peer_subscribes_twice().await,
            11 | 12 => self.known_peer_subscribes_to_garbage().await,
            13 => self.known_peer_floods().await,
            14 => self.known_peer_sends_random_bytes().await,
            15 => self.known_peer_breaks_frames().await,
            16 => self.known_peer_sends_too_much().await,
            17 => self.known_peer_stops_in_the_middle().await,
            18 => self.known_peer_leaves_a_load().await,
            19 => self.known_peer_queries_garbage().await,
            20 => self.known_peer_does_not_read().await,
            _ => self.known_peer_sends_binary().await,
        }
    }

    async fn unauthenticated(&self) -> RawSocket {
        RawSocket::open(self.url, "/v1/ws", &[]).await.unwrap()
    }

    /// Opens an authenticated socket.
    async fn authenticated(&self) -> RawSocket {
        let mut socket = self.unauthenticated().await;
        socket.authenticate(self.token).await;
        socket
    }

    /// Pings to find out whether the socket is still open, and collects the messages before the response.
    async fn outcome(&self, socket: &mut RawSocket) -> Outcome {
        socket.send_message(&json!({"type": "ping"})).await;
        let mut messages = Vec::new();
        let closed = loop {
            let received = socket.next().await;
            match received {
                Received::Close(code) => break Some(code.unwrap_or_default()),
                Received::Ping(_) | Received::Pong(_) => {}
                Received::End => panic!("{}: no close frame after {messages:?}", self.seed),
                received => {
                    let message = received.message().unwrap();
                    assert_known(&message);
                    match message["type"].as_str() {
                        Some("pong") => break None,
                        Some("progress" | "commit") => {}
                        _ => messages.push(message),
                    }
                }
            }
        };
        if let Some(code) = closed {
            assert!(CLOSES.contains(&code), "{}: {code} {messages:?}", self.seed);
        }
        Outcome { messages, closed }
    }

    /// Asserts that the server closes the socket with this code.
    async fn assert_closed(&self, socket: &mut RawSocket, expected: u16) {
        let outcome = self.outcome(socket).await;
        assert_eq!(outcome.closed, Some(expected), "{}: {outcome:?}", self.seed);
    }

    /// Asserts that the server sends one of these error codes. It may or may not close the socket.
    async fn assert_rejected(&self, socket: &mut RawSocket, expected: &[&str]) {
        let outcome = self.outcome(socket).await;
        let codes = outcome.codes();
        assert!(
            !codes.is_empty() || outcome.closed.is_some(),
            "{}: {outcome:?}",
            self.seed
        );
        for code in codes {
            assert!(expected.contains(&code), "{}: {outcome:?}", self.seed);
        }
    }

    /// Asserts that the socket stays open.
    async fn assert_open(&self, socket: &mut RawSocket) -> Outcome {
        let outcome = self.outcome(socket).await;
        assert_eq!(outcome.closed, None, "{}: {outcome:?}", self.seed);
        outcome
    }

    fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        from[self.size(from.len())].clone()
    }

    /// Returns a number in `0..end`.
    fn size(&mut self, end: usize) -> usize {
        usize::try_from(self.rng.below(end as u64)).unwrap()
    }

    fn bytes(&mut self, max: usize) -> Vec<u8> {
        (0..self.size(max))
            .map(|_| self.rng.next().to_le_bytes()[0])
            .collect()
    }

    /// Returns a random valid message.
    fn valid_message(&mut self) -> Value {
        let valid = [
            json!({"type": "subscribe", "subscription": {"id": "s", "sql": ALL, "options": {"batch_size": 10, "last_rows": 5}}}),
            json!({"type": "subscribe", "subscription": {"id": "s", "sql": "SELECT * FROM app.t WHERE id = $1", "params": ["1"], "options": {"from": 0}}}),
            json!({"type": "next_batch", "subscription_id": "s", "last_seq_id": 1}),
            json!({"type": "unsubscribe", "subscription_id": "s"}),
            json!({"type": "query", "id": "q", "sql": "SELECT $1", "params": [1], "namespace_id": "app"}),
            json!({"type": "ping"}),
        ];
        self.pick(&valid)
    }

    fn mutated(&mut self, mut bytes: Vec<u8>) -> Vec<u8> {
        for _ in 0..=self.size(4) {
            let at = self.size(bytes.len());
            match self.rng.below(4) {
                0 => bytes[at] = self.rng.next().to_le_bytes()[0],
                1 if bytes.len() > 1 => {
                    bytes.remove(at);
                }
                2 => bytes.truncate(at.max(1)),
                _ => bytes.insert(at, self.pick(b"\"{}[],:0\\'")),
            }
        }
        bytes
    }

    async fn unauthenticated_sends_a_request(&mut self) {
        let mut socket = self.unauthenticated().await;
        let message = self.valid_message();
        socket.send_message(&message).await;
        self.assert_unauthenticated_is_rejected(&mut socket, &["AUTH_REQUIRED"])
            .await;
    }

    /// Waits for the error or close directly, because an unauthenticated client cannot use a ping.
    async fn assert_unauthenticated_is_rejected(&self, socket: &mut RawSocket, expected: &[&str]) {
        let received = socket.next().await;
        match received {
            Received::Close(Some(code)) => assert!(CLOSES.contains(&code), "{}: {code}", self.seed),
            received => {
                let message = received
                    .message()
                    .unwrap_or_else(|| panic!("{}: {received:?}", self.seed));
                assert_known(&message);
                let code = message["code"].as_str().unwrap_or_default();
                assert!(
                    expected.contains(&code) || message["type"] == "auth_error",
                    "{}: {message}",
                    self.seed
                );
            }
        }
    }

    async fn unauthenticated_sends_garbage(&mut self) {
        let mut socket = self.unauthenticated().await;
        let text = match self.rng.below(4) {
            0 => message(&mut self.rng),
            1 => r#"{"type":"authenticate","method":"jwt","tok"#.to_owned(),
            2 => "[".repeat(5_000),
            _ => String::new(),
        };
        socket.send_frame(&Frame::new(TEXT, text)).await;
        self.assert_unauthenticated_is_rejected(&mut socket, &["PROTOCOL", "AUTH_REQUIRED"])
            .await;
    }

    async fn unauthenticated_sends_bad_credentials(&mut self) {
        let mut socket = self.unauthenticated().await;
        let token = self.pick(&[
            "",
            "abc",
            "a.b.c",
            "eyJhbGciOiJub25lIn0.eyJzdWIiOiJyb290In0.",
        ]);
        let message = json!({"type": "authenticate", "method": "jwt", "token": token});
        socket.send_message(&message).await;
        let all = socket.rest().await;
        assert_eq!(
            all[0].message().unwrap()["type"],
            "auth_error",
            "{}",
            self.seed
        );
        assert!(
            matches!(all.last(), Some(Received::Close(_))),
            "{}: {all:?}",
            self.seed
        );
    }

    async fn unauthenticated_sends_too_much(&mut self) {
        let mut socket = self.unauthenticated().await;
        let bytes = self.pick(&[16_385, 100_000, 2_000_000, 1 << 40]);
        let opcode = self.pick(&[TEXT, BINARY]);
        socket
            .send_frame(&Frame::new(opcode, "").declared(bytes))
            .await;
        self.assert_unauthenticated_is_rejected(&mut socket, &["MESSAGE_TOO_LARGE"])
            .await;
    }

    async fn peer_aborts_the_upgrade(&mut self) {
        use tokio::io::AsyncWriteExt as _;
        let address = self.url.trim_start_matches("http://");
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let upgrade = b"GET /v1/ws HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
        let end = self.size(upgrade.len() + 1);
        stream.write_all(&upgrade[..end]).await.unwrap();
    }

    async fn known_peer_mutates_messages(&mut self) {
        let mut socket = self.authenticated().await;
        for _ in 0..=self.size(5) {
            let valid = self.valid_message().to_string().into_bytes();
            let bytes = self.mutated(valid);
            socket.send_frame(&Frame::new(TEXT, bytes)).await;
        }
        self.outcome(&mut socket).await;
    }

    async fn known_peer_sends_wrong_types(&mut self) {
        let mut socket = self.authenticated().await;
        let mut message = self.valid_message();
        let values = [
            json!(null),
            json!(1.5),
            json!(-1),
            json!([]),
            json!({"a": {}}),
            json!(""),
            json!("x"),
        ];
        let wrong = self.pick(&values);
        let names: Vec<String> = message.as_object().unwrap().keys().cloned().collect();
        let name = self.pick(&names);
        message[name] = wrong;
        socket.send_message(&message).await;
        self.outcome(&mut socket).await;
    }

    async fn known_peer_names_unknown_ids(&mut self) {
        let mut socket = self.authenticated().await;
        for _ in 0..=self.size(10) {
            let id = message(&mut self.rng);
            let kind = self.pick(&["next_batch", "unsubscribe"]);
            socket
                .send_message(&json!({"type": kind, "subscription_id": id}))
                .await;
        }
        let outcome = self.assert_open(&mut socket).await;
        assert_eq!(outcome.messages, Vec::<Value>::new(), "{}", self.seed);
    }

    async fn known_peer_names_invalid_ids(&mut self) {
        let mut socket = self.authenticated().await;
        let id = self.pick(&[String::new(), "x".repeat(257), "ü".repeat(1_000)]);
        let subscription = json!({"id": id, "sql": ALL});
        socket
            .send_message(&json!({"type": "subscribe", "subscription": subscription}))
            .await;
        let outcome = self.assert_open(&mut socket).await;
        assert_eq!(
            outcome.codes(),
            ["INVALID_SUBSCRIPTION_ID"],
            "{}",
            self.seed
        );
    }

    async fn known_peer_subscribes_twice(&mut self) {
        let mut socket = self.authenticated().await;
        let options = self.pick(&[
            json!({"batch_size": 1}),
            json!({"last_rows": 0}),
            json!({"from": 0}),
        ]);
        for _ in 0..=self.size(20) {
            let subscription = json!({"id": "s", "sql": ALL, "options": options});
            socket
                .send_message(&json!({"type": "subscribe", "subscription": subscription}))
                .await;
            socket
                .send_message(&json!({"type": "next_batch", "subscription_id": "s"}))
                .await;
        }
        self.assert_open(&mut socket).await;
    }

    async fn known_peer_subscribes_to_garbage(&mut self) {
        const WORDS: &[&str] = &[
            "SELECT",
            "*",
            "FROM",
            "app.t",
            "WHERE",
            "id",
            "=",
            "'",
            "\"",
            "(",
            ")",
            ";",
            "--",
            "/*",
            "$1",
            "NULL",
            "ORDER BY",
            "LIMIT",
            "1e400",
            "9223372036854775808",
            "JOIN",
            "GROUP BY",
            "UNION",
            "SUBSCRIBE TO",
            "OPTIONS",
            "from_seq_id",
            "\u{0}",
            "😂",
            "LIKE",
            "CASE",
            "WHEN",
            "CAST",
            "[",
            "{",
            "system.users",
            "CURRENT_USER()",
            "NOW()",
            "_seq",
            "BETWEEN",
            "-1",
            "INSERT INTO",
            "DROP TABLE",
            "KILL LIVE QUERY",
        ];
        let mut socket = self.authenticated().await;
        for n in 0..=self.size(5) {
            let words: Vec<&str> = (0..self.size(25)).map(|_| self.pick(WORDS)).collect();
            let sql = if n == 0 {
                format!("SELECT * FROM app.t {}", words.join(" "))
            } else {
                words.join(" ")
            };
            let subscription =
                json!({"id": n.to_string(), "sql": sql, "options": {"last_rows": 1}});
            socket
                .send_message(&json!({"type": "subscribe", "subscription": subscription}))
                .await;
        }
        let outcome = self.assert_open(&mut socket).await;
        for code in outcome.codes() {
            let expected = ["INVALID_SQL", "UNSUPPORTED", "NOT_FOUND"];
            assert!(expected.contains(&code), "{}: {outcome:?}", self.seed);
        }
    }

    async fn known_peer_floods(&mut self) {
        let mut socket = self.authenticated().await;
        let mut bytes = Vec::new();
        let frame = match self.rng.below(3) {
            0 => Frame::new(PING, "x"),
            1 => Frame::new(PONG, "x"),
            _ => Frame::new(TEXT, r#"{"type":"next_batch","subscription_id":"none"}"#),
        };
        for _ in 0..300 {
            bytes.extend(frame.bytes());
        }
        socket.send(&bytes).await;
        self.assert_open(&mut socket).await;
    }

    /// Sends random bytes and disconnects. The server may or may not send a close frame.
    async fn known_peer_sends_random_bytes(&mut self) {
        let mut socket = self.authenticated().await;
        let bytes = self.bytes(300);
        socket.send(&bytes).await;
        drop(socket);
    }

    async fn known_peer_breaks_frames(&mut self) {
        let mut socket = self.authenticated().await;
        let opcode = self.pick(&[3, 4, 5, 6, 7, 11, 12, 13, 14, 15]);
        let bits = 1 + u8::try_from(self.size(7)).unwrap();
        let wrong = [
            vec![Frame::new(opcode, "x")],
            vec![Frame::new(TEXT, "x").reserved(bits)],
            vec![Frame::new(TEXT, "x").unmasked()],
            vec![Frame::new(CONTINUATION, "x")],
            vec![Frame::new(PING, "x").more()],
            vec![Frame::new(PING, vec![0; 126])],
            vec![Frame::new(CLOSE, "x")],
            vec![Frame::new(TEXT, "x").more(), Frame::new(TEXT, "x")],
            vec![
                Frame::new(TEXT, "x").more(),
                Frame::new(CONTINUATION, "x").more(),
                Frame::new(BINARY, "x"),
            ],
        ];
        for frame in self.pick(&wrong) {
            socket.send_frame(&frame).await;
        }
        self.assert_closed(&mut socket, 1002).await;
    }

    async fn known_peer_sends_too_much(&mut self) {
        let mut socket = self.authenticated().await;
        if self.rng.below(2) == 0 {
            let bytes = self.pick(&[1_048_577, 1 << 30, 1 << 62]);
            socket
                .send_frame(&Frame::new(TEXT, "").declared(bytes))
                .await;
        } else {
            let part = Frame::new(CONTINUATION, vec![b' '; 131_072]).more();
            socket.send_frame(&Frame::new(TEXT, "{").more()).await;
            for _ in 0..8 {
                socket.send_frame(&part).await;
            }
        }
        let outcome = self.outcome(&mut socket).await;
        assert_eq!(outcome.closed, Some(1009), "{}: {outcome:?}", self.seed);
        assert_eq!(outcome.codes(), ["MESSAGE_TOO_LARGE"], "{}", self.seed);
    }

    async fn known_peer_stops_in_the_middle(&mut self) {
        let mut socket = self.authenticated().await;
        let whole = Frame::new(TEXT, self.valid_message().to_string()).bytes();
        let end = self.size(whole.len());
        socket.send(&whole[..end]).await;
        if self.rng.below(2) == 0 {
            socket
                .send_frame(&Frame::new(TEXT, vec![b' '; 1_000_000]).more())
                .await;
        }
    }

    async fn known_peer_leaves_a_load(&mut self) {
        let mut socket = self.authenticated().await;
        let batch_size = 1 + self.size(50);
        for n in 0..=self.size(5) {
            let subscription =
                json!({"id": n.to_string(), "sql": ALL, "options": {"batch_size": batch_size}});
            socket
                .send_message(&json!({"type": "subscribe", "subscription": subscription}))
                .await;
        }
        if self.rng.below(2) == 0 {
            socket.next().await;
        }
    }

    async fn known_peer_queries_garbage(&mut self) {
        let mut socket = self.authenticated().await;
        let sql = message(&mut self.rng);
        let params = self.pick(&[json!(null), json!([]), json!([1, "x", null, {"a": 1}])]);
        let query = json!({"type": "query", "id": sql, "sql": sql, "params": params, "namespace_id": "no\u{0}such"});
        socket.send_message(&query).await;
        loop {
            let received = socket.next().await;
            let message = received
                .message()
                .unwrap_or_else(|| panic!("{}: {received:?}", self.seed));
            assert_known(&message);
            if message["type"] == "query_result" {
                assert_eq!(message["status"], "error", "{}: {message}", self.seed);
                break;
            }
        }
        self.assert_open(&mut socket).await;
    }

    /// Lets responses pile up until the client disconnects.
    async fn known_peer_does_not_read(&mut self) {
        let mut socket = self.authenticated().await;
        for n in 0..5 {
            let subscription = json!({"id": n.to_string(), "sql": ALL, "options": {}});
            socket
                .send_message(&json!({"type": "subscribe", "subscription": subscription}))
                .await;
            let query = json!({"type": "query", "id": "q", "sql": "SELECT repeat('x', 50000)"});
            socket.send_message(&query).await;
        }
    }

    async fn known_peer_sends_binary(&mut self) {
        let mut socket = self.authenticated().await;
        let bytes = self.bytes(100);
        socket.send_frame(&Frame::new(BINARY, bytes)).await;
        self.assert_rejected(&mut socket, &["UNSUPPORTED_DATA"])
            .await;
    }
}
