//! Generates random logs with commands of all types. Most commands fit the state that the earlier ones have produced.

mod add_primary_key;
mod all_users_jobs;
mod connectors;
mod definitions;
mod records;
mod rows;
mod storages;
mod topics;
mod uploads;

use kalam_model::{
    ApplyResult, Command, MetaCommand, Namespace, Scope, SeqId, TableDef, Timestamp, UserId,
};

use crate::support::{Fixture, Random, at, user};

/// A generator of commands, and the database that tells it which tables, rows and topics exist.
pub struct LogGenerator {
    pub random: Random,
    pub fixture: Fixture,
    /// The commands that were applied so far.
    pub log: Vec<Command>,
    /// The seqs of the writes so far.
    seqs: Vec<SeqId>,
}

impl LogGenerator {
    pub fn new(seed: u64, fixture: Fixture) -> Self {
        let mut generator = Self {
            random: Random(seed),
            fixture,
            log: Vec::new(),
            seqs: Vec::new(),
        };
        generator.apply(Command::Meta(MetaCommand::CreateNamespace {
            name: Namespace::default_namespace(),
            at: at(0),
        }));
        generator
    }

    pub fn generate(mut self, length: usize) -> Vec<Command> {
        while self.log.len() < length {
            let mut command = self.next_command();
            if command.is_auditable() && self.one_in(4) {
                command = Command::Audited {
                    record: Box::new(self.audit_record()),
                    command: Box::new(command),
                };
            }
            self.apply(command);
        }
        self.log
    }

    pub fn apply(&mut self, command: Command) {
        self.log.push(command.clone());
        if let [ApplyResult::Written(outcome)] = self.fixture.commit_with_follow_ups([command])[..]
        {
            self.seqs.push(outcome.last_seq);
        }
    }

    pub fn next_command(&mut self) -> Command {
        let command = match self.random.below(55) {
            0 => None,
            1 | 2 => self.alter_table(),
            3 if self.one_in(6) => self.drop_table(),
            4 | 5 => self.index(),
            6 => Some(self.user()),
            7 => Some(self.session()),
            8 => Some(self.purge()),
            9 => Some(self.other()),
            10 => Some(self.key_or_saved_query()),
            11 => Some(self.member()),
            12 | 13 => self.define_topic(),
            14..=17 => self.consume(),
            18..=21 => self.segment(),
            22 => Some(self.end_presence()),
            23 => Some(self.storage()),
            24 => self.file_records(),
            25 | 26 => self.all_users_job(),
            27..=32 => self.upload(),
            33..=35 => self.connector(),
            36 | 37 => self.change_definitions(),
            _ => self.write(),
        };
        command.unwrap_or_else(|| self.create_table())
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.random.below(count) == 0
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        self.try_pick(items).unwrap()
    }

    fn try_pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        let index = self.random.below(items.len().max(1) as u64);
        items.get(index as usize).cloned()
    }

    /// Returns the name of an account, which may not exist.
    fn account(&mut self) -> UserId {
        user(&format!("u{}", self.random.below(4)))
    }

    fn time(&mut self) -> Timestamp {
        at(self.log.len() as u64 * 500 + self.random.below(900))
    }

    fn table(&mut self, is_wanted: impl Fn(&TableDef) -> bool) -> Option<TableDef> {
        let catalog = self.fixture.applier.catalog();
        let tables = Vec::from_iter(catalog.tables().filter(|table| is_wanted(&table.def)));
        self.try_pick(&tables)
            .map(|table| TableDef::clone(&table.def))
    }
}

/// Returns a directory that tables can compete for. Scopes cannot, because a split cluster rejects such templates.
fn folder_of(scope: &Scope, number: u32) -> String {
    match scope {
        Scope::Shared => format!("shared/{number}"),
        Scope::User(user) => format!("user/{user}/{number}"),
    }
}
