//! Builds an index inside a schema transaction, whose rows no job can see.
//!
//! The entries of committed rows are staged. The entries of the transaction's own rows are recorded, because those rows exist
//! only after the commit.

use std::sync::Arc;

use kalam_model::{
    ApplyResult, Command, GroupId, IndexDef, IndexEntry, MetaCommand, Rejection, StageCommand,
    is_provisional,
};
use kalam_state::{Error, unexpected};
use kalam_store::cold_tier;
use kalam_store::index::{VALUES_BYTES_MAX, stored_entries_of};

use crate::engine::Engine;
use crate::read_view::ReadView;
use crate::staging::{CHUNK_BYTES, RowChunks, SliceBuffer};

impl Engine {
    /// Fills an index of a locked table, and marks it as ready. The engine must be private.
    pub async fn build_index(&self, index: &IndexDef) -> Result<(), Error> {
        let ReadView { snapshot, catalog } = ReadView::now(self);
        let table = catalog.table_by_number(index.table);
        let table = table.ok_or_else(|| Error::IndexNotFound(index.name.clone()))?;
        let (def, node) = (&table.def, self.transaction()?.node());
        // If the transaction has given the table another primary key, the committed rows still have the old one.
        let has_committed_keys = cold_tier::layouts(&node.store().snapshot(), def.number)?
            .is_some_and(|committed| committed.current().primary_key == def.primary_key);
        let is_read = |at: &usize| {
            let id = def.columns[*at].id;
            index.has_column(id) || def.is_key(id)
        };
        let columns = Arc::from_iter((0..def.columns.len()).filter(is_read));
        let mut chunks = RowChunks::start(snapshot, table, columns);
        let (mut staged, mut recorded) = (SliceBuffer::new(), SliceBuffer::new());
        while let Some(chunk) = chunks.next_chunk().await? {
            for (seq, row) in chunk.rows {
                let key = table.layouts.key_of(&row).unwrap_or_default();
                let is_committed = has_committed_keys && !is_provisional(seq);
                let buffer = if is_committed {
                    &mut staged
                } else {
                    &mut recorded
                };
                for values in stored_entries_of(index, &table.layouts, &row)? {
                    if values.bytes.len() > VALUES_BYTES_MAX {
                        let index = index.name.clone();
                        return Err(Error::ValuesTooLong { index });
                    }
                    let bytes = values.bytes.len() + values.payload.len() + key.0.len();
                    let key = key.clone();
                    buffer.push(&chunk.scope, IndexEntry { values, key, seq }, bytes);
                }
                if staged.bytes() >= CHUNK_BYTES {
                    self.stage_entries(index, &mut staged).await?;
                }
            }
        }
        self.stage_entries(index, &mut staged).await?;
        self.transaction()?.refresh().await?;
        let (table, index, slices) = (index.table, index.number, recorded.take());
        if !slices.is_empty() {
            let settle = Command::SettleEntries {
                table,
                index,
                slices,
            };
            check_accepted(self.propose(GroupId::LOCAL, settle).await?)?;
        }
        check_accepted(self.meta(MetaCommand::FinishIndex { table, index }).await?)
    }

    async fn stage_entries(
        &self,
        index: &IndexDef,
        buffer: &mut SliceBuffer<IndexEntry>,
    ) -> Result<(), Error> {
        let (bytes, slices) = (buffer.bytes(), buffer.take());
        if slices.is_empty() {
            return Ok(());
        }
        let index = Box::new(index.clone());
        check_accepted(
            self.stage(StageCommand::Entries { index, slices }, bytes)
                .await?,
        )
    }
}

fn check_accepted(applied: ApplyResult) -> Result<(), Error> {
    match applied {
        ApplyResult::Rejected(Rejection::DuplicateValues { index, .. }) => {
            Err(Error::NotUnique { index })
        }
        ApplyResult::Rejected(_) => Err(unexpected(applied)),
        _ => Ok(()),
    }
}
