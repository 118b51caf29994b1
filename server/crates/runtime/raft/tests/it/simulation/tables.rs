//! The tables of the simulated database, and the commands and reads that use them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use futures::FutureExt as _;
use kalam_model::topic::{Author, Operation, Payload, TopicDef, TopicNumber, TopicSource};
use kalam_model::{
    ColumnDef, ColumnId, Command, DataType, GroupLayout, MetaCommand, Mutation, Namespace,
    RaftGroup, Row, Scope, Segment, SeqId, SeqRange, TableDef, TableId, TableKind, TableNumber,
    TableOptions, TableWrite, Timestamp, UserId, Value, WriteCommand,
};
use kalam_state::Applier;
use kalam_store::{
    Batch, Direction, LastSeqs, Outbox, Slice, SliceReader, Snapshot, Store, cold_tier, hot_tier,
    key_encoding, raft_groups, topic,
};

use super::faults::DAY_MS;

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

/// One further user of each user group. They only insert into [`NOTES`].
pub static USER_PER_GROUP: LazyLock<Vec<UserId>> = LazyLock::new(|| {
    let users = || (0..).map(|number| UserId::new(format!("user{number:02}")).unwrap());
    let user_in = |group| {
        users()
            .find(|user| layout().group_of_user(user) == group)
            .unwrap()
    };
    layout().user_groups().map(user_in).collect()
});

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
    for command in [namespace]
        .into_iter()
        .chain(tables)
        .chain([MetaCommand::PutTopic {
            topic: Box::new(journal_topic()),
        }])
    {
        applier
            .apply_with_follow_up(&mut batch, Command::Meta(command))
            .unwrap();
    }
    applier.finish(&mut batch);
    batch
}

pub fn definition(name: &str, kind: TableKind) -> TableDef {
    let id = ColumnDef {
        id: ColumnId(1),
        name: "id".to_owned(),
        data_type: DataType::BigInt,
        nullable: false,
        default: None,
        max_chars: None,
        declared: None,
        sql_version: kalam_model::SqlVersion::V3,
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
        triggers: Vec::new(),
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

pub fn write(user: &UserId, table: TableNumber, mutation: Mutation) -> Command {
    let write = TableWrite {
        table,
        schema_version: 1,
        scope: Scope::User(user.clone()),
        omits_old_rows: false,
        authors: Author::only(Some(user.clone())),
        mutations: vec![mutation],
    };
    Command::Write(WriteCommand {
        writes: vec![write],
        ..WriteCommand::default()
    })
}

pub fn last_seq(snapshot: &Snapshot) -> SeqId {
    LastSeqs::read(snapshot).unwrap().of(&scope())
}

/// Returns the layout of a cluster that is split.
pub fn layout() -> GroupLayout {
    GroupLayout::split_into(4).unwrap()
}

/// Returns the group that owns the user's rows.
pub fn group(snapshot: &Snapshot) -> RaftGroup {
    raft_groups::layout(snapshot).unwrap().group_of(&scope())
}

pub fn has_empty_outboxes(snapshot: &Snapshot) -> bool {
    layout()
        .groups()
        .map(|group| Outbox::read(snapshot, group).unwrap())
        .all(|outbox| outbox.start() == outbox.end())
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
    // A node's clock can jump back by days, and rows that it writes meanwhile would have expired at `START`.
    let before_all_rows = START.minus_ms(30 * DAY_MS);
    let reader = SliceReader::new(
        &store.snapshot(),
        layouts,
        Slice::new(JOURNAL, &scope()),
        before_all_rows,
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

/// Returns the topic of the inserts into [`JOURNAL`].
pub fn journal_topic() -> TopicDef {
    TopicDef {
        number: TopicNumber(1),
        id: TableId::new(Namespace::default_namespace(), "inserts").unwrap(),
        partitions: 1,
        retention_hours: 1,
        has_explicit_retention: false,
        sources: vec![TopicSource {
            table: JOURNAL,
            operation: Operation::Insert,
            condition: None,
            payload: Payload::Key,
            sql_version: kalam_model::SqlVersion::V1,
            ordering_column: None,
            normalizes_key: false,
        }],
        revision: 1,
        created_at: START,
        attempts_max: Default::default(),
    }
}

/// Returns the seq of the row in each of that topic's messages.
pub fn journal_messages(snapshot: &Snapshot) -> Vec<SeqId> {
    let partition = journal_topic().partition(0);
    let seq_at = |offset| {
        let message = topic::message(snapshot, partition, offset)
            .unwrap()
            .unwrap();
        SeqId(message.payload.rsplit('"').nth(1).unwrap().parse().unwrap())
    };
    (0..topic::extent(snapshot, partition).unwrap().end)
        .map(seq_at)
        .collect()
}
