//! Generates the statements of a history and renders them as SQL. Keys and values are few, so that transactions often
//! touch the same rows.

use crate::support::random::Random;

pub const USERS: [&str; 2] = ["alice", "bob"];

/// The rooms that statements use are those below this number.
pub const ROOMS: i64 = 3;

/// The number of ids in a room, and of the values of `grp` and `code`.
const VALUES: i64 = 4;

/// One of three tables with the same columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    /// A SHARED table with a policy.
    Items,
    /// A USER table.
    Notes,
    /// A USER table whose `(room, grp)` references a note, with ON DELETE CASCADE.
    Tags,
}

impl Table {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Items => "items",
            Self::Notes => "notes",
            Self::Tags => "tags",
        }
    }
}

/// A row. Its primary key is `(room, id)`, `code` is unique, and `grp` sometimes has an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    pub room: i64,
    pub id: i64,
    pub grp: i64,
    pub n: i64,
    pub code: Option<i64>,
}

/// A WHERE clause.
#[derive(Clone, Copy, Debug)]
pub enum Filter {
    Key(i64, i64),
    IdsFrom(i64, i64),
    Group(i64),
    AmountFrom(i64),
    All,
}

/// The result of a query.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    Rows,
    Totals,
    FirstByKey,
    LastByGroup,
    /// The number of memberships in the rooms of the rows. The planner runs this join.
    MembersOfRooms,
}

/// The behaviour of an INSERT whose primary key exists.
#[derive(Clone, Copy, Debug)]
pub enum OnConflict {
    Fail,
    Skip,
    Increment,
}

/// The SET clause of an UPDATE.
#[derive(Clone, Copy, Debug)]
pub enum Assignment {
    Increment,
    Group(i64),
    Code(i64),
}

/// A statement that a user runs.
#[derive(Clone, Copy, Debug)]
pub enum Statement {
    Select(Table, Filter, Shape),
    Insert(Table, Row, OnConflict),
    Update(Table, Filter, Assignment),
    Delete(Table, Filter),
    TruncateTags,
    Join(&'static str, i64),
    Leave(&'static str, i64),
    Savepoint,
    /// Rolls back to the newest savepoint.
    RollbackToSavepoint,
}

impl Statement {
    /// Generates a statement that reads or writes rows.
    pub fn random(random: &mut Random) -> Self {
        use Table::{Items, Notes, Tags};
        let table = random.pick(&[Items, Items, Items, Notes, Notes, Tags]);
        let [room, id, grp, code] = [ROOMS, VALUES, VALUES, VALUES].map(|end| random.below(end));
        let filter = match random.below(12) {
            0..5 => Filter::Key(room, id),
            5..8 => Filter::IdsFrom(room, id),
            8..10 => Filter::Group(grp),
            10 => Filter::AmountFrom(code),
            _ => Filter::All,
        };
        let row = Row {
            room,
            id,
            grp,
            n: 0,
            code: (random.below(4) == 0).then_some(code),
        };
        match random.below(40) {
            0..6 => Self::Select(table, filter, Shape::Rows),
            6..9 => Self::Select(table, filter, Shape::Totals),
            9..11 => Self::Select(table, filter, Shape::FirstByKey),
            11..13 => Self::Select(table, filter, Shape::LastByGroup),
            13 => Self::Select(table, filter, Shape::MembersOfRooms),
            14..17 => Self::Insert(table, row, OnConflict::Fail),
            17..20 => Self::Insert(table, row, OnConflict::Skip),
            20..25 => Self::Insert(table, row, OnConflict::Increment),
            25..29 => Self::Update(table, filter, Assignment::Increment),
            29..31 => Self::Update(table, filter, Assignment::Group(random.below(VALUES))),
            31 => Self::Update(table, filter, Assignment::Code(code)),
            32 | 33 => Self::Delete(table, Filter::Key(room, id)),
            34 | 35 if table == Tags => Self::TruncateTags,
            34 => Self::Delete(table, filter),
            35..39 => Self::Join(random.pick(&USERS), room),
            _ => Self::Leave(random.pick(&USERS), room),
        }
    }

    pub fn sql(self) -> String {
        match self {
            Self::Select(table, filter, shape) => select(table.name(), &filter.sql(), shape),
            Self::Insert(table, row, on_conflict) => {
                let (
                    table,
                    Row {
                        room,
                        id,
                        grp,
                        n,
                        code,
                    },
                ) = (table.name(), row);
                let code = code.map_or("NULL".to_owned(), |code| code.to_string());
                let action = match on_conflict {
                    OnConflict::Fail => String::new(),
                    OnConflict::Skip => " ON CONFLICT (room, id) DO NOTHING".to_owned(),
                    OnConflict::Increment => {
                        format!(" ON CONFLICT (room, id) DO UPDATE SET n = {table}.n + 1")
                    }
                };
                format!("INSERT INTO {table} VALUES ({room}, {id}, {grp}, {n}, {code}){action}")
            }
            Self::Update(table, filter, assignment) => {
                let assignment = match assignment {
                    Assignment::Increment => "n = n + 1".to_owned(),
                    Assignment::Group(grp) => format!("grp = {grp}"),
                    Assignment::Code(code) => format!("code = {code}"),
                };
                format!("UPDATE {} SET {assignment}{}", table.name(), filter.sql())
            }
            Self::Delete(table, filter) => format!("DELETE FROM {}{}", table.name(), filter.sql()),
            Self::TruncateTags => "TRUNCATE tags".to_owned(),
            Self::Join(user, room) => {
                format!("INSERT INTO members VALUES ('{user}', {room}) ON CONFLICT DO NOTHING")
            }
            Self::Leave(user, room) => {
                format!("DELETE FROM members WHERE user_id = '{user}' AND member_of = {room}")
            }
            Self::Savepoint => "SAVEPOINT s".to_owned(),
            Self::RollbackToSavepoint => "ROLLBACK TO s".to_owned(),
        }
    }
}

fn select(table: &str, filter: &str, shape: Shape) -> String {
    match shape {
        Shape::Rows => format!("SELECT * FROM {table}{filter} ORDER BY room, id"),
        Shape::Totals => format!("SELECT count(*), max(n) FROM {table}{filter}"),
        Shape::FirstByKey => format!("SELECT * FROM {table}{filter} ORDER BY room, id LIMIT 1"),
        Shape::LastByGroup => {
            format!("SELECT * FROM {table}{filter} ORDER BY grp DESC, room DESC, id DESC LIMIT 2")
        }
        Shape::MembersOfRooms => {
            format!("SELECT count(*) FROM {table} JOIN members ON member_of = room{filter}")
        }
    }
}

impl Filter {
    pub const fn matches(self, row: &Row) -> bool {
        match self {
            Self::Key(room, id) => row.room == room && row.id == id,
            Self::IdsFrom(room, id) => row.room == room && row.id >= id,
            Self::Group(grp) => row.grp == grp,
            Self::AmountFrom(n) => row.n >= n,
            Self::All => true,
        }
    }

    fn sql(self) -> String {
        match self {
            Self::Key(room, id) => format!(" WHERE room = {room} AND id = {id}"),
            Self::IdsFrom(room, id) => format!(" WHERE room = {room} AND id >= {id}"),
            Self::Group(grp) => format!(" WHERE grp = {grp}"),
            Self::AmountFrom(n) => format!(" WHERE n >= {n}"),
            Self::All => String::new(),
        }
    }
}
