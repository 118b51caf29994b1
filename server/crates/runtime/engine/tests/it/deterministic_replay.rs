//! Tests that replaying a log produces the same bytes regardless of how commands are batched (I2), and that a rejected
//! command writes nothing (I3).

use kalam_model::{
    ApplyResult, Command, MetaCommand, RequestRecord, Scope, SeqId, Slot, TableDef, TableKind,
    WriteCommand,
};
use kalam_store::Store;

use crate::log_generator::LogGenerator;
use crate::support::{
    Fixture, altered, at, delete, dump, insert, table_def, table_write, update, user, write,
};

/// Applies the log to an empty database, with up to `per_commit` commands per commit.
fn replayed(log: &[Command], per_commit: usize) -> (Store, Vec<ApplyResult>) {
    let mut fixture = Fixture::new();
    let mut applied = Vec::new();
    for commands in log.chunks(per_commit) {
        applied.extend(fixture.commit_with_follow_ups(commands.iter().cloned()));
    }
    (fixture.store, applied)
}

#[test]
#[ignore = "slow"]
fn i2_replay_produces_the_same_bytes() {
    for seed in 0..8 {
        let log = LogGenerator::new(seed, Fixture::new()).generate(500);
        let (once, results) = replayed(&log, 1);
        let expected = dump(&once);
        assert!(expected.lines().count() > 40, "{expected}");
        for per_commit in [7, 500] {
            let (again, same_results) = replayed(&log, per_commit);
            assert_eq!(
                dump(&again),
                expected,
                "seed {seed}, {per_commit} commands in a commit"
            );
            assert_eq!(
                same_results, results,
                "seed {seed}, {per_commit} commands in a commit"
            );
        }
    }
}

#[test]
fn i2_a_restart_between_commits_changes_nothing() {
    let log = LogGenerator::new(42, Fixture::new()).generate(300);
    let (once, _) = replayed(&log, 1);
    let mut fixture = Fixture::new();
    for command in &log {
        fixture = Fixture::on(fixture.store.clone());
        fixture.commit_with_follow_ups([command.clone()]);
    }
    assert_eq!(dump(&fixture.store), dump(&once));
}

#[test]
fn i3_a_rejected_command_leaves_no_trace() {
    let (mut fixture, table) = Fixture::with_table(TableKind::User);
    let other = fixture.create_table(table_def("other", TableKind::Shared));
    let scope = Scope::User(user("alice"));
    fixture.write(write(
        at(1),
        vec![table_write(table.def.number, &scope, vec![insert(1, "a")])],
    ));
    let before = dump(&fixture.store);
    let bad_ends = [
        insert(1, "again"),
        update(SeqId(5), 1, "stale"),
        delete(SeqId(5)),
    ];
    for bad in bad_ends {
        let parts = vec![
            table_write(other.def.number, &Scope::Shared, vec![insert(1, "b")]),
            table_write(
                table.def.number,
                &scope,
                vec![insert(2, "b"), insert(3, "b"), bad],
            ),
        ];
        let request = RequestRecord {
            expiring: None,
            on_behalf_of: Vec::new(),
            slot: Slot(1),
            user: user("alice"),
            id: "r".to_owned(),
            hash: 1,
            answer: vec![],
        };
        let applied = fixture.write(WriteCommand {
            request: Some(request),
            ..write(at(9), parts)
        });
        assert!(matches!(applied, ApplyResult::Rejected(_)), "{applied:?}");
        assert_eq!(dump(&fixture.store), before);
    }
    let next = altered(&TableDef::clone(&table.def), "extra");
    let skipped = TableDef {
        schema_version: 9,
        ..next
    };
    fixture.commit([Command::Meta(MetaCommand::AlterTable { table: skipped })]);
    assert_eq!(dump(&fixture.store), before);
}
