//! The jobs of the stress test, which run during its schema changes, and the checks at its end.

use serde_json::{Value, json};

use super::contention::verify_counter;
use super::database::until;
use super::schema_changes::{add_profile_column, convert};
use super::traffic::number;
use super::{Checked, Operation, Stress, expect_equal, operations};
use crate::cluster::cold_tier::files;

pub const OPERATIONS: &[Operation] = operations![
    flush,
    compact,
    purge,
    write_for_all_users,
    add_profile_column,
    consume
];

pub const FINAL_CHECKS: &[Operation] = operations![
    verify_users,
    verify_counter,
    verify_topic,
    verify_erasure,
    check_database
];

pub async fn flush(stress: &Stress) -> Checked {
    stress.database.administer("STORAGE FLUSH ALL").await
}

async fn compact(stress: &Stress) -> Checked {
    stress.database.administer("STORAGE COMPACT ALL").await
}

async fn purge(stress: &Stress) -> Checked {
    let (database, id) = (&stress.database, stress.next_id());
    let (name, value) = (
        format!("leaver{id}"),
        format!("{:016x}", stress.below(u64::MAX)),
    );
    let token = database.create_user(&name).await?;
    database
        .write(
            &database.root,
            &format!("EXECUTE AS USER '{name}' (INSERT INTO folders VALUES (0))"),
        )
        .await?;
    for table in ["notes", "posts", "events"] {
        database
            .write(
                &token,
                &format!("INSERT INTO {table} (id, body) VALUES ({id}, '{value}')"),
            )
            .await?;
    }
    if stress.below(2) == 0 {
        flush(stress).await?;
    }
    let script = format!(
        "ALTER USER '{name}' SET QUOTA '1MB'; DROP USER '{name}'; RESTORE USER '{name}'; DROP USER '{name}' PURGE"
    );
    database.administer(&script).await?;
    stress.purged.borrow_mut().push(value);
    let (mut prices, assignment) = (
        stress.prices.lock().await,
        format!(", ALTER author TYPE TEXT USING '{name}'"),
    );
    let is_converted = convert(stress, &mut prices, "posts", &assignment).await?;
    expect_equal("a rewrite that assigns a purged owner", is_converted, false)
}

async fn write_for_all_users(stress: &Stress) -> Checked {
    stress
        .database
        .administer("EXECUTE FOR ALL USERS (DELETE FROM events)")
        .await
}

async fn consume(stress: &Stress) -> Checked {
    let database = &stress.database;
    let messages = database
        .rows(
            &database.root,
            "CONSUME FROM news GROUP 'g' FROM EARLIEST LIMIT 1000",
        )
        .await?;
    let mut offsets = Vec::new();
    for message in messages.as_array().unwrap() {
        let key: Value = message[3].as_str().map_or_else(
            || message[3].clone(),
            |key| serde_json::from_str(key).unwrap(),
        );
        stress.unconsumed.borrow_mut().remove(&number(&key["id"]));
        offsets.push(number(&message[2]).to_string());
    }
    if offsets.is_empty() {
        return Ok(());
    }
    database
        .administer(&format!(
            "ACK news GROUP 'g' OFFSETS ({})",
            offsets.join(", ")
        ))
        .await
}

async fn verify_users(stress: &Stress) -> Checked {
    for user in &stress.users {
        let mut user = user.lock().await;
        user.verify(&stress.database).await?;
        user.verify_live().await?;
    }
    Ok(())
}

async fn verify_topic(stress: &Stress) -> Checked {
    until(async || {
        consume(stress).await?;
        expect_equal(
            "the first undelivered event",
            stress.unconsumed.borrow().first(),
            None,
        )
    })
    .await
}

async fn verify_erasure(stress: &Stress) -> Checked {
    let values = regex::bytes::RegexSet::new(stress.purged.borrow().iter()).unwrap();
    let nodes = stress.database.nodes.lock().await;
    until(async || {
        // A Raft log keeps its entries for a day otherwise.
        for node in nodes.iter().filter(|_| nodes.len() > 1) {
            node.sql("CLUSTER SNAPSHOT").await;
        }
        let mut contents = nodes.iter().flat_map(|node| files(&node.data()));
        let holder = contents.find(|(_, bytes)| values.is_match(bytes));
        expect_equal(
            "a file with a purged value",
            holder.map(|(path, _)| path),
            None,
        )
    })
    .await
}

async fn check_database(stress: &Stress) -> Checked {
    let database = &stress.database;
    expect_equal(
        "CHECK DATABASE",
        database.rows(&database.root, "CHECK DATABASE").await?,
        json!([]),
    )?;
    let nodes = database.nodes.lock().await;
    if nodes.len() > 1 {
        nodes[0].assert_replicas_agree(nodes.len()).await;
    }
    let logs = String::from_iter(nodes.iter().map(|node| node.log()));
    expect_equal(
        "a panic",
        logs.lines().find(|line| line.contains("panicked")),
        None,
    )
}
