//! The schema lock and the commit of a schema transaction, on the state machines of a whole and of a split cluster (I26).

use std::sync::Arc;

use kalam_engine::{Applier, Table};
use kalam_model::member::PROTOCOL;
use kalam_model::{
    ApplyResult, Command, DataType, FileInfo, LockCommand, LockHolder, LockId, MetaCommand,
    Mutation, Namespace, PROVISIONAL_SEQ_MIN, RaftGroup, RecordedCommand, Rejection, SchemaCommit,
    Scope, SeqId, SliceDirectory, StageCommand, StorageLocation, TableDef, TableKind, TableNumber,
    TableWrite, UploadCommand, UploadId, UploadPlace, Value, upload,
};
use kalam_store::cluster_records::Identity;
use kalam_store::system_records::SCHEMAS;
use kalam_store::{Batch, Snapshot, Sync, uploads};

use super::split::Node;
use crate::support::{
    Fixture, alice, altered, at, delete, dump, engine_on, insert, rows, table_def, table_write,
    update, user, write, written,
};

const LOCK: LockId = LockId(7);

/// The preparations of a whole and of a split cluster.
const LAYOUTS: [fn(&mut Node); 2] = [|_| {}, Node::split];

/// A node with a USER table `t` and a SHARED table `s`, and a transaction that has locked both.
struct Migration {
    node: Node,
    private: Applier,
    overlay: Snapshot,
    next_number: u64,
    commands: Vec<RecordedCommand>,
}

impl Migration {
    fn begin(prepare: fn(&mut Node)) -> Self {
        Self::begin_with(prepare, table_def("t", TableKind::User))
    }

    fn begin_with(prepare: fn(&mut Node), table: TableDef) -> Self {
        let mut node = Node::on(Fixture::at_protocol(PROTOCOL).store);
        prepare(&mut node);
        let (name, at) = (Namespace::default_namespace(), at(0));
        node.route(Command::Meta(MetaCommand::CreateNamespace { name, at }));
        node.route(Command::Meta(MetaCommand::CreateTable { table }));
        node.route(create("s", TableKind::Shared));
        node.route(acquire(LOCK));
        let tables = [TableNumber(1), TableNumber(2)].into();
        node.route(change_lock(LOCK, LockCommand::LockTables(tables)));
        node.relay();
        let overlay = node.store.snapshot();
        Self {
            private: Applier::load_private(&overlay, PROVISIONAL_SEQ_MIN).unwrap(),
            node,
            overlay,
            next_number: 0,
            commands: Vec::new(),
        }
    }

    fn record(&mut self, command: Command) -> ApplyResult {
        let mut batch = Batch::over(&self.overlay);
        let (result, recorded) = (self.private)
            .record(&mut batch, command, &mut self.next_number)
            .unwrap();
        self.commands.push(recorded.unwrap());
        self.overlay = batch.into_snapshot([]);
        result
    }

    /// Records inserts into both tables, a new column in `t`, and changes to the inserted rows.
    fn record_changes(&mut self) {
        let (shared, per_user) = (TableNumber(2), TableNumber(1));
        let inserted = self.record(write_parts(vec![
            table_write(shared, &Scope::Shared, vec![insert(1, "first")]),
            table_write(per_user, &bob(), vec![insert(1, "of bob")]),
            table_write(
                per_user,
                &alice(),
                vec![insert(1, "old"), insert(2, "gone")],
            ),
        ]));
        let seq = |offset| SeqId(written(&inserted).first_seq.0 + offset);
        self.record(write_parts(vec![
            table_write(
                per_user,
                &alice(),
                vec![update(seq(2), 1, "new"), delete(seq(3))],
            ),
            table_write(shared, &Scope::Shared, vec![update(seq(0), 1, "second")]),
        ]));
        let table = altered(&self.table("t").def, "extra");
        self.record(Command::Meta(MetaCommand::AlterTable { table }));
    }

    fn commit_command(&self) -> Command {
        Command::Transaction(Box::new(SchemaCommit {
            lock: LOCK,
            time: at(5),
            commands: self.commands.clone(),
            request: None,
        }))
    }

    fn commit(&mut self) -> ApplyResult {
        self.main(self.commit_command())
    }

    fn main(&mut self, command: Command) -> ApplyResult {
        self.node.apply(RaftGroup::MAIN, command)
    }

    fn table(&self, name: &str) -> Arc<Table> {
        let catalog = Applier::load(&self.node.store).unwrap().catalog();
        let mut tables = catalog.tables();
        Arc::clone(tables.find(|one| &*one.def.id.name == name).unwrap())
    }

    fn check_changes(&self) {
        assert_eq!(self.table("t").def.schema_version, 2);
        for (table, scope, body) in [
            ("s", Scope::Shared, "second"),
            ("t", alice(), "new"),
            ("t", bob(), "of bob"),
        ] {
            let found = rows(&self.node.store, &self.table(table), &scope);
            let bodies = Vec::from_iter(found.iter().map(|(_, row)| row.0[1].clone()));
            assert_eq!(bodies, [Value::Text(body.to_owned())]);
            assert!(found[0].0 < PROVISIONAL_SEQ_MIN);
        }
    }

    fn insert_as_alice(&mut self) -> ApplyResult {
        let (table, group) = (self.table("t"), self.node.layout().group_of(&alice()));
        let mut values = vec![Value::BigInt(9)];
        values.resize(table.def.columns.len(), Value::Null);
        let row = kalam_model::Row(values);
        let mut part = table_write(table.def.number, &alice(), vec![Mutation::Insert { row }]);
        part.schema_version = table.def.schema_version;
        self.node.apply(group, write_parts(vec![part]))
    }
}

fn bob() -> Scope {
    Scope::User(user("bob"))
}

fn create(name: &str, kind: TableKind) -> Command {
    let table = table_def(name, kind);
    Command::Meta(MetaCommand::CreateTable { table })
}

fn write_parts(writes: Vec<TableWrite>) -> Command {
    Command::Write(write(at(1), writes))
}

fn change_lock(lock: LockId, command: LockCommand) -> Command {
    Command::SchemaLock { lock, command }
}

fn acquire(lock: LockId) -> Command {
    let holder = LockHolder {
        user: user("root"),
        session: None,
        is_preemptible: false,
    };
    change_lock(lock, LockCommand::Acquire(holder))
}

fn locked(table: Option<TableNumber>) -> ApplyResult {
    ApplyResult::Rejected(Rejection::Locked { table })
}

#[test]
fn i26_a_commit_applies_all_commands_and_unlocks_every_group() {
    for prepare in LAYOUTS {
        let mut migration = Migration::begin(prepare);
        migration.record_changes();
        migration.node.restart();
        assert_eq!(migration.insert_as_alice(), locked(Some(TableNumber(1))));
        assert_eq!(migration.main(acquire(LockId(8))), locked(None));
        assert_eq!(migration.main(create("u", TableKind::User)), locked(None));
        assert_eq!(migration.commit(), ApplyResult::Done);
        migration.node.relay();
        migration.check_changes();
        written(&migration.insert_as_alice());
        let lost = ApplyResult::Rejected(Rejection::LockLost);
        assert_eq!(migration.commit(), lost);
        assert_eq!(migration.main(acquire(LockId(8))), ApplyResult::Done);
    }
}

#[test]
fn i26_one_rejected_command_leaves_no_trace_of_the_others() {
    let mut migration = Migration::begin(|_| {});
    migration.record_changes();
    migration.record(create("u", TableKind::User));
    let (repeated, before) = (migration.commands[3].clone(), dump(&migration.node.store));
    migration.commands.push(repeated);
    let result = migration.commit();
    assert!(
        matches!(result, ApplyResult::Rejected(Rejection::Exists { .. })),
        "{result:?}"
    );
    assert_eq!(dump(&migration.node.store), before);
    migration.commands.pop();
    assert_eq!(migration.commit(), ApplyResult::Done);
    migration.check_changes();
}

#[test]
fn i26_a_table_keeps_its_number_after_a_rollback_to_a_savepoint() {
    let mut migration = Migration::begin(|_| {});
    let savepoint = (migration.private.clone(), migration.overlay.clone());
    migration.record(create("discarded", TableKind::User));
    (migration.private, migration.overlay) = savepoint;
    migration.commands.clear();
    migration.record(create("kept", TableKind::User));
    assert_eq!(migration.commit(), ApplyResult::Done);
    assert_eq!(migration.table("kept").def.number, TableNumber(4));
}

#[test]
fn i26_subscribers_get_no_change_from_before_an_alter_table() {
    let mut migration = Migration::begin(|_| {});
    migration.record_changes();
    let store = migration.node.store.clone();
    let (mut applier, mut batch) = (Applier::load(&store).unwrap(), store.batch());
    applier.watch(Arc::new([TableNumber(1), TableNumber(2)].into()));
    (applier.apply_with_follow_up(&mut batch, migration.commit_command())).unwrap();
    let changes = applier.finish(&mut batch).changes;
    let tables = Vec::from_iter(changes.iter().map(|change| change.table.number));
    assert_eq!(tables, [TableNumber(2); 2]);
}

#[test]
fn i26_a_release_drops_a_staging_table_in_every_group_and_never_reuses_its_number() {
    let mut migration = Migration::begin(Node::split);
    let mut table = Box::new(TableDef {
        number: TableNumber(3),
        ..table_def("staged", TableKind::User)
    });
    table.options.replaces = Some(TableNumber(1));
    let indexes = Vec::new();
    let command = StageCommand::Table { table, indexes };
    let (lock, before) = (LOCK, SCHEMAS.all(&migration.overlay).unwrap());
    let stage = Command::Stage { lock, command };
    migration.node.route(stage.clone());
    let schemas = |node: &Node| SCHEMAS.all(&node.store.snapshot()).unwrap();
    assert_ne!(schemas(&migration.node), before);
    migration.main(change_lock(LOCK, LockCommand::Release));
    migration.node.relay();
    migration.node.route(stage);
    assert_eq!(schemas(&migration.node), before);
    migration.main(create("u", TableKind::User));
    assert_eq!(migration.table("u").def.number, TableNumber(4));
}

/// Stores an unattached upload of alice for `t`, and returns its place and its value.
fn finish_upload(node: &mut Node, id: u64) -> (UploadPlace, Value) {
    let directory = SliceDirectory {
        table: TableNumber(1),
        scope: alice(),
        place: StorageLocation {
            storage: "local".to_owned(),
            folder: "user/alice/0".to_owned(),
        },
    };
    let place = UploadPlace {
        directory,
        id: UploadId(id),
    };
    let info = FileInfo {
        id: id.to_string(),
        sub: FileInfo::SUB.to_owned(),
        name: "a.txt".to_owned(),
        size: 1,
        mime: "text/plain".to_owned(),
        sha256: "00".to_owned(),
    };
    let value = upload::value_of(&info);
    node.route(Command::Upload(UploadCommand::Begin {
        place: place.clone(),
        uploader: user("alice"),
        at: at(0),
        unattached_max: None,
    }));
    node.route(Command::Upload(UploadCommand::Finish {
        place: place.clone(),
        info,
    }));
    (place, value)
}

#[test]
fn i26_an_upload_cannot_expire_before_its_user_group_has_applied_the_commit() {
    let mut table = table_def("t", TableKind::User);
    table.columns[1].data_type = DataType::File;
    let mut migration = Migration::begin_with(Node::split, table);
    let (used, value) = finish_upload(&mut migration.node, 1);
    let (unused, _) = finish_upload(&mut migration.node, 2);
    migration.overlay = migration.node.store.snapshot();
    let row = kalam_model::Row(vec![Value::BigInt(1), value]);
    let part = table_write(TableNumber(1), &alice(), vec![Mutation::Insert { row }]);
    migration.record(write_parts(vec![part]));
    let places = vec![used.clone(), unused.clone()];
    let expire = Command::Upload(UploadCommand::Release { places });

    assert_eq!(migration.commit(), ApplyResult::Done);
    migration.node.route(expire.clone());
    migration.node.relay();
    let found = rows(&migration.node.store, &migration.table("t"), &alice());
    assert_eq!(found.len(), 1);

    migration.node.route(expire);
    let snapshot = migration.node.store.snapshot();
    assert!(uploads::get_at(&snapshot, &used).unwrap().is_some());
    assert!(uploads::get_at(&snapshot, &unused).unwrap().is_none());
}

/// Opens the database as a restore does, and returns whether the lock is still held.
fn restore(node: &Node) -> bool {
    let mut batch = node.store.batch();
    let identity = Identity::read(&node.store.snapshot()).unwrap().unwrap();
    identity.delete(&mut batch).unwrap();
    batch.commit(Sync::No).unwrap();
    let engine = engine_on(node.store.clone());
    engine.close();
    engine.catalog().schema_lock().is_some()
}

#[test]
fn i26_a_restore_releases_the_lock() {
    for prepare in LAYOUTS {
        assert!(!restore(&Migration::begin(prepare).node));
    }
}

#[test]
fn i26_a_restore_completes_a_commit_that_the_user_groups_have_not_received() {
    let mut migration = Migration::begin(Node::split);
    migration.record_changes();
    assert_eq!(migration.commit(), ApplyResult::Done);
    assert!(!restore(&migration.node));
    migration.check_changes();
}
