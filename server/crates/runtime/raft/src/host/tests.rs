//! Tests of the log and the state machine, with the threads and the database of a real process.

use std::sync::Arc;

use kalam_live::Live;
use kalam_model::{MemberId, RaftGroup, Timestamp};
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
use crate::records::Position;
use crate::state_machine::{Outputs, StateMachine};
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
