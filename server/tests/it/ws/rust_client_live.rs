//! The Rust client's live queries with aliases, expressions, joins and aggregates, against a real server.

use futures::StreamExt as _;
use kalam_link::{Auth, Client, Live, Row};
use serde_json::{Value, json};

use super::prepared;
use super::raw_client::HANG_TIMEOUT;

/// Waits until the selected columns of the rows equal `expected`, in order.
pub async fn wait_for(live: &mut Live, expected: &Value) {
    loop {
        let schema = live.schema();
        let cells = |row: &Row| -> Value {
            let values = schema.iter().map(|field| row.get(&field.name).unwrap());
            values.collect()
        };
        let rows: Value = live.rows().iter().map(|row| cells(row)).collect();
        if rows == *expected {
            return;
        }
        let next = tokio::time::timeout(HANG_TIMEOUT, live.next()).await;
        let next = next.unwrap_or_else(|_| panic!("{rows} did not become {expected}"));
        next.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rows_of_every_kind_of_live_query_equal_its_select() {
    let node = prepared(&[
        "CREATE TABLE app.people (id INT PRIMARY KEY, name TEXT)",
        "CREATE TABLE app.posts (id INT PRIMARY KEY, author INT, body TEXT)",
        "CREATE VIEW app.authors AS SELECT author FROM app.posts",
        "INSERT INTO app.people VALUES (1, 'Ann'), (2, 'Bob')",
        "INSERT INTO app.posts VALUES (1, 1, 'a'), (2, 2, 'b')",
    ])
    .await;
    let auth = Auth::jwt(node.token("root").await);
    let client = Client::connect(node.url(), auth).await.unwrap();
    let mut queries = Vec::new();
    for sql in [
        "SELECT id AS post, upper(body) AS body FROM app.posts ORDER BY post DESC LIMIT 2",
        "SELECT upper(body) AS loud FROM app.posts ORDER BY loud DESC",
        "SELECT a.name, p.body FROM app.posts p JOIN app.people a ON a.id = p.author ORDER BY p.id DESC",
        "SELECT count(*) AS posts, max(body) AS last FROM app.posts",
        "SELECT author, count(*) AS posts FROM app.posts GROUP BY author ORDER BY posts DESC, author",
        "SELECT author FROM app.authors ORDER BY author",
    ] {
        queries.push((sql, client.live(sql, &[]).await.unwrap()));
    }
    for write in [
        "INSERT INTO app.posts VALUES (3, 2, 'c')",
        "UPDATE app.people SET name = 'Bert' WHERE id = 2",
        "UPDATE app.posts SET author = 1, body = 'z' WHERE id = 2",
        // Rows of this size arrive as deltas.
        "UPDATE app.posts SET body = repeat(body, 200)",
        "UPDATE app.posts SET body = body || '!'",
        "DELETE FROM app.posts WHERE id = 1",
    ] {
        node.sql_ok("root", write).await;
        for (sql, live) in &mut queries {
            let response = node.sql_ok("root", sql).await;
            wait_for(live, &response["results"][0]["rows"]).await;
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn live_queries_follow_duplicate_rows_and_an_added_key() {
    let node = prepared(&["CREATE TABLE app.log (a INT, b TEXT)"]).await;
    let auth = Auth::jwt(node.token("root").await);
    let client = Client::connect(node.url(), auth).await.unwrap();
    let mut queries = Vec::new();
    for sql in [
        "SELECT * FROM app.log ORDER BY a",
        "SELECT * FROM app.log ORDER BY a LIMIT 2",
        "SELECT x.*, y.a AS other FROM app.log x JOIN app.log y ON x.a = y.a ORDER BY x.a",
    ] {
        queries.push((sql, client.live(sql, &[]).await.unwrap()));
    }
    for write in [
        "INSERT INTO app.log VALUES (2, 'y'), (1, 'x'), (1, 'x'); STORAGE FLUSH TABLE app.log",
        "UPDATE app.log SET b = 'z' WHERE a = 1",
        "DELETE FROM app.log WHERE a = 1 LIMIT 1",
        "ALTER TABLE app.log ADD PRIMARY KEY (a)",
        "DELETE FROM app.log WHERE a = 2",
    ] {
        node.sql_ok("root", write).await;
        for (sql, live) in &mut queries {
            let response = node.sql_ok("root", sql).await;
            wait_for(live, &response["results"][0]["rows"]).await;
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_live_query_orders_citext_without_case() {
    let node = prepared(&[
        "CREATE TABLE app.people (id INT PRIMARY KEY, name CITEXT)",
        "INSERT INTO app.people VALUES (1, 'B'), (2, 'c')",
    ])
    .await;
    let auth = Auth::jwt(node.token("root").await);
    let client = Client::connect(node.url(), auth).await.unwrap();
    let mut queries = Vec::new();
    // Only the planner runs the second query.
    for source in [
        "app.people",
        "app.people RIGHT JOIN (SELECT 1) AS one ON true",
    ] {
        let sql = format!("SELECT name FROM {source} ORDER BY name");
        let mut live = client.live(&sql, &[]).await.unwrap();
        wait_for(&mut live, &json!([["B"], ["c"]])).await;
        queries.push(live);
    }
    node.sql_ok("root", "INSERT INTO app.people VALUES (3, 'a')")
        .await;
    for live in &mut queries {
        wait_for(live, &json!([["a"], ["B"], ["c"]])).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_live_query_takes_the_type_of_a_choice_from_its_parameter() {
    let node = prepared(&[
        "CREATE TABLE app.scores (id INT PRIMARY KEY, n INT)",
        "INSERT INTO app.scores VALUES (1, NULL)",
    ])
    .await;
    let auth = Auth::jwt(node.token("root").await);
    let client = Client::connect(node.url(), auth).await.unwrap();
    let sql = "SELECT coalesce(max(n), $1) AS best FROM app.scores";
    let mut live = client.live(sql, &[json!(0.5)]).await.unwrap();
    wait_for(&mut live, &json!([[0.5]])).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_live_query_orders_hot_and_cold_enums() {
    let node = prepared(&[
        "CREATE TYPE app.level AS ENUM ('low', 'mid', 'high')",
        "CREATE TABLE app.alerts (level app.level)",
        "INSERT INTO app.alerts VALUES ('high'), ('low'); STORAGE FLUSH TABLE app.alerts",
    ])
    .await;
    let auth = Auth::jwt(node.token("root").await);
    let client = Client::connect(node.url(), auth).await.unwrap();
    let sql = "SELECT level FROM app.alerts WHERE level > $1 ORDER BY level";
    let mut live = client.live(sql, &[json!("low")]).await.unwrap();
    wait_for(&mut live, &json!([["high"]])).await;
    node.sql_ok("root", "INSERT INTO app.alerts VALUES ('mid')")
        .await;
    wait_for(&mut live, &json!([["mid"], ["high"]])).await;
    node.stop().await;
}
