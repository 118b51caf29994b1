//! Prepares the updates that may extend a value, such as the tokens of a streamed answer. `apply` recognises the appends among
//! them, because it reads the old rows anyway.

use kalam_model::{Mutation, Row, TableWrite, WriteCommand};
use kalam_store::{Slice, hot_tier, row_codec};

use super::Engine;

/// The most rows of a shortened command. Its old rows are read without yielding, and a bulk update must keep the size by which
/// a cluster decides to draft it.
const SHORTENED_ROWS_MAX: u64 = 1_024;

impl Engine {
    /// Lets `apply` store appends, if that can save work.
    pub(super) fn prepare_appends(&self, command: &mut WriteCommand) {
        command.detects_appends = command
            .writes
            .iter()
            .any(|write| self.may_gain_from_appends(write));
        // A single node logs no commands.
        if command.detects_appends
            && self.proposer.cluster().is_some()
            && command.row_count() <= SHORTENED_ROWS_MAX
        {
            self.shorten_updates(command);
        }
    }

    /// An update stays complete unless this node can read its old row. Its replica of a user group may be absent or partial (I22).
    fn shorten_updates(&self, command: &mut WriteCommand) {
        let (catalog, snapshot) = (self.catalog(), self.store.snapshot());
        command.omit_prefixes(|write, old_seq, row| {
            let table = catalog.table_by_number(write.table)?;
            if !is_large(row) || table.def.schema_version != write.schema_version {
                return None;
            }
            let slice = Slice::new(write.table, &write.scope);
            let decode = |bytes: &[u8]| row_codec::decode(&table.layouts, bytes);
            hot_tier::read(&snapshot, &slice, old_seq, decode).ok()?
        });
    }

    fn may_gain_from_appends(&self, write: &TableWrite) -> bool {
        let rows = write
            .mutations
            .iter()
            .filter_map(|mutation| match mutation {
                Mutation::Update { row, .. } => Some(row),
                _ => None,
            });
        let mut rows = rows.peekable();
        rows.peek().is_some() && (rows.any(is_large) || self.has_full_text_index(write))
    }

    fn has_full_text_index(&self, write: &TableWrite) -> bool {
        let catalog = self.catalog();
        let table = catalog.table_by_number(write.table);
        table.is_some_and(|table| {
            table
                .indexes
                .iter()
                .any(|index| index.method.analyzer().is_some())
        })
    }
}

fn is_large(row: &Row) -> bool {
    row.memory_bytes() >= hot_tier::BASE_BYTES_MIN
}
