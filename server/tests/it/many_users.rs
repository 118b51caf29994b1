//! Many users write realistic text. Each one reads back exactly their own rows, including after a restart.

use std::collections::BTreeMap;

use kalam_testkit::by_form;
use serde_json::{Value, json};

use crate::harness::TestNode;
use crate::text_generator::{SeededRng, message};

const MESSAGES_PER_USER: u64 = 100;
/// The number of rows per INSERT.
const BATCH: u64 = 50;

fn users() -> u64 {
    by_form(10, 100, 1_000)
}

fn name(user: u64) -> String {
    format!("person_{user:04}")
}

/// Returns the ids and texts that a user writes.
fn messages_of(user: u64) -> BTreeMap<i64, String> {
    let mut rng = SeededRng::seeded(user + 1);
    (0..MESSAGES_PER_USER)
        .map(|n| {
            (
                i64::try_from(user * 1_000_000 + n).unwrap(),
                message(&mut rng),
            )
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i8_many_users_read_exactly_their_own_messages() {
    let node = TestNode::start().await;
    node.sql_ok("root", "CREATE NAMESPACE chat").await;
    node.sql_ok(
        "root",
        "CREATE TABLE chat.messages (id BIGINT PRIMARY KEY, content TEXT NOT NULL, created_at TIMESTAMP DEFAULT NOW())
         WITH (TYPE='USER', FLUSH_POLICY='rows:1000')",
    )
    .await;
    for user in 0..users() {
        node.create_user(&name(user), "user").await;
        write_all(&node, user).await;
    }
    check_all(&node).await;
    let node = node.restart().await;
    check_all(&node).await;
    node.stop().await;
}

async fn write_all(node: &TestNode, user: u64) {
    let placeholders: Vec<String> = (0..BATCH)
        .map(|n| format!("(${}, ${})", n * 2 + 1, n * 2 + 2))
        .collect();
    let sql = format!(
        "INSERT INTO chat.messages (id, content) VALUES {}",
        placeholders.join(", ")
    );
    let rows: Vec<(i64, String)> = messages_of(user).into_iter().collect();
    for batch in rows.chunks(usize::try_from(BATCH).unwrap()) {
        let params: Vec<Value> = batch
            .iter()
            .flat_map(|(id, text)| [json!(id.to_string()), json!(text)])
            .collect();
        let response = node.sql_params(&name(user), &sql, json!(params)).await;
        assert_eq!(
            response["results"][0]["row_count"],
            json!(batch.len()),
            "{response}"
        );
    }
}

async fn check_all(node: &TestNode) {
    for user in 0..users() {
        let response = node
            .sql_ok(
                &name(user),
                "SELECT id, content FROM chat.messages ORDER BY id",
            )
            .await;
        let read: BTreeMap<i64, String> = response["results"][0]["rows"]
            .as_array()
            .unwrap()
            .iter()
            .map(|row| {
                (
                    row[0].as_str().unwrap().parse().unwrap(),
                    row[1].as_str().unwrap().to_owned(),
                )
            })
            .collect();
        assert!(
            read == messages_of(user),
            "{} did not read back their own rows",
            name(user)
        );
    }
    let counted = node
        .sql_ok(
            &name(7),
            "SELECT count(*), sum(length(content)) FROM chat.messages",
        )
        .await;
    let characters: usize = messages_of(7)
        .values()
        .map(|text| text.chars().count())
        .sum();
    assert_eq!(
        counted["results"][0]["rows"][0],
        json!([MESSAGES_PER_USER.to_string(), characters.to_string()])
    );
    let foreign = node
        .sql_ok("root", "SELECT count(*) FROM chat.messages")
        .await;
    assert_eq!(foreign["results"][0]["rows"][0][0], "0");
}
