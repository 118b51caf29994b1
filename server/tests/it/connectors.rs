//! Schedules, and sinks and sources against receivers and brokers that the tests start on loopback.

mod faulty_broker;
pub mod kafka_broker;
mod kafka_encodings;
mod kafka_faults;
mod kafka_security;
mod kafka_sink;
mod kafka_source;
mod receiver;
mod schedules;
mod webhook_faults;
mod webhooks;

use serde_json::{Value, json};

use crate::harness::{Session, eventually};

/// The topic `changes`, with every change to the USER table `notes`.
const SCHEMA: &str = "
    CREATE USER 'ann' WITH INTERNAL ROLE user; CREATE USER 'bob' WITH INTERNAL ROLE user;
    CREATE TABLE notes (id INT PRIMARY KEY, body TEXT);
    CREATE TOPIC changes PARTITIONS 2;
    ALTER TOPIC changes ADD SOURCE notes ON INSERT;
    ALTER TOPIC changes ADD SOURCE notes ON UPDATE;
    ALTER TOPIC changes ADD SOURCE notes ON DELETE";

/// The settings of a split cluster, in which a busy machine causes no election.
const CLUSTER: &[(&str, &str)] = &[("KALAMDB_CLUSTER_INITIAL_GROUPS", "2")];

/// Runs statements, and returns the rows of the last.
async fn run(session: &Session, sql: &str) -> Value {
    let response = session.try_sql(sql, json!(null)).await.unwrap();
    assert_eq!(response["status"], "success", "{sql}: {response}");
    response["results"].as_array().unwrap().last().unwrap()["rows"].clone()
}

async fn assert_fails(session: &Session, sql: &str, message: &str) {
    let response = session.try_sql(sql, json!(null)).await.unwrap();
    assert!(
        response["error"]["message"]
            .as_str()
            .unwrap_or_default()
            .contains(message),
        "{sql}: {response}"
    );
}

async fn insert(session: &Session, user: &str, first: u64, last: u64) {
    run(session, &format!("EXECUTE AS USER '{user}' (INSERT INTO notes (id) SELECT * FROM generate_series({first}, {last}))")).await;
}

/// Waits until every connector satisfies a condition.
async fn wait_for(session: &Session, condition: &str) {
    let (sql, mut last) = (
        format!(
            "SELECT bool_and(coalesce({condition}, false)), max(last_error) FROM system.connectors"
        ),
        Value::Null,
    );
    eventually(condition, async || {
        let row = session.try_sql(&sql, json!(null)).await?["results"][0]["rows"][0].take();
        if row != last {
            eprintln!("{condition}: {row}");
            last = row;
        }
        (last[0] == true).then_some(())
    })
    .await;
}
