//! Tests the ownership records of a cluster's presence rows.

use std::sync::Arc;

use kalam_engine::Table;
use kalam_model::topic::Author;
use kalam_model::{
    ApplyResult, Command, MemberId, Mutation, PresenceCommand, RaftGroup, Scope, SeqId, SocketId,
    TableKind,
};
use kalam_store::presence_records::{self, PresenceRow};

use crate::support::{
    Fixture, alice, at, delete, insert, rows_at, table_def, table_write, user, write, written,
};

/// A database with one presence table, whose TTL is 30 seconds.
struct Online {
    fixture: Fixture,
    table: Arc<Table>,
}

impl Online {
    fn new() -> Self {
        let (mut fixture, _) = Fixture::with_table(TableKind::User);
        let mut def = table_def("online", TableKind::Stream);
        def.options.deletes_on_disconnect = true;
        let table = fixture.create_table(def);
        Self { fixture, table }
    }

    fn apply(&mut self, command: Command) -> ApplyResult {
        self.fixture.commit([command]).remove(0)
    }

    /// Writes as alice through a socket of member 1, and returns the first seq.
    fn write(&mut self, run: u64, scope: &Scope, mutations: Vec<Mutation>) -> SeqId {
        let mut part = table_write(self.table.def.number, scope, mutations);
        part.authors = Author::only(Some(user("alice")));
        let socket = SocketId {
            member: MemberId(1),
            run,
            number: 7,
        };
        let write = write(at(0), vec![part]);
        let command = Command::Presence(PresenceCommand::Write { socket, write });
        written(&self.apply(command)).first_seq
    }

    fn end(&mut self, last_run: u64, offset_ms: u64) -> ApplyResult {
        self.apply(Command::Presence(PresenceCommand::End {
            sockets: vec![SocketId::up_to_run(MemberId(1), last_run)],
            time: at(offset_ms),
        }))
    }

    fn records(&self) -> Vec<PresenceRow> {
        let all = SocketId::up_to_run(MemberId(1), u64::MAX);
        presence_records::of_sockets(
            &self.fixture.store.snapshot(),
            RaftGroup::MAIN,
            &all,
            usize::MAX,
        )
        .unwrap()
    }

    fn recorded_seqs(&self) -> Vec<SeqId> {
        self.records().iter().map(|record| record.seq).collect()
    }

    fn row_seqs(&self) -> Vec<SeqId> {
        let rows = rows_at(&self.fixture.store, &self.table, &alice(), at(0));
        rows.into_iter().map(|(seq, _)| seq).collect()
    }
}

fn inserts(count: i64) -> Vec<Mutation> {
    (0..count).map(|id| insert(id, "here")).collect()
}

#[test]
fn ending_presence_is_bounded_and_idempotent_and_spares_later_runs() {
    let mut online = Online::new();
    online.write(1, &alice(), inserts(1_500));
    let later = online.write(2, &alice(), inserts(1));
    assert_eq!(online.end(1, 0), ApplyResult::Unfinished);
    assert_eq!(online.end(1, 0), ApplyResult::Done);
    let last_seq = online.fixture.applier.last_seq();
    assert_eq!(online.end(1, 0), ApplyResult::Done);
    assert_eq!(online.fixture.applier.last_seq(), last_seq);
    assert_eq!(online.row_seqs(), [later]);
    assert_eq!(online.recorded_seqs(), [later]);
}

#[test]
fn an_expired_row_is_not_deleted_again() {
    let mut online = Online::new();
    let seq = online.write(1, &alice(), inserts(1));
    assert_eq!(online.end(1, 31_000), ApplyResult::Done);
    assert_eq!(online.fixture.applier.last_seq(), seq);
    assert!(online.records().is_empty());
}

#[test]
fn records_go_away_with_their_row_their_user_and_their_table() {
    let mut online = Online::new();
    let table = online.table.def.number;
    let first = online.write(1, &alice(), inserts(2));
    let second = SeqId(first.0 + 1);
    let replacing = online.write(1, &alice(), vec![delete(second), insert(2, "there")]);
    let third = SeqId(replacing.0 + 1);
    assert_eq!(online.recorded_seqs(), [first, third]);

    let below = third;
    online.apply(Command::ExpireStream { table, below });
    assert_eq!(online.recorded_seqs(), [third]);

    let shared = online.write(1, &Scope::Shared, inserts(1));
    online.apply(Command::PurgeUser {
        user: user("alice"),
    });
    assert_eq!(online.recorded_seqs(), [shared]);
    assert_eq!(online.records()[0].author, None);

    online.apply(Command::DropTable { table });
    assert!(online.records().is_empty());
}
