//! A greedy guest and a greedy user take what they can from a server with little memory and a small disk. Their requests may fail,
//! but those of the other users must not.
//!
//! This run has no faults, because every request of the other users must succeed at its first attempt.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures::future::join_all;
use kalam_testkit::short_or_long;
use reqwest::RequestBuilder;
use serde_json::{Value, json};

use super::setting;
use crate::disk_space::small_disk::SmallDisk;
use crate::harness::{ServerProcess, TestResponse, USER_PASSWORD, login};
use crate::text_generator::SeededRng;
use crate::ws::raw_client::RawSocket;
use crate::ws::test_client::Client;

const MEMORY_BYTES: u64 = 256 << 20;
const DISK_MIB: u64 = 400;

/// The operator of a small disk sets a quota that fits it.
const SETTINGS: [(&str, &str); 4] = [
    ("KALAMDB_ACCOUNTS_GUESTS", "true"),
    ("KALAMDB_SERVER_CONNECTIONS_MAX", "256"),
    ("KALAMDB_STORAGE_USER_QUOTA_BYTES", "10000000"),
    ("KALAMDB_STORAGE_WRITE_BUFFER_BYTES", "8388608"),
];

const SCHEMA: &str = "
    CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT);
    CREATE USER TABLE docs (id INT PRIMARY KEY, f FILE);
    CREATE TOPIC edits; ALTER TOPIC edits ADD SOURCE notes ON UPDATE WITH (payload = 'full')";

const STATEMENTS: [&str; 6] = [
    "UPDATE notes SET body = body WHERE id = 0 RETURNING body AS b1, body AS b2, body AS b3",
    "UPDATE notes SET body = reverse(body) WHERE id < 4",
    "INSERT INTO notes SELECT max(id) + 1, repeat('ab', 1000) FROM notes",
    "DELETE FROM notes WHERE id = -1",
    "SELECT a.body, b.body FROM notes a, notes b ORDER BY 1, 2",
    "SELECT count(DISTINCT md5(CAST(value AS TEXT))) FROM generate_series(1, 20000)",
];

/// Each `{n}` is replaced, so that subscriptions share no feed.
const SUBSCRIPTIONS: [&str; 4] = [
    "SELECT * FROM notes ORDER BY id LIMIT {n}",
    "SELECT * FROM notes WHERE id <> -{n}",
    "SELECT id FROM notes WHERE id >= 4 AND levenshtein(body, reverse(body)) = -{n}",
    "SELECT body, count(*) FROM notes WHERE id <> -{n} GROUP BY body",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn greedy_accounts_leave_the_server_to_the_others() {
    let (disk, dir) = (SmallDisk::mount(DISK_MIB), tempfile::tempdir().unwrap());
    disk.link(&dir.path().join("data"));
    let mut settings = Vec::from(SETTINGS.map(|(name, value)| (name.into(), value.into())));
    settings.push((
        "KALAMDB_LIMITS_MEMORY_BYTES".into(),
        MEMORY_BYTES.to_string(),
    ));
    let server = ServerProcess::start_on(dir).await;
    let server = server.start_again_with_settings(settings).await;
    server.sql_ok(SCHEMA).await;
    let guest = Account::guest(&server).await;
    let mut users = Vec::new();
    for name in ["greedy", "alice", "bob"] {
        users.push(Account::user(&server, name).await);
    }
    let seconds = setting("KALAMDB_STRESS_SECONDS").unwrap_or(short_or_long(15, 300));
    let seed = setting("KALAMDB_STRESS_SEED").unwrap_or(1);
    let (end, is_done) = (
        Instant::now() + Duration::from_secs(seconds),
        Cell::new(false),
    );
    let others = async {
        join_all(users[1..].iter().map(|user| user.work_until(end))).await;
        is_done.set(true);
    };
    tokio::select! {
        _ = async { tokio::join!(others, watch(&server, &is_done)) } => {}
        () = guest.take_everything(SeededRng::seeded(seed)) => {}
        () = users[0].take_everything(SeededRng::seeded(seed + 1)) => {}
    }
    let usage = server.sql_ok("SELECT * FROM system.storage_usage").await;
    eprintln!("usage: {}", usage["results"][0]["rows"]);
}

/// Checks the server's memory, and its health, which is degraded at the disk reserve.
async fn watch(server: &ServerProcess, is_done: &Cell<bool>) {
    while !is_done.get() {
        let health = server.client().get(format!("{}/health", server.url()));
        assert_eq!(TestResponse::of(health).await.json()["status"], "healthy");
        // The resident set also has the pages of the binary, which is large in a development build.
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("RssAnon:"));
        let kib: u64 = line
            .unwrap()
            .trim()
            .trim_end_matches(" kB")
            .parse()
            .unwrap();
        assert!(kib << 10 < MEMORY_BYTES, "the server takes {kib} KiB");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

struct Account<'a> {
    server: &'a ServerProcess,
    token: String,
    requests: Cell<u64>,
}

impl<'a> Account<'a> {
    fn new(server: &'a ServerProcess, token: String) -> Self {
        Self {
            server,
            token,
            requests: Cell::new(0),
        }
    }

    async fn guest(server: &'a ServerProcess) -> Self {
        let url = format!("{}/v1/api/auth/guest", server.url());
        let session = TestResponse::of(server.client().post(url)).await.json();
        Self::new(server, session["access_token"].as_str().unwrap().to_owned())
    }

    async fn user(server: &'a ServerProcess, name: &str) -> Self {
        let create = format!("CREATE USER '{name}' WITH PASSWORD '{USER_PASSWORD}'");
        server.sql_ok(&create).await;
        let token = login(server.client(), server.url(), name, USER_PASSWORD).await;
        Self::new(server, token)
    }

    /// Writes, reads, reconnects and receives changes. Every step must succeed.
    async fn work_until(&self, end: Instant) {
        for id in (0_usize..).take_while(|_| Instant::now() < end) {
            let mut socket = Client::connect(self.server.url(), "", None).await;
            socket.authenticate(&self.token).await;
            let newest = "SELECT * FROM notes ORDER BY id DESC LIMIT 5";
            let rows = socket.subscribe("s", newest).await.rows;
            assert_eq!(rows.len(), id.min(5));
            for sql in [
                format!("INSERT INTO notes VALUES ({id}, 'note')"),
                format!("UPDATE notes SET body = 'edited' WHERE id = {id}"),
                "SELECT body, count(*) FROM notes GROUP BY body".to_owned(),
            ] {
                let response = self.sql(&sql, json!([])).await;
                assert_eq!(response["error"], Value::Null, "{sql}");
            }
            let is_edit = |message: &Value| {
                message["rows"][0]["id"] == id && message["rows"][0]["body"] == "edited"
            };
            socket.next_where(is_edit).await;
        }
    }

    /// Draws statements, uploads and subscriptions forever. Its sockets never read.
    async fn take_everything(&self, mut random: SeededRng) {
        for id in 0..4 {
            let body =
                String::from_iter((0..1_000_000).map(|_| random.pick(&['a', 'b', '0', 'Z'])));
            let insert = "INSERT INTO notes VALUES ($1, $2)";
            assert_eq!(
                self.sql(insert, json!([id, body])).await["error"],
                Value::Null
            );
        }
        let (bearer, mut sockets) = (format!("Bearer {}", self.token), Vec::new());
        loop {
            match random.below(4) {
                0 => self.replace_file().await,
                1 => {
                    let headers = [("authorization", bearer.as_str())];
                    let opened = RawSocket::open(self.server.url(), "/v1/ws", &headers).await;
                    let mut socket = opened.unwrap();
                    for id in 0..10 {
                        let n = (1 + random.below(1_000)).to_string();
                        let sql = random.pick(&SUBSCRIPTIONS).replace("{n}", &n);
                        let subscription = json!({"id": id.to_string(), "sql": sql, "options": {}});
                        let message = json!({"type": "subscribe", "subscription": subscription});
                        socket.send_message(&message).await;
                    }
                    // The oldest sockets stay, and the others are replaced.
                    sockets.truncate(100);
                    sockets.push(socket);
                }
                _ => drop(self.sql(random.pick(&STATEMENTS), json!([])).await),
            }
        }
    }

    async fn replace_file(&self) {
        let upload = self.post("/v1/files/default/docs?name=a.bin");
        // The server can close the connection while a rejected file is still being sent.
        let Ok(response) = upload.body(vec![7; 400_000]).send().await else {
            return;
        };
        if response.status().is_success() {
            let upsert =
                "INSERT INTO docs VALUES (0, $1) ON CONFLICT (id) DO UPDATE SET f = excluded.f";
            let file: Value = response.json().await.unwrap();
            self.sql(upsert, json!([file])).await;
        }
    }

    async fn sql(&self, sql: &str, params: Value) -> Value {
        let id = self.requests.replace(self.requests.get() + 1).to_string();
        let body = json!({"sql": sql, "params": params, "request_id": id});
        TestResponse::of(self.post("/v1/api/sql").json(&body))
            .await
            .json()
    }

    fn post(&self, path: &str) -> RequestBuilder {
        let url = format!("{}{path}", self.server.url());
        self.server.client().post(url).bearer_auth(&self.token)
    }
}
