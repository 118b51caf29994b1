//! Converts a write set to the mutations of a command, with the old values that `apply` cannot read itself.

use kalam_model::topic::{TopicDef, TopicRejection};
use kalam_model::{Mutation, Row, TableWrite};
use kalam_query_runtime::Error;

use super::{PendingRowId, WriteSet};

/// The maximum size of the old rows that one command includes, in addition to its own size limit. Beyond that,
/// subscriptions catch up from storage.
const OLD_BYTES_MAX: usize = 1 << 20;

/// The replaced row versions for which a command includes the keys and old values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldRows {
    Cold,
    /// All versions, used after an attempt was rejected as stale. A flush may have happened after the rows were read
    /// and before the command was applied, and on a busy table that would happen on every attempt.
    All,
}

/// The final writes of a command, and the position of each pending row in it.
#[derive(Default)]
pub struct SealedWrites {
    pub writes: Vec<TableWrite>,
    has_presence_rows: bool,
    offsets: Vec<Vec<Option<u64>>>,
}

impl SealedWrites {
    /// Returns the position of a row's mutation in the command, or `None` if the row was not written in the end.
    pub fn offset(&self, row_id: PendingRowId) -> Option<u64> {
        self.offsets
            .get(row_id.slice)?
            .get(row_id.entry)
            .copied()
            .flatten()
    }

    /// Returns whether a written table deletes its rows when their socket closes.
    pub const fn has_presence_rows(&self) -> bool {
        self.has_presence_rows
    }
}

/// The deletes whose mutations name the primary key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DeletedKeys {
    Cold,
    All,
}

impl WriteSet {
    /// Fetches the old values of replaced cold rows. Subscriptions and topics need old values, and the engine reads no
    /// segment files while it applies a command, so the command has to include them.
    #[inline]
    pub async fn fetch_old_rows(&mut self, old_rows: OldRows) -> Result<(), Error> {
        let mut bytes = 0;
        for writes in &mut self.slices {
            let Some(stored) = &mut writes.stored else {
                continue;
            };
            // Unlike subscriptions, topics cannot catch up from storage.
            let needs_all = writes.authors.needs_old_rows;
            let keyed = writes.entries.iter().filter(|entry| entry.key.is_some());
            let versions = keyed.filter_map(|entry| entry.base);
            let cold = match old_rows {
                OldRows::Cold => stored.cold_of(versions)?,
                OldRows::All => versions.collect(),
            };
            for (index, &seq) in cold.iter().enumerate() {
                let row = if needs_all || bytes <= OLD_BYTES_MAX {
                    stored.by_seq(seq, &cold[index + 1..]).await?
                } else {
                    None
                };
                bytes += row.as_ref().map_or(0, Row::encoded_bytes);
                if needs_all && bytes > TopicDef::COMMAND_BYTES_MAX {
                    return Err(kalam_engine::Error::from(TopicRejection::MessagesTooLarge).into());
                }
                writes
                    .cold
                    .insert(seq, row.filter(|_| needs_all || bytes <= OLD_BYTES_MAX));
            }
        }
        Ok(())
    }

    /// Converts the pending rows to mutations, ordered by slice and then by when each row was first written.
    pub fn seal(self) -> SealedWrites {
        self.seal_with(DeletedKeys::Cold)
    }

    /// Works like [`seal`](Self::seal), for an overlay, which needs no old rows but the key of every deleted row.
    pub fn seal_for_overlay(self) -> SealedWrites {
        self.seal_with(DeletedKeys::All)
    }

    fn seal_with(self, keys: DeletedKeys) -> SealedWrites {
        let mut sealed = SealedWrites {
            writes: Vec::with_capacity(self.slices.len()),
            has_presence_rows: false,
            offsets: Vec::with_capacity(self.slices.len()),
        };
        let mut next = 0;
        for mut writes in self.slices {
            let omits_old_rows = writes.cold.values().any(Option::is_none);
            let mut mutations = Vec::with_capacity(writes.entries.len());
            let mut offsets = Vec::with_capacity(writes.entries.len());
            for entry in writes.entries {
                let cold = entry.base.and_then(|base| writes.cold.remove(&base));
                let has_key = entry.key.is_some();
                let key = entry
                    .key
                    .filter(|_| cold.is_some() || keys == DeletedKeys::All);
                let old = cold.flatten();
                let mutation = match (entry.base, entry.row) {
                    (None, Some(row)) => Mutation::Insert { row },
                    (Some(old_seq), Some(row)) => Mutation::Update { old_seq, old, row },
                    (Some(old_seq), None) => Mutation::Delete { old_seq, old, key },
                    (None, None) if !has_key => Mutation::Truncate,
                    (None, None) => {
                        offsets.push(None);
                        continue;
                    }
                };
                offsets.push(Some(next));
                next += 1;
                mutations.push(mutation);
            }
            if let Some(rows) = writes.encoded {
                next += rows.count();
                mutations.push(Mutation::InsertEncoded { rows });
            }
            let authors = writes.authors.seal(&offsets);
            sealed.offsets.push(offsets);
            if mutations.is_empty() {
                continue;
            }
            sealed.writes.push(TableWrite {
                table: writes.table.def.number,
                schema_version: writes.table.def.schema_version,
                scope: writes.scope,
                omits_old_rows,
                mutations,
                authors,
            });
            sealed.has_presence_rows |= writes.table.def.options.deletes_on_disconnect;
        }
        sealed
    }
}
