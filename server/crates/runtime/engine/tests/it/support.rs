//! Shared test helpers: small tables, rows, commands and a text dump of the database.

use std::fmt::Write as _;
use std::ops::ControlFlow;
use std::sync::Arc;

use kalam_engine::{Applier, Engine, EngineOptions, Table};
use kalam_model::routine::{Language, ReturnType, RoutineKind, Security};
use kalam_model::{
    AccessLevel, AnalyzerVersion, ApplyResult, ClusterDef, ClusterId, ColumnDef, ColumnId, Command,
    DataType, IndexColumn, IndexDef, IndexMethod, IndexNumber, IndexOrigin, IndexState, MemberId,
    MetaCommand, Mutation, Namespace, PendingSegment, RoutineDef, Row, RowKey, Scope, SeqId,
    SeqRange, TableDef, TableId, TableKind, TableNumber, TableOptions, TableWrite, Timestamp,
    TriggerDef, TriggerEvent, TriggerTiming, UserId, Value, WriteCommand, WriteOutcome,
};
use kalam_segment::block_on;
use kalam_store::cluster_records::{CLUSTER, Identity};
use kalam_store::cold_tier::{self, SegmentBuilder};
use kalam_store::system_records::EmptyKey;
use kalam_store::{
    Direction, Family, Reader as _, Slice, SliceReader, Snapshot, Store, StoreOptions, Sync,
    key_encoding,
};

/// 2026-01-01T00:00:00Z.
pub const START_MS: u64 = 1_767_225_600_000;

pub fn at(offset_ms: u64) -> Timestamp {
    Timestamp::from_unix_ms(START_MS + offset_ms)
}

pub fn user(name: &str) -> UserId {
    UserId::new(name).unwrap()
}

pub fn alice() -> Scope {
    Scope::User(user("alice"))
}

/// Returns the table `(id BIGINT PRIMARY KEY, body TEXT)` in the default namespace.
pub fn table_def(name: &str, kind: TableKind) -> TableDef {
    let column = |id, name: &str, data_type, nullable| ColumnDef {
        id: ColumnId(id),
        name: name.to_owned(),
        data_type,
        nullable,
        default: None,
        max_chars: None,
        declared: None,
        sql_version: kalam_model::SqlVersion::V3,
        initial: Value::Null,
        comment: None,
    };
    let ttl_seconds = (kind == TableKind::Stream).then_some(30);
    TableDef {
        number: TableNumber(0),
        id: TableId::new(Namespace::default_namespace(), name).unwrap(),
        kind,
        columns: vec![
            column(1, "id", DataType::BigInt, false),
            column(2, "body", DataType::Text, true),
        ],
        primary_key: vec![ColumnId(1)],
        options: TableOptions {
            ttl_seconds,
            access_level: AccessLevel::Private,
            ..TableOptions::default()
        },
        policies: None,
        triggers: Vec::new(),
        schema_version: 1,
        next_column: ColumnId(3),
        comment: None,
        created_at: at(0),
        updated_at: at(0),
        constraints: Vec::new(),
    }
}

/// Returns the next version of a table, with one more column.
pub fn altered(def: &TableDef, column: &str) -> TableDef {
    let mut def = def.clone();
    let id = def.next_column;
    def.columns.push(ColumnDef {
        id,
        name: column.to_owned(),
        data_type: DataType::Int,
        nullable: true,
        default: None,
        max_chars: None,
        declared: None,
        sql_version: kalam_model::SqlVersion::V3,
        initial: Value::Int(5),
        comment: None,
    });
    def.next_column = ColumnId(id.0 + 1);
    def.schema_version += 1;
    def
}

/// Returns a data group command that gives an empty table indexes on the columns with these ids.
pub fn ready_indexes(table: TableNumber, columns: &[&[u32]]) -> Command {
    let index = |(number, ids): (u32, &&[u32])| IndexDef {
        number: IndexNumber(number),
        table,
        name: format!("index_{number}"),
        columns: ids
            .iter()
            .map(|id| IndexColumn {
                id: ColumnId(*id),
                is_descending: false,
            })
            .collect(),
        is_unique: false,
        state: IndexState::Ready,
        created_at: at(0),
        origin: IndexOrigin::Statement,
        method: IndexMethod::BTree,
        analyzer_version: AnalyzerVersion::default(),
        included: Vec::new(),
        declared: None,
    };
    Command::PutIndexes {
        table,
        indexes: (table.0 * 1_000..).zip(columns).map(index).collect(),
    }
}

pub fn row(id: i64, body: &str) -> Row {
    Row(vec![Value::BigInt(id), Value::Text(body.to_owned())])
}

pub fn row_key(id: i64) -> RowKey {
    key_encoding::encode_key(&[&Value::BigInt(id)]).unwrap()
}

pub fn insert(id: i64, body: &str) -> Mutation {
    Mutation::Insert { row: row(id, body) }
}

/// Returns one mutation that inserts the rows into the current version of a table.
pub fn insert_encoded(table: &TableDef, rows: &[Row]) -> Mutation {
    let layouts = kalam_store::Layouts::new(vec![table.clone()]);
    let mut encoded = kalam_model::EncodedRowsBuilder::default();
    for row in rows {
        // A row that does not fit the table becomes an empty one, which does not fit either.
        encoded.push(&kalam_store::row_codec::encode(&layouts, row).unwrap_or_default());
    }
    let rows = encoded.finish();
    Mutation::InsertEncoded { rows }
}

pub fn update(old_seq: SeqId, id: i64, body: &str) -> Mutation {
    Mutation::Update {
        old_seq,
        old: None,
        row: row(id, body),
    }
}

pub fn delete(old_seq: SeqId) -> Mutation {
    Mutation::Delete {
        old_seq,
        old: None,
        key: None,
    }
}

pub fn table_write(table: TableNumber, scope: &Scope, mutations: Vec<Mutation>) -> TableWrite {
    TableWrite {
        table,
        schema_version: 1,
        scope: scope.clone(),
        omits_old_rows: false,
        authors: Vec::new(),
        mutations,
    }
}

pub fn write(time: Timestamp, writes: Vec<TableWrite>) -> WriteCommand {
    WriteCommand {
        time,
        writes,
        ..WriteCommand::default()
    }
}

pub fn put_setting(name: &str, value: &str) -> Command {
    let (name, value) = (name.to_owned(), value.to_owned());
    Command::Meta(MetaCommand::PutSetting { name, value })
}

/// Opens an in-memory engine.
pub fn engine() -> Arc<Engine> {
    engine_on(Store::open_in_memory().unwrap())
}

pub fn engine_on(store: Store) -> Arc<Engine> {
    Engine::open(store, EngineOptions::default()).unwrap()
}

pub async fn create(engine: &Engine, name: &str, kind: TableKind) -> Arc<Table> {
    engine
        .create_table(table_def(name, kind), Vec::new())
        .await
        .unwrap()
}

/// Writes to alice's slice of a table.
pub async fn write_rows(engine: &Engine, table: &Table, mutations: Vec<Mutation>) -> ApplyResult {
    let scope = if table.def.has_one_scope() {
        Scope::Shared
    } else {
        alice()
    };
    let mut part = table_write(table.def.number, &scope, mutations);
    part.schema_version = table.def.schema_version;
    engine
        .write(write(Timestamp::now(), vec![part]))
        .await
        .unwrap()
}

pub fn written(applied: &ApplyResult) -> WriteOutcome {
    match applied {
        ApplyResult::Written(outcome) => *outcome,
        other => panic!("not written: {other:?}"),
    }
}

/// Returns the rows of a slice, in commit order.
pub fn rows(store: &Store, table: &Table, scope: &Scope) -> Vec<(SeqId, Row)> {
    rows_at(store, table, scope, Timestamp::now())
}

/// Returns the rows of a slice that are visible at `now`.
pub fn rows_at(store: &Store, table: &Table, scope: &Scope, now: Timestamp) -> Vec<(SeqId, Row)> {
    let reader = SliceReader::new(
        &store.snapshot(),
        &table.layouts,
        Slice::new(table.def.number, scope),
        now,
    );
    let mut rows = reader.rows(SeqRange::ALL, Direction::Forward).unwrap();
    std::iter::from_fn(|| block_on(rows.next()).unwrap()).collect()
}

/// Writes a segment's file from the snapshot at its start, and returns the command that adds it.
pub fn add_segment(snapshot: &Snapshot, pending: PendingSegment) -> Command {
    let layouts = cold_tier::layouts(snapshot, pending.folder.table)
        .unwrap()
        .unwrap();
    let storage = cold_tier::storage(snapshot, &pending.folder.place.storage).unwrap();
    let mut builder = SegmentBuilder::new(snapshot, &layouts, pending.clone()).unwrap();
    while block_on(builder.step()).unwrap() {}
    let built = builder.finish(at(0)).unwrap();
    let row_sizes = built.as_ref().map(|built| built.row_sizes.clone());
    let segment = built.map(|built| Box::new(block_on(built.store(&storage)).unwrap()));
    Command::AddSegment {
        begun: pending,
        segment,
        row_sizes: row_sizes.unwrap_or_default(),
    }
}

/// Returns the entire database as text, except the records of deleted ranges, which a background thread removes.
pub fn dump(store: &Store) -> String {
    const DELETED_RANGES: u8 = 96;
    let snapshot = store.snapshot();
    let mut text = String::new();
    for family in Family::ALL {
        snapshot
            .scan(family, &[][..]..&[0xff; 300][..], &mut |key, value| {
                if (family, key[0]) != (Family::Meta, DELETED_RANGES) {
                    writeln!(
                        text,
                        "{} {} {}",
                        family.name(),
                        hex::encode(key),
                        hex::encode(value)
                    )
                    .unwrap();
                }
                Ok(ControlFlow::Continue(()))
            })
            .unwrap();
    }
    text
}

/// An applier without threads, so that the test decides which commands share a commit.
pub struct Fixture {
    pub store: Store,
    pub applier: Applier,
}

impl Fixture {
    pub fn new() -> Self {
        Self::on(Store::open_in_memory().unwrap())
    }

    /// Returns a member's database, without any member records.
    pub fn of_cluster() -> Self {
        Self::at_protocol(1)
    }

    pub fn at_protocol(protocol: u32) -> Self {
        let store = Store::open_in_memory_with(&StoreOptions {
            has_raft_log: true,
            ..StoreOptions::default()
        })
        .unwrap();
        let cluster = ClusterDef {
            id: ClusterId(1),
            protocol,
            awaited_voters: Some(3),
        };
        let mut batch = store.batch();
        let identity = Identity::new(&store, cluster.id, MemberId::FOUNDER, String::new());
        identity.unwrap().write(&mut batch).unwrap();
        CLUSTER.put(&mut batch, &EmptyKey, &cluster);
        batch.commit(Sync::No).unwrap();
        Self::on(store)
    }

    pub fn on(store: Store) -> Self {
        let applier = Applier::load(&store).unwrap();
        Self { store, applier }
    }

    /// Creates the default namespace and one table of the given type in both groups.
    pub fn with_table(kind: TableKind) -> (Self, Arc<Table>) {
        let mut fixture = Self::new();
        fixture.commit([Command::Meta(MetaCommand::CreateNamespace {
            name: Namespace::default_namespace(),
            at: at(0),
        })]);
        let table = fixture.create_table(table_def("t", kind));
        (fixture, table)
    }

    pub fn create_table(&mut self, def: TableDef) -> Arc<Table> {
        let applied = self.commit([Command::Meta(MetaCommand::CreateTable { table: def })]);
        let [ApplyResult::Table(def)] = &applied[..] else {
            panic!("not created: {applied:?}")
        };
        self.commit([Command::PutSchema { table: def.clone() }]);
        Arc::clone(self.applier.catalog().table_by_number(def.number).unwrap())
    }

    /// Applies all commands in one commit.
    pub fn commit(&mut self, commands: impl IntoIterator<Item = Command>) -> Vec<ApplyResult> {
        let mut batch = self.store.batch();
        let applied = commands
            .into_iter()
            .map(|command| self.applier.apply(&mut batch, command).unwrap())
            .collect();
        let _effects = self.applier.finish(&mut batch);
        batch.commit(Sync::No).unwrap();
        applied
    }

    /// Applies all commands and their follow-up commands in one commit, as a proposer does.
    pub fn commit_with_follow_ups(
        &mut self,
        commands: impl IntoIterator<Item = Command>,
    ) -> Vec<ApplyResult> {
        let mut batch = self.store.batch();
        let apply = |command| {
            self.applier
                .apply_with_follow_up(&mut batch, command)
                .unwrap()
        };
        let applied = commands.into_iter().map(apply).collect();
        let _effects = self.applier.finish(&mut batch);
        batch.commit(Sync::No).unwrap();
        applied
    }

    pub fn write(&mut self, command: WriteCommand) -> ApplyResult {
        self.commit([Command::Write(command)]).remove(0)
    }
}

/// A seeded pseudorandom number generator.
pub struct Random(pub u64);

impl Random {
    /// Returns the next number, using SplitMix64.
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }
}

pub fn trigger_function(name: &str, body: &str) -> RoutineDef {
    RoutineDef {
        is_extended: false,
        id: TableId::new(Namespace::default_namespace(), name).unwrap(),
        kind: RoutineKind::Function,
        arguments: Vec::new(),
        returns: ReturnType::Trigger,
        language: Language::PlPgSql,
        security: Security::Definer,
        is_strict: false,
        search_path: None,
        body: body.to_owned(),
        has_public_alias: true,
        grantees: [].into(),
        created_at: at(0),
    }
}

/// Returns the next version of a table, whose only trigger calls `function`.
pub fn with_trigger(table: &TableDef, function: &RoutineDef) -> TableDef {
    let trigger = TriggerDef {
        name: "g".to_owned(),
        timing: TriggerTiming::Before,
        events: [TriggerEvent::Update].into(),
        columns: Vec::new(),
        condition: None,
        function: function.id.clone(),
        is_disabled: false,
    };
    TableDef {
        schema_version: table.schema_version + 1,
        triggers: vec![trigger],
        ..table.clone()
    }
}
