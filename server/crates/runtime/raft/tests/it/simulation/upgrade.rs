//! A cluster that is killed under load, and starts on a release that has another result for a topic condition.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::member::PROTOCOL;
use kalam_model::{ApplyResult, Command, GroupId, MetaCommand, SeqId};
use kalam_store::Family;

use super::clients::Client;
use super::runtime::sleep;
use super::scenario::{Simulator, wait_until};
use super::world::{Node, World};
use super::{random, report, tables};

/// Rewriting the stored condition stands in for the correction. The old result is true for every row, and the new one for none.
const OLD_CONDITION: &str = "to_hex(id) <> 'x'";
const NEW_CONDITION: &str = "to_hex(id)  = 'x'";

const WAIT_MAX: Duration = Duration::from_secs(60);

/// The events that the seeds must contain.
const SPLIT: &str = "upgrade of a split cluster";
const LATE_NODE_AHEAD: &str = "late node that is the furthest ahead";
const NEW_RESULT: &str = "write that no node applied before the upgrade";

#[test]
#[ignore = "slow"]
fn i2_i17_an_upgrade_keeps_the_old_results_of_a_topic_condition_on_every_replica() {
    let (simulator, mut events) = (Simulator::new(), BTreeSet::new());
    for seed in 0..48 {
        let report = simulator.run_script(seed, upgrade_under_load);
        assert!(
            report.violations.is_empty(),
            "seed {seed}: {:?}",
            report.violations
        );
        events.extend(report.events.into_keys());
    }
    for event in [
        SPLIT,
        LATE_NODE_AHEAD,
        NEW_RESULT,
        "crash during a snapshot installation",
    ] {
        assert!(events.contains(event), "no {event}");
    }
}

async fn upgrade_under_load(world: &Arc<World>) {
    kill_under_load(world).await;
    let applied = [0, 1, 2].map(|host| rows(world, host));
    let furthest = (0..3).max_by_key(|host| applied[*host].len()).unwrap();
    for host in &world.hosts[..3] {
        host.disk.rewrite(mark_as_older_release);
    }
    world.history.lock().replicas.clear();

    let late = [furthest, random::below(3) as usize][random::below(2) as usize];
    if (0..3).all(|host| host == late || applied[host].len() < applied[late].len()) {
        report::count(LATE_NODE_AHEAD);
    }
    (0..3)
        .filter(|host| *host != late)
        .for_each(|host| world.start(host));
    sleep(random::duration(4_000)).await;
    world.start(late);
    // The disks compare the replicas that have the same applied index.
    let has_converged = || {
        let applied = |host: usize, group| world.hosts[host].disk.applied(group);
        let mut groups = tables::layout().groups();
        world.is_settled()
            && groups.all(|group| (1..3).all(|host| applied(host, group) == applied(0, group)))
            && tables::has_empty_outboxes(&world.hosts[0].disk.store.snapshot())
    };
    wait_until(WAIT_MAX, has_converged)
        .await
        .expect("the replicas have converged");

    let messages = tables::journal_messages(&world.hosts[0].disk.store.snapshot());
    assert_eq!(messages, applied[furthest]);
    let rows = rows(world, 0);
    assert!(rows.starts_with(&messages));
    if rows.len() > messages.len() {
        report::count(NEW_RESULT);
    }
}

async fn kill_under_load(world: &Arc<World>) {
    // A snapshot during the forming can have left a crash pending.
    for host in &world.hosts {
        host.state.lock().commits_before_crash = None;
    }
    let mut topic = Box::new(tables::journal_topic());
    topic.revision += 1;
    topic.sources[0].condition = Some(OLD_CONDITION.to_owned());
    let command = Command::Meta(MetaCommand::PutTopic { topic });
    let first = world.nodes().swap_remove(0);
    let altered =
        first.run(|node| async move { node.proposer.propose(GroupId::Meta, command).await });
    assert!(matches!(altered.await, Ok(Ok(ApplyResult::Topic(_)))));
    // The user groups receive the definition.
    sleep(Duration::from_secs(1)).await;
    if first.cluster().layout().is_split() {
        report::count(SPLIT);
    }
    let lagging = random::one_in(2).then(|| random::below(3) as usize);
    for round in 0..40 {
        if let Some(host) = lagging.filter(|_| round == 20) {
            world.kill(host);
        }
        write(world, &random::pick(&world.nodes()).unwrap());
        sleep(random::duration(4)).await;
    }
    (0..3).for_each(|host| world.kill(host));
}

fn write(world: &Arc<World>, node: &Node) {
    let world = Arc::clone(world);
    drop(node.run(|node| async move { Client { world, node }.append_to_journal().await }));
}

/// Returns the seqs of a host's journal, in order.
fn rows(world: &World, host: usize) -> Vec<SeqId> {
    let journal = tables::journal(&world.hosts[host].disk.store);
    let mut seqs = Vec::from_iter(journal.into_values().flatten());
    seqs.sort();
    seqs
}

/// Corrects the condition, and lowers the protocol of a proposal, which is the last byte of its log entry.
fn mark_as_older_release(family: Family, value: &mut [u8]) {
    let find = |value: &[u8], text: &str| {
        (value.windows(text.len())).position(|part| part == text.as_bytes())
    };
    while let Some(at) = find(value, OLD_CONDITION) {
        value[at..at + NEW_CONDITION.len()].copy_from_slice(NEW_CONDITION.as_bytes());
    }
    if family == Family::Raft && find(value, "Normal").is_some() {
        let protocol = value.last_mut().unwrap();
        assert_eq!(u32::from(*protocol), PROTOCOL);
        *protocol -= 1;
    }
}
