//! Generates random policies on the table `messages`, and evaluates their conditions with SQL's three-valued logic.

use super::reference_model::{Message, Model, ROOMS, USERS};
use crate::text_generator::SeededRng;

/// The subquery for the rooms of the current user.
const MY_ROOMS: &str = "SELECT room_id FROM members WHERE user_id = CURRENT_USER()";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    All,
    Select,
    Insert,
    Update,
    Delete,
}

/// The inputs that a condition may use. Each variant includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Inputs {
    Key,
    AnyColumn,
    /// Only conditions for writes can use the time.
    Time,
}

#[derive(Clone, Debug)]
pub struct Policy {
    pub command: Command,
    pub is_restrictive: bool,
    pub using: Option<Condition>,
    pub check: Option<Condition>,
}

#[derive(Clone, Debug)]
pub enum Condition {
    /// It is never part of a larger condition.
    True,
    Test(Test),
    Not(Box<Condition>),
    And(Box<[Condition; 2]>),
    Or(Box<[Condition; 2]>),
}

/// A row filter or a membership check.
#[derive(Clone, Copy, Debug)]
pub enum Test {
    RoomBelow(u64),
    RoomIs(u64),
    EvenId,
    Member,
    MemberExists,
    Admin,
    /// The message's id equals one of the user's rooms, which applies the membership list to another column.
    IdListed,
    /// The user is an admin of any room.
    AdminAnywhere,
    /// A colleague of the user is a member of the room. Colleagues have a room in common.
    ColleaguesRoom,
    Own,
    SmallN,
    Public,
    NotDeleted,
    Shared,
    SharedExists,
    ByColleague,
    /// The user and the author are both members of the message's room.
    ByRoomMate,
    UnexpiredMember,
}

impl Policy {
    /// Generates a policy. `read_inputs` limits its condition for reading.
    pub fn random(
        rng: &mut SeededRng,
        command: Command,
        is_restrictive: bool,
        read_inputs: Inputs,
    ) -> Self {
        let has_check = match command {
            Command::Insert => true,
            Command::All | Command::Update => rng.below(2) == 0,
            Command::Select | Command::Delete => false,
        };
        let omits_using =
            command == Command::Insert || (is_restrictive && has_check && rng.below(3) == 0);
        Self {
            command,
            is_restrictive,
            using: (!omits_using).then(|| Condition::random(rng, command.inputs(read_inputs))),
            check: has_check.then(|| Condition::random(rng, Inputs::Time)),
        }
    }

    pub fn sql(&self, number: u64) -> String {
        let kind = if self.is_restrictive {
            " AS RESTRICTIVE"
        } else {
            ""
        };
        let (command, clauses) = (self.command, self.clauses());
        format!("CREATE POLICY p{number} ON messages{kind} FOR {command:?}{clauses}")
    }

    /// Replaces one or both conditions at random, and returns the statement that does the same.
    pub fn alter(&mut self, rng: &mut SeededRng, number: u64, read_inputs: Inputs) -> String {
        let mut new = Self::random(rng, self.command, self.is_restrictive, read_inputs);
        if new.check.is_some() && rng.below(2) == 0 {
            new.using = None;
        }
        let sql = format!("ALTER POLICY p{number} ON messages{}", new.clauses());
        self.using = new.using.or(self.using.take());
        self.check = new.check.or(self.check.take());
        sql
    }

    fn clauses(&self) -> String {
        let clauses = [("USING", &self.using), ("WITH CHECK", &self.check)];
        let clause = |(words, condition): (&str, &Option<Condition>)| {
            Some(format!(" {words} ({})", condition.as_ref()?.sql()))
        };
        clauses.into_iter().filter_map(clause).collect()
    }
}

impl Command {
    /// Returns the inputs of this command's USING clause.
    const fn inputs(self, read_inputs: Inputs) -> Inputs {
        match self {
            Self::All | Self::Select => read_inputs,
            Self::Insert | Self::Update | Self::Delete => Inputs::Time,
        }
    }
}

impl Condition {
    fn random(rng: &mut SeededRng, inputs: Inputs) -> Self {
        match rng.below(14) {
            0 => Self::True,
            _ => Self::tree(rng, inputs, 2),
        }
    }

    fn tree(rng: &mut SeededRng, inputs: Inputs, depth: u32) -> Self {
        let choice = if depth == 0 { 0 } else { rng.below(9) };
        if choice < 4 {
            return Self::Test(Test::random(rng, inputs));
        }
        let mut operand = || Self::tree(rng, inputs, depth - 1);
        match choice {
            4 => Self::Not(Box::new(operand())),
            5 | 6 => Self::And(Box::new([operand(), operand()])),
            _ => Self::Or(Box::new([operand(), operand()])),
        }
    }

    fn sql(&self) -> String {
        match self {
            Self::True => "true".to_owned(),
            Self::Test(test) => test.sql(),
            Self::Not(operand) => format!("NOT ({})", operand.sql()),
            Self::And(operands) => format!("({} AND {})", operands[0].sql(), operands[1].sql()),
            Self::Or(operands) => format!("({} OR {})", operands[0].sql(), operands[1].sql()),
        }
    }

    pub fn inputs(&self) -> Inputs {
        match self {
            Self::True => Inputs::Key,
            Self::Test(test) => test.inputs(),
            Self::Not(operand) => operand.inputs(),
            Self::And(operands) | Self::Or(operands) => {
                operands[0].inputs().max(operands[1].inputs())
            }
        }
    }

    /// Evaluates the condition. `None` stands for NULL.
    pub fn truth(&self, model: &Model, user: &'static str, message: &Message) -> Option<bool> {
        let (operands, deciding) = match self {
            Self::True => return Some(true),
            Self::Test(test) => return test.truth(model, user, message),
            Self::Not(operand) => return operand.truth(model, user, message).map(|truth| !truth),
            Self::And(operands) => (operands, false),
            Self::Or(operands) => (operands, true),
        };
        let truths = [0, 1].map(|at: usize| operands[at].truth(model, user, message));
        if truths.contains(&Some(deciding)) {
            Some(deciding)
        } else {
            truths[0].and(truths[1])
        }
    }
}

impl Test {
    fn random(rng: &mut SeededRng, inputs: Inputs) -> Self {
        let mut tests = vec![
            Self::RoomBelow(rng.below(ROOMS)),
            Self::RoomIs(rng.below(ROOMS)),
            Self::EvenId,
            Self::Member,
            Self::Member,
            Self::Member,
            Self::MemberExists,
            Self::Admin,
            Self::IdListed,
            Self::AdminAnywhere,
            Self::ColleaguesRoom,
            Self::Own,
            Self::Own,
            Self::SmallN,
            Self::Public,
            Self::NotDeleted,
            Self::Shared,
            Self::Shared,
            Self::SharedExists,
            Self::ByColleague,
            Self::ByRoomMate,
            Self::UnexpiredMember,
        ];
        tests.retain(|test| test.inputs() <= inputs);
        tests[rng.below(tests.len() as u64) as usize]
    }

    const fn inputs(self) -> Inputs {
        match self {
            Self::RoomBelow(_)
            | Self::RoomIs(_)
            | Self::EvenId
            | Self::Member
            | Self::MemberExists
            | Self::Admin
            | Self::IdListed
            | Self::AdminAnywhere
            | Self::ColleaguesRoom => Inputs::Key,
            Self::Own
            | Self::SmallN
            | Self::Public
            | Self::NotDeleted
            | Self::Shared
            | Self::SharedExists
            | Self::ByColleague
            | Self::ByRoomMate => Inputs::AnyColumn,
            Self::UnexpiredMember => Inputs::Time,
        }
    }

    fn sql(self) -> String {
        let colleagues = format!("SELECT user_id FROM members WHERE room_id IN ({MY_ROOMS})");
        let exists = |column: &str, rest: &str| {
            format!(
                "EXISTS (SELECT 1 FROM members m WHERE m.room_id = messages.{column} AND {rest})"
            )
        };
        match self {
            Self::RoomBelow(room) => format!("room_id < {room}"),
            Self::RoomIs(room) => format!("room_id = {room}"),
            Self::EvenId => "id % 2 = 0".to_owned(),
            Self::Member => format!("room_id IN ({MY_ROOMS})"),
            Self::MemberExists => exists("room_id", "m.user_id = CURRENT_USER()"),
            Self::Admin => format!("room_id IN ({MY_ROOMS} AND is_admin)"),
            Self::IdListed => format!("id IN ({MY_ROOMS})"),
            Self::AdminAnywhere => {
                "CURRENT_USER() IN (SELECT user_id FROM members WHERE is_admin)".to_owned()
            }
            Self::ColleaguesRoom => {
                format!("room_id IN (SELECT room_id FROM members WHERE user_id IN ({colleagues}))")
            }
            Self::Own => "author = CURRENT_USER()".to_owned(),
            Self::SmallN => "n < 7".to_owned(),
            Self::Public => "is_public".to_owned(),
            Self::NotDeleted => "deleted_at IS NULL".to_owned(),
            Self::Shared => format!("shared_with IN ({MY_ROOMS})"),
            Self::SharedExists => exists("shared_with", "m.user_id = CURRENT_USER()"),
            Self::ByColleague => format!("author IN ({colleagues})"),
            Self::ByRoomMate => exists(
                "room_id",
                &format!("m.user_id = messages.author AND m.room_id IN ({MY_ROOMS})"),
            ),
            Self::UnexpiredMember => format!("room_id IN ({MY_ROOMS} AND expires_at > NOW())"),
        }
    }

    fn truth(self, model: &Model, user: &'static str, message: &Message) -> Option<bool> {
        let (room, id) = message.key;
        let is_in = |user: &'static str, room: u64| model.members.contains_key(&(user, room));
        let mine = |room: u64| model.members.get(&(user, room));
        let is_admin = |room: u64| mine(room).is_some_and(|member| member.is_admin);
        let is_colleague =
            |other: &'static str| (0..ROOMS).any(|room| is_in(user, room) && is_in(other, room));
        Some(match self {
            Self::RoomBelow(end) => room < end,
            Self::RoomIs(wanted) => room == wanted,
            Self::EvenId => id.is_multiple_of(2),
            Self::Member | Self::MemberExists => is_in(user, room),
            Self::Admin => is_admin(room),
            Self::IdListed => is_in(user, id),
            Self::AdminAnywhere => (0..ROOMS).any(is_admin),
            Self::ColleaguesRoom => USERS
                .into_iter()
                .any(|other| is_colleague(other) && is_in(other, room)),
            Self::Own => message.author == user,
            Self::SmallN => message.n < 7,
            Self::Public => message.is_public?,
            Self::NotDeleted => !message.is_deleted,
            // NULL IN (…) is false if the subquery is empty.
            Self::Shared if !is_colleague(user) => false,
            Self::Shared => is_in(user, message.shared_with?),
            Self::SharedExists => message.shared_with.is_some_and(|room| is_in(user, room)),
            Self::ByColleague => is_colleague(message.author),
            Self::ByRoomMate => is_in(user, room) && is_in(message.author, room),
            Self::UnexpiredMember => mine(room).is_some_and(|member| !member.is_expired),
        })
    }
}
