//! The failures in the stress test. None of them may lose an acknowledged write.

use std::fs;
use std::time::Duration;

use futures::future::join_all;
use kalam_model::Timestamp;
use kalam_testkit::{is_long, short_or_long};

use super::database::{Topology, if_successful, until};
use super::disk::WriteFault;
use super::restores::RestorePoint;
use super::{Checked, Operation, Paused, Stress, expect_equal, operations};
use crate::harness::ClusterProcess;

/// The faults that take turns with the restores, which need a steady clock and their backups.
pub const OF_CLOCK: &[Operation] = operations![step_clock];
pub const OF_BACKUPS: &[Operation] = operations![slow_down_backups, fill_backups, unmount_backups];

/// The error of a wrong clock. It is longer than a run, so no time occurs twice.
const CLOCK_ERROR_SECONDS: i64 = 6 * 3_600;

pub fn of(topology: Topology) -> &'static [Operation] {
    match topology {
        Topology::Single => operations![kill_node, lose_power],
        // An interrupted rewrite or a replaced node can take longer than the short form has.
        _ if !is_long() => operations![change_leader],
        Topology::Replicated => operations![
            kill_node,
            lose_power,
            change_leader,
            partition,
            replace_disk
        ],
        Topology::Split => operations![
            kill_node,
            lose_power,
            change_leader,
            partition,
            replace_disk,
            recover_groups
        ],
    }
}

/// Waits for as long as a fault lasts.
async fn outage(stress: &Stress) {
    let duration_ms = stress.below(short_or_long(1_500, 8_000));
    tokio::time::sleep(Duration::from_millis(duration_ms)).await;
}

/// All nodes lose power together, so no replica can make up for a missing fsync.
async fn lose_power(stress: &Stress) -> Checked {
    let mut nodes = stress.database.nodes.lock().await;
    nodes.iter_mut().for_each(ClusterProcess::kill);
    for node in nodes.iter() {
        let disk = &stress.database.machine.disk;
        disk.lose_unsynced_sectors(&node.data(), &node.data(), &mut stress.random.borrow_mut());
    }
    join_all(nodes.iter_mut().map(ClusterProcess::start)).await;
    Ok(())
}

/// Cuts one node off from one or all of the others. Clients still reach every node.
async fn partition(stress: &Stress) -> Checked {
    let (nodes, network) = (
        stress.database.nodes.lock().await,
        &stress.database.machine.network,
    );
    let (one, count) = (
        stress.below(nodes.len() as u64) as usize,
        stress.pick(&[1, nodes.len() - 1]),
    );
    let links = (1..=count).map(|distance| [one, (one + distance) % nodes.len()]);
    network.cut(&nodes, links.collect());
    outage(stress).await;
    network.cut(&nodes, Vec::new());
    Ok(())
}

/// Sets the clock of all nodes ahead, or corrects it, and waits until they follow.
async fn step_clock(stress: &Stress) -> Checked {
    let (database, machine) = (&stress.database, &stress.database.machine);
    let nodes = database.nodes.lock().await;
    let jumps = || {
        nodes
            .iter()
            .map(|node| node.log().matches("clock has jumped").count())
            .sum::<usize>()
    };
    let ((error, mut suspended), mut known_jumps) = (machine.clock_shifts.get(), jumps());
    let error = CLOCK_ERROR_SECONDS - error;
    machine.clock.set_error_seconds(error);
    let outcome = until(async || {
        // A server follows a jump that has lasted for a minute.
        if std::mem::replace(&mut known_jumps, jumps()) < known_jumps {
            suspended += 61;
            machine.clock.set_suspended_seconds(suspended);
        }
        for node in nodes.iter() {
            let sql = "SELECT now()";
            let response = if_successful(sql, node.sql_as(&database.root, sql).await)?;
            let time = Timestamp(response["results"][0]["rows"][0][0].as_i64().unwrap());
            let offset = time.ms_since(Timestamp::now()) / 1_000 - error - suspended;
            expect_equal(
                "the minutes by which a node's clock is wrong",
                offset / 60,
                0,
            )?;
        }
        Ok(())
    })
    .await;
    machine.clock_shifts.set((error, suspended));
    outcome
}

async fn slow_down_backups(stress: &Stress) -> Checked {
    disturb_backups(stress, WriteFault::Slow).await
}

async fn fill_backups(stress: &Stress) -> Checked {
    disturb_backups(stress, WriteFault::Full).await
}

async fn disturb_backups(stress: &Stress, fault: WriteFault) -> Checked {
    stress.database.machine.disk.set_fault(fault);
    outage(stress).await;
    stress.database.machine.disk.set_fault(WriteFault::None);
    Ok(())
}

async fn unmount_backups(stress: &Stress) -> Checked {
    let nodes = stress.database.nodes.lock().await;
    // A server that has no backup yet would create the directory again.
    RestorePoint::of_time(stress, RestorePoint::settled_time(stress, &nodes).await?).await?;
    let path = stress.database.machine.disk.backups();
    let away = path.with_file_name("unmounted");
    fs::rename(&path, &away).unwrap();
    outage(stress).await;
    // A mount hides what a new leader has written to the mount point.
    while fs::rename(&away, &path).is_err() {
        let _ = fs::remove_dir_all(&path);
    }
    Ok(())
}

async fn kill_node(stress: &Stress) -> Checked {
    let mut nodes = stress.database.nodes.lock().await;
    let index = stress.below(nodes.len() as u64) as usize;
    nodes[index].kill();
    nodes[index].start().await;
    Ok(())
}

async fn change_leader(stress: &Stress) -> Checked {
    let _nodes = stress.database.nodes.lock().await;
    stress.database.administer("CLUSTER STEPDOWN").await
}

async fn replace_disk(stress: &Stress) -> Checked {
    let mut nodes = stress.database.nodes.lock().await;
    wait_until_healthy(stress).await?;
    let index = stress.below(nodes.len() as u64) as usize;
    nodes[index].wipe();
    nodes[index].start().await;
    wait_until_healthy(stress).await
}

/// Replaces two disks, and recovers the groups that had both. A recovery may lose the last writes, so writers pause.
async fn recover_groups(stress: &Stress) -> Checked {
    let database = &stress.database;
    let _jobs = stress.jobs.lock().await;
    let Paused {
        prices: _prices,
        mut nodes,
        mut users,
    } = stress.pause().await;
    wait_until_healthy(stress).await?;
    nodes[0].assert_replicas_agree(nodes.len()).await;
    let replicas = nodes[0].wait_until_balanced().await.remove(&1).unwrap();
    let lost = nodes
        .iter_mut()
        .filter(|node| replicas.contains(&node.id().unwrap()));
    let mut lost = Vec::from_iter(lost.take(2));
    lost.iter_mut().for_each(|node| node.wipe());
    join_all(lost.into_iter().map(ClusterProcess::start)).await;
    for group in 1..=4 {
        // Unlike `administer`, this does not accept an error that follows an unknown outcome.
        let sql = format!("CLUSTER RECOVER GROUP {group}");
        until(async || database.rows(&database.root, &sql).await).await?;
    }
    for user in &mut users {
        user.verify(database).await?;
    }
    drop(users);
    wait_until_healthy(stress).await
}

pub async fn wait_until_healthy(stress: &Stress) -> Checked {
    until(async || {
        let status = stress.database.attempt("CLUSTER STATUS").await.to_string();
        expect_equal(&status, status.contains("is healthy"), true)
    })
    .await
}
