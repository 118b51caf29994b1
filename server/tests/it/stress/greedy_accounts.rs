//! A greedy guest and a greedy user take what they can. Their requests may fail, but those of the other users must not.
//!
//! They run beside the faults of the stress test, with small rows. A run without faults has large rows, little memory and a small
//! disk, and every request of its other users must succeed at the first attempt.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::time::{Duration, Instant};

use futures::SinkExt as _;
use futures::future::join_all;
use kalam_testkit::short_or_long;
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};

use super::database::Database;
use super::{Checked, Operation, Stress, expect_equal, operations, setting};
use crate::disk_space::small_disk::SmallDisk;
use crate::harness::{ServerProcess, TestResponse, USER_PASSWORD, client, login};
use crate::text_generator::SeededRng;
use crate::ws::test_client::Client;

pub const OPERATIONS: &[Operation] = operations![be_greedy];

/// The size of a greedy account's first rows, and the number of its sockets.
const BESIDE_FAULTS: (usize, usize) = (20_000, 2);
const WITHOUT_FAULTS: (usize, usize) = (1_000_000, 100);

const MEMORY_BYTES: u64 = 256 << 20;
const DISK_MIB: u64 = 400;

const SETTINGS: [(&str, &str); 3] = [
    ("KALAMDB_ACCOUNTS_GUESTS", "true"),
    ("KALAMDB_SERVER_CONNECTIONS_MAX", "256"),
    ("KALAMDB_STORAGE_WRITE_BUFFER_BYTES", "8388608"),
];

const SCHEMA: &str = "
    CREATE USER TABLE drafts (id INT PRIMARY KEY, body TEXT);
    CREATE USER TABLE attachments (id INT PRIMARY KEY, f FILE);
    CREATE TOPIC edits; ALTER TOPIC edits ADD SOURCE drafts ON UPDATE WITH (payload = 'full')";

const STATEMENTS: [&str; 7] = [
    "UPDATE drafts SET body = body WHERE id = 0 RETURNING body AS b1, body AS b2, body AS b3",
    "UPDATE drafts SET body = reverse(body) WHERE id < 4",
    "INSERT INTO drafts SELECT max(id) + 1, repeat('ab', {length}) FROM drafts",
    "DELETE FROM drafts WHERE id = -1",
    "SELECT a.body, b.body FROM drafts a, drafts b ORDER BY 1, 2",
    "SELECT count(DISTINCT md5(CAST(value AS TEXT))) FROM generate_series(1, 20000)",
    "SELECT sum(length(repeat(body, 30) || v::text)) FROM drafts, generate_series(1, 4) t(v)",
];

/// Each runs several times concurrently. `{copies}` is replaced by columns that all repeat `body`.
const WIDE_STATEMENTS: [&str; 4] = [
    "SELECT {copies} FROM drafts",
    "SELECT {copies} FROM drafts WHERE id = 1",
    "SELECT {copies} FROM drafts, generate_series(1, 30)",
    "UPDATE drafts SET id = id WHERE id < 4 RETURNING {copies}",
];

/// Each `{n}` is replaced, so that subscriptions share no feed.
const SUBSCRIPTIONS: [&str; 4] = [
    "SELECT * FROM drafts ORDER BY id LIMIT {n}",
    "SELECT * FROM drafts WHERE id <> -{n}",
    "SELECT id FROM drafts WHERE id >= 4 AND levenshtein(body, reverse(body)) = -{n}",
    "SELECT body, count(*) FROM drafts WHERE id <> -{n} GROUP BY body",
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
    let session = server
        .client()
        .post(format!("{}/v1/api/auth/guest", server.url()));
    let session = TestResponse::of(session).await.json();
    let guest = Account::new(server.url(), session["access_token"].as_str().unwrap());
    let mut users = Vec::new();
    for name in ["greedy", "alice", "bob"] {
        users.push(Account::user(&server, name).await);
    }
    let seconds = setting("KALAMDB_STRESS_SECONDS").unwrap_or(short_or_long(12, 300));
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
        () = guest.take_everything(seed) => {}
        () = users[0].take_everything(seed + 1) => {}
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

/// Creates the greedy accounts of a run with faults. In a cluster, they use different nodes.
pub async fn create(database: &Database) -> [Account; 2] {
    database.administer(SCHEMA).await.unwrap();
    let request = || database.post("/v1/api/auth/guest");
    let session = database.retry("a guest", request).await.unwrap();
    let user = database.create_user("greedy").await.unwrap();
    let accounts = [
        Account::new(&database.urls[0], session["access_token"].as_str().unwrap()),
        Account::new(database.urls.last().unwrap(), &user),
    ];
    let length = BESIDE_FAULTS.0 / 2;
    let rows = format!(
        "INSERT INTO drafts SELECT n, repeat('ab', {length}) FROM generate_series(0, 3) AS numbers(n)"
    );
    for account in &accounts {
        database.write(&account.token, &rows).await.unwrap();
    }
    accounts
}

async fn be_greedy(stress: &Stress) -> Checked {
    // A pause holds the locks of all users, so this one keeps the write out of it.
    let _user = stress.user().await;
    let mut random = SeededRng::seeded(stress.below(u64::MAX));
    let account = &stress.greedy[random.below(2) as usize];
    let drawing = account.draw(&mut random, BESIDE_FAULTS);
    // A fault can break any connection, and a partition can keep it waiting.
    let Ok(Ok(response)) = tokio::time::timeout(Duration::from_secs(5), drawing).await else {
        return Ok(());
    };
    let error = &response["error"];
    expect_equal(&error.to_string(), error["code"] == "INTERNAL_ERROR", false)
}

/// A response, or the failure of its connection.
type Attempt = Result<Value, Box<dyn Error>>;

pub struct Account {
    client: reqwest::Client,
    url: String,
    token: String,
    requests: Cell<u64>,
    /// The sockets, which never read.
    sockets: RefCell<Vec<WebSocketStream<MaybeTlsStream<TcpStream>>>>,
}

impl Account {
    fn new(url: &str, token: &str) -> Self {
        Self {
            client: client(),
            url: url.to_owned(),
            token: token.to_owned(),
            requests: Cell::new(0),
            sockets: RefCell::default(),
        }
    }

    async fn user(server: &ServerProcess, name: &str) -> Self {
        let create = format!("CREATE USER '{name}' WITH PASSWORD '{USER_PASSWORD}'");
        server.sql_ok(&create).await;
        let token = login(server.client(), server.url(), name, USER_PASSWORD).await;
        Self::new(server.url(), &token)
    }

    /// Writes, reads, reconnects and receives changes. Every step must succeed.
    async fn work_until(&self, end: Instant) {
        for id in (0_usize..).take_while(|_| Instant::now() < end) {
            let mut socket = Client::connect(&self.url, "", None).await;
            socket.authenticate(&self.token).await;
            let newest = "SELECT * FROM drafts ORDER BY id DESC LIMIT 5";
            let rows = socket.subscribe("s", newest).await.rows;
            assert_eq!(rows.len(), id.min(5));
            for sql in [
                format!("INSERT INTO drafts VALUES ({id}, 'note')"),
                format!("UPDATE drafts SET body = 'edited' WHERE id = {id}"),
                "SELECT body, count(*) FROM drafts GROUP BY body".to_owned(),
            ] {
                let response = self.sql(&sql, json!([])).await.unwrap();
                assert_eq!(response["error"], Value::Null, "{sql}");
            }
            let is_edit = |message: &Value| {
                message["rows"][0]["id"] == id && message["rows"][0]["body"] == "edited"
            };
            socket.next_where(is_edit).await;
        }
    }

    async fn take_everything(&self, seed: u64) {
        let mut random = SeededRng::seeded(seed);
        for id in 0..4 {
            let letters = (0..WITHOUT_FAULTS.0).map(|_| random.pick(&['a', 'b', '0', 'Z']));
            let row = json!([id, String::from_iter(letters)]);
            let response = self.sql("INSERT INTO drafts VALUES ($1, $2)", row).await;
            assert_eq!(response.unwrap()["error"], Value::Null);
        }
        loop {
            // The server closes the connection of a rejected socket or file.
            drop(self.draw(&mut random, WITHOUT_FAULTS).await);
        }
    }

    /// Draws an upload, a socket with subscriptions, wide results, or a statement.
    async fn draw(&self, random: &mut SeededRng, (row_bytes, sockets): (usize, usize)) -> Attempt {
        match random.below(5) {
            0 => self.replace_file(row_bytes / 5 * 2).await,
            1 => self.subscribe(random, sockets).await,
            2 => self.request_wide_results(random, row_bytes / 10_000).await,
            _ => {
                let length = (row_bytes / 1_000).to_string();
                let sql = random.pick(&STATEMENTS).replace("{length}", &length);
                self.sql(&sql, json!([])).await
            }
        }
    }

    async fn subscribe(&self, random: &mut SeededRng, sockets_max: usize) -> Attempt {
        let url = format!("{}/v1/ws", self.url.replacen("http", "ws", 1));
        let mut request = url.into_client_request()?;
        let bearer = format!("Bearer {}", self.token).parse()?;
        request.headers_mut().insert("authorization", bearer);
        let (mut socket, _) = connect_async(request).await?;
        for id in 0..10 {
            let n = (1 + random.below(1_000)).to_string();
            let sql = random.pick(&SUBSCRIPTIONS).replace("{n}", &n);
            let subscription = json!({"id": id.to_string(), "sql": sql, "options": {}});
            let message = json!({"type": "subscribe", "subscription": subscription});
            socket.send(Message::text(message.to_string())).await?;
        }
        // The oldest sockets stay, and the others are replaced.
        let mut sockets = self.sockets.borrow_mut();
        sockets.truncate(sockets_max - 1);
        sockets.push(socket);
        Ok(Value::Null)
    }

    /// Sends eight concurrent requests for `columns` copies of a value. Returns a response with an internal error, if any.
    async fn request_wide_results(&self, random: &mut SeededRng, columns: usize) -> Attempt {
        let copies = (0..columns).map(|n| format!("body AS b{n}"));
        let copies = Vec::from_iter(copies).join(", ");
        let sql = random.pick(&WIDE_STATEMENTS).replace("{copies}", &copies);
        let responses = join_all((0..8).map(|_| self.sql(&sql, json!([])))).await;
        let mut responses = responses.into_iter().flatten();
        let failed = responses.find(|one| one["error"]["code"] == "INTERNAL_ERROR");
        Ok(failed.unwrap_or_default())
    }

    async fn replace_file(&self, bytes: usize) -> Attempt {
        let upload = self.post("/v1/files/default/attachments?name=a.bin");
        let response = upload.body(vec![7; bytes]).send().await?;
        if !response.status().is_success() {
            return Ok(response.json().await?);
        }
        let upsert =
            "INSERT INTO attachments VALUES (0, $1) ON CONFLICT (id) DO UPDATE SET f = excluded.f";
        let file: Value = response.json().await?;
        self.sql(upsert, json!([file])).await
    }

    async fn sql(&self, sql: &str, params: Value) -> Attempt {
        let id = format!("own-{}", self.requests.replace(self.requests.get() + 1));
        let body = json!({"sql": sql, "params": params, "request_id": id});
        let response = self.post("/v1/api/sql").json(&body).send().await?;
        Ok(response.json().await?)
    }

    fn post(&self, path: &str) -> RequestBuilder {
        let url = format!("{}{path}", self.url);
        self.client.post(url).bearer_auth(&self.token)
    }
}
