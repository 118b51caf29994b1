//! The state machines of a split cluster: each depends only on its own log, and a single node can merge them again.

use std::ops::ControlFlow;

use kalam_engine::{Applier, Engine, EngineOptions};
use kalam_model::member::PROTOCOL;
use kalam_model::{
    ApplyResult, Command, GroupLayout, MemberCommand, MetaCommand, OutboxRecord, RaftGroup,
    Rejection, Relay,
};
use kalam_store::cluster_records::Identity;
use kalam_store::replicated_keys::{self, Parts};
use kalam_store::{Family, Outbox, Reader as _, Store, Sync, raft_groups};

use super::{Fixture, LogGenerator};

/// The state machines of one node, and the commands that they have applied.
pub(super) struct Node {
    pub store: Store,
    groups: Vec<Fixture>,
    log: Vec<(RaftGroup, Command)>,
}

impl Node {
    pub fn on(store: Store) -> Self {
        let mut node = Self {
            store,
            groups: Vec::new(),
            log: Vec::new(),
        };
        node.restart();
        node
    }

    fn new() -> Self {
        Self::on(Fixture::at_protocol(PROTOCOL).store)
    }

    pub fn layout(&self) -> GroupLayout {
        raft_groups::layout(&self.store.snapshot()).unwrap()
    }

    pub fn restart(&mut self) {
        let load = |group| Fixture {
            store: self.store.clone(),
            applier: Applier::load_group(&self.store.snapshot(), group).unwrap(),
        };
        self.groups = self.layout().groups().map(load).collect();
    }

    pub fn apply(&mut self, group: RaftGroup, command: Command) -> ApplyResult {
        self.log.push((group, command.clone()));
        self.groups[usize::from(group.0)]
            .commit_with_follow_ups([command])
            .remove(0)
    }

    pub fn split(&mut self) {
        let split = Command::Meta(MetaCommand::Member(MemberCommand::Split { user_groups: 4 }));
        assert_eq!(self.apply(RaftGroup::MAIN, split), ApplyResult::Done);
        let main = self.groups.remove(0);
        self.restart();
        self.groups[0] = main;
    }

    pub fn route(&mut self, command: Command) {
        if !self.layout().is_split() {
            return drop(self.apply(RaftGroup::MAIN, command));
        }
        for (group, part) in command.into_parts(self.layout()) {
            self.apply(group, part);
        }
    }

    /// Relays all unconfirmed records, including those that their receiver has applied.
    pub fn relay(&mut self) {
        for group in self.layout().user_groups() {
            for (from, to) in [(RaftGroup::MAIN, group), (group, RaftGroup::MAIN)] {
                let snapshot = self.store.snapshot();
                let relay = Outbox::read(&snapshot, from)
                    .unwrap()
                    .relay_to(&snapshot, to, 0)
                    .unwrap();
                assert_eq!(self.apply(to, Command::Relay(relay)), ApplyResult::Done);
            }
        }
    }

    fn parts(&self, group: RaftGroup) -> Vec<Vec<u8>> {
        Parts::new(self.store.snapshot(), group)
            .unwrap()
            .map(Result::unwrap)
            .collect()
    }

    pub fn bytes_by_group(&self) -> Vec<Vec<u8>> {
        self.layout()
            .groups()
            .map(|group| self.parts(group).concat())
            .collect()
    }
}

/// Applies a random log, with a split in the middle and with delayed relays.
fn random_node(seed: u64) -> Node {
    let (mut node, log) = (
        Node::new(),
        LogGenerator::new(seed, Fixture::at_protocol(PROTOCOL)).generate(600),
    );
    for (index, command) in log.into_iter().enumerate() {
        node.route(command);
        match index {
            250 => node.split(),
            _ if index % 5 == 0 => node.relay(),
            _ => {}
        }
    }
    node
}

#[test]
#[ignore = "slow"]
fn i2_a_group_reads_and_writes_only_its_own_keys() {
    for seed in 0..4 {
        let (first, mut second) = (random_node(seed), Node::new());
        // The second node applies one whole log after the other.
        for group in first.layout().groups() {
            let mut expected = second.bytes_by_group();
            for (index, (_, command)) in first
                .log
                .iter()
                .filter(|(other, _)| *other == group)
                .enumerate()
            {
                if index % 20 == 0 {
                    second.restart();
                }
                second.apply(group, command.clone());
            }
            expected[usize::from(group.0)] = first.parts(group).concat();
            assert!(
                second.bytes_by_group().starts_with(&expected),
                "seed {seed}, {group:?}"
            );
        }
    }
}

#[test]
fn i2_a_snapshot_replaces_exactly_one_group() {
    let (source, target) = (random_node(4), random_node(5));
    let mut expected = target.bytes_by_group();
    for group in source.layout().user_groups() {
        let mut batch = target.store.batch();
        replicated_keys::clear(&mut batch, source.layout(), group).unwrap();
        for part in source.parts(group) {
            replicated_keys::write_part(&mut batch, &part).unwrap();
        }
        batch.commit(Sync::No).unwrap();
        expected[usize::from(group.0)] = source.parts(group).concat();
        assert!(target.bytes_by_group() == expected, "{group:?}");
    }
}

#[test]
fn i21_a_relay_that_would_skip_a_record_is_rejected() {
    let mut node = Node::new();
    node.split();
    let relay = |first| {
        Command::Relay(Relay {
            from: RaftGroup::MAIN,
            first,
            records: vec![OutboxRecord::Buckets([first.to_string()].into())],
            confirmed: 0,
        })
    };
    assert_eq!(
        node.apply(RaftGroup(1), relay(1)),
        ApplyResult::Rejected(Rejection::Stale)
    );
    node.apply(RaftGroup(1), relay(0));
    node.apply(RaftGroup(1), relay(1));
    let before = node.bytes_by_group();
    node.apply(RaftGroup(1), relay(0));
    assert!(node.bytes_by_group() == before);
}

/// Counts the primary keys and index entries in users' slices.
fn user_keys(node: &Node) -> usize {
    let mut count = 0;
    let mut visit = |key: &[u8], _: &[u8]| {
        count += usize::from(key[6] == 1);
        Ok(ControlFlow::Continue(()))
    };
    node.store
        .snapshot()
        .scan(Family::Keys, &[][..]..&[0xff], &mut visit)
        .unwrap();
    count
}

#[test]
fn a_merge_drops_the_tables_whose_removal_has_not_reached_the_user_groups() {
    let mut node = (0..20)
        .map(random_node)
        .find(|node| user_keys(node) > 0)
        .unwrap();
    let tables = Vec::from_iter(
        node.groups[0]
            .applier
            .catalog()
            .tables()
            .map(|table| table.def.clone()),
    );
    // A table that others depend on is dropped in a later round.
    for def in tables
        .iter()
        .cycle()
        .take(tables.len().pow(2))
        .filter(|def| !def.has_one_scope())
    {
        node.route(Command::Meta(MetaCommand::DropTable {
            id: def.id.clone(),
            number: def.number,
        }));
    }

    assert!(user_keys(&node) > 0);
    let mut batch = node.store.batch();
    Identity::read(&batch)
        .unwrap()
        .unwrap()
        .delete(&mut batch)
        .unwrap();
    batch.commit(Sync::No).unwrap();
    Engine::open(node.store.clone(), EngineOptions::default())
        .unwrap()
        .close();
    assert_eq!(user_keys(&node), 0);
    assert_eq!(
        node.store
            .snapshot()
            .first(Family::Meta, &[129]..&[136])
            .unwrap(),
        None
    );
}
