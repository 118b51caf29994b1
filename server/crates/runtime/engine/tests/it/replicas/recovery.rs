//! The recovery of a user group whose replica has missed definition changes, and the writes that prepared its rows for them.

use std::sync::Arc;

use kalam_engine::{Applier, Engine, EngineOptions, Table, outdated_tables, recovery_warnings};
use kalam_model::member::PROTOCOL;
use kalam_model::{
    ApplyResult, ColumnId, Command, DataType, IndexDef, IndexOrigin, MetaCommand, Mutation,
    Namespace, RaftGroup, Rejection, RequestRecord, Row, SeqId, SeqRange, Slot, TableDef,
    TableKind, TableNumber, TableReplacement, UserRecord, Value, WriteOutcome,
};
use kalam_segment::{block_on, file_names};
use kalam_state::recover_group;
use kalam_store::cluster_records::Identity;
use kalam_store::cold_tier::{self, directories};
use kalam_store::index::IndexEntries;
use kalam_store::system_records::USERS;
use kalam_store::{LastSeqs, Slice, Sync, erased_users, hot_tier, idempotent_requests};

use super::split::Node;
use crate::all_users_jobs::account;
use crate::support::{
    Fixture, add_segment, alice, altered, at, ready_indexes, rows, table_def, table_write, user,
    write,
};

/// A split node with one table `t (id, body)` and an index on `body`. Alice's group receives no further definitions.
struct LostGroup {
    node: Node,
    group: RaftGroup,
}

impl LostGroup {
    /// Stores rows whose `id` may be NULL, under a hidden key.
    fn with_rows(cold: &[(Option<i64>, &str)], hot: &[(Option<i64>, &str)]) -> Self {
        let mut node = Node::on(Fixture::at_protocol(PROTOCOL).store);
        node.split();
        let group = node.layout().group_of(&alice());
        let mut lost = Self { node, group };
        lost.change(MetaCommand::CreateNamespace {
            name: Namespace::default_namespace(),
            at: at(0),
        });
        let mut table = table_def("t", TableKind::User);
        table.columns[0].nullable = true;
        table.add_hidden_key();
        let indexes = vec![index_on(table.number, 2)];
        lost.change(MetaCommand::CreateTableWithIndexes { table, indexes });
        lost.node.relay();
        lost.insert(cold, 0);
        lost.flush();
        lost.insert(hot, 100);
        lost
    }

    fn table(&self, name: &str) -> Arc<Table> {
        let catalog = Applier::load(&self.node.store).unwrap().catalog();
        let mut tables = catalog.tables();
        Arc::clone(tables.find(|one| &*one.def.id.name == name).unwrap())
    }

    fn change(&mut self, command: MetaCommand) {
        let result = self.node.apply(RaftGroup::MAIN, Command::Meta(command));
        assert!(!matches!(result, ApplyResult::Rejected(_)), "{result:?}");
    }

    fn alter(&mut self, change: impl FnOnce(&mut TableDef)) {
        let mut table = TableDef::clone(&self.table("t").def);
        let version = table.schema_version + 1;
        change(&mut table);
        table.schema_version = version;
        self.change(MetaCommand::AlterTable { table });
    }

    /// Adds `extra TEXT NOT NULL DEFAULT ulid()` in the two steps that surround a backfill.
    fn add_backfilled_column(&mut self) {
        self.alter(|table| {
            let mut column = altered(table, "extra").columns.pop().unwrap();
            (column.data_type, column.initial) = (DataType::Text, Value::Null);
            column.default = Some("ULID()".to_owned());
            table.append_column(column);
            table.next_column.0 += 1;
        });
        self.alter(|table| table.columns[2].nullable = false);
    }

    fn add_primary_key(&mut self) {
        self.alter(|table| table.columns[0].nullable = false);
        let index = IndexDef {
            name: "t_pkey".to_owned(),
            is_unique: true,
            origin: IndexOrigin::UniqueConstraint,
            ..index_on(self.table("t").def.number, 1)
        };
        self.change(MetaCommand::CreateIndex { index });
        self.alter(|table| {
            table.columns.pop();
            table.primary_key = vec![ColumnId(1)];
        });
    }

    /// Creates the staging table `s`, and freezes `t`.
    fn begin_rewrite(&mut self) {
        let mut table = TableDef::clone(&self.table("t").def);
        table.rewrite_history_mut();
        (table.id.name, table.options.replaces) = ("s".into(), Some(table.number));
        self.change(MetaCommand::CreateTable { table });
        let staging = self.table("s").def.number;
        self.alter(|table| table.options.frozen_by = Some(staging));
    }

    fn finish_rewrite(&mut self) {
        let (old, mut table) = (self.table("t"), TableDef::clone(&self.table("s").def));
        (table.id, table.options.replaces, table.schema_version) = (old.def.id.clone(), None, 2);
        self.change(MetaCommand::ReplaceTable(Box::new(TableReplacement {
            old: old.def.number,
            old_version: old.def.schema_version,
            old_indexes: old.indexes.iter().map(|index| index.number).collect(),
            table,
            dependents: Vec::new(),
            topics: Vec::new(),
        })));
    }

    fn try_insert(&mut self, table: &TableDef) -> ApplyResult {
        let row = Row(vec![
            Value::Null,
            Value::Text("late".to_owned()),
            Value::BigInt(999),
        ]);
        let mut part = table_write(table.number, &alice(), vec![Mutation::Insert { row }]);
        part.schema_version = table.schema_version;
        (self.node).apply(self.group, Command::Write(write(at(1), vec![part])))
    }

    fn insert(&mut self, rows: &[(Option<i64>, &str)], first_key: i64) {
        let inserts = rows.iter().zip(first_key..).map(|((id, body), key)| {
            let id = id.map_or(Value::Null, Value::BigInt);
            let row = Row(vec![
                id,
                Value::Text((*body).to_owned()),
                Value::BigInt(key),
            ]);
            Mutation::Insert { row }
        });
        let part = table_write(self.table("t").def.number, &alice(), inserts.collect());
        let result = (self.node).apply(self.group, Command::Write(write(at(1), vec![part])));
        assert!(matches!(result, ApplyResult::Written(_)), "{result:?}");
    }

    fn flush(&mut self) {
        let snapshot = self.node.store.snapshot();
        let begin = Command::BeginSegment {
            folder: directories::choose(&snapshot, &self.table("t").def, &alice()).unwrap(),
            seqs: SeqRange::new(SeqId::ZERO, LastSeqs::read(&snapshot).unwrap().of(&alice())),
        };
        let ApplyResult::Begun(pending) = self.node.apply(self.group, begin) else {
            panic!("the flush has not begun")
        };
        let add = add_segment(&self.node.store.snapshot(), pending);
        assert_eq!(self.node.apply(self.group, add), ApplyResult::Done);
    }

    /// Recovers the group as its node would, and returns the warnings.
    fn recover(&mut self) -> Vec<String> {
        let store = self.node.store.clone();
        let outdated = outdated_tables(&store.snapshot(), self.group).unwrap();
        for _ in 0..2 {
            let mut batch = store.batch();
            let required = recover_group(&store.snapshot(), &mut batch, self.group, at(9)).unwrap();
            if required.is_empty() {
                batch.commit(Sync::No).unwrap();
                self.node.restart();
                return recovery_warnings(&Applier::load(&store).unwrap().catalog(), &outdated);
            }
            for command in required {
                let result = self.node.apply(RaftGroup::MAIN, command);
                assert!(!matches!(result, ApplyResult::Rejected(_)), "{result:?}");
            }
        }
        panic!("the recovery has not finished");
    }

    /// Returns the sorted bodies of a table's rows, after checking that each row has its key and its index entries.
    fn bodies(&self, name: &str) -> Vec<String> {
        let (table, snapshot) = (self.table(name), self.node.store.snapshot());
        let slice = Slice::new(table.def.number, &alice());
        let rows = rows(&self.node.store, &table, &alice());
        for (seq, row) in &rows {
            let key = table.layouts.key_of(row).unwrap();
            let live = hot_tier::live_seq(&snapshot, &slice, &key).unwrap();
            assert_eq!(live, Some(*seq), "{row:?}");
        }
        for index in &table.indexes {
            let entries = IndexEntries::new(&slice, index.number);
            let page = entries.page(&snapshot, None, 100).unwrap();
            assert_eq!(page.len(), rows.len());
            assert!(
                page.iter()
                    .all(|one| entries.is_live(&snapshot, one).unwrap())
            );
        }
        let mut bodies = Vec::from_iter(rows.into_iter().map(|(_, row)| match &row.0[1] {
            Value::Text(body) => body.clone(),
            other => panic!("not a body: {other:?}"),
        }));
        bodies.sort();
        bodies
    }
}

fn index_on(table: TableNumber, column: u32) -> IndexDef {
    let Command::PutIndexes { mut indexes, .. } = ready_indexes(table, &[&[column]]) else {
        unreachable!()
    };
    indexes.remove(0)
}

fn with_missed_primary_key() -> LostGroup {
    let mut lost = LostGroup::with_rows(
        &[(Some(1), "cold"), (Some(2), "old"), (None, "cold null")],
        &[(Some(2), "older"), (Some(2), "new"), (None, "hot null")],
    );
    lost.add_primary_key();
    lost
}

const DISPLACED: [&str; 4] = ["cold null", "hot null", "old", "older"];

#[test]
fn a_missed_primary_key_is_computed_from_the_rows_and_displaces_those_without_a_unique_key() {
    let mut lost = with_missed_primary_key();
    let warnings = lost.recover();
    assert_eq!(lost.bodies("t"), ["cold", "new"]);
    assert_eq!(lost.bodies("t_displaced"), DISPLACED);
    assert!(
        matches!(&warnings[..], [check, moved] if check.contains("CHECK DATABASE") && moved.contains("t_displaced")),
        "{warnings:?}"
    );
    lost.flush();
    assert_eq!(lost.bodies("t"), ["cold", "new"]);
}

#[test]
fn a_merge_repairs_a_group_that_has_missed_a_primary_key() {
    let lost = with_missed_primary_key();
    let mut batch = lost.node.store.batch();
    let identity = Identity::read(&batch).unwrap().unwrap();
    identity.delete(&mut batch).unwrap();
    batch.commit(Sync::No).unwrap();
    let engine = Engine::open(lost.node.store.clone(), EngineOptions::default()).unwrap();
    engine.close();
    assert_eq!(lost.bodies("t"), ["cold", "new"]);
    assert_eq!(lost.bodies("t_displaced"), DISPLACED);
}

#[test]
fn a_segment_without_its_file_does_not_prevent_a_primary_key() {
    let mut lost = with_missed_primary_key();
    let snapshot = lost.node.store.snapshot();
    let slice = Slice::new(lost.table("t").def.number, &alice());
    for segment in cold_tier::segments(&snapshot, &slice, SeqRange::ALL).unwrap() {
        let storage = cold_tier::storage(&snapshot, &segment.place.storage).unwrap();
        block_on(storage.remove(&file_names::path(&segment.place, segment.name))).unwrap();
    }
    lost.recover();
    assert_eq!(lost.bodies("t"), ["new"]);
    assert_eq!(lost.bodies("t_displaced"), ["hot null", "older"]);
}

#[test]
fn missed_defaults_are_filled_in_and_a_column_with_nulls_stays_readable() {
    let mut lost = LostGroup::with_rows(&[(None, "cold")], &[(Some(1), "hot")]);
    lost.add_backfilled_column();
    lost.alter(|table| table.columns[0].nullable = false);
    lost.alter(|table| table.columns[1].nullable = false);
    let warnings = lost.recover();
    assert!(warnings[1].starts_with("column 'id' of"), "{warnings:?}");
    lost.flush();
    assert_eq!(lost.bodies("t"), ["cold", "hot"]);

    let table = lost.table("t");
    let columns = table.def.visible_columns().iter();
    let states = columns.map(|column| (column.nullable, table.def.accepts_null(column)));
    let expected = [(true, false), (false, false), (false, false)];
    assert_eq!(Vec::from_iter(states), expected);
    let rows = rows(&lost.node.store, &table, &alice());
    let [first, second] = [0, 1].map(|index| &rows[index].1.0[2]);
    assert!(!first.is_null() && !second.is_null() && first != second);
}

#[test]
fn a_purged_user_leaves_no_stored_response_and_is_erased_again() {
    let mut lost = LostGroup::with_rows(&[(Some(1), "cold")], &[(Some(2), "hot")]);
    let (store, id) = (lost.node.store.clone(), user("alice"));
    let request = RequestRecord {
        slot: Slot::of_user(&id),
        user: id.clone(),
        id: "r".to_owned(),
        hash: 0,
        answer: b"secret".to_vec(),
        on_behalf_of: Vec::new(),
        expiring: None,
    };
    let purged = UserRecord {
        purged_at: Some(at(2)),
        ..account("alice")
    };
    let mut batch = store.batch();
    idempotent_requests::put(&mut batch, &request, at(1), WriteOutcome::default());
    USERS.put(&mut batch, &id, &purged);
    erased_users::mark_erased(&mut batch, &id);
    batch.commit(Sync::No).unwrap();
    lost.recover();
    let stored = idempotent_requests::get(&store.snapshot(), request.slot, &id, "r");
    assert_eq!(stored.unwrap(), None);
    assert_eq!(erased_users::unerased(&store.snapshot()).unwrap(), [id]);
}

#[test]
fn i12_a_write_cannot_overtake_the_end_of_a_rewrite() {
    let mut lost = LostGroup::with_rows(&[(Some(1), "cold")], &[(Some(2), "hot")]);
    lost.begin_rewrite();
    lost.node.relay();
    let frozen = lost.table("t");
    lost.finish_rewrite();
    let table = frozen.def.number;
    assert_eq!(
        lost.try_insert(&frozen.def),
        ApplyResult::Rejected(Rejection::SchemaChanged { table })
    );
}

#[test]
fn the_rows_of_a_missed_rewrite_are_kept_once_in_a_named_table() {
    for has_seen_start in [false, true] {
        let mut lost = LostGroup::with_rows(&[(Some(1), "cold")], &[(Some(2), "hot")]);
        lost.begin_rewrite();
        if has_seen_start {
            lost.node.relay();
            let copied = lost.try_insert(&lost.table("s").def);
            assert!(matches!(copied, ApplyResult::Written(_)), "{copied:?}");
        }
        lost.finish_rewrite();
        let warnings = lost.recover().concat();
        assert!(
            warnings.contains("were moved to `default.t_displaced`"),
            "{warnings}"
        );
        assert_eq!(lost.bodies("t_displaced"), ["cold", "hot"]);
        assert!(lost.bodies("t").is_empty());
    }
}

#[test]
fn a_recovery_cancels_a_running_rewrite() {
    let mut lost = LostGroup::with_rows(&[(Some(1), "cold")], &[(Some(2), "hot")]);
    lost.begin_rewrite();
    lost.node.relay();
    lost.recover();
    lost.try_insert(&lost.table("t").def);
    assert_eq!(lost.bodies("t"), ["cold", "hot", "late"]);
}
