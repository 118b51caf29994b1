//! Cuts connections repeatedly while many clients write.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use kalam_link::Live;
use kalam_testkit::short_or_long;
use serde_json::{Value, json};

use super::{client, converges_to, until};
use crate::harness::TestNode;
use crate::text_generator::SeededRng;
use crate::ws::fault_proxy::Proxy;
use crate::ws::prepared;

const USERS: u64 = 4;
const WRITERS_PER_USER: u64 = 5;

/// The acknowledged writes between two cuts. There are enough for a client to sometimes reconnect before the next cut.
const WRITES_BETWEEN: u64 = 40;

/// The number of keys. It is small, so that rows are overwritten often.
const KEYS: u64 = 60;

const TABLES: &[&str] = &[
    "CREATE TABLE app.own (id BIGINT PRIMARY KEY, grp INT, body TEXT, score DOUBLE) WITH (TYPE='USER')",
    "CREATE TABLE app.common (id BIGINT PRIMARY KEY, grp INT, body TEXT, score DOUBLE)
     WITH (TYPE='SHARED', ACCESS_LEVEL='PUBLIC', WRITE_LEVEL='PUBLIC')",
    "CREATE TABLE app.signs (id BIGINT PRIMARY KEY, grp INT, body TEXT, score DOUBLE)
     WITH (TYPE='STREAM', TTL_SECONDS=86400)",
];

const COLUMNS: &[&str] = &["id", "grp", "body", "score", "_seq"];

/// The text after FROM for each subscriber, five per user. Each ORDER BY matches the order of the live rows.
const FILTERS: &[&str] = &[
    "app.own ORDER BY id",
    "app.common WHERE grp = 2 ORDER BY id",
    "app.signs WHERE grp <> 1 ORDER BY id",
    "app.own WHERE body LIKE '%a%' ORDER BY id",
    "app.common WHERE score > 0.5 ORDER BY score DESC, id LIMIT 7",
    "app.own WHERE grp IN (0, 3) ORDER BY id",
    "app.common ORDER BY id",
    "app.signs ORDER BY id",
    "app.own WHERE score IS NULL ORDER BY id",
    "app.common WHERE body ILIKE 'O%' OR grp = 4 ORDER BY id",
    "app.own WHERE id BETWEEN 10 AND 40 AND NOT grp = 2 ORDER BY id",
    "app.common WHERE id % 3 = 1 ORDER BY id",
    "app.signs WHERE body LIKE '%e%' ORDER BY id",
    "app.own ORDER BY grp DESC, id LIMIT 10",
    "app.common WHERE COALESCE(score, 1.0) >= 0.25 ORDER BY id",
    "app.own WHERE LOWER(body) < 'n' ORDER BY id",
    "app.common WHERE CASE WHEN grp < 2 THEN score ELSE 0.9 END > 0.4 ORDER BY id",
    "app.signs WHERE score * 2 < 1 ORDER BY id",
    "app.own WHERE score NOT BETWEEN 0.3 AND 0.6 ORDER BY id",
    "app.common WHERE body IS NOT NULL ORDER BY body, id LIMIT 12",
];

fn name(user: u64) -> String {
    format!("person_{user}")
}

fn select(filter: &str) -> String {
    format!("SELECT {} FROM {filter}", COLUMNS.join(", "))
}

/// Returns the user who owns a subscription. Each user has subscriptions on every table.
fn user_of(subscriber: usize) -> String {
    name(subscriber as u64 % USERS)
}

/// The state shared between the writers and the test.
#[derive(Default)]
struct Progress {
    written: AtomicU64,
    over: AtomicBool,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i6_subscribers_converge_to_select_after_many_disconnects() {
    let node = Arc::new(prepared(TABLES).await);
    for user in 0..USERS {
        node.create_user(&name(user), "user").await;
    }
    let proxy = Proxy::start(&node.url()).await;
    let mut subscribers = subscribe(&node, &proxy).await;
    let progress = Arc::new(Progress::default());
    let writers: Vec<_> = (0..USERS * WRITERS_PER_USER)
        .map(|writer| tokio::spawn(write(Arc::clone(&node), writer, Arc::clone(&progress))))
        .collect();
    cut(&proxy, &progress).await;
    progress.over.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.unwrap();
    }
    for (subscriber, (live, filter)) in subscribers.iter_mut().zip(FILTERS).enumerate() {
        let response = node.sql_ok(&user_of(subscriber), &select(filter)).await;
        converges_to(live, COLUMNS, &response["results"][0]["rows"], filter).await;
    }
    drop(subscribers);
    Arc::into_inner(node).unwrap().stop().await;
}

async fn subscribe(node: &TestNode, proxy: &Proxy) -> Vec<Live> {
    let mut subscribers = Vec::new();
    for (subscriber, filter) in FILTERS.iter().enumerate() {
        let client = client(proxy, &node.token(&user_of(subscriber)).await);
        subscribers.push(client.live(select(filter), &[]).await.unwrap());
    }
    subscribers
}

async fn cut(proxy: &Proxy, progress: &Progress) {
    let mut rng = SeededRng::seeded(200);
    let count = short_or_long(12, 200);
    for cuts in 0..count {
        let enough = cuts * WRITES_BETWEEN;
        until(|| progress.written.load(Ordering::Relaxed) >= enough).await;
        let choice = rng.next();
        until(|| proxy.cut(choice)).await;
    }
}

async fn write(node: Arc<TestNode>, writer: u64, progress: Arc<Progress>) {
    let user = name(writer % USERS);
    let mut rng = SeededRng::seeded(writer + 1);
    let mut fresh = writer << 32;
    while !progress.over.load(Ordering::Relaxed) {
        let (sql, params) = statement(&mut rng, &mut fresh);
        let response = node.sql_params(&user, sql, params).await;
        assert_eq!(response["status"], "success", "{sql}: {response}");
        progress.written.fetch_add(1, Ordering::Relaxed);
    }
}

/// Generates a random write. `fresh` is the next key of the STREAM table, whose keys are never reused.
fn statement(rng: &mut SeededRng, fresh: &mut u64) -> (&'static str, Value) {
    let id = rng.below(KEYS).to_string();
    match rng.below(9) {
        0..=1 => (
            "INSERT INTO app.own (id, grp, body, score) VALUES ($1, $2, $3, $4)
             ON CONFLICT (id) DO UPDATE SET grp = $2, body = $3, score = $4",
            values(&id, rng),
        ),
        2..=3 => (
            "INSERT INTO app.common (id, grp, body, score) VALUES ($1, $2, $3, $4)
             ON CONFLICT (id) DO UPDATE SET grp = $2, body = $3, score = $4",
            values(&id, rng),
        ),
        4 => ("DELETE FROM app.own WHERE id = $1", json!([id])),
        5 => ("DELETE FROM app.common WHERE id = $1", json!([id])),
        6 => (
            "UPDATE app.common SET grp = $1 WHERE grp = $2",
            json!([rng.below(5), rng.below(5)]),
        ),
        7 if *fresh & 0xFFFF_FFFF > 0 => {
            let written = (*fresh & !0xFFFF_FFFF) + rng.below(*fresh & 0xFFFF_FFFF);
            (
                "DELETE FROM app.signs WHERE id = $1",
                json!([written.to_string()]),
            )
        }
        _ => {
            let row = values(&fresh.to_string(), rng);
            *fresh += 1;
            (
                "INSERT INTO app.signs (id, grp, body, score) VALUES ($1, $2, $3, $4)",
                row,
            )
        }
    }
}

fn values(id: &str, rng: &mut SeededRng) -> Value {
    const BODIES: &[&str] = &["one", "Orange", "naïve", "🙂 smile", "", "zebra", "a"];
    let body = BODIES.get(usize::try_from(rng.below(8)).unwrap());
    let score = match rng.below(6) {
        0 => Value::Null,
        _ => json!(f64::from(u32::try_from(rng.below(100)).unwrap()) / 100.0),
    };
    json!([id, rng.below(5), body, score])
}
