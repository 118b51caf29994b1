//! A naive reference model of row-level security. It keeps all rows in maps and evaluates every condition for every
//! row.

use std::collections::BTreeMap;

use super::random_policies::{Command, Condition, Inputs, Policy};
use crate::text_generator::SeededRng;

pub const USERS: [&str; 3] = ["alice", "bob", "carol"];
pub const ROOMS: u64 = 4;
pub const IDS: u64 = 5;

const PAST: &str = "'2020-01-01T00:00:00Z'";
const FUTURE: &str = "'2200-01-01T00:00:00Z'";

/// The columns of `messages` outside its primary key.
const COLUMNS: [&str; 6] = [
    "author",
    "n",
    "shared_with",
    "is_public",
    "deleted_at",
    "body",
];

/// The room and id of a message.
pub type Key = (u64, u64);

/// The number of rows that a statement has written, or its error code.
pub type Outcome = Result<u64, &'static str>;

const DENIED: Outcome = Err("PERMISSION_DENIED");

#[derive(Clone, Copy, Debug)]
pub struct Message {
    pub key: Key,
    pub author: &'static str,
    pub n: u64,
    /// Another room.
    pub shared_with: Option<u64>,
    pub is_public: Option<bool>,
    pub is_deleted: bool,
    /// No policy reads it.
    pub body: &'static str,
}

#[derive(Clone, Copy, Debug)]
pub struct Member {
    pub is_admin: bool,
    pub is_expired: bool,
}

/// The SET clause of an UPDATE, which copies one of [`COLUMNS`] from a message.
#[derive(Clone, Copy, Debug)]
pub struct Assignment {
    column: usize,
    source: Message,
}

#[derive(Clone, Default)]
pub struct Model {
    /// The memberships by user and room.
    pub members: BTreeMap<(&'static str, u64), Member>,
    pub messages: BTreeMap<Key, Message>,
    pub policies: BTreeMap<u64, Policy>,
}

pub fn pick<T: Copy>(rng: &mut SeededRng, from: &[T]) -> T {
    from[rng.below(from.len() as u64) as usize]
}

/// Returns the statements that create the model's tables, with a random choice of keys and indexes.
pub fn create_tables(rng: &mut SeededRng) -> String {
    let key = pick(rng, &["user_id, room_id", "room_id, user_id"]);
    let first = pick(rng, &["n", "id", "room_id, n DESC", "author"]);
    let second = pick(
        rng,
        &["shared_with", "is_public, n", "author, n", "deleted_at"],
    );
    format!(
        "CREATE SHARED TABLE members (
           user_id TEXT, room_id BIGINT, is_admin BOOLEAN, expires_at TIMESTAMP, PRIMARY KEY ({key}));
         CREATE INDEX ON members (user_id);
         CREATE SHARED TABLE messages (room_id INT, id INT, author TEXT, n INT, shared_with INT, is_public BOOLEAN,
           deleted_at TIMESTAMP, body TEXT, PRIMARY KEY (room_id, id));
         CREATE INDEX first_index ON messages ({first});
         CREATE INDEX second_index ON messages ({second})"
    )
}

impl Message {
    pub fn random(rng: &mut SeededRng) -> Self {
        Self {
            key: (rng.below(ROOMS), rng.below(IDS)),
            author: pick(rng, &USERS),
            n: rng.below(10),
            shared_with: Some(rng.below(ROOMS + 1)).filter(|room| *room < ROOMS),
            is_public: pick(rng, &[None, Some(false), Some(true), Some(true)]),
            is_deleted: rng.below(4) == 0,
            body: "7",
        }
    }

    /// Returns any message with this key.
    pub fn with_key(key: Key) -> Self {
        Self {
            key,
            ..Self::random(&mut SeededRng::seeded(0))
        }
    }

    /// Returns the values of [`COLUMNS`] as SQL.
    pub fn literals(&self) -> [String; 6] {
        let or_null = |value: Option<String>| value.unwrap_or_else(|| "NULL".to_owned());
        [
            format!("'{}'", self.author),
            self.n.to_string(),
            or_null(self.shared_with.map(|room| room.to_string())),
            or_null(self.is_public.map(|flag| flag.to_string())),
            or_null(self.is_deleted.then(|| PAST.to_owned())),
            format!("'{}'", self.body),
        ]
    }

    pub fn insert_sql(&self) -> String {
        let ((room, id), rest) = (self.key, self.literals().join(", "));
        format!("INSERT INTO messages VALUES ({room}, {id}, {rest})")
    }

    pub fn upsert_sql(&self) -> String {
        let all = COLUMNS.map(|name| format!("{name} = excluded.{name}"));
        let (insert, all) = (self.insert_sql(), all.join(", "));
        format!("{insert} ON CONFLICT (room_id, id) DO UPDATE SET {all}")
    }
}

impl Assignment {
    pub fn random(rng: &mut SeededRng) -> Self {
        Self {
            column: pick(rng, &[0, 1, 1, 2, 3, 4]),
            source: Message::random(rng),
        }
    }

    pub fn sql(&self) -> String {
        let values = self.source.literals();
        format!("{} = {}", COLUMNS[self.column], values[self.column])
    }

    fn apply(&self, mut row: Message) -> Message {
        match COLUMNS[self.column] {
            "author" => row.author = self.source.author,
            "n" => row.n = self.source.n,
            "shared_with" => row.shared_with = self.source.shared_with,
            "is_public" => row.is_public = self.source.is_public,
            "deleted_at" => row.is_deleted = self.source.is_deleted,
            other => unreachable!("{other} is never assigned"),
        }
        row
    }
}

impl Model {
    /// Adds, changes or removes a random membership, and returns the statement that does the same.
    pub fn change_membership(&mut self, rng: &mut SeededRng) -> String {
        let (user, room) = (pick(rng, &USERS), rng.below(ROOMS));
        let Some(is_admin) = pick(rng, &[None, Some(false), Some(true)]) else {
            self.members.remove(&(user, room));
            return format!("DELETE FROM members WHERE user_id = '{user}' AND room_id = {room}");
        };
        let is_expired = rng.below(3) == 0;
        let member = Member {
            is_admin,
            is_expired,
        };
        self.members.insert((user, room), member);
        let expires_at = if is_expired { PAST } else { FUTURE };
        format!(
            "INSERT INTO members VALUES ('{user}', {room}, {is_admin}, {expires_at})
             ON CONFLICT (user_id, room_id) DO UPDATE SET is_admin = {is_admin}, expires_at = {expires_at}"
        )
    }

    pub fn may_see(&self, user: &'static str, message: &Message) -> bool {
        self.satisfies(user, Command::Select, message, using)
    }

    /// Returns whether the visibility of a row may depend on columns outside its primary key.
    pub fn can_hide_rows(&self) -> bool {
        let conditions = || self.conditions(Command::Select, using);
        let is_true = |condition: &Condition| matches!(condition, Condition::True);
        let allows_all = conditions().any(|(is_restrictive, one)| !is_restrictive && is_true(one))
            && conditions().all(|(is_restrictive, one)| !is_restrictive || is_true(one));
        !allows_all && conditions().any(|(_, one)| one.inputs() > Inputs::Key)
    }

    /// Applies an INSERT. `on_conflict` is the SET clause of its DO UPDATE.
    pub fn insert(
        &mut self,
        user: &'static str,
        message: Message,
        on_conflict: Option<Assignment>,
    ) -> Outcome {
        let may_read = on_conflict.is_none() || self.may_see(user, &message);
        if !may_read || !self.satisfies(user, Command::Insert, &message, check) {
            return DENIED;
        }
        match (self.messages.get(&message.key).copied(), on_conflict) {
            (None, _) => {
                self.messages.insert(message.key, message);
                Ok(1)
            }
            (Some(_), None) => Err("CONSTRAINT_VIOLATION"),
            (Some(old), Some(_)) if !self.may_touch(user, Command::Update, &old) => DENIED,
            (Some(_), set) => self.change(user, &|row| row.key == message.key, set),
        }
    }

    /// Applies an UPDATE whose WHERE clause reads a column, or a DELETE if `set` is `None`. A statement that fails may
    /// have changed some rows of the model.
    pub fn change(
        &mut self,
        user: &'static str,
        is_meant: &dyn Fn(&Message) -> bool,
        set: Option<Assignment>,
    ) -> Outcome {
        let command = set.map_or(Command::Delete, |_| Command::Update);
        let mut rows = Vec::from_iter(self.messages.values().copied());
        rows.retain(|row| is_meant(row) && self.may_touch(user, command, row));
        for row in &rows {
            match set.map(|set| set.apply(*row)) {
                Some(new) if !self.satisfies(user, command, &new, check) => return DENIED,
                Some(new) if !self.may_see(user, &new) => return DENIED,
                Some(new) => self.messages.insert(row.key, new),
                None => self.messages.remove(&row.key),
            };
        }
        Ok(rows.len() as u64)
    }

    /// Returns whether an UPDATE or a DELETE finds the row.
    fn may_touch(&self, user: &'static str, command: Command, message: &Message) -> bool {
        self.may_see(user, message) && self.satisfies(user, command, message, using)
    }

    fn satisfies(
        &self,
        user: &'static str,
        command: Command,
        message: &Message,
        clause: Clause,
    ) -> bool {
        let conditions = || self.conditions(command, clause);
        let holds = |condition: &Condition| condition.truth(self, user, message) == Some(true);
        conditions().any(|(is_restrictive, one)| !is_restrictive && holds(one))
            && conditions().all(|(is_restrictive, one)| !is_restrictive || holds(one))
    }

    /// Returns the conditions for a command, each with whether its policy is restrictive.
    fn conditions(
        &self,
        command: Command,
        clause: Clause,
    ) -> impl Iterator<Item = (bool, &Condition)> {
        let policies = self.policies.values();
        policies
            .filter(move |policy| [command, Command::All].contains(&policy.command))
            .filter_map(move |policy| Some((policy.is_restrictive, clause(policy)?)))
    }
}

/// A function that selects the condition of a policy.
type Clause = fn(&Policy) -> Option<&Condition>;

fn using(policy: &Policy) -> Option<&Condition> {
    policy.using.as_ref()
}

fn check(policy: &Policy) -> Option<&Condition> {
    policy.check.as_ref().or(using(policy))
}
