//! A naive reference model of row-level security. It keeps all rows in maps and evaluates every condition for every
//! row.

use std::collections::BTreeMap;

use crate::text_generator::SeededRng;

pub const USERS: [&str; 3] = ["alice", "bob", "carol"];
pub const ROOMS: u64 = 4;
pub const IDS: u64 = 5;

/// The room and id of a message.
pub type Key = (u64, u64);

#[derive(Clone, Copy, Debug)]
pub struct Message {
    pub key: Key,
    pub author: &'static str,
    pub n: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    All,
    Select,
    Insert,
    Update,
    Delete,
}

/// One conjunct of a policy's condition.
#[derive(Clone, Copy, Debug)]
enum Conjunct {
    True,
    RoomBelow(u64),
    RoomIs(u64),
    EvenId,
    Member,
    Admin,
    /// The message's id equals one of the user's rooms, which applies the membership list to another column.
    IdListed,
    // Conditions on columns outside the key.
    Own,
    SmallN,
}

#[derive(Clone, Debug)]
pub struct Policy {
    command: Command,
    using: Vec<Conjunct>,
    check: Vec<Conjunct>,
}

#[derive(Clone, Default)]
pub struct Model {
    /// The memberships by user and room. The value is whether the member is an admin.
    pub members: BTreeMap<(&'static str, u64), bool>,
    pub messages: BTreeMap<Key, Message>,
    pub policies: BTreeMap<u64, Policy>,
}

impl Conjunct {
    fn some(rng: &mut SeededRng, only_key: bool) -> Vec<Self> {
        let count = 1 + rng.below(3) / 2;
        let part = |_| match rng.below(if only_key { 12 } else { 17 }) {
            0 => Self::True,
            1 => Self::RoomBelow(rng.below(ROOMS)),
            2 => Self::RoomIs(rng.below(ROOMS)),
            3 => Self::EvenId,
            4..=8 => Self::Member,
            9 | 10 => Self::Admin,
            11 => Self::IdListed,
            12..=14 => Self::Own,
            _ => Self::SmallN,
        };
        (0..count).map(part).collect()
    }

    fn sql(self) -> String {
        const MINE: &str = "SELECT room_id FROM members WHERE user_id = CURRENT_USER()";
        match self {
            Self::True => "true".to_owned(),
            Self::RoomBelow(room) => format!("room_id < {room}"),
            Self::RoomIs(room) => format!("room_id = {room}"),
            Self::EvenId => "id % 2 = 0".to_owned(),
            Self::Member => format!("room_id IN ({MINE})"),
            Self::Admin => format!("room_id IN ({MINE} AND is_admin)"),
            Self::IdListed => format!("id IN ({MINE})"),
            Self::Own => "author = CURRENT_USER()".to_owned(),
            Self::SmallN => "n < 7".to_owned(),
        }
    }

    fn holds(self, model: &Model, user: &'static str, message: &Message) -> bool {
        let (room, id) = message.key;
        match self {
            Self::True => true,
            Self::RoomBelow(end) => room < end,
            Self::RoomIs(wanted) => room == wanted,
            Self::EvenId => id % 2 == 0,
            Self::Member => model.members.contains_key(&(user, room)),
            Self::Admin => model.members.get(&(user, room)) == Some(&true),
            Self::IdListed => model.members.contains_key(&(user, id)),
            Self::Own => message.author == user,
            Self::SmallN => message.n < 7,
        }
    }
}

impl Policy {
    pub fn random(rng: &mut SeededRng, command: Command) -> Self {
        let using = match command {
            Command::Insert => Vec::new(),
            _ => Conjunct::some(rng, matches!(command, Command::All | Command::Select)),
        };
        let has_check = match command {
            Command::Insert => true,
            Command::All | Command::Update => rng.below(2) == 0,
            Command::Select | Command::Delete => false,
        };
        let check = has_check.then(|| Conjunct::some(rng, false));
        Self {
            command,
            using,
            check: check.unwrap_or_default(),
        }
    }

    pub fn sql(&self, number: u64) -> String {
        let mut sql = format!("CREATE POLICY p{number} ON messages FOR {:?}", self.command);
        for (words, parts) in [("USING", &self.using), ("WITH CHECK", &self.check)] {
            if !parts.is_empty() {
                let parts = Vec::from_iter(parts.iter().map(|part| part.sql()));
                sql += &format!(" {words} ({})", parts.join(" AND "));
            }
        }
        sql
    }
}

impl Model {
    /// Returns whether the row satisfies USING. UPDATE and DELETE must also satisfy the SELECT policies.
    pub fn may_touch(&self, user: &'static str, command: Command, message: &Message) -> bool {
        [Command::Select, command]
            .into_iter()
            .all(|command| self.satisfies(user, command, message, |policy| &policy.using))
    }

    pub fn may_write(&self, user: &'static str, command: Command, message: &Message) -> bool {
        self.satisfies(user, command, message, |policy| match &policy.check[..] {
            [] => &policy.using,
            check => check,
        })
    }

    pub fn may_see(&self, user: &'static str, key: Key) -> bool {
        let (author, n) = ("", 0);
        self.may_touch(user, Command::Select, &Message { key, author, n })
    }

    fn satisfies(
        &self,
        user: &'static str,
        command: Command,
        message: &Message,
        parts_of: fn(&Policy) -> &[Conjunct],
    ) -> bool {
        self.policies.values().any(|policy| {
            [command, Command::All].contains(&policy.command)
                && parts_of(policy)
                    .iter()
                    .all(|part| part.holds(self, user, message))
        })
    }
}
