//! The operations of the stress test that fork its history. The model saves whole states, which outlive each fork. A later restore
//! can therefore go to before, into or after a discarded period.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::rc::Rc;

use futures::future::join_all;

use super::contention::verify_counter;
use super::database::{Topology, if_successful, until};
use super::faults::wait_until_healthy;
use super::restores::{RestorePoint, SavedUser, restore_rows};
use super::schema_changes::{TABLES, verify_prices, verify_profile};
use super::traffic::UserData;
use super::{Checked, Operation, Paused, Stress, USERS, expect_equal, operations};
use crate::harness::ClusterProcess;

pub const OPERATIONS: &[Operation] = operations![
    save_database,
    restore_saved_user,
    run_staging_copy,
    cut_over
];

/// Only a single node can replace its own data.
pub const IN_PLACE: &[Operation] = operations![restore_in_place];

const SAVED_STATES_MAX: usize = 6;

/// A restore point, with the whole model at that point.
#[derive(Clone)]
pub struct SavedDatabase {
    point: RestorePoint,
    users: Vec<UserData>,
    prices: BTreeMap<&'static str, u64>,
    profile_columns: Vec<String>,
    unconsumed: BTreeSet<u64>,
    increments: u64,
}

async fn save_database(stress: &Stress) -> Checked {
    save(stress, &stress.pause().await).await
}

async fn save(stress: &Stress, paused: &Paused<'_>) -> Checked {
    let point = if stress.database.topology.has_continuous_backups() && stress.below(2) == 0 {
        let earliest = RestorePoint::settled_time(stress, &paused.nodes).await?;
        RestorePoint::of_time(stress, earliest).await?
    } else {
        RestorePoint::of_backup(stress).await?
    };
    let mut all = stress.saved.borrow_mut();
    if all.len() == SAVED_STATES_MAX {
        all.remove(stress.below(SAVED_STATES_MAX as u64) as usize);
    }
    all.push(Rc::new(SavedDatabase {
        point,
        users: paused.users.iter().map(|user| user.data.clone()).collect(),
        prices: paused.prices.clone(),
        profile_columns: stress.profile_columns.borrow().clone(),
        unconsumed: stress.unconsumed.borrow().clone(),
        increments: stress.increments.get(),
    }));
    Ok(())
}

async fn pick_saved(stress: &Stress) -> Checked<Rc<SavedDatabase>> {
    if stress.saved.borrow().is_empty() {
        save_database(stress).await?;
    }
    let all = stress.saved.borrow();
    Ok(Rc::clone(&all[stress.below(all.len() as u64) as usize]))
}

async fn restore_saved_user(stress: &Stress) -> Checked {
    let (saved, index) = (
        pick_saved(stress).await?,
        stress.below(USERS as u64) as usize,
    );
    let user = SavedUser {
        point: saved.point.clone(),
        index,
        data: saved.users[index].clone(),
        price: saved.prices["notes"],
    };
    restore_rows(stress, &user).await
}

/// Starts a restored copy with the original's settings, which include the backup directory.
async fn start_copy(stress: &Stress) -> Checked<(ClusterProcess, SavedDatabase)> {
    let (saved, mut copy) = (
        pick_saved(stress).await?,
        stress.database.machine.single_node(),
    );
    saved.point.restore_into(stress, &copy.data()).await?;
    copy.start().await;
    Ok((copy, SavedDatabase::clone(&saved)))
}

async fn write_to_copy(
    stress: &Stress,
    copy: &ClusterProcess,
    model: &mut SavedDatabase,
) -> Checked {
    for (index, data) in model.users.iter_mut().enumerate() {
        let id = stress.next_id();
        let sql = format!(
            "EXECUTE AS USER 'user{index}' (INSERT INTO notes (id, body) VALUES ({id}, 'forked'))"
        );
        if_successful(&sql, copy.sql(&sql).await)?;
        data.rows
            .get_mut("notes")
            .unwrap()
            .insert(id, "forked".to_owned());
    }
    Ok(())
}

async fn run_staging_copy(stress: &Stress) -> Checked {
    let (mut copy, mut model) = start_copy(stress).await?;
    write_to_copy(stress, &copy, &mut model).await?;
    if stress.database.topology.has_continuous_backups() {
        let sql = "SELECT 1 FROM system.jobs WHERE job_type = 'backup' AND status IN ('queued', 'running')";
        until(async || expect_equal(sql, copy.rows(sql).await[0].is_null(), true)).await?;
    }
    copy.stop().await;
    Ok(())
}

/// Moves all clients to a restored copy, which has run next to the original.
async fn cut_over(stress: &Stress) -> Checked {
    let (mut copy, mut model) = start_copy(stress).await?;
    let mut paused = stress.pause().await;
    save(stress, &paused).await?;
    write_to_copy(stress, &copy, &mut model).await?;
    copy.stop().await;

    // The copy takes over the addresses of the original. The other nodes of a cluster then join it, as in the runbook.
    paused.nodes.iter_mut().for_each(ClusterProcess::wipe);
    let (first, others) = paused.nodes.split_first_mut().unwrap();
    fs::rename(copy.data(), first.data()).unwrap();
    let settings = first.settings.clone();
    if let Some(own) = settings.get("KALAMDB_CLUSTER_ADDRESS") {
        (first.settings).insert("KALAMDB_CLUSTER_PEERS".to_owned(), own.clone());
    }
    first.start().await;
    first.settings = settings;
    join_all(others.iter_mut().map(ClusterProcess::start)).await;
    if stress.database.topology != Topology::Single {
        wait_until_healthy(stress).await?;
    }
    if stress.database.topology == Topology::Split {
        let split = "CLUSTER SPLIT INTO 4 GROUPS";
        stress.database.administer(split).await?;
    }
    continue_from(stress, paused, &model).await
}

async fn restore_in_place(stress: &Stress) -> Checked {
    let (database, model) = (&stress.database, pick_saved(stress).await?);
    let mut paused = stress.pause().await;
    save(stress, &paused).await?;
    let sql = format!("RESTORE DATABASE {}", model.point.clauses());
    database.rows(&database.root, &sql).await?;
    let node = &mut paused.nodes[0];
    node.kill();
    node.start().await;
    for entry in fs::read_dir(node.data()).unwrap().flatten() {
        if entry.file_name().to_str().unwrap().starts_with("replaced-") {
            fs::remove_dir_all(entry.path()).unwrap();
        }
    }
    continue_from(stress, paused, &model).await
}

/// Gives the model the state that was restored, which the database and the connected clients must have.
async fn continue_from(stress: &Stress, mut paused: Paused<'_>, model: &SavedDatabase) -> Checked {
    paused.prices.clone_from(&model.prices);
    stress
        .profile_columns
        .replace(model.profile_columns.clone());
    stress.unconsumed.replace(model.unconsumed.clone());
    stress.increments.set(model.increments);
    for (user, data) in paused.users.iter_mut().zip(&model.users) {
        user.data = data.clone();
    }
    stress.learn_history().await?;
    for table in TABLES {
        verify_prices(stress, &paused.prices, table).await?;
    }
    for user in &mut paused.users {
        user.verify(&stress.database).await?;
        user.verify_live().await?;
        verify_profile(stress, user).await?;
    }
    verify_counter(stress).await
}
