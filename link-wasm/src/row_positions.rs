//! Tracks the positions of the host's live rows, so that edits can be sent as array indexes and the host never has to
//! sort.

use std::fmt::Write as _;
use std::sync::Arc;

use kalam_link_core::DataType;
use kalam_link_core::live_rows::{LiveRows, Position, RowChange};
use kalam_link_core::message::Row;

/// The size from which the host patches a row instead of parsing it.
const PATCHED_BYTES_MIN: usize = 512;

/// The rows of the host's array, with their sort positions.
#[derive(Debug, Default)]
pub struct RowPositions {
    /// A row is kept once it has been replaced. Only then does the host have an unmodified copy to patch.
    positions: Vec<(Position, Option<Arc<Row>>)>,
    version: u64,
    /// Whether the host has received the initial array.
    is_initialized: bool,
}

impl RowPositions {
    /// Returns the update for the host's array, as a field name and its JSON value.
    ///
    /// `reset` is an array of all rows. `edits` is an array of edits: `[0, index]` removes a row, `[1, index, row]`
    /// inserts one, and `[2, index, row]` replaces one. `[3, index, set, append]` replaces some of a row's
    /// values, and appends to others.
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
                    append_edit(&mut self.positions, rows, change, &mut out);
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
                    self.positions.push((position.clone(), None));
                }
            }
        }
        out.push(']');
        self.is_initialized = true;
        self.version = rows.version();
        (name, out)
    }
}

fn append_edit(
    positions: &mut Vec<(Position, Option<Arc<Row>>)>,
    rows: &LiveRows,
    change: &RowChange,
    out: &mut String,
) {
    let (RowChange::Put { position, .. } | RowChange::Removed { position }) = change;
    // Most rows are appended, which needs no search.
    let found = match positions.last() {
        Some((last, _)) if last >= position => {
            positions.binary_search_by(|(other, _)| other.cmp(position))
        }
        _ => Err(positions.len()),
    };
    match (change, found) {
        (RowChange::Removed { .. }, Ok(index)) => {
            positions.remove(index);
            write_edit(out, 0, index, None);
        }
        // The row was added and removed since the host's last update.
        (RowChange::Removed { .. }, Err(_)) => {}
        (RowChange::Put { row, .. }, Ok(index)) => {
            let old = positions[index].1.replace(Arc::clone(row));
            match old.and_then(|old| patch(rows, &old, row)) {
                Some(patch) => write_edit(out, 3, index, Some(patch)),
                None => write_edit(out, 2, index, Some(row.as_json())),
            }
        }
        (RowChange::Put { row, .. }, Err(index)) => {
            positions.insert(index, (position.clone(), None));
            write_edit(out, 1, index, Some(row.as_json()));
        }
    }
}

/// Returns the last two items of a patch edit. It appends only to TEXT, because the host converts other strings.
fn patch<'a>(rows: &LiveRows, old: &Row, new: &'a Row) -> Option<&'a str> {
    if old.as_json().len() < PATCHED_BYTES_MIN {
        return None;
    }
    let is_text = |name: &str| {
        let mut fields = rows.schema().iter();
        fields.any(|field| field.name == name && matches!(field.data_type, DataType::Text))
    };
    let (patch, appended) = new.patch_from(old)?;
    appended
        .iter()
        .all(|name| is_text(name.as_str()))
        .then_some(patch)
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
