//! The tables of the simulated database, and the commands and reads that use them.

use std::collections::BTreeMap;

use futures::FutureExt as _;
use kalam_engine::Applier;
use kalam_model::{
    ColumnDef, ColumnId, Command, DataType, GroupId, MetaCommand, Mutation, Namespace, Row, Scope,
    Segment, SeqId, SeqRange, TableDef, TableId, TableKind, TableNumber, TableOptions, TableWrite,
    Timestamp, UserId, Value, WriteCommand,
};
use kalam_store::system_records::LAST_SEQ;
use kalam_store::{
    Batch, Direction, Slice, SliceReader, Snapshot, Store, cold_tier, hot_tier, key_encoding,
};

/// 2026-01-01T00:00:00Z.
pub const START: Timestamp = Timestamp::from_unix_ms(1_767_225_600_000);

/// A STREAM table with one row per write. Its keys need not be unique, so it shows a command that was applied twice.
pub const JOURNAL: TableNumber = TableNumber(1);

/// A table of a few rows that are inserted, updated and deleted. The subscribers watch it.
pub const NOTES: TableNumber = TableNumber(2);
pub const NOTE_IDS: i64 = 6;

/// A table that is flushed. Its segments have no contents, so nothing reads it.
pub const ARCHIVE: TableNumber = TableNumber(3);

/// The seq of each row of [`NOTES`], by id.
pub type Notes = BTreeMap<i64, SeqId>;

pub fn user() -> UserId {
    UserId::new("alice").unwrap()
}

pub fn scope() -> Scope {
    Scope::User(user())
}

/// Returns a batch that creates the tables, unless they exist.
pub fn create(store: &Store) -> Batch {
    let (mut applier, mut batch) = (Applier::load(store).unwrap(), store.batch());
    let namespace = MetaCommand::CreateNamespace {
        name: Namespace::default_namespace(),
        at: START,
    };
    let tables = [
        ("journal", TableKind::Stream),
        ("notes", TableKind::User),
        ("archive", TableKind::User),
    ];
    let tables = tables.map(|(name, kind)| MetaCommand::CreateTable {
        table: definition(name, kind),
    });
    for command in [namespace].into_iter().chain(tables) {
        applier
            .apply_with_follow_up(&mut batch, Command::Meta(command))
            .unwrap();
    }
    applier.finish(&mut batch);
    batch
}

fn definition(name: &str, kind: TableKind) -> TableDef {
    let id = ColumnDef {
        id: ColumnId(1),
        name: "id".to_owned(),
        data_type: DataType::BigInt,
        nullable: false,
        default: None,
        max_chars: None,
        initial: Value::Null,
        comment: None,
    };
    TableDef {
        number: TableNumber(0),
        id: TableId::new(Namespace::default_namespace(), name).unwrap(),
        kind,
        primary_key: vec![id.id],
        columns: vec![id],
        options: TableOptions {
            ttl_seconds: (kind == TableKind::Stream).then_some(3_600),
            ..TableOptions::default()
        },
        policies: None,
        schema_version: 1,
        next_column: ColumnId(2),
        comment: None,
        created_at: START,
        updated_at: START,
        constraints: Vec::new(),
    }
}

pub fn row(id: i64) -> Row {
    Row(vec![Value::BigInt(id)])
}

pub fn write(table: TableNumber, mutation: Mutation) -> Command {
    let write = TableWrite {
        table,
        schema_version: 1,
        scope: scope(),
        omits_old_rows: false,
        authors: Vec::new(),
        mutations: vec![mutation],
    };
    Command::Write(WriteCommand {
        writes: vec![write],
        ..WriteCommand::default()
    })
}

pub fn last_seq(snapshot: &Snapshot) -> SeqId {
    LAST_SEQ
        .get(snapshot, &GroupId::LOCAL)
        .unwrap()
        .unwrap_or_default()
}

pub fn note(snapshot: &Snapshot, id: i64) -> Option<SeqId> {
    let key = key_encoding::encode_key(&[&Value::BigInt(id)]).unwrap();
    hot_tier::live_seq(snapshot, &Slice::new(NOTES, &scope()), &key).unwrap()
}

pub fn notes(snapshot: &Snapshot) -> Notes {
    (0..NOTE_IDS)
        .filter_map(|id| Some((id, note(snapshot, id)?)))
        .collect()
}

pub fn segments(snapshot: &Snapshot) -> Vec<Segment> {
    cold_tier::segments(snapshot, &Slice::new(ARCHIVE, &scope()), SeqRange::ALL).unwrap()
}

/// Returns the seqs of the rows of [`JOURNAL`], by id.
pub fn journal(store: &Store) -> BTreeMap<i64, Vec<SeqId>> {
    let catalog = Applier::load(store).unwrap().catalog();
    let layouts = &catalog.table_by_number(JOURNAL).unwrap().layouts;
    let reader = SliceReader::new(
        &store.snapshot(),
        layouts,
        Slice::new(JOURNAL, &scope()),
        START,
    );
    let mut rows = reader.rows(SeqRange::ALL, Direction::Forward).unwrap();
    let mut journal = BTreeMap::<i64, Vec<SeqId>>::new();
    while let Some((seq, row)) = rows.next().now_or_never().unwrap().unwrap() {
        let Value::BigInt(id) = row.0[0] else {
            panic!("not an id: {row:?}")
        };
        journal.entry(id).or_default().push(seq);
    }
    journal
}
