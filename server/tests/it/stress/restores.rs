//! The restores of the stress test that leave its history unchanged: of one user, and into a separate server.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use kalam_model::Timestamp;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::database::{if_successful, until};
use super::schema_changes::{reset_prices, verify_prices, verify_profile};
use super::traffic::{UserData, compare, number, parse_rows, select};
use super::{Checked, Operation, Stress, USERS, expect_equal, maintenance, operations};
use crate::harness::ClusterProcess;

pub const OPERATIONS: &[Operation] = operations![restore_user, restore_database];

/// The operations that need continuous backups.
pub const TIMED: &[Operation] = operations![
    restore_user_to_time,
    restore_database_to_time,
    restore_last_commit
];

/// A state of the database that can be restored.
#[derive(Clone)]
pub struct RestorePoint {
    path: PathBuf,
    backup: Option<String>,
    time: Option<String>,
    /// The history that was running. An operator needs it if the source has several.
    pub history: Value,
    _directory: Option<Rc<TempDir>>,
}

/// A restore point, with the model of one user at that point.
pub struct SavedUser {
    pub point: RestorePoint,
    pub index: usize,
    pub data: UserData,
    /// The price of the notes just before that point.
    pub price: u64,
}

impl RestorePoint {
    /// Backs up to a new directory.
    pub async fn of_backup(stress: &Stress) -> Checked<Self> {
        let (database, directory) = (&stress.database, tempfile::tempdir().unwrap());
        let path = directory.path().to_owned();
        let sql = format!("BACKUP DATABASE TO '{}'", path.display());
        database.rows(&database.root, &sql).await?;
        let sql = format!("SHOW BACKUPS FROM '{}'", path.display());
        let backups = database.rows(&database.root, &sql).await?;
        let mut backups = backups.as_array().unwrap().iter();
        Ok(Self {
            path,
            backup: None,
            time: None,
            history: backups.find(|row| row[1] == "complete").unwrap()[13].clone(),
            _directory: Some(Rc::new(directory)),
        })
    }

    /// Returns the time from which every node has applied the acknowledged writes.
    pub async fn settled_time(stress: &Stress, nodes: &[ClusterProcess]) -> Checked<i64> {
        // The leader may apply a write after a follower has acknowledged it.
        for node in nodes {
            let (root, sql) = (&stress.database.root, "SELECT * FROM secrets");
            until(async || if_successful(sql, node.sql_as(root, sql).await)).await?;
        }
        now(stress).await
    }

    /// Waits until the commit log covers a period between `earliest` and now, and chooses a random time in it.
    pub async fn of_time(stress: &Stress, earliest: i64) -> Checked<Self> {
        let (database, history) = (&stress.database, stress.history.borrow().clone());
        let covered = until(async || {
            // An idle database ships nothing.
            let write = "UPDATE counters SET n = n + 1 WHERE id = 1";
            database.write(&database.root, write).await?;
            let backups = database.rows(&database.root, "SHOW BACKUPS").await?;
            let (now, rows) = (now(stress).await?, backups.as_array().unwrap().iter());
            let covered = rows.filter(|row| row[13] == history).find_map(|row| {
                let start = row[2].as_i64()?.max(earliest);
                let length = u64::try_from(row[12].as_i64()?.min(now) - start).ok()?;
                let time = Timestamp(start + stress.below(length + 1) as i64);
                Some((row[0].as_str()?.to_owned(), time))
            });
            covered.ok_or_else(|| format!("no time after {earliest} is covered: {backups}"))
        });
        let (backup, time) = covered.await?;
        Ok(Self {
            path: database.machine.disk.backups(),
            backup: Some(backup),
            time: Some(kalam_backup::iso_8601(time)),
            history,
            _directory: None,
        })
    }

    /// Returns the clauses of a RESTORE statement.
    pub fn clauses(&self) -> String {
        let backup = String::from_iter(self.backup.iter().map(|id| format!(" BACKUP '{id}'")));
        let at = String::from_iter(self.time.iter().map(|time| format!(" AT '{time}'")));
        format!("FROM '{}'{backup}{at}", self.path.display())
    }

    /// Runs the restore command. It names the history only if the command asks for it.
    pub async fn restore_into(&self, stress: &Stress, data: &Path) -> Checked {
        let mut source = vec![self.path.to_str().unwrap()];
        source.extend(self.backup.iter().flat_map(|id| ["--backup", id.as_str()]));
        source.extend(self.time.iter().flat_map(|time| ["--time", time.as_str()]));
        let variables = &stress.database.machine.variables;
        match crate::backup::restore(&source, data, variables).await {
            Err(message) if message.contains("--history") => {
                source.extend(["--history", self.history.as_str().unwrap()]);
                crate::backup::restore(&source, data, variables).await
            }
            outcome => outcome,
        }
        .map(drop)
    }
}

async fn now(stress: &Stress) -> Checked<i64> {
    let database = &stress.database;
    let rows = database.rows(&database.root, "SELECT now()").await?;
    Ok(rows[0][0].as_i64().unwrap())
}

impl SavedUser {
    /// Saves a random user while the schema changes and the other users write.
    async fn new(stress: &Stress, is_timed: bool) -> Checked<Self> {
        let (database, index) = (&stress.database, stress.below(USERS as u64) as usize);
        let nodes = database.nodes.lock().await;
        let user = stress.users[index].lock().await;
        let sql = "SELECT price FROM notes WHERE id = 0";
        let price = number(&database.rows(&user.token, sql).await?[0][0]);
        let earliest = RestorePoint::settled_time(stress, &nodes).await?;
        drop(nodes);
        let mut point = match is_timed {
            true => RestorePoint::of_time(stress, earliest).await?,
            false => RestorePoint::of_backup(stress).await?,
        };
        point.backup = None;
        Ok(Self {
            point,
            index,
            data: user.data.clone(),
            price,
        })
    }
}

async fn restore_database(stress: &Stress) -> Checked {
    restore_copy(stress, &SavedUser::new(stress, false).await?).await
}

async fn restore_database_to_time(stress: &Stress) -> Checked {
    restore_copy(stress, &SavedUser::new(stress, true).await?).await
}

/// Restores the newest state, as after the loss of a disk.
async fn restore_last_commit(stress: &Stress) -> Checked {
    let (nodes, index) = (
        stress.database.nodes.lock().await,
        stress.below(USERS as u64) as usize,
    );
    let (user, copy) = (
        stress.users[index].lock().await,
        tempfile::tempdir().unwrap(),
    );
    let earliest = RestorePoint::settled_time(stress, &nodes).await?;
    let mut point = RestorePoint::of_time(stress, earliest).await?;
    (point.backup, point.time) = (None, None);
    point
        .restore_into(stress, &copy.path().join("data"))
        .await?;
    let data = user.data.clone();
    drop((nodes, user));
    verify_copy(stress, copy, index, &data).await
}

async fn restore_user(stress: &Stress) -> Checked {
    restore_rows(stress, &SavedUser::new(stress, false).await?).await
}

async fn restore_user_to_time(stress: &Stress) -> Checked {
    restore_rows(stress, &SavedUser::new(stress, true).await?).await
}

async fn restore_copy(stress: &Stress, saved: &SavedUser) -> Checked {
    let copy = tempfile::tempdir().unwrap();
    (saved.point.restore_into(stress, &copy.path().join("data"))).await?;
    verify_copy(stress, copy, saved.index, &saved.data).await
}

/// Starts a server on a restored directory, which must have a user's rows and accept writes.
async fn verify_copy(stress: &Stress, copy: TempDir, index: usize, data: &UserData) -> Checked {
    let copy = crate::harness::ServerProcess::try_start_on(copy).await?;
    let run = async |sql: &str| {
        Checked::Ok(if_successful(sql, copy.sql(sql).await)?["results"][0]["rows"].take())
    };
    for (table, expected) in &data.rows {
        let sql = format!("EXECUTE AS USER 'user{index}' ({})", select(table));
        compare(&sql, &parse_rows(&run(&sql).await?), expected)?;
        run(&format!(
            "EXECUTE AS USER 'user{index}' (INSERT INTO {table} (id) VALUES ({}))",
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

pub async fn restore_rows(stress: &Stress, saved: &SavedUser) -> Checked {
    let database = &stress.database;
    // The lock is fair, so each turn lets one schema change pass.
    for _ in 0..stress.below(4) {
        drop(stress.prices.lock().await);
        maintenance::flush(stress).await?;
    }
    let (prices, _nodes, mut user) = (
        stress.prices.lock().await,
        database.nodes.lock().await,
        stress.users[saved.index].lock().await,
    );
    let sql = format!("RESTORE USER '{}' {}", user.name, saved.point.clauses());
    let preview = database
        .rows(&database.root, &format!("{sql} DRY RUN"))
        .await?;
    let restorable = preview
        .as_array()
        .unwrap()
        .iter()
        .filter(|row| row[4].is_null());
    let tables = Vec::from_iter(restorable.filter_map(|row| row[0].as_str())).join(", ");
    let sql = format!("{sql} TABLES ({tables})");
    let result = database.rows(&database.root, &sql).await?;
    let skipped = result[0][4].as_str().unwrap();
    let is_skipped = |table: &str| skipped.contains(&format!("default.{table} ("));
    if !is_skipped("notes") {
        *user.table("notes") = saved.data.rows["notes"].clone();
    }
    user.data.file = saved.data.file;
    let outcome = verify_prices(stress, &prices, "notes").await;
    if outcome.is_err() {
        reset_prices(stress, &prices, "notes").await?;
    }
    outcome.and(user.verify(database).await)?;
    // Only a conversion is a reason to skip a table.
    let is_converted = prices["notes"] != saved.price;
    let mut tables = ["notes", "folders", "docs", "events", "profiles"].into_iter();
    let unexplained =
        tables.find(|table| is_skipped(table) && !(*table == "notes" && is_converted));
    expect_equal(&format!("{sql} skipped {skipped}"), unexplained, None)?;
    verify_profile(stress, &user).await
}
