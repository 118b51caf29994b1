//! One of two databases that differ only in rows hidden from alice. It records everything that she receives, apart
//! from seqs and timings.

use kalam_testkit::short_or_long;
use serde_json::{Value, json};

use super::RoundRobin;
use crate::harness::{TestNode, TestResponse};
use crate::ws::test_client::Client;

/// The queries to compare. `t` is replaced with the namespace. `n` can be 0 only in hidden rows.
const QUERIES: [&str; 22] = [
    "SELECT * FROM t.messages",
    "SELECT count(*) FROM t.messages",
    "SELECT min(n), max(n), sum(n), count(DISTINCT body) FROM t.messages",
    "SELECT * FROM t.messages WHERE room_id = 1 AND id = 1",
    "SELECT * FROM t.messages WHERE room_id IN (1, 2) AND id IN (1, 2, 3)",
    "SELECT * FROM t.messages WHERE room_id = 3 ORDER BY id DESC LIMIT 2",
    "SELECT * FROM t.messages WHERE room_id = 2 ORDER BY id DESC LIMIT 2",
    "SELECT * FROM t.messages WHERE room_id > 0 ORDER BY room_id, id LIMIT 3 OFFSET 1",
    "SELECT * FROM t.messages ORDER BY n LIMIT 3",
    "SELECT * FROM t.messages ORDER BY _seq DESC LIMIT 3",
    "SELECT * FROM t.messages LIMIT 3",
    "SELECT * FROM t.messages WHERE n = 0",
    "SELECT * FROM t.messages WHERE id = 2",
    "SELECT id FROM t.messages WHERE 100 / n > 20",
    "SELECT id FROM t.messages WHERE CAST(body AS INT) > 0",
    "SELECT count(*) FROM t.messages WHERE n > 50 AND 1 / (id - id) = 1",
    "SELECT count(*) FROM t.messages WHERE 1 / (id - id) = 1 AND body > 'a'",
    "SELECT room_id, count(*) FROM t.messages GROUP BY room_id ORDER BY room_id",
    "SELECT r.id, m.n FROM t.rooms r LEFT JOIN t.messages m ON m.room_id = r.id AND m.id = 1 ORDER BY r.id",
    "SELECT r.id, (SELECT count(*) FROM t.messages m WHERE m.room_id = r.id) FROM t.rooms r ORDER BY r.id",
    "SELECT r.id, m.id FROM t.rooms r JOIN t.messages m ON m.n = r.id ORDER BY 1, 2",
    "SELECT * FROM t.totals ORDER BY room_id",
];

/// The prefix and the result format of each way to run a query. A short test takes two adjacent ones per query, of
/// which at least one returns the rows.
const FORMS: [(&str, &str); 5] = [
    ("", "application/json"),
    ("EXPLAIN ", "application/json"),
    ("", "application/x-ndjson"),
    ("EXPLAIN ANALYZE ", "application/json"),
    ("", "application/vnd.apache.arrow.stream"),
];

pub const LIVE: [&str; 5] = [
    "SELECT * FROM t.messages",
    "SELECT * FROM t.messages WHERE room_id = 1",
    "SELECT * FROM t.messages WHERE 100 / n > 20",
    "SELECT * FROM t.messages ORDER BY n",
    "SELECT * FROM t.messages ORDER BY n LIMIT 2",
];

/// Each query with its response.
pub type Responses = Vec<(String, String)>;

pub struct Twin<'a> {
    nodes: RoundRobin<'a>,
    namespace: String,
    responses: Responses,
}

pub fn assert_same(seed: u64, few: &Responses, many: &Responses) {
    assert_eq!(few.len(), many.len());
    for (few, many) in few.iter().zip(many) {
        assert_eq!(few, many, "seed {seed}");
    }
    assert!(few.iter().any(|(_, answer)| answer.contains("change_type")));
}

impl<'a> Twin<'a> {
    /// Creates a namespace and runs `setup` in it, which must create the table `messages`.
    pub async fn create(nodes: &'a [TestNode], seed: u64, setup: &str) -> Self {
        let twin = Self {
            nodes: RoundRobin::new(nodes),
            namespace: format!("twin{seed}"),
            responses: Vec::new(),
        };
        nodes[0].create_user("alice", "user").await;
        let create = format!("CREATE NAMESPACE {}", twin.namespace);
        nodes[0].sql_ok("root", &create).await;
        twin.as_root(&format!(
            "{setup};
             CREATE SHARED TABLE t.rooms (id INT PRIMARY KEY) WITH (ACCESS_LEVEL='PUBLIC');
             INSERT INTO t.rooms VALUES (0), (1), (2), (3);
             CREATE VIEW t.totals AS SELECT room_id, sum(n) AS total FROM t.messages GROUP BY room_id"
        ))
        .await;
        twin
    }

    /// Drops the namespace.
    pub async fn finish(self) -> Responses {
        self.as_root(&format!("DROP NAMESPACE {} CASCADE", self.namespace))
            .await;
        self.responses
    }

    fn sql(&self, sql: &str) -> String {
        sql.replace(" t.", &format!(" {}.", self.namespace))
    }

    pub async fn as_root(&self, sql: &str) {
        let (node, sql) = (self.nodes.pick(), self.sql(sql));
        let response = node.sql_in("root", &self.namespace, &sql).await;
        assert_eq!(response["status"], "success", "{sql}: {response}");
    }

    /// Commits each list of statements as one transaction.
    pub async fn commit(&self, transactions: Vec<Vec<String>>) {
        for statements in transactions {
            self.as_root(&format!("BEGIN; {}; COMMIT", statements.join("; ")))
                .await;
        }
    }

    /// Runs each of [`QUERIES`] in its [`FORMS`], and then the statements in `others`.
    pub async fn run_all_queries(&mut self, others: &[&str]) {
        for (number, query) in QUERIES.into_iter().enumerate() {
            let forms = FORMS.into_iter().cycle().skip(2 * number);
            for (prefix, accept) in forms.take(short_or_long(2, FORMS.len())) {
                self.run_query(&format!("{prefix}{query}"), accept).await;
            }
        }
        for sql in others {
            self.run_query(sql, "application/json").await;
        }
    }

    async fn run_query(&mut self, sql: &str, accept: &str) {
        let request = self
            .nodes
            .pick()
            .sql_request("alice", &json!({"sql": self.sql(sql)}))
            .await;
        let response = TestResponse::of(request.header("accept", accept)).await;
        let text = match serde_json::from_slice::<Value>(&response.bytes) {
            Ok(json) if json["took"].is_number() => without_seqs(&response.text_without_took()),
            _ => response.bytes.escape_ascii().to_string(),
        };
        let text = if sql.starts_with("EXPLAIN ANALYZE") {
            without_times(&text)
        } else {
            text
        };
        self.responses.push((
            format!("{sql} as {accept}"),
            format!("{} {text}", response.status),
        ));
    }

    /// Records the initial snapshots of a live query, the changes that `transactions` cause, and a resume. The resume
    /// must be a resync unless `can_resume` is set.
    pub async fn watch(&mut self, query: &str, transactions: Vec<Vec<String>>, can_resume: bool) {
        let mut alice = Client::open(self.nodes.pick(), "alice").await;
        let beat = self.sql("SELECT * FROM t.rooms");
        alice.subscribe("beat", &beat).await;
        let sql = self.sql(query);
        let load = alice
            .subscribe_with("s", &sql, json!({"batch_size": 2}))
            .await;
        self.commit(transactions).await;
        self.as_root("INSERT INTO t.rooms VALUES (9); DELETE FROM t.rooms WHERE id = 9")
            .await;
        alice.changes("beat", 2).await;
        let changes = alice.received_of("s");
        let last = alice
            .subscribe_with("last", &sql, json!({"last_rows": 2}))
            .await;
        let options = json!({"from": load.last_seq(), "batch_size": 1});
        alice.request("back", &sql, options).await;
        let resync = if query.contains("LIMIT") || !can_resume {
            alice.next_typed("back", "resync").await
        } else {
            Value::Null
        };
        let back = alice.load("back").await;
        let all = format!("{load:?} {changes:?} {last:?} {resync} {back:?}");
        self.responses.push((query.to_owned(), without_seqs(&all)));
    }
}

/// Removes seqs and millisecond timestamps, which are the only numbers with 13 or more digits.
fn without_seqs(text: &str) -> String {
    let runs = text
        .as_bytes()
        .chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    let kept = runs.filter(|run| run.len() < 13 || !run[0].is_ascii_digit());
    String::from_utf8(kept.flatten().copied().collect()).unwrap()
}

/// Removes the timing metrics from a plan.
fn without_times(plan: &str) -> String {
    let is_time = |part: &&str| part.contains("elapsed") || part.contains("time");
    plan.split([',', ']'])
        .filter(|part| !is_time(part))
        .collect()
}
