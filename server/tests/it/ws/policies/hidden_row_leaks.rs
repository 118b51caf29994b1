//! Two databases that differ only in rows hidden from alice must send her identical bytes, apart from seqs and timings.

use serde_json::{Value, json};

use super::cases;
use crate::harness::{TestNode, TestResponse};
use crate::text_generator::SeededRng;
use crate::ws::test_client::Client;

/// The number of rooms. Alice is a member of the even-numbered ones.
const ROOMS: u64 = 6;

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

const OTHERS: [&str; 11] = [
    "SHOW STATS FOR TABLE t.messages",
    "SHOW MANIFEST FOR TABLE t.messages",
    "INSERT INTO t.messages VALUES (1, 1, 1, '1')",
    "INSERT INTO t.messages VALUES (1, 2, 1, '1') ON CONFLICT DO NOTHING",
    "INSERT INTO t.messages VALUES (1, 3, 1, '1') ON CONFLICT (room_id, id) DO UPDATE SET n = 1 / messages.n",
    "UPDATE t.messages SET n = 1 / n WHERE room_id = 1 AND id = 1 RETURNING *",
    "UPDATE t.messages SET n = n WHERE 100 / n > 30 RETURNING *",
    "DELETE FROM t.messages WHERE room_id = 3 AND id = 2 RETURNING *",
    "DELETE FROM t.messages WHERE n = 0",
    "BEGIN; UPDATE t.messages SET n = 1 WHERE room_id = 0 AND id = 0; SELECT * FROM t.messages WHERE room_id = 1 AND id = 1; ROLLBACK",
    "INSERT INTO t.messages SELECT 0, max(id) + 1, count(*) + 1, '1' FROM t.messages RETURNING *",
];

const LIVE: [&str; 5] = [
    "SELECT * FROM t.messages",
    "SELECT * FROM t.messages WHERE room_id = 1",
    "SELECT * FROM t.messages WHERE 100 / n > 20",
    "SELECT * FROM t.messages ORDER BY n",
    "SELECT * FROM t.messages ORDER BY n LIMIT 2",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i16_hidden_rows_do_not_affect_any_response() {
    let nodes = [TestNode::start().await, TestNode::start().await];
    for seed in 0..cases(3) {
        let (few, many) = tokio::join!(
            collect_responses(&nodes[0], seed, seed % 2),
            collect_responses(&nodes[1], seed, 10)
        );
        assert_eq!(few.len(), many.len());
        for (few, many) in few.iter().zip(&many) {
            assert_eq!(few, many, "seed {seed}");
        }
        assert!(few.iter().any(|(_, answer)| answer.contains("change_type")));
    }
    for node in nodes {
        node.stop().await;
    }
}

/// One of the two databases.
struct Twin<'a> {
    node: &'a TestNode,
    namespace: String,
    /// The generator of visible writes, seeded identically in both databases.
    visible: SeededRng,
    hidden: SeededRng,
    /// The number of hidden writes per visible write.
    hidden_writes: u64,
    /// Each query with its response.
    responses: Vec<(String, String)>,
}

async fn collect_responses(
    node: &TestNode,
    seed: u64,
    hidden_writes: u64,
) -> Vec<(String, String)> {
    node.create_user("alice", "user").await;
    let mut twin = Twin {
        node,
        namespace: format!("twin{seed}"),
        visible: SeededRng::seeded(seed),
        hidden: SeededRng::seeded(seed + 1_000 * (hidden_writes + 1)),
        hidden_writes,
        responses: Vec::new(),
    };
    // With the second policy, no key range covers all of her rows.
    let scanned = "CREATE POLICY even ON t.messages USING (room_id % 2 = 0)";
    twin.as_root(&format!(
        "CREATE NAMESPACE {};
         CREATE SHARED TABLE t.members (user_id TEXT, room_id INT, PRIMARY KEY (user_id, room_id));
         CREATE SHARED TABLE t.rooms (id INT PRIMARY KEY) WITH (ACCESS_LEVEL='PUBLIC');
         CREATE SHARED TABLE t.messages (room_id INT, id INT, n INT, body TEXT, PRIMARY KEY (room_id, id));
         CREATE INDEX ON t.messages (n); CREATE INDEX ON t.messages (id);
         CREATE VIEW t.totals AS SELECT room_id, sum(n) AS total FROM t.messages GROUP BY room_id;
         INSERT INTO t.rooms VALUES (0), (1), (2), (3);
         INSERT INTO t.members VALUES ('alice', 0), ('alice', 2), ('alice', 4);
         CREATE POLICY rooms ON t.messages USING (room_id IN (SELECT room_id FROM t.members WHERE user_id = CURRENT_USER())); {}",
        twin.namespace,
        if seed % 3 == 2 { scanned } else { "" }
    ))
    .await;
    twin.write(10).await;
    if hidden_writes > 1 {
        // More than one batch of hidden rows, between her rows.
        let many = "SELECT 5, 100 + value, value % 90, 'secret' FROM generate_series(1, 10000)";
        twin.as_root(&format!("INSERT INTO t.messages {many}"))
            .await;
    }
    twin.write(10).await;
    twin.run_all_queries().await;
    twin.as_root("STORAGE FLUSH TABLE t.messages").await;
    twin.watch().await;
    twin.run_all_queries().await;
    twin.responses
}

impl Twin<'_> {
    fn sql(&self, sql: &str) -> String {
        sql.replace(" t.", &format!(" {}.", self.namespace))
    }

    async fn as_root(&self, sql: &str) {
        self.node.sql_ok("root", &self.sql(sql)).await;
    }

    async fn write(&mut self, count: usize) {
        for _ in 0..count {
            let mut statements = Vec::new();
            for _ in 0..self.hidden_writes {
                let (room, n) = (self.hidden.below(ROOMS) | 1, self.hidden.below(3) * 40);
                statements.push(write(&mut self.hidden, room, n, "secret"));
                statements.push(format!(
                    "INSERT INTO t.members VALUES ('bob{n}', {room}) ON CONFLICT DO NOTHING"
                ));
            }
            let (room, n) = (self.visible.below(ROOMS) & !1, 1 + self.visible.below(9));
            statements.push(write(&mut self.visible, room, n, "7"));
            self.as_root(&format!("BEGIN; {}; COMMIT", statements.join("; ")))
                .await;
        }
    }

    async fn run_all_queries(&mut self) {
        for query in QUERIES {
            for accept in [
                "application/json",
                "application/x-ndjson",
                "application/vnd.apache.arrow.stream",
            ] {
                self.run_query(query, accept).await;
            }
            self.run_query(&format!("EXPLAIN {query}"), "application/json")
                .await;
            self.run_query(&format!("EXPLAIN ANALYZE {query}"), "application/json")
                .await;
        }
        for sql in OTHERS {
            self.run_query(sql, "application/json").await;
        }
    }

    async fn run_query(&mut self, sql: &str, accept: &str) {
        let request = self
            .node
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

    /// Records the initial snapshots, the changes and a resume of each live query.
    async fn watch(&mut self) {
        for query in LIVE {
            let mut alice = Client::open(self.node, "alice").await;
            let beat = self.sql("SELECT * FROM t.rooms");
            alice.subscribe("beat", &beat).await;
            let sql = self.sql(query);
            let load = alice
                .subscribe_with("s", &sql, json!({"batch_size": 2}))
                .await;
            self.write(3).await;
            self.as_root("INSERT INTO t.rooms VALUES (9); DELETE FROM t.rooms WHERE id = 9")
                .await;
            alice.changes("beat", 2).await;
            let changes = alice.received_of("s");
            let last = alice
                .subscribe_with("last", &sql, json!({"last_rows": 2}))
                .await;
            alice
                .request(
                    "back",
                    &sql,
                    json!({"from": load.last_seq(), "batch_size": 1}),
                )
                .await;
            if query.contains("LIMIT") {
                alice.next_typed("back", "resync").await;
            }
            let all = format!(
                "{load:?} {changes:?} {last:?} {:?}",
                alice.load("back").await
            );
            self.responses.push((query.to_owned(), without_seqs(&all)));
        }
    }
}

fn write(rng: &mut SeededRng, room: u64, n: u64, body: &str) -> String {
    let id = rng.below(8);
    match rng.below(4) {
        0 => format!("DELETE FROM t.messages WHERE room_id = {room} AND id = {id}"),
        _ => format!(
            "INSERT INTO t.messages VALUES ({room}, {id}, {n}, '{body}') ON CONFLICT (room_id, id) DO UPDATE SET n = {n}"
        ),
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
