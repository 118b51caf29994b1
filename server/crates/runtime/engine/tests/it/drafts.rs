//! A write that is committed from a draft stores the same bytes as one that is applied directly.

use std::sync::mpsc;

use kalam_model::constraint::{Constraint, ConstraintRule, ConstraintState, ForeignKey, OnDelete};
use kalam_model::topic::{
    Author, Operation, Payload, TopicCommand, TopicDef, TopicNumber, TopicSource,
};
use kalam_model::{ColumnId, Command, Scope, SeqRange, TableKind, WriteCommand};
use kalam_state::{DraftTimes, Drafter};
use kalam_store::cold_tier::directories;
use kalam_store::{Batch, Sync};

use crate::support::{
    Fixture, alice, at, delete, dump, insert, table_def, table_write, user, write, written,
};

/// Returns a parent row with a child, a delete that leaves the cascade to `apply`, and the start of the child's flush.
fn parent_and_child() -> (Fixture, WriteCommand, Command) {
    let (mut fixture, parent) = Fixture::with_table(TableKind::User);
    let mut child = table_def("child", TableKind::User);
    child.constraints.push(Constraint {
        name: "child_id_fkey".to_owned(),
        rule: ConstraintRule::ForeignKey(ForeignKey {
            columns: vec![ColumnId(1)],
            parent: parent.def.number,
            on_delete: OnDelete::Cascade,
            on_update: None,
            deferral: None,
            unique_columns: Vec::new(),
        }),
        state: ConstraintState::Valid,
    });
    let child = fixture.create_table(child);
    let rows = [&parent, &child]
        .map(|table| table_write(table.def.number, &alice(), vec![insert(1, "a")]));
    let seqs = written(&fixture.write(write(at(1), rows.into())));
    let mut removal = table_write(parent.def.number, &alice(), vec![delete(seqs.first_seq)]);
    removal.authors = Author::only(Some(user("alice")));
    let flush = Command::BeginSegment {
        folder: directories::choose(&fixture.store.snapshot(), &child.def, &alice()).unwrap(),
        seqs: SeqRange::new(seqs.last_seq, seqs.last_seq),
    };
    (fixture, write(at(1_000), vec![removal]), flush)
}

#[test]
fn i2_a_draft_is_discarded_if_a_flush_begins_in_a_table_that_it_cascades_to() {
    for has_flush in [false, true] {
        let (mut direct, removal, flush) = parent_and_child();
        direct.commit(has_flush.then_some(flush));
        let expected = direct.write(removal);
        written(&expected);

        let (mut fixture, removal, flush) = parent_and_child();
        let (mut drafter, (guard, finished)) = (Drafter::default(), mpsc::channel::<()>());
        let (batch, command) = ((fixture.store.batch(), Sync::No), removal.clone());
        drafter.start(&fixture.applier, batch, || Some(command), guard);
        finished.recv().unwrap_err();
        if has_flush {
            let mut batch = fixture.store.batch();
            fixture.applier.apply(&mut batch, flush).unwrap();
            let _effects = fixture.applier.finish(&mut batch);
            drafter.record_commit(&batch);
            batch.commit(Sync::No).unwrap();
        }
        let draft = drafter.finish(&fixture.applier);
        assert_eq!(draft.is_none(), has_flush);
        let result = match draft {
            Some(draft) => {
                let (result, mut batch) = fixture.applier.adopt(draft).unwrap();
                let _effects = fixture.applier.finish(&mut batch);
                batch.commit(Sync::No).unwrap();
                result
            }
            None => fixture.write(removal),
        };
        assert_eq!(result, expected);
        assert_eq!(dump(&fixture.store), dump(&direct.store));
    }
}

/// Returns a table with a topic, a small write, and a later write whose offsets take one, two and three bytes.
fn writes_to_a_topic() -> (Fixture, [WriteCommand; 2]) {
    let (mut fixture, table) = Fixture::with_table(TableKind::User);
    let source = TopicSource {
        table: table.def.number,
        operation: Operation::Insert,
        condition: None,
        payload: Payload::Full,
        sql_version: kalam_model::SqlVersion::V1,
        ordering_column: Some(table.def.columns[1].id),
        normalizes_key: false,
    };
    let topic = TopicNumber(1);
    let command = TopicCommand::Define(Box::new(TopicDef {
        number: topic,
        id: table.def.id.clone(),
        partitions: 1,
        retention_hours: 1,
        has_explicit_retention: false,
        sources: vec![source],
        revision: 1,
        created_at: at(0),
        attempts_max: Default::default(),
    }));
    fixture.commit([Command::Topic { topic, command }]);
    let inserts = |time: u64, name: &str, count: i64| {
        let rows = (0..count).map(|id| insert(id, &(id % 3).to_string()));
        let mut rows = table_write(table.def.number, &Scope::User(user(name)), rows.collect());
        rows.authors = Author::only(Some(user(name)));
        write(at(time), vec![rows])
    };
    // The first message raises the storage format, which would conflict with a draft.
    written(&fixture.write(inserts(1, "carol", 1)));
    (
        fixture,
        [inserts(2, "bob", 2), inserts(1_000, "alice", 300)],
    )
}

/// Drafts the large write, lets the small write overtake it, and adopts the draft.
fn adopt_overtaken_draft() -> (Fixture, Batch) {
    let (mut fixture, [small, large]) = writes_to_a_topic();
    let (mut drafter, (guard, finished)) = (Drafter::default(), mpsc::channel::<()>());
    let batch = (fixture.store.batch(), Sync::No);
    drafter.start(&fixture.applier, batch, || Some(large), guard);
    finished.recv().unwrap_err();
    let mut batch = fixture.store.batch();
    written(
        &fixture
            .applier
            .apply(&mut batch, Command::Write(small))
            .unwrap(),
    );
    let _effects = fixture.applier.finish(&mut batch);
    drafter.record_commit(&batch);
    batch.commit(Sync::No).unwrap();
    let draft = drafter.finish(&fixture.applier).unwrap();
    let (_, batch) = fixture.applier.adopt(draft).unwrap();
    (fixture, batch)
}

#[test]
fn i2_a_draft_stores_the_same_messages_without_leaving_them_to_sort_and_encode() {
    let (mut direct, writes) = writes_to_a_topic();
    for command in writes {
        written(&direct.write(command));
    }
    let (mut fixture, mut batch) = adopt_overtaken_draft();
    let _effects = fixture.applier.finish(&mut batch);
    batch.commit(Sync::No).unwrap();
    assert_eq!(dump(&fixture.store), dump(&direct.store));

    // Only the partition's extent is not in RocksDB's format yet.
    let (_fixture, batch) = adopt_overtaken_draft();
    assert_eq!(batch.into_raw_writes().unwrap().len(), 1);
}

#[test]
fn a_late_draft_does_not_expire_the_stream_rows_that_overtake_it() {
    let times = DraftTimes {
        write: at(1_001),
        others_max: at(1_000),
    };
    let (mut fixture, lasting) = Fixture::with_table(TableKind::User);
    let mut stream = table_def("events", TableKind::Stream);
    stream.options.ttl_seconds = Some(1);
    let stream = fixture.create_table(stream);
    let catalog = fixture.applier.catalog();
    for (table, now, expected) in [
        (&lasting, 3_000, 1_000),
        (&stream, 900, 900),
        (&stream, 1_010, 1_000),
        (&stream, 1_011, 1_011),
        (&stream, 3_000, 3_000),
    ] {
        let rows = table_write(table.def.number, &alice(), vec![insert(1, "a")]);
        let command = write(at(now), vec![rows]);
        assert_eq!(times.of_other(&command, at(now), &catalog), at(expected));
    }
}
