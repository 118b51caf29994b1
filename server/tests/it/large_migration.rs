//! One migration replaces a column in two large tables, half of whose rows are cold. Reads continue, memory stays level, and a kill
//! leaves the old or the new state (I26).

use std::cell::Cell;
use std::time::{Duration, Instant};

use kalam_testkit::short_or_long;
use serde_json::{Value, json};

use crate::harness::{
    ServerProcess, Session, USER_PASSWORD, assert_no_violations, login, poll_pause,
};
use crate::stress::setting;

const SCHEMA: &str = include_str!("large_migration/schema.sql");
const MIGRATION: &str = include_str!("large_migration/migration.sql");

const USERS: [&str; 4] = ["alice", "bob", "carol", "dave"];

/// The memory that the migration may add, which is mostly RocksDB's buffers and caches.
const GROWTH_KIB_MAX: u64 = 300_000;

const READ_TIME_MAX: Duration = Duration::from_secs(5);

const FILE_CONTENT: &str = "attached";

#[derive(Debug, PartialEq, Eq)]
enum State {
    Old,
    New,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn i26_a_large_migration_is_atomic_and_blocks_no_read() {
    let rows = setting("KALAMDB_MIGRATION_ROWS").unwrap_or(short_or_long(2_000, 1_000_000));
    let start = Instant::now();
    let mut app = App::start(rows).await;
    eprintln!("{rows} rows per table were loaded in {:?}", start.elapsed());
    app.assert_topic_loses_no_message().await;
    // The memory of the load and of the rejected write must not hide the migration's.
    app.server = app.server.stop_and_start_again().await;
    let duration = app.migrate_beside_reads("ROLLBACK").await;
    assert_eq!(app.state().await, State::Old, "after ROLLBACK");

    let kills = short_or_long(2, 6);
    for kill in 1..=kills {
        let delay = duration * kill / (kills + 1);
        app = app.kill_during_migration(delay).await;
        let state = app.state().await;
        eprintln!("a kill after {delay:?} has left the state {state:?}");
        if state == State::New {
            return app.assert_topic_captures_updates().await;
        }
    }

    app.migrate_beside_reads("COMMIT").await;
    app.server = app.server.start_again().await;
    assert_eq!(app.state().await, State::New, "after COMMIT and a kill");
    app.assert_topic_captures_updates().await;
}

struct App {
    server: ServerProcess,
    /// The number of rows in each of the two tables.
    rows: u64,
    /// The access token of the first user.
    token: String,
    /// The paths of the files that are attached to that user's rows.
    files: Vec<String>,
    old_dump: Value,
}

impl App {
    async fn start(rows: u64) -> Self {
        // Neither table fits into one command, whatever its size.
        let limit = (rows * 16).min(16 << 20);
        let server = ServerProcess::start(&[
            ("KALAMDB_LIMITS_COMMAND_BYTES_MAX", &limit.to_string()),
            ("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "3600000"),
            // The default caches would take more than the migration's whole allowance as they fill.
            ("KALAMDB_STORAGE_CACHE_BYTES", "67108864"),
            ("KALAMDB_JWT_ACCESS_SECONDS", "86400"),
        ])
        .await;
        server.sql_ok(SCHEMA).await;
        for user in USERS {
            let sql = format!("CREATE USER '{user}' WITH PASSWORD '{USER_PASSWORD}'");
            server.sql_ok(&sql).await;
        }
        let mut app = Self {
            token: login(server.client(), server.url(), USERS[0], USER_PASSWORD).await,
            old_dump: server.sql_ok("SHOW CREATE NAMESPACE app").await["results"][0]["rows"].take(),
            server,
            rows,
            files: Vec::new(),
        };
        let sql = "INSERT INTO app.members VALUES ('alice', 1)";
        app.server.sql_ok(sql).await;
        app.insert_rows_with_files(1).await;
        app.insert_rows(3, rows / 2).await;
        app.server.sql_ok("STORAGE FLUSH ALL IN app").await;
        app.insert_rows_with_files(2).await;
        app.insert_rows(rows / 2 + 1, rows).await;
        let sql = "INSERT INTO app.comments VALUES (1, 1, 'visible'), (3, 3, 'hidden')";
        app.server.sql_ok(sql).await;
        app
    }

    async fn insert_rows(&self, first: u64, last: u64) {
        let step = (self.rows / 10).min(20_000);
        for (turn, start) in (first..=last).step_by(step as usize).enumerate() {
            let (user, end) = (USERS[turn % USERS.len()], (start + step - 1).min(last));
            let values = format!(
                "(id, project, title) SELECT n, n % 100, 'title ' || n FROM generate_series({start}, {end}) AS series(n)"
            );
            let sql = format!(
                "EXECUTE AS USER '{user}' (INSERT INTO app.notes {values}); INSERT INTO app.posts {values}"
            );
            self.server.sql_ok(&sql).await;
        }
    }

    async fn insert_rows_with_files(&mut self, id: u64) {
        let (server, root) = (&self.server, self.server.token());
        for (table, token, extra) in [
            ("notes", self.token.as_str(), ("", "")),
            ("posts", root, (", is_pinned", ", true")),
        ] {
            let url = format!("{}/v1/files/app/{table}?name=a.txt", server.url());
            let upload = server.client().post(url).bearer_auth(token);
            let response = upload.body(FILE_CONTENT).send().await.unwrap();
            let file: Value = response.json().await.unwrap();
            let sql = format!(
                "INSERT INTO app.{table} (id, project, title, attachment{}) VALUES ({id}, 1, 'title {id}', '{file}'{})",
                extra.0, extra.1
            );
            let session = Session {
                token: token.to_owned(),
                ..server.session()
            };
            rows_of(&session, &sql).await;
            let file_id = file["id"].as_str().unwrap();
            self.files
                .push(format!("/v1/files/app/{table}/f0001/{file_id}"));
        }
    }

    fn user(&self) -> Session {
        Session {
            token: self.token.clone(),
            ..self.server.session()
        }
    }

    /// Runs the migration while a user reads, and returns its duration.
    async fn migrate_beside_reads(&self, ending: &str) -> Duration {
        let (start, memory_kib) = (
            Instant::now(),
            self.server.memory_kib() - self.server.code_kib(),
        );
        let is_done = Cell::new(false);
        let migrate = async {
            self.server.sql_ok(&migration(ending)).await;
            is_done.set(true);
            start.elapsed()
        };
        let read = async {
            let (mut slowest, mut peak_kib) = (Duration::ZERO, memory_kib);
            while !is_done.get() {
                slowest = slowest.max(self.read_as_user().await);
                peak_kib = peak_kib.max(self.server.memory_kib() - self.server.code_kib());
                poll_pause().await;
            }
            (slowest, peak_kib - memory_kib)
        };
        let (duration, (slowest, growth_kib)) = tokio::join!(migrate, read);
        let summary = format!(
            "{} rows per table with {ending}: {duration:?}, slowest reads {slowest:?}, memory {memory_kib} + {growth_kib} KiB",
            self.rows
        );
        eprintln!("{summary}");
        assert!(slowest < READ_TIME_MAX, "a read has waited: {summary}");
        assert!(
            growth_kib < GROWTH_KIB_MAX,
            "the memory has grown: {summary}"
        );
        duration
    }

    /// Checks that the user sees the permitted rows, in one of the two states. Returns the time that the reads took.
    async fn read_as_user(&self) -> Duration {
        let (start, user) = (Instant::now(), self.user());
        for sql in [
            "SELECT * FROM app.notes WHERE id = 1",
            "SELECT * FROM app.posts WHERE id IN (1, 3)",
        ] {
            let rows = rows_of(&user, sql).await;
            assert_eq!(rows.as_array().unwrap().len(), 1, "{sql}: {rows}");
            let texts = rows[0].as_array().unwrap().iter();
            let titles = texts.filter(|value| *value == "title 1" || *value == "TITLE 1");
            assert_eq!(
                titles.count(),
                1,
                "{sql} saw a part of the migration: {rows}"
            );
        }
        let comments = rows_of(&user, "SELECT body FROM app.comments").await;
        assert_eq!(comments, json!([["visible"]]));
        start.elapsed()
    }

    async fn kill_during_migration(mut self, delay: Duration) -> Self {
        let (session, sql) = (self.server.session(), migration("COMMIT"));
        let kill = async {
            tokio::time::sleep(delay).await;
            self.server.kill();
        };
        let (response, ()) = tokio::join!(session.try_sql(&sql, Value::Null), kill);
        self.server = self.server.start_again().await;
        if let Some(response) = response {
            assert_eq!(response["status"], "success", "{response}");
            assert_eq!(
                self.state().await,
                State::New,
                "after an acknowledged COMMIT"
            );
        }
        self
    }

    /// Finds the state from the dump, and asserts that the rows, the files and the topic have the same state.
    async fn state(&self) -> State {
        let root = self.server.session();
        let dump = rows_of(&root, "SHOW CREATE NAMESPACE app").await;
        let (state, condition) = if dump == self.old_dump {
            (State::Old, "title = 'title ' || id AND edits = 0")
        } else {
            let text = dump.to_string();
            let counts = [
                "  title TEXT",
                "  heading TEXT",
                "ADD SOURCE",
                "CREATE TRIGGER",
                "CREATE POLICY",
                "CREATE INDEX",
            ]
            .map(|part| text.matches(part).count());
            assert_eq!(
                counts,
                [0, 2, 2, 2, 2, 2],
                "the dump has neither state: {dump}"
            );
            (State::New, "heading = 'TITLE ' || id AND edits = 1")
        };
        for table in ["all_users('app.notes')", "app.posts"] {
            let sql = format!(
                "SELECT count(*)::INT, (count(*) FILTER (WHERE {condition}))::INT FROM {table}"
            );
            assert_eq!(
                rows_of(&root, &sql).await,
                json!([[self.rows, self.rows]]),
                "{state:?}: {sql}"
            );
        }
        for path in &self.files {
            let download = self
                .server
                .client()
                .get(format!("{}{path}", self.server.url()));
            let response = download.bearer_auth(&self.token).send().await.unwrap();
            assert_eq!(
                response.text().await.unwrap(),
                FILE_CONTENT,
                "{state:?}: {path}"
            );
        }
        assert_eq!(
            self.message_count().await,
            0,
            "{state:?}: the topic's messages"
        );
        self.read_as_user().await;
        assert_no_violations(&self.server.sql("CHECK DATABASE").await);
        state
    }

    /// A rewrite publishes nothing, so the migration must fail unless it drops the topic's source.
    async fn assert_topic_loses_no_message(&self) {
        let sql = "BEGIN MIGRATION; UPDATE app.notes SET project = project + 1; COMMIT";
        let error = self.server.sql(sql).await["error"].to_string();
        assert!(
            error.contains("cannot publish its rows to a topic"),
            "{error}"
        );
    }

    async fn assert_topic_captures_updates(&self) {
        let sql = "UPDATE app.notes SET heading = 'edited' WHERE id = 1 RETURNING edits";
        assert_eq!(rows_of(&self.user(), sql).await, json!([[2]]));
        assert_eq!(self.message_count().await, 1);
    }

    async fn message_count(&self) -> usize {
        let sql = "CONSUME FROM app.changes FROM EARLIEST LIMIT 10";
        let messages = rows_of(&self.server.session(), sql).await;
        messages.as_array().unwrap().len()
    }
}

/// Returns the request that `kalam migrate` sends for the file.
fn migration(ending: &str) -> String {
    format!("BEGIN MIGRATION;\n{MIGRATION}{ending}")
}

async fn rows_of(session: &Session, sql: &str) -> Value {
    let mut response = session.try_sql(sql, Value::Null).await.unwrap();
    assert_eq!(response["status"], "success", "{sql}: {response}");
    response["results"][0]["rows"].take()
}
