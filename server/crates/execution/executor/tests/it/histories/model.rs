//! A naive model of the database, which runs one transaction at a time and has no indexes, tiers or caches.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kalam_link_core::ErrorCode;

use super::statement::{Assignment, Filter, OnConflict, Row, Shape, Statement, Table};

/// The result of a statement: the rows of a query, or one row with the number of rows that a write has changed.
pub type Reply = Result<Vec<Vec<Option<i64>>>, ErrorCode>;

/// A table, the user who owns the slice (empty if it is shared), and a primary key.
type RowId = (Table, &'static str, i64, i64);

/// The contents of the database.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Model {
    rows: BTreeMap<RowId, Row>,
    members: BTreeSet<(&'static str, i64)>,
    /// Whether a second policy opens all items to all users.
    pub are_items_public: bool,
}

/// A transaction on its own copy of the model.
pub struct ModelTransaction {
    pub state: Model,
    savepoint: Option<Model>,
    user: &'static str,
}

impl ModelTransaction {
    pub fn new(state: &Model, user: &'static str) -> Self {
        Self {
            state: state.clone(),
            savepoint: None,
            user,
        }
    }

    pub const fn has_savepoint(&self) -> bool {
        self.savepoint.is_some()
    }

    /// Runs a statement. A statement that fails changes nothing.
    pub fn run(&mut self, statement: Statement) -> Reply {
        let (user, mut next) = (self.user, self.state.clone());
        let changed = match statement {
            Statement::Select(table, filter, shape) => {
                return Ok(next.select(user, table, filter, shape));
            }
            Statement::Insert(table, row, on_conflict) => {
                next.insert(user, table, row, on_conflict)?
            }
            Statement::Update(table, filter, assignment) => {
                let rows = next.matching(user, table, filter);
                for row in &rows {
                    next.rows
                        .insert(id_of(user, table, row), assigned(*row, assignment));
                }
                rows.len()
            }
            Statement::Delete(table, filter) => next.delete(user, table, filter),
            Statement::TruncateTags => {
                next.delete(user, Table::Tags, Filter::All);
                0
            }
            Statement::Join(member, room) => next.members.insert((member, room)).into(),
            Statement::Leave(member, room) => next.members.remove(&(member, room)).into(),
            Statement::Savepoint => {
                self.savepoint = Some(next.clone());
                0
            }
            Statement::RollbackToSavepoint => {
                next = self.savepoint.clone().unwrap();
                0
            }
        };
        if !next.satisfies_constraints() {
            return Err(ErrorCode::ConstraintViolation);
        }
        self.state = next;
        Ok(vec![vec![Some(changed as i64)]])
    }
}

impl Model {
    /// Returns whether the user has a tag that `earlier` lacks.
    pub fn has_newer_tag(&self, earlier: &Self, user: &str) -> bool {
        self.rows.iter().any(|(id, row)| {
            id.0 == Table::Tags && id.1 == user && earlier.rows.get(id) != Some(row)
        })
    }

    fn select(
        &self,
        user: &'static str,
        table: Table,
        filter: Filter,
        shape: Shape,
    ) -> Vec<Vec<Option<i64>>> {
        let mut rows = self.matching(user, table, filter);
        match shape {
            Shape::Rows => {}
            Shape::Totals => {
                let largest = rows.iter().map(|row| row.n).max();
                return vec![vec![Some(rows.len() as i64), largest]];
            }
            Shape::FirstByKey => rows.truncate(1),
            Shape::LastByGroup => {
                rows.sort_by_key(|row| Reverse((row.grp, row.room, row.id)));
                rows.truncate(2);
            }
            Shape::MembersOfRooms => {
                let members = |row: &Row| {
                    self.members
                        .iter()
                        .filter(|(_, room)| *room == row.room)
                        .count()
                };
                return vec![vec![Some(rows.iter().map(members).sum::<usize>() as i64)]];
            }
        }
        let values = |row: &Row| {
            vec![
                Some(row.room),
                Some(row.id),
                Some(row.grp),
                Some(row.n),
                row.code,
            ]
        };
        rows.iter().map(values).collect()
    }

    fn insert(
        &mut self,
        user: &'static str,
        table: Table,
        row: Row,
        on_conflict: OnConflict,
    ) -> Result<usize, ErrorCode> {
        if !self.allows(user, table, &row) {
            return Err(ErrorCode::PermissionDenied);
        }
        let id = id_of(user, table, &row);
        let row = match (self.rows.get(&id), on_conflict) {
            (None, _) => row,
            (Some(_), OnConflict::Fail) => return Err(ErrorCode::ConstraintViolation),
            (Some(_), OnConflict::Skip) => return Ok(0),
            (Some(old), OnConflict::Increment) => assigned(*old, Assignment::Increment),
        };
        self.rows.insert(id, row);
        Ok(1)
    }

    fn delete(&mut self, user: &'static str, table: Table, filter: Filter) -> usize {
        let rows = self.matching(user, table, filter);
        for row in &rows {
            let id = id_of(user, table, row);
            self.rows
                .retain(|other, child| *other != id && parent_of(other, child) != Some(id));
        }
        rows.len()
    }

    /// Returns the matching rows that the user can see, in key order.
    fn matching(&self, user: &'static str, table: Table, filter: Filter) -> Vec<Row> {
        let matches = |(id, row): &(&RowId, &Row)| {
            **id == id_of(user, table, row) && filter.matches(row) && self.allows(user, table, row)
        };
        self.rows
            .iter()
            .filter(matches)
            .map(|(_, row)| *row)
            .collect()
    }

    fn allows(&self, user: &'static str, table: Table, row: &Row) -> bool {
        table != Table::Items || self.are_items_public || self.members.contains(&(user, row.room))
    }

    fn satisfies_constraints(&self) -> bool {
        let mut codes = BTreeSet::new();
        self.rows.iter().all(|(id, row)| {
            row.code.is_none_or(|code| codes.insert((id.0, id.1, code)))
                && parent_of(id, row).is_none_or(|parent| self.rows.contains_key(&parent))
        })
    }
}

fn id_of(user: &'static str, table: Table, row: &Row) -> RowId {
    let owner = if table == Table::Items { "" } else { user };
    (table, owner, row.room, row.id)
}

fn parent_of(&(table, owner, ..): &RowId, row: &Row) -> Option<RowId> {
    (table == Table::Tags).then_some((Table::Notes, owner, row.room, row.grp))
}

const fn assigned(mut row: Row, assignment: Assignment) -> Row {
    match assignment {
        Assignment::Increment => row.n += 1,
        Assignment::Group(grp) => row.grp = grp,
        Assignment::Code(code) => row.code = Some(code),
    }
    row
}
