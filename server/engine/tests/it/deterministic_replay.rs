//! Tests that replaying a log produces the same bytes regardless of how commands are batched (I2), and that a rejected
//! command writes nothing (I3).

use kalam_model::{
    ApplyResult, AuditRecord, Authentication, Command, MetaCommand, Namespace, RefreshFamily,
    RequestRecord, Role, Scope, SeqId, Slot, TableDef, TableKind, TableNumber, UserRecord, ViewDef,
    WriteCommand,
};
use kalam_store::Store;

use crate::support::{
    Fixture, Random, altered, at, delete, dump, insert, ready_indexes, table_def, table_write,
    update, user, write,
};

/// A generator of random commands of all types. It tracks the tables and rows that may exist.
struct LogGenerator {
    random: Random,
    commands: Vec<Command>,
    tables: Vec<TableDef>,
    seqs: Vec<SeqId>,
}

impl LogGenerator {
    fn seeded(seed: u64, length: usize) -> Vec<Command> {
        let mut log = Self {
            random: Random(seed),
            commands: Vec::new(),
            tables: Vec::new(),
            seqs: Vec::new(),
        };
        // A separate database provides the table numbers and seqs that later commands refer to.
        let mut fixture = Fixture::new();
        let at = at(0);
        log.push(
            &mut fixture,
            Command::Meta(MetaCommand::CreateNamespace {
                name: Namespace::default_namespace(),
                at,
            }),
        );
        while log.commands.len() < length {
            let command = log.next();
            log.push(&mut fixture, command);
        }
        log.commands
    }

    fn push(&mut self, fixture: &mut Fixture, command: Command) {
        let applied = fixture.commit([command.clone()]).remove(0);
        let dropped = match &command {
            Command::Meta(MetaCommand::DropTable { number, .. })
                if applied == ApplyResult::Done =>
            {
                Some(*number)
            }
            _ => None,
        };
        self.commands.push(command);
        match applied {
            ApplyResult::Written(outcome) => self.seqs.push(outcome.last_seq),
            ApplyResult::Table(table) => {
                self.tables.retain(|known| known.number != table.number);
                self.tables.push(table.clone());
                let indexes =
                    (table.kind == TableKind::User).then(|| ready_indexes(table.number, &[&[2]]));
                self.push(fixture, Command::PutSchema { table });
                if let Some(indexes) = indexes {
                    self.push(fixture, indexes);
                }
            }
            _ => {}
        }
        if let Some(table) = dropped {
            self.tables.retain(|known| known.number != table);
            self.push(fixture, Command::DropTable { table });
        }
    }

    fn next(&mut self) -> Command {
        match self.random.below(20) {
            0 => self.create_table(),
            1 => self.alter_table(),
            2 if self.random.below(8) == 0 => self.drop_table(),
            3 => self.user(),
            4 => self.session(),
            5 => self.purge(),
            6 => self.other(),
            _ => self.rows(),
        }
    }

    fn time(&mut self) -> kalam_model::Timestamp {
        at(self.commands.len() as u64 * 500 + self.random.below(900))
    }

    fn table(&mut self) -> Option<TableDef> {
        let index = self.random.below(self.tables.len().max(1) as u64);
        self.tables.get(index as usize).cloned()
    }

    fn create_table(&mut self) -> Command {
        let kind =
            [TableKind::User, TableKind::Shared, TableKind::Stream][self.random.below(3) as usize];
        let name = format!("t{}", self.random.below(6));
        Command::Meta(MetaCommand::CreateTable {
            table: table_def(&name, kind),
        })
    }

    fn alter_table(&mut self) -> Command {
        let Some(mut table) = self.table() else {
            return self.create_table();
        };
        table.schema_version += 1;
        table.comment = Some(format!("version {}", table.schema_version));
        Command::Meta(MetaCommand::AlterTable { table })
    }

    fn drop_table(&mut self) -> Command {
        let Some(table) = self.table() else {
            return self.create_table();
        };
        Command::Meta(MetaCommand::DropTable {
            id: table.id,
            number: table.number,
        })
    }

    fn rows(&mut self) -> Command {
        let Some(table) = self.table() else {
            return self.create_table();
        };
        let scope = match table.kind {
            TableKind::Shared => Scope::Shared,
            _ => Scope::User(user(["alice", "bob"][self.random.below(2) as usize])),
        };
        let old = self
            .seqs
            .get(self.random.below(self.seqs.len().max(1) as u64) as usize)
            .copied()
            .unwrap_or_default();
        let id = i64::try_from(self.random.below(8)).unwrap();
        let mutation = match self.random.below(5) {
            0 => update(old, id, "updated"),
            1 => delete(old),
            _ => insert(id, "inserted"),
        };
        let time = self.time();
        let mut part = table_write(table.number, &scope, vec![mutation]);
        part.schema_version = table.schema_version - u32::from(self.random.below(10) == 0);
        let request = (self.random.below(4) == 0).then(|| RequestRecord {
            on_behalf_of: Vec::new(),
            slot: Slot(3),
            user: user("alice"),
            id: format!("r{}", self.random.below(20)),
            hash: self.random.below(2),
            answer: vec![7],
        });
        Command::Write(WriteCommand {
            request,
            ..write(time, vec![part])
        })
    }

    fn user(&mut self) -> Command {
        let user = UserRecord {
            id: user(&format!("u{}", self.random.below(4))),
            role: Role::User,
            email: None,
            authentication: Authentication::Internal,
            storage_id: None,
            version: 1,
            revision: 1 + u32::try_from(self.random.below(3)).unwrap(),
            created_at: at(0),
            updated_at: self.time(),
            deleted_at: (self.random.below(3) == 0).then(|| at(0)),
            purged_at: None,
            last_seen: None,
            impersonation: None,
        };
        Command::Meta(match self.random.below(3) {
            0 => MetaCommand::CreateUser { user },
            1 => MetaCommand::PutLastSeen {
                users: vec![(user.id, self.time())],
            },
            _ => MetaCommand::PutUser { user },
        })
    }

    fn session(&mut self) -> Command {
        let id = format!("f{}", self.random.below(4));
        let from = u32::try_from(self.random.below(3)).unwrap();
        Command::Meta(match self.random.below(3) {
            0 => MetaCommand::PutRefreshFamily {
                family: RefreshFamily {
                    id,
                    user: user("u1"),
                    user_version: 1,
                    generation: 0,
                    expires_at: self.time(),
                    revoked: false,
                    retry_key: None,
                },
            },
            1 => MetaCommand::RotateRefresh {
                id,
                from,
                expires_at: self.time(),
                retry_key: None,
            },
            _ => MetaCommand::RevokeRefresh { id },
        })
    }

    fn purge(&mut self) -> Command {
        let below = SeqId::at_time(self.time().unix_ms().saturating_sub(20_000));
        let table = self.table().map_or(TableNumber(99), |table| table.number);
        match self.random.below(7) {
            0 => Command::PurgeTombstones {
                table,
                below,
                scopes: vec![Scope::Shared, Scope::User(user("alice"))],
            },
            1 => Command::ExpireStream { table, below },
            2 => Command::PurgeRequests {
                before: kalam_model::Timestamp::from_unix_ms(below.unix_ms()),
            },
            3 => Command::PurgeUser { user: user("bob") },
            4 => Command::Meta(MetaCommand::PurgeRefreshFamilies {
                ids: vec!["f1".to_owned(), "f2".to_owned()],
                ended_before: self.time(),
            }),
            5 => Command::Meta(MetaCommand::PurgeUser {
                id: user("u1"),
                revision: 2,
                at: self.time(),
            }),
            _ => Command::Meta(MetaCommand::PurgeAudit { before: at(1_000) }),
        }
    }

    fn other(&mut self) -> Command {
        let id = table_def(&format!("v{}", self.random.below(3)), TableKind::User).id;
        Command::Meta(match self.random.below(4) {
            0 => MetaCommand::PutView {
                view: ViewDef {
                    bindings: Vec::new(),
                    id,
                    columns: Vec::new(),
                    query: "SELECT 1".to_owned(),
                    owner: user("root"),
                    created_at: at(0),
                },
                replace: self.random.below(2) == 0,
            },
            1 => MetaCommand::DropView { id },
            2 => MetaCommand::PutSetting {
                name: "s".to_owned(),
                value: format!("{}", self.random.below(9)),
            },
            _ => MetaCommand::Audit {
                record: AuditRecord {
                    at: self.time(),
                    actor: user("root"),
                    as_user: None,
                    action: "A".to_owned(),
                    target: "t".to_owned(),
                    result: "ok".to_owned(),
                    details: None,
                    request_id: None,
                    address: None,
                },
            },
        })
    }
}

/// Applies the log to an empty database, with up to `per_commit` commands per commit.
fn replayed(log: &[Command], per_commit: usize) -> (Store, Vec<ApplyResult>) {
    let mut fixture = Fixture::new();
    let mut applied = Vec::new();
    for commands in log.chunks(per_commit) {
        applied.extend(fixture.commit(commands.iter().cloned()));
    }
    (fixture.store, applied)
}

#[test]
fn i2_replay_produces_the_same_bytes() {
    for seed in 0..8 {
        let log = LogGenerator::seeded(seed, 500);
        let (once, results) = replayed(&log, 1);
        let expected = dump(&once);
        assert!(expected.lines().count() > 40, "{expected}");
        for per_commit in [7, 500] {
            let (again, same_results) = replayed(&log, per_commit);
            assert_eq!(
                dump(&again),
                expected,
                "seed {seed}, {per_commit} commands in a commit"
            );
            assert_eq!(
                same_results, results,
                "seed {seed}, {per_commit} commands in a commit"
            );
        }
    }
}

#[test]
fn i2_a_restart_between_commits_changes_nothing() {
    let log = LogGenerator::seeded(42, 300);
    let (once, _) = replayed(&log, 1);
    let mut fixture = Fixture::new();
    for command in &log {
        fixture = Fixture::on(fixture.store.clone());
        fixture.commit([command.clone()]);
    }
    assert_eq!(dump(&fixture.store), dump(&once));
}

#[test]
fn i3_a_rejected_command_leaves_no_trace() {
    let (mut fixture, table) = Fixture::with_table(TableKind::User);
    let other = fixture.create_table(table_def("other", TableKind::Shared));
    let scope = Scope::User(user("alice"));
    fixture.write(write(
        at(1),
        vec![table_write(table.def.number, &scope, vec![insert(1, "a")])],
    ));
    let before = dump(&fixture.store);
    let bad_ends = [
        insert(1, "again"),
        update(SeqId(5), 1, "stale"),
        delete(SeqId(5)),
    ];
    for bad in bad_ends {
        let parts = vec![
            table_write(other.def.number, &Scope::Shared, vec![insert(1, "b")]),
            table_write(
                table.def.number,
                &scope,
                vec![insert(2, "b"), insert(3, "b"), bad],
            ),
        ];
        let request = RequestRecord {
            on_behalf_of: Vec::new(),
            slot: Slot(1),
            user: user("alice"),
            id: "r".to_owned(),
            hash: 1,
            answer: vec![],
        };
        let applied = fixture.write(WriteCommand {
            request: Some(request),
            ..write(at(9), parts)
        });
        assert!(matches!(applied, ApplyResult::Rejected(_)), "{applied:?}");
        assert_eq!(dump(&fixture.store), before);
    }
    let next = altered(&TableDef::clone(&table.def), "extra");
    let skipped = TableDef {
        schema_version: 9,
        ..next
    };
    fixture.commit([Command::Meta(MetaCommand::AlterTable { table: skipped })]);
    assert_eq!(dump(&fixture.store), before);
}
