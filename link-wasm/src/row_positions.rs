//! Tracks the positions of the host's live rows, so that edits can be sent as array indexes and the host never has to
//! sort.

use std::fmt::Write as _;

use kalam_link_core::live_rows::{LiveRows, Position, RowChange};

/// The sort position of each row in the host's array.
#[derive(Debug, Default)]
pub struct RowPositions {
    positions: Vec<Position>,
    version: u64,
    /// Whether the host has received the initial array.
    is_initialized: bool,
}

impl RowPositions {
    /// Returns the update for the host's array, as a field name and its JSON value.
    ///
    /// `reset` is an array of all rows. `edits` is an array of edits: `[0, index]` removes a row, `[1, index, row]`
    /// inserts one, and `[2, index, row]` replaces one.
    pub fn edits(&mut self, rows: &LiveRows) -> (&'static str, String) {
        let mut out = String::from("[");
        let name;
        let changes = match self.is_initialized {
            true => rows.changes_since(self.version),
            false => None,
        };
        match changes {
            Some(changes) => {
                name = "edits";
                for change in changes {
                    append_edit(&mut self.positions, change, &mut out);
                }
            }
            None => {
                name = "reset";
                self.positions.clear();
                for (position, row) in rows.rows() {
                    if out.len() > 1 {
                        out.push(',');
                    }
                    out.push_str(row.as_json());
                    self.positions.push(position.clone());
                }
            }
        }
        out.push(']');
        self.is_initialized = true;
        self.version = rows.version();
        (name, out)
    }
}

fn append_edit(positions: &mut Vec<Position>, change: &RowChange, out: &mut String) {
    let (RowChange::Put { position, .. } | RowChange::Removed { position }) = change;
    // Most rows are appended, which needs no search.
    let found = match positions.last() {
        Some(last) if last >= position => positions.binary_search(position),
        _ => Err(positions.len()),
    };
    match (change, found) {
        (RowChange::Removed { .. }, Ok(index)) => {
            positions.remove(index);
            write_edit(out, 0, index, None);
        }
        // The row was added and removed since the host's last update.
        (RowChange::Removed { .. }, Err(_)) => {}
        (RowChange::Put { row, .. }, Ok(index)) => write_edit(out, 2, index, Some(row.as_json())),
        (RowChange::Put { row, .. }, Err(index)) => {
            positions.insert(index, position.clone());
            write_edit(out, 1, index, Some(row.as_json()));
        }
    }
}

pub(crate) fn write_edit(out: &mut String, kind: u8, index: usize, row: Option<&str>) {
    // Writing to a string cannot fail.
    if out.len() > 1 {
        out.push(',');
    }
    let _ = write!(out, "[{kind},{index}");
    if let Some(row) = row {
        out.push(',');
        out.push_str(row);
    }
    out.push(']');
}
