//! Runs random writes and membership changes. Whenever they stop, the rows that the Rust client has for each live query
//! must become those of the same SELECT.

use futures::StreamExt as _;
use futures::future::join_all;
use kalam_link::{Auth, Client, Live};
use kalam_testkit::by_form;
use serde_json::Value;

use super::{TABLES, UNREAD, UNREAD_BY_ROOM, WITH_NAMES};
use crate::harness::TestNode;
use crate::text_generator::SeededRng;
use crate::ws::raw_client::HANG_TIMEOUT;

const USERS: [&str; 2] = ["alice", "bob"];

/// The queries. Every ORDER BY at the end of a query sorts its rows completely.
const QUERIES: [&str; 17] = [
    UNREAD,
    UNREAD_BY_ROOM,
    WITH_NAMES,
    "SELECT count(n), count(*) FROM messages WHERE author <> CURRENT_USER()",
    "SELECT count(m.n) FROM messages m LEFT JOIN markers r ON r.room = m.room WHERE m.id > coalesce(r.last_read, 0) GROUP BY m.room",
    "SELECT n, count(*) AS c FROM messages GROUP BY n ORDER BY c DESC, n",
    "SELECT min(id), max(n), sum(n) FROM messages WHERE author = 'bob'",
    "SELECT max(id) FROM messages WHERE room = 2",
    "SELECT author, sum(n) AS total FROM messages GROUP BY author HAVING count(*) > 1 ORDER BY max(id), author LIMIT 2",
    "SELECT r.room, (SELECT count(*) FROM messages m WHERE m.room = r.room AND m.id > r.last_read) AS unread FROM members r",
    "SELECT p.name, m.n FROM profiles p FULL JOIN messages m ON m.author = p.id",
    "SELECT id FROM profiles p WHERE NOT EXISTS (SELECT 1 FROM messages m WHERE m.author = p.id AND m.n > 2)",
    "SELECT name, n FROM signed WHERE room = 1",
    "SELECT n FROM messages UNION ALL SELECT last_read FROM markers ORDER BY 1",
    "SELECT room, array_agg(id ORDER BY id) AS ids FROM messages GROUP BY room",
    "SELECT id, e.key, e.value FROM messages, jsonb_each_text(jsonb_build_object('room', room, 'n', n)) e",
    "WITH ranked AS (SELECT id, row_number() OVER (ORDER BY n, room, id) AS place FROM messages) SELECT id FROM ranked ORDER BY place LIMIT 3 OFFSET 1",
];

/// The statements that precede the rounds, in rotation.
const MAINTENANCE: [&str; 6] = [
    "CREATE INDEX by_author ON messages (author, n DESC) INCLUDE (room)",
    "STORAGE FLUSH ALL IN app",
    "CREATE POLICY drafts ON messages AS RESTRICTIVE FOR SELECT USING (n IS DISTINCT FROM 3 OR author = CURRENT_USER())",
    "DROP INDEX by_author; STORAGE FLUSH ALL IN app",
    "DROP POLICY drafts ON messages",
    "TRUNCATE profiles",
];

const WRITES_PER_ROUND: usize = 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i16_live_joins_and_aggregates_equal_their_selects_on_one_node() {
    let node = TestNode::start().await;
    check(std::slice::from_ref(&node), 1, 6).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn live_joins_and_aggregates_equal_their_selects_on_three_nodes() {
    let nodes = TestNode::start_cluster(&[]).await;
    check(&nodes, 2, 2).await;
    join_all(nodes.map(TestNode::stop)).await;
}

/// Subscribes on the last nodes, which are followers in a cluster, and writes through all nodes.
async fn check(nodes: &[TestNode], seed: u64, rounds: usize) {
    let rounds = by_form(rounds, 12, 300);
    nodes[0].sql_ok("root", "CREATE NAMESPACE app").await;
    nodes[0].sql_ok("root", TABLES).await;
    let mut watchers = Vec::new();
    for (user, node) in USERS.into_iter().zip(nodes.iter().rev().cycle()) {
        nodes[0].create_user(user, "user").await;
        watchers.push(Watcher::connect(node, user).await);
    }
    let mut rng = SeededRng::seeded(seed);
    for maintenance in MAINTENANCE.iter().cycle().take(rounds) {
        let mut statements = vec![("root", (*maintenance).to_owned())];
        statements.extend((0..WRITES_PER_ROUND).map(|_| random_write(&mut rng)));
        for (user, sql) in &statements {
            let node = &nodes[rng.below(nodes.len() as u64) as usize];
            node.sql_ok(user, &format!("USE app; {sql}")).await;
        }
        let settled = watchers
            .iter_mut()
            .map(|watcher| watcher.settle(&statements));
        join_all(settled).await;
    }
}

/// Returns a write and the user who runs it.
fn random_write(rng: &mut SeededRng) -> (&'static str, String) {
    let user = USERS[rng.below(2) as usize];
    let author = ["alice", "bob", "carol"][rng.below(3) as usize];
    let (room, id) = (1 + rng.below(3), 1 + rng.below(6));
    let n = ["1", "2", "3", "4", "NULL"][rng.below(5) as usize];
    let message = format!(
        "INSERT INTO messages VALUES ({room}, {id}, '{author}', {n})
         ON CONFLICT (room, id) DO UPDATE SET author = excluded.author, n = excluded.n"
    );
    let leave = format!("DELETE FROM members WHERE user_id = '{user}' AND room = {room}");
    let sql = match rng.below(16) {
        0..=5 => message,
        6 => format!("DELETE FROM messages WHERE room = {room} AND id = {id}"),
        7 => format!("UPDATE messages SET n = {n} WHERE id >= {id}"),
        8 => format!("DELETE FROM messages WHERE author = '{author}' AND id < {id}"),
        9..=11 => format!(
            "INSERT INTO members VALUES ('{user}', {room}, {id} - 2)
             ON CONFLICT (user_id, room) DO UPDATE SET last_read = excluded.last_read"
        ),
        12 => format!("BEGIN; {leave}; {message}; COMMIT"),
        13 => format!(
            "INSERT INTO profiles VALUES ('{author}', 'Name {id}') ON CONFLICT (id) DO UPDATE SET name = excluded.name"
        ),
        14 => format!("DELETE FROM profiles WHERE id = '{author}'"),
        _ => {
            let sql = format!(
                "INSERT INTO markers VALUES ({room}, {id}) ON CONFLICT (room) DO UPDATE SET last_read = excluded.last_read"
            );
            return (user, sql);
        }
    };
    ("root", sql)
}

/// One user's live queries on one node.
struct Watcher<'a> {
    node: &'a TestNode,
    user: &'static str,
    queries: Vec<(&'static str, Live)>,
    _client: Client,
}

impl<'a> Watcher<'a> {
    async fn connect(node: &'a TestNode, user: &'static str) -> Self {
        let auth = Auth::jwt(node.token(user).await);
        let client = Client::connect(node.url(), auth).await.unwrap();
        let mut queries = Vec::new();
        for sql in QUERIES {
            let live = client.live(format!("USE app; {sql}"), &[]).await;
            queries.push((sql, live.unwrap()));
        }
        // The writes start only when every query has its first result, so that they arrive as changes.
        for (sql, live) in &mut queries {
            let first = tokio::time::timeout(HANG_TIMEOUT, live.next()).await;
            let first = first.unwrap().unwrap();
            first.unwrap_or_else(|error| panic!("{sql}: {error}"));
        }
        Self {
            node,
            user,
            queries,
            _client: client,
        }
    }

    /// Waits until every live query equals its SELECT. `statements` are shown if one does not.
    async fn settle(&mut self, statements: &[(&str, String)]) {
        for (sql, live) in &mut self.queries {
            let response = self.node.sql_in(self.user, "app", sql).await;
            assert_eq!(response["status"], "success", "{sql}: {response}");
            let selected = response["results"][0]["rows"].as_array();
            let expected = comparable(sql, selected.cloned().unwrap_or_default());
            loop {
                let rows = comparable(sql, selected_values(live));
                if rows == expected {
                    break;
                }
                let Ok(next) = tokio::time::timeout(HANG_TIMEOUT, live.next()).await else {
                    let user = self.user;
                    panic!(
                        "{sql}\n{user} has {rows:?}\nbut selects {expected:?}\nafter {statements:#?}"
                    );
                };
                next.unwrap()
                    .unwrap_or_else(|error| panic!("{sql}: {error}"));
            }
        }
    }
}

/// Returns the live rows in the form of a SELECT's result.
fn selected_values(live: &Live) -> Vec<Value> {
    let (schema, mut rows) = (live.schema(), Vec::new());
    for row in live.rows() {
        let values = schema.iter().map(|field| row.get(&field.name));
        rows.push(values.map(Option::unwrap_or_default).collect());
    }
    rows
}

/// Returns the rows as text, sorted unless the query defines their order.
fn comparable(sql: &str, rows: Vec<Value>) -> Vec<String> {
    let mut rows = Vec::from_iter(rows.iter().map(Value::to_string));
    let is_ordered = sql
        .rsplit_once("ORDER BY")
        .is_some_and(|(_, rest)| !rest.contains("FROM"));
    if !is_ordered {
        rows.sort_unstable();
    }
    rows
}
