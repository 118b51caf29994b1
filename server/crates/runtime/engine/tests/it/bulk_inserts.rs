//! Encoded rows have the same result, stored bytes and changes as one insert for each row (I2).

use std::collections::BTreeSet;
use std::sync::{Arc, mpsc};

use kalam_model::{
    ApplyResult, ChangeKind, Command, Mutation, Rejection, Row, SeqId, TableKind, WriteCommand,
};
use kalam_state::Drafter;
use kalam_store::Sync;
use kalam_testkit::short_or_long;

use crate::support::{
    Fixture, Random, alice, at, delete, dump, insert, insert_encoded, ready_indexes, row,
    table_write, write,
};

/// Applies commands in one commit, and returns their results and changes.
fn commit(
    fixture: &mut Fixture,
    commands: Vec<WriteCommand>,
) -> (Vec<ApplyResult>, Vec<(SeqId, ChangeKind)>) {
    let mut batch = fixture.store.batch();
    let apply = |command| fixture.applier.apply(&mut batch, Command::Write(command));
    let results: Result<_, _> = commands.into_iter().map(apply).collect();
    let effects = fixture.applier.finish(&mut batch);
    batch.commit(Sync::No).unwrap();
    let mut changes = effects.changes;
    for insert in &effects.bulk_inserts {
        insert.add_changes(&mut changes, &[], |_, _| true).unwrap();
    }
    let mut changes = Vec::from_iter(changes.into_iter().map(|change| (change.seq, change.kind)));
    changes.sort_by_key(|(seq, _)| *seq);
    (results.unwrap(), changes)
}

#[test]
fn i2_encoded_rows_have_the_effects_of_single_inserts() {
    let (mut written, mut duplicates) = (0, 0);
    for seed in 0..short_or_long(24, 500) {
        let mut random = Random(seed);
        let kind = [TableKind::User, TableKind::User, TableKind::Stream][seed as usize % 3];
        let [(mut by_row, table), (mut encoded, _)] = [kind; 2].map(Fixture::with_table);
        let number = table.def.number;
        for fixture in [&mut by_row, &mut encoded] {
            fixture.applier.watch(Arc::new(BTreeSet::from([number])));
            fixture.commit((seed % 6 == 1).then(|| ready_indexes(number, &[&[2]])));
        }
        let mut seqs = Vec::new();
        for step in 0..12 {
            let mut commands = [Vec::new(), Vec::new()];
            for _ in 0..=random.below(3) {
                let (start, ids) = (
                    random.below(3_000),
                    [30, 3_000, 1 << 40][random.below(3) as usize],
                );
                let rows = Vec::from_iter((0..=random.below(80)).map(|index| {
                    let id = if ids == 30 {
                        start + index
                    } else {
                        random.below(ids)
                    };
                    row(id as i64 - 100, &"é".repeat(random.below(40) as usize))
                }));
                let inserts = rows
                    .iter()
                    .map(|row: &Row| Mutation::Insert { row: row.clone() });
                let mutations = match random.below(12) {
                    0 if kind != TableKind::Stream => [(); 2].map(|()| vec![Mutation::Truncate]),
                    1 | 2 if !seqs.is_empty() => {
                        let seq = seqs[random.below(seqs.len() as u64) as usize];
                        [(); 2].map(|()| vec![delete(seq)])
                    }
                    _ => [inserts.collect(), vec![insert_encoded(&table.def, &rows)]],
                };
                let packs_rows = kind == TableKind::Stream && random.below(4) > 0;
                for (commands, mutations) in commands.iter_mut().zip(mutations) {
                    let writes = vec![table_write(number, &alice(), mutations)];
                    commands.push(WriteCommand {
                        packs_rows,
                        ..write(at(step), writes)
                    });
                }
            }
            let [of_rows, of_encoded] = commands;
            let expected = commit(&mut by_row, of_rows);
            assert_eq!(commit(&mut encoded, of_encoded), expected, "seed {seed}");
            for result in &expected.0 {
                written += u32::from(matches!(result, ApplyResult::Written(_)));
                duplicates += u32::from(matches!(
                    result,
                    ApplyResult::Rejected(Rejection::DuplicateKey { .. })
                ));
            }
            seqs.extend(expected.1.iter().map(|(seq, _)| *seq));
        }
        assert!(dump(&encoded.store) == dump(&by_row.store), "seed {seed}");
    }
    assert!(written > 100 && duplicates > 30, "{written}, {duplicates}");
}

#[test]
fn i5_a_draft_of_encoded_rows_is_discarded_only_if_a_commit_takes_one_of_its_keys() {
    for (other_id, is_adopted) in [(3, true), (4, false)] {
        let (mut fixture, table) = Fixture::with_table(TableKind::User);
        let command = |time, mutation| {
            let writes = vec![table_write(table.def.number, &alice(), vec![mutation])];
            write(at(time), writes)
        };
        let rows = insert_encoded(&table.def, &[6, 2, 4].map(|id| row(id, "bulk")));
        let (mut drafter, (guard, finished)) = (Drafter::default(), mpsc::channel::<()>());
        let (batch, bulk) = ((fixture.store.batch(), Sync::No), command(1_000, rows));
        drafter.start(&fixture.applier, batch, || Some(bulk), guard);
        finished.recv().unwrap_err();
        let (mut batch, other) = (fixture.store.batch(), command(1, insert(other_id, "one")));
        fixture
            .applier
            .apply(&mut batch, Command::Write(other))
            .unwrap();
        drafter.record_commit(&batch);
        assert_eq!(drafter.finish(&fixture.applier).is_some(), is_adopted);
    }
}
