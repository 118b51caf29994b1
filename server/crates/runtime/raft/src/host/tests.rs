//! Tests of the log and the state machine, with the threads and the database of a real process.

use std::sync::Arc;

use kalam_live::Live;
use kalam_model::member::PROTOCOL;
use kalam_model::topic::{self, Author, Operation, TopicDef, TopicNumber, TopicSource};
use kalam_model::{
    ColumnDef, ColumnId, Command, DataType, MemberId, MetaCommand, Mutation, Namespace, RaftGroup,
    Row, Scope, SqlVersion, TableDef, TableId, TableKind, TableNumber, TableOptions, TableWrite,
    Timestamp, UserId, Value, WriteCommand,
};
use kalam_state::Applier;
use kalam_store::{Store, StoreOptions};
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{RaftLogReader as _, StorageError};
use tempfile::TempDir;

use super::process_environment::{ProcessEnvironment, TokioTypes};
use super::tls::Tls;
use crate::environment::Environment as _;
use crate::log::Log;
use crate::proposal::{Commands, Proposal, Sender};
use crate::records::{AppliedState, Position};
use crate::state_machine::{Hold, Outputs, StateMachine};
use crate::types::{Entry, LogId, Payload, Vote};

type ProcessLog = Log<ProcessEnvironment>;
type ProcessStateMachine = StateMachine<ProcessEnvironment>;

/// A database in a temporary directory, and the threads that use it.
struct Fixture {
    environment: Arc<ProcessEnvironment>,
    store: Store,
    _directory: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let options = StoreOptions {
            has_raft_log: true,
            ..StoreOptions::default()
        };
        let tls = Tls::from_secret(b"secret").unwrap();
        Self {
            environment: Arc::new(ProcessEnvironment::start(tls).unwrap()),
            store: Store::open(directory.path(), &options).unwrap(),
            _directory: directory,
        }
    }

    fn open_log(&self) -> ProcessLog {
        Log::open(&self.environment, &self.store).unwrap()
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.environment.shut_down();
    }
}

struct Builder;

impl StoreBuilder<TokioTypes, ProcessLog, ProcessStateMachine, Fixture> for Builder {
    async fn build(
        &self,
    ) -> Result<(Fixture, ProcessLog, ProcessStateMachine), StorageError<TokioTypes>> {
        let fixture = Fixture::new();
        let (store, log) = (&fixture.store, fixture.open_log());
        let applier = Applier::load(store).unwrap();
        let outputs = Outputs::new(
            RaftGroup::MAIN,
            MemberId(1),
            1,
            Live::detached(store.clone(), &applier),
            Arc::default(),
        );
        let state_machine =
            StateMachine::start(&fixture.environment, store, log.clone(), applier, outputs)
                .unwrap();
        Ok((fixture, log, state_machine))
    }
}

#[tokio::test]
async fn the_storage_suite_of_openraft_passes() {
    Suite::<TokioTypes, ProcessLog, ProcessStateMachine, Builder, Fixture>::test_all(Builder)
        .await
        .unwrap();
}

fn log_id(term: u64, index: u64) -> LogId {
    Position {
        term,
        leader: 1,
        index,
    }
    .into()
}

/// Appends entries of 1 MiB, one at a time.
async fn append(log: &mut ProcessLog, term: u64, indexes: std::ops::Range<u64>) {
    for index in indexes {
        let proposal = Proposal {
            at: Timestamp(0),
            sender: Sender::Job { number: index },
            commands: Commands::join(&[vec![0; 1 << 20]]),
            protocol: None,
        };
        let entry = Entry {
            log_id: log_id(term, index),
            payload: Payload::Normal(proposal),
        };
        log.blocking_append([entry]).await.unwrap();
    }
}

#[tokio::test]
async fn a_log_that_does_not_fit_into_memory_reads_the_same_before_and_after_a_restart() {
    let fixture = Fixture::new();
    let mut log = fixture.open_log();
    append(&mut log, 1, 1..13).await;
    log.truncate_after(Some(log_id(1, 8))).await.unwrap();
    log.save_vote(&Vote::new(2, 1)).await.unwrap();
    append(&mut log, 2, 9..11).await;
    log.purge(log_id(1, 2)).await.unwrap();

    let expected =
        Vec::from_iter((3..11).map(|index| log_id(if index < 9 { 1 } else { 2 }, index)));
    let ids = |entries: Vec<Entry>| Vec::from_iter(entries.iter().map(|entry| entry.log_id));
    for mut log in [log, fixture.open_log()] {
        assert_eq!(
            ids(log.try_get_log_entries(0..100).await.unwrap()),
            expected
        );
        assert_eq!(
            ids(log.limited_get_log_entries(3, 100).await.unwrap()),
            expected[..4]
        );
        assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(2, 1)));
        let state = log.get_log_state().await.unwrap();
        assert_eq!(state.last_purged_log_id, Some(log_id(1, 2)));
        assert_eq!(state.last_log_id, Some(log_id(2, 10)));
    }
}

/// Returns the commands that create a table, and a topic whose condition has had another result before version 4.
fn outdated_topic(sql_version: SqlVersion) -> [MetaCommand; 3] {
    let (name, at) = (Namespace::default_namespace(), Timestamp(0));
    let id = ColumnDef {
        id: ColumnId(1),
        name: "id".to_owned(),
        data_type: DataType::BigInt,
        nullable: false,
        default: None,
        max_chars: None,
        declared: None,
        sql_version,
        initial: Value::Null,
        comment: None,
    };
    let table = TableDef {
        number: TableNumber(0),
        id: TableId::new(name.clone(), "notes").unwrap(),
        kind: TableKind::User,
        primary_key: vec![id.id],
        columns: vec![id],
        options: TableOptions::default(),
        policies: None,
        triggers: Vec::new(),
        schema_version: 1,
        next_column: ColumnId(2),
        comment: None,
        created_at: at,
        updated_at: at,
        constraints: Vec::new(),
    };
    let topic = Box::new(TopicDef {
        number: TopicNumber(1),
        id: TableId::new(name.clone(), "news").unwrap(),
        partitions: 1,
        retention_hours: 1,
        has_explicit_retention: false,
        sources: vec![TopicSource {
            table: TableNumber(1),
            operation: Operation::Insert,
            condition: Some("to_hex(id) = 'a'".to_owned()),
            payload: topic::Payload::Key,
            sql_version,
            ordering_column: None,
            normalizes_key: false,
        }],
        revision: 1,
        created_at: at,
        attempts_max: Default::default(),
    });
    [
        MetaCommand::CreateNamespace { name, at },
        MetaCommand::CreateTable { table },
        MetaCommand::PutTopic { topic },
    ]
}

#[tokio::test]
async fn i2_an_entry_of_an_earlier_release_does_not_get_the_new_result_of_a_topic_condition() {
    let user = UserId::new("alice").unwrap();
    let write = Command::Write(WriteCommand {
        writes: vec![TableWrite {
            table: TableNumber(1),
            schema_version: 1,
            scope: Scope::User(user.clone()),
            omits_old_rows: false,
            authors: Author::only(Some(user)),
            mutations: vec![Mutation::Insert {
                row: Row(vec![Value::BigInt(10)]),
            }],
        }],
        ..WriteCommand::default()
    });
    for (protocol, version, is_applied) in [
        (None, SqlVersion::V2, false),
        (None, SqlVersion::CURRENT, true),
        (Some(PROTOCOL), SqlVersion::V2, true),
    ] {
        let (fixture, _log, state_machine) = Builder.build().await.unwrap();
        let definitions = outdated_topic(version).map(|command| Command::Meta(command).encode());
        let entry = |index, commands: &[Vec<u8>]| Entry {
            log_id: log_id(1, index),
            payload: Payload::Normal(Proposal {
                at: Timestamp::from_unix_ms(1_767_225_600_000),
                sender: Sender::Relay { end: 0 },
                commands: Commands::join(commands),
                protocol,
            }),
        };
        let entries = vec![entry(1, &definitions), entry(2, &[write.encode()])];
        tokio::select! {
            outcome = state_machine.apply_when_synced(entries) => outcome.unwrap(),
            hold = state_machine.outputs.hold.wait_until(Hold::is_waiting) => assert!(hold == Hold::At(2)),
        }
        let applied = AppliedState::read(&fixture.store.latest_snapshot(), RaftGroup::MAIN);
        let index = applied.unwrap().last.unwrap().index;
        assert_eq!(index, if is_applied { 2 } else { 1 });
    }
}
