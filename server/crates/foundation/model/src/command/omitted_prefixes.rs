//! Shortens the updates in a replicated command to what they add to the old row, which every replica has.

use kalam_link_core::{SeqId, Value};
use serde::{Deserialize, Serialize};

use super::{Mutation, TableWrite, WriteCommand};
use crate::row::Row;

/// Omitting a shorter value saves nothing.
const PREFIX_BYTES_MIN: usize = 32;

/// The values of an update that lack their start, which is the whole value in the old row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OmittedPrefixes {
    /// The position of the write in the command.
    pub write: usize,
    /// The position of the update in the write.
    pub mutation: usize,
    /// The position of each column, with the size of its old value.
    columns: Vec<(usize, usize)>,
}

impl WriteCommand {
    /// Shortens each update for which `old_row`, given the old version and the new row, returns the old row. Updates that are
    /// also valid for a cold version stay complete, because `apply` cannot read that version.
    pub fn omit_prefixes(&mut self, old_row: impl Fn(&TableWrite, SeqId, &Row) -> Option<Row>) {
        for (write, part) in self.writes.iter_mut().enumerate() {
            let mut mutations = std::mem::take(&mut part.mutations);
            for (mutation, update) in mutations.iter_mut().enumerate() {
                if let Mutation::Update {
                    old_seq,
                    old: None,
                    row,
                } = update
                    && !part.omits_old_rows
                    && let Some(old) = old_row(part, *old_seq, row)
                {
                    let columns = remove_prefixes(row, &old);
                    if !columns.is_empty() {
                        self.omitted.push(OmittedPrefixes {
                            write,
                            mutation,
                            columns,
                        });
                    }
                }
            }
            part.mutations = mutations;
        }
    }
}

impl OmittedPrefixes {
    /// Completes the row of the update. Returns `None` if the prefixes do not come from `old`.
    #[must_use]
    pub fn restore(&self, row: &mut Row, old: &Row) -> Option<()> {
        for &(column, bytes) in &self.columns {
            let prefix = old.0.get(column).filter(|old| old.heap_bytes() == bytes)?;
            match (row.0.get_mut(column)?, prefix) {
                (Value::Text(new), Value::Text(old)) | (Value::Json(new), Value::Json(old)) => {
                    new.insert_str(0, old)
                }
                (Value::Bytes(new), Value::Bytes(old)) => *new = [&old[..], &new[..]].concat(),
                (Value::Embedding(new), Value::Embedding(old)) => new.clone_from(old),
                _ => return None,
            }
        }
        Some(())
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        const FRAME_BYTES: usize = 50;
        const COLUMN_BYTES: usize = 9;
        FRAME_BYTES + COLUMN_BYTES * self.columns.len()
    }
}

fn remove_prefixes(row: &mut Row, old: &Row) -> Vec<(usize, usize)> {
    let bits = |float: &f32| float.to_bits();
    let mut columns = Vec::new();
    for (column, (new, old)) in row.0.iter_mut().zip(&old.0).enumerate() {
        if old.heap_bytes() < PREFIX_BYTES_MIN {
            continue;
        }
        match (new, old) {
            (Value::Text(new), Value::Text(old)) | (Value::Json(new), Value::Json(old))
                if new.starts_with(old.as_str()) =>
            {
                *new = new.split_off(old.len())
            }
            (Value::Bytes(new), Value::Bytes(old)) if new.starts_with(old) => {
                *new = new.split_off(old.len())
            }
            (Value::Embedding(new), Value::Embedding(old))
                if new.iter().map(bits).eq(old.iter().map(bits)) =>
            {
                new.clear()
            }
            _ => continue,
        }
        columns.push((column, old.heap_bytes()));
    }
    columns
}
