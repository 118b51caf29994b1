//! Tests of what a cluster needs from `apply`: replicas of one log hold the same bytes (I2), and no command stops them.

mod levels;
mod malformed_commands;
mod recovery;
mod schema_transactions;
mod split;

use std::sync::Arc;

use kalam_model::{Command, GroupLayout, RaftGroup, TableNumber};
use kalam_store::replicated_keys::{self, Parts};
use kalam_store::system_records::FILE_TASKS;
use kalam_store::{Store, Sync};

use crate::log_generator::LogGenerator;
use crate::support::{Fixture, Random};

fn replicated_bytes(store: &Store) -> Vec<Vec<u8>> {
    Parts::new(store.snapshot(), RaftGroup::MAIN)
        .unwrap()
        .map(Result::unwrap)
        .collect()
}

/// Applies a log to two replicas, and compares their results and their bytes. The first replica commits each command on
/// its own. The second has other commit boundaries and subscribers, does its file work, restarts and installs snapshots.
fn check_replicas(log: &[Command], random: &mut Random) {
    let (mut first, mut second) = (Fixture::of_cluster(), Fixture::of_cluster());
    let mut rest = log;
    while !rest.is_empty() {
        let commands;
        (commands, rest) = rest.split_at(rest.len().min(1 + random.below(12) as usize));
        let commit = |command: &Command| first.commit_with_follow_ups([command.clone()]);
        let results = Vec::from_iter(commands.iter().flat_map(commit));
        let watched = (0..30).filter(|_| random.below(2) == 0).map(TableNumber);
        second.applier.watch(Arc::new(watched.collect()));
        assert_eq!(
            second.commit_with_follow_ups(commands.to_vec()),
            results,
            "{commands:?}"
        );
        let is_equal = replicated_bytes(&first.store) == replicated_bytes(&second.store);
        assert!(is_equal, "the replicas differ after {commands:?}");
        match random.below(8) {
            0 | 1 => second = Fixture::on(second.store.clone()),
            2 => finish_file_work(&second.store),
            3 => install_snapshot(&first.store, &mut second),
            _ => {}
        }
    }
}

fn finish_file_work(store: &Store) {
    let mut batch = store.batch();
    for task in FILE_TASKS.all(&batch).unwrap() {
        FILE_TASKS.delete(&mut batch, &task);
    }
    batch.commit(Sync::No).unwrap();
}

fn install_snapshot(source: &Store, target: &mut Fixture) {
    let mut batch = target.store.batch();
    replicated_keys::clear(&mut batch, GroupLayout::default(), RaftGroup::MAIN).unwrap();
    for part in replicated_bytes(source) {
        replicated_keys::write_part(&mut batch, &part).unwrap();
    }
    batch.commit(Sync::No).unwrap();
    let _effects = target.applier.reload(&target.store.snapshot()).unwrap();
}

#[test]
#[ignore = "slow"]
fn i2_replicas_hold_the_same_bytes_whatever_their_restarts_subscribers_and_commits() {
    for seed in 0..4 {
        println!("seed {seed}");
        let log = LogGenerator::new(seed, Fixture::of_cluster()).generate(500);
        check_replicas(&log, &mut Random(seed));
    }
}
