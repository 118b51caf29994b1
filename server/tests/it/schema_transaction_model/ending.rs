//! Ends a transaction during a fault, finds out whether it has committed, and ends PostgreSQL's transaction in the same way.

use std::time::Duration;

use kalam_testkit::is_long;

use super::connection::{Connection, Outcome, describe, run};
use super::observers::ExpectedReads;
use super::transaction::Transaction;
use super::{Model, ROOT, USERS};
use crate::harness::{ROOT_PASSWORD, USER_PASSWORD};
use crate::stress::Checked;
use crate::stress::database::{Topology, if_successful, until};

/// An event that coincides with the last statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    None,
    Disconnect,
    Kill,
    LeaderChange,
    Flush,
    Backup,
    Purge,
}

impl Fault {
    /// Returns the fault of the transaction with this number. The faults take turns, so that even one seed has a kill.
    pub fn in_turn(number: u64, topology: Topology) -> Self {
        let turns = [
            Self::None,
            Self::Kill,
            Self::Disconnect,
            Self::LeaderChange,
            Self::Purge,
            Self::Backup,
            Self::None,
            Self::Flush,
            Self::Kill,
            Self::None,
            Self::LeaderChange,
        ];
        match turns[number as usize % turns.len()] {
            Self::LeaderChange if topology == Topology::Single => Self::None,
            fault => fault,
        }
    }

    /// Returns whether other connections may fail.
    pub fn is_outage(self) -> bool {
        matches!(self, Self::Kill | Self::LeaderChange)
    }
}

pub struct Ended {
    pub fault: Fault,
    /// The results of the concurrent reads after the transaction, if it has committed.
    pub reads: Option<Vec<Outcome>>,
}

pub async fn end(
    transaction: &Transaction<'_>,
    fault: Fault,
    before: &[Outcome],
) -> Checked<Ended> {
    let model = transaction.model;
    let last = match model.below(8) {
        0 => "ROLLBACK".to_owned(),
        1 | 2 => model.draw_any(&model.templates.statements).kalam,
        _ => "COMMIT".to_owned(),
    };
    let may_commit = last == "COMMIT" && !transaction.has_failed;
    let after = match may_commit {
        true => model.expected_reads().await,
        false => before.to_vec(),
    };
    let expected = ExpectedReads {
        before,
        after: &after,
    };
    let user = model.pick(&USERS);
    let write = model.draw_any(&model.templates.concurrent_writes);
    let (head_start, delay) = (random_delay(model), random_delay(model));
    let leaver = (fault == Fault::Purge).then(|| model.leaver.take().unwrap());
    let finish = async {
        tokio::time::sleep(head_start).await;
        let outcome = transaction.kalam.run(&last).await;
        transaction.kalam.close();
        outcome
    };
    let disturb = async {
        tokio::time::sleep(delay).await;
        inject(transaction, fault, leaver.as_deref(), &expected).await
    };
    let waiting_write = async {
        // Without locks, a concurrent write could make the commit fail.
        match transaction.holds_locks {
            true => {
                model
                    .database
                    .write(&model.tokens[user], &write.kalam)
                    .await
            }
            false => Ok(0),
        }
    };
    let (outcome, disturbed, written) = tokio::join!(finish, disturb, waiting_write);
    model.note(format!(
        "{last}; -- after {head_start:?}, with the fault {fault:?} after {delay:?}: {}",
        describe(&outcome)
    ));
    disturbed?;
    let has_committed = has_committed(transaction).await?;
    model.note(format!("-- committed: {has_committed}"));
    model.count(&format!("fault {fault:?}, committed {has_committed}"));
    check_outcome(transaction, fault, may_commit, &outcome, has_committed)?;

    let postgres = &model.postgres[ROOT];
    let ending = if has_committed { "COMMIT" } else { "ROLLBACK" };
    postgres.batch_execute(ending).await.unwrap();
    if let Some(leaver) = leaver {
        for table in ["notes", "drafts"] {
            // The table `drafts` need not exist.
            let _ = run(
                postgres,
                &format!("DELETE FROM {table} WHERE _user = '{leaver}'"),
            )
            .await;
        }
    }
    if transaction.holds_locks {
        model.note(format!(
            "-- beside the end, {user}: {} -- {written:?}",
            write.kalam
        ));
        repeat_write(model, user, &write.postgres, written, has_committed).await?;
    }
    Ok(Ended {
        fault,
        reads: has_committed.then_some(after),
    })
}

fn random_delay(model: &Model) -> Duration {
    let range = 2 << model.below(7);
    Duration::from_millis(model.below(range) as u64)
}

async fn inject(
    transaction: &Transaction<'_>,
    fault: Fault,
    leaver: Option<&str>,
    expected: &ExpectedReads<'_>,
) -> Checked {
    let (model, database) = (transaction.model, &transaction.model.database);
    match fault {
        Fault::None => {}
        Fault::Disconnect => transaction.kalam.close(),
        Fault::Kill => kill(transaction).await,
        Fault::LeaderChange => database.administer("CLUSTER STEPDOWN").await?,
        Fault::Flush => database.administer("STORAGE FLUSH ALL IN app").await?,
        Fault::Backup => check_backup(model, expected).await?,
        Fault::Purge => {
            let purge = format!("DROP USER '{}' PURGE", leaver.unwrap());
            database.administer(&purge).await?;
        }
    }
    Ok(())
}

async fn kill(transaction: &Transaction<'_>) {
    let mut nodes = transaction.model.database.nodes.lock().await;
    // The lock of a killed member can last longer than the short form has.
    let distance = if is_long() { transaction.id % 2 } else { 1 };
    let index = (transaction.node + distance as usize) % nodes.len();
    nodes[index].kill();
    nodes[index].start().await;
}

/// Restores a new backup. It must have one of the two states, and no lock.
async fn check_backup(model: &Model, expected: &ExpectedReads<'_>) -> Checked {
    let (database, directory) = (&model.database, tempfile::tempdir().unwrap());
    let path = directory.path().to_str().unwrap();
    let backup = format!("BACKUP DATABASE TO '{path}'");
    database.rows(&database.root, &backup).await?;
    let mut copy = database.machine.single_node();
    copy.settings.remove("KALAMDB_BACKUP_CONTINUOUS");
    crate::backup::restore(&[path], &copy.data(), &Vec::new()).await?;
    copy.start().await;
    let address = copy.settings["KALAMDB_POSTGRES_LISTEN"].parse().unwrap();
    let mut reads = Vec::new();
    for (user, sql) in model.reads() {
        let connection = Connection::open(address, user, USER_PASSWORD).await?;
        reads.push(connection.run(sql).await);
    }
    expected.check_copy(model, &reads)?;
    let root = Connection::open(address, ROOT, ROOT_PASSWORD).await?;
    let altered = root.run("ALTER TABLE history ADD COLUMN x int").await;
    altered.map_err(|failure| format!("DDL on a restored backup: {failure}"))?;
    match root.run("CHECK DATABASE").await {
        Ok(lines) if lines.len() == 1 => Ok(()),
        other => Err(format!("CHECK DATABASE on a restored backup: {other:?}")),
    }
}

/// Inserts the transaction's history row unless it exists. That waits for the locks, and makes a late commit fail.
async fn has_committed(transaction: &Transaction<'_>) -> Checked<bool> {
    let (database, id) = (&transaction.model.database, transaction.id);
    let insert =
        format!("INSERT INTO app.history VALUES ({id}, 'rolled back') ON CONFLICT (id) DO NOTHING");
    database.write(&database.root, &insert).await?;
    // The next statements are not retried, so every node must have found the leaders again.
    let sql = "SELECT count(*) FROM all_users('app.folders')";
    for node in database.nodes.lock().await.iter() {
        until(async || if_successful(sql, node.sql(sql).await)).await?;
    }
    let sql = format!("SELECT outcome FROM app.history WHERE id = {id}");
    Ok(database.rows(&database.root, &sql).await?[0][0] == "committed")
}

fn check_outcome(
    transaction: &Transaction<'_>,
    fault: Fault,
    may_commit: bool,
    outcome: &Outcome,
    has_committed: bool,
) -> Checked {
    let is_interrupted = fault.is_outage() || fault == Fault::Disconnect;
    let violation = match outcome {
        Err(failure) if failure.code.starts_with("XX") => "the last statement hit a bug",
        _ if !may_commit && has_committed => "the transaction committed without a valid COMMIT",
        _ if !may_commit => return Ok(()),
        Ok(_) if has_committed => return Ok(()),
        Ok(_) => "an acknowledged COMMIT was lost",
        Err(failure) if failure.is_outage() && is_interrupted => return Ok(()),
        Err(_) if has_committed => "COMMIT failed, but took effect",
        // A purge never waits, so it takes precedence over a write for its user.
        Err(_) if fault == Fault::Purge || transaction.is_rejection(outcome) => return Ok(()),
        Err(_) => "COMMIT failed without a reason",
    };
    Err(format!("{violation}: {}", describe(outcome)))
}

/// Repeats on PostgreSQL the write that was sent at the end. It either waited for the end, or is independent of the transaction.
async fn repeat_write(
    model: &Model,
    user: &str,
    sql: &str,
    written: Checked<u64>,
    has_committed: bool,
) -> Checked {
    match &written {
        // A write that changes nothing need not wait, so it may have seen the earlier state.
        Ok(0) if has_committed => return Ok(()),
        Err(error) if has_committed && !error.contains("INTERNAL_ERROR") => return Ok(()),
        _ => model.count("writes beside the end"),
    }
    let expected = run(&model.postgres[user], sql).await;
    match (&written, &expected) {
        (Ok(count), Ok(lines)) if *lines == [count.to_string()] => Ok(()),
        (Err(error), Err(_)) if !error.contains("INTERNAL_ERROR") => Ok(()),
        _ => Err(format!(
            "a write of {user} beside the end has different outcomes: {sql}\n  KalamDB:    {written:?}\n  PostgreSQL: {}",
            describe(&expected)
        )),
    }
}
