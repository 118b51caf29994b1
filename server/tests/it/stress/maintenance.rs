//! The jobs of the stress test, which run during its schema changes, and the checks at its end.

use std::collections::BTreeMap;

use kalam_model::Timestamp;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::Mutex;

use super::database::{if_successful, until};
use super::schema_changes::{convert, reset_prices, verify_prices};
use super::traffic::{Rows, User, compare, number, parse_rows, select};
use super::{Checked, Operation, Stress, expect_equal, operations};
use crate::cluster::cold_tier::files;

pub const OPERATIONS: &[Operation] = operations![
    flush,
    compact,
    restore_user,
    restore_database,
    purge,
    write_for_all_users,
    consume
];

pub const TIMED_RESTORES: &[Operation] =
    operations![restore_user_to_time, restore_database_to_time];

pub const FINAL_CHECKS: &[Operation] =
    operations![verify_users, verify_topic, verify_erasure, check_database];

async fn flush(stress: &Stress) -> Checked {
    stress.database.administer("STORAGE FLUSH ALL").await
}

async fn compact(stress: &Stress) -> Checked {
    stress.database.administer("STORAGE COMPACT ALL").await
}

/// A state of the database that can be restored, with the model of one user in that state.
struct SavedState<'a> {
    path: String,
    time: Option<String>,
    user: &'a Mutex<User>,
    name: String,
    tables: BTreeMap<&'static str, Rows>,
    file: Option<u64>,
}

impl<'a> SavedState<'a> {
    fn new(directory: &TempDir, time: Option<String>, user: &'a Mutex<User>, model: &User) -> Self {
        Self {
            path: directory.path().to_str().unwrap().to_owned(),
            time,
            user,
            name: model.name.clone(),
            tables: model.rows.clone(),
            file: model.file,
        }
    }

    async fn of_backup(stress: &'a Stress, directory: &TempDir) -> Checked<Self> {
        let (database, user) = (
            &stress.database,
            stress.pick(&Vec::from_iter(&stress.users)),
        );
        let model = user.lock().await;
        let sql = format!("BACKUP DATABASE TO '{}'", directory.path().display());
        database.rows(&database.root, &sql).await?;
        Ok(Self::new(directory, None, user, &model))
    }

    /// Chooses a random time that the commit log covers, and at which the user is not writing.
    async fn of_time(stress: &'a Stress) -> Checked<Self> {
        let (database, user) = (
            &stress.database,
            stress.pick(&Vec::from_iter(&stress.users)),
        );
        let (nodes, model) = (database.nodes.lock().await, user.lock().await);
        // The leader may apply a write after a follower has acknowledged it.
        for node in nodes.iter() {
            let sql = "SELECT * FROM secrets";
            until(async || if_successful(sql, node.sql_as(&database.root, sql).await)).await?;
        }
        let now = database.rows(&database.root, "SELECT now()").await?;
        let earliest = now[0][0].as_i64().unwrap();
        drop(nodes);
        let time = until(async || {
            let backups = database.rows(&database.root, "SHOW BACKUPS").await?;
            let covered = backups.as_array().unwrap().iter().find_map(|row| {
                let start = row[2].as_i64()?.max(earliest);
                let length = u64::try_from(row[12].as_i64()? - start).ok()?;
                Some(Timestamp(start + stress.below(length + 1) as i64))
            });
            covered.ok_or_else(|| format!("no time after {earliest} is covered: {backups}"))
        });
        let (directory, time) = (database.continuous_backups.as_ref(), time.await?);
        Ok(Self::new(
            directory.unwrap(),
            Some(kalam_backup::iso_8601(time)),
            user,
            &model,
        ))
    }
}

async fn restore_database(stress: &Stress) -> Checked {
    let directory = tempfile::tempdir().unwrap();
    restore_copy(stress, SavedState::of_backup(stress, &directory).await?).await
}

async fn restore_database_to_time(stress: &Stress) -> Checked {
    restore_copy(stress, SavedState::of_time(stress).await?).await
}

async fn restore_user(stress: &Stress) -> Checked {
    let directory = tempfile::tempdir().unwrap();
    restore_rows(stress, SavedState::of_backup(stress, &directory).await?).await
}

async fn restore_user_to_time(stress: &Stress) -> Checked {
    restore_rows(stress, SavedState::of_time(stress).await?).await
}

/// Restores a state into a separate server, which must have the user's rows and accept writes.
async fn restore_copy(stress: &Stress, saved: SavedState<'_>) -> Checked {
    let mut source = vec![saved.path.as_str()];
    source.extend(saved.time.iter().flat_map(|time| ["--time", time.as_str()]));
    let copy = crate::backup::restored(&source, &Vec::new()).await;
    let (name, tables) = (saved.name, saved.tables);
    let run = async |sql: &str| {
        Checked::Ok(if_successful(sql, copy.sql(sql).await)?["results"][0]["rows"].take())
    };
    for (table, expected) in tables {
        let sql = format!("EXECUTE AS USER '{name}' ({})", select(table));
        compare(&sql, &parse_rows(&run(&sql).await?), &expected)?;
        run(&format!(
            "EXECUTE AS USER '{name}' (INSERT INTO {table} (id) VALUES ({}))",
            stress.next_id()
        ))
        .await?;
    }
    expect_equal(
        "CHECK DATABASE of the copy",
        run("CHECK DATABASE").await?,
        json!([]),
    )
}

async fn restore_rows(stress: &Stress, saved: SavedState<'_>) -> Checked {
    let database = &stress.database;
    // The lock is fair, so each turn lets one schema change pass.
    for _ in 0..stress.below(4) {
        drop(stress.prices.lock().await);
        flush(stress).await?;
    }
    let (prices, _nodes, mut user) = (
        stress.prices.lock().await,
        database.nodes.lock().await,
        saved.user.lock().await,
    );
    let at = String::from_iter(saved.time.map(|time| format!(" AT '{time}'")));
    let sql = format!("RESTORE USER '{}' FROM '{}'{at}", saved.name, saved.path);
    let result = database.rows(&database.root, &sql).await?;
    if !result[0][4].as_str().unwrap().contains("default.notes (") {
        user.rows.insert("notes", saved.tables["notes"].clone());
    }
    user.file = saved.file;
    let outcome = verify_prices(stress, &prices, "notes").await;
    if outcome.is_err() {
        reset_prices(stress, &prices, "notes").await?;
    }
    outcome.and(user.verify(database).await)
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
