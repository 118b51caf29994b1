//! Applies the presence commands of a cluster: records which socket owns each presence row, and deletes the rows of
//! closed sockets.

use std::ops::RangeInclusive;
use std::sync::Arc;

use kalam_model::topic::Author;
use kalam_model::{
    ApplyResult, Command, Mutation, PresenceCommand, SeqId, SocketId, TableNumber, TableWrite,
    Timestamp, WriteCommand,
};
use kalam_store::presence_records::{self, PresenceRow};
use kalam_store::{Batch, Slice, stream_table};

use super::{Applier, ApplyError};

/// The number of rows at which an `End` command stops, so that other writes can commit in between.
const END_ROWS_MAX: usize = 1_024;

/// The total size of the deleted rows at which an `End` command stops.
const END_BYTES_MAX: usize = 4 << 20;

impl Applier {
    pub(super) fn apply_presence(
        &mut self,
        batch: &mut Batch,
        command: PresenceCommand,
    ) -> Result<ApplyResult, ApplyError> {
        match command {
            PresenceCommand::Write { socket, write } => self.write_presence(batch, socket, write),
            PresenceCommand::End { sockets, time } => self.end_presence(batch, &sockets, time),
        }
    }

    /// Deletes the ownership records of a table's rows below `below`.
    pub(super) fn delete_presence_records(
        &self,
        batch: &mut Batch,
        table: TableNumber,
        below: SeqId,
    ) -> Result<(), ApplyError> {
        if self.is_presence_table(table) {
            presence_records::delete_below(batch, self.group, table, below)?;
        }
        Ok(())
    }

    fn is_presence_table(&self, table: TableNumber) -> bool {
        let schema = self.schemas.get(&table);
        schema.is_some_and(|schema| schema.current().options.deletes_on_disconnect)
    }

    fn write_presence(
        &mut self,
        batch: &mut Batch,
        socket: SocketId,
        command: WriteCommand,
    ) -> Result<ApplyResult, ApplyError> {
        // Until the write is applied, each seq is an offset from the first seq of the command.
        let (mut rows, mut offset) = (Vec::new(), 0);
        for write in &command.writes {
            let is_presence = self.is_presence_table(write.table);
            for (index, mutation) in write.mutations.iter().enumerate() {
                if is_presence && matches!(mutation, Mutation::Insert { .. }) {
                    rows.push(PresenceRow {
                        socket,
                        table: write.table,
                        scope: write.scope.clone(),
                        seq: SeqId(offset),
                        author: Author::of(&write.authors, index).cloned(),
                    });
                }
                offset += 1;
            }
        }
        let applied = self.write(batch, command)?;
        if let ApplyResult::Written(outcome) = &applied {
            for mut row in rows {
                row.seq.0 += outcome.first_seq.0;
                row.put(batch, self.group);
            }
        }
        Ok(applied)
    }

    fn end_presence(
        &mut self,
        batch: &mut Batch,
        sockets: &[RangeInclusive<SocketId>],
        time: Timestamp,
    ) -> Result<ApplyResult, ApplyError> {
        let (mut rows, mut bytes) = (0, 0);
        for sockets in sockets {
            for row in
                presence_records::of_sockets(batch, self.group, sockets, END_ROWS_MAX - rows)?
            {
                // The rows before it stay deleted, and the sender repeats the command for the rest.
                if let Err(rejection) = self.check_unlocked(row.table) {
                    return Ok(ApplyResult::Rejected(rejection));
                }
                row.delete(batch, self.group);
                bytes += self.delete_presence_row(batch, row, time)?;
                rows += 1;
                if rows == END_ROWS_MAX || bytes >= END_BYTES_MAX {
                    return Ok(ApplyResult::Unfinished);
                }
            }
        }
        Ok(ApplyResult::Done)
    }

    /// Deletes a row unless it has expired, and returns its size.
    ///
    /// Each delete is a command of its own, because it is rejected if its topic message is too large. That row then
    /// remains until it expires, and the other rows are still deleted.
    fn delete_presence_row(
        &mut self,
        batch: &mut Batch,
        row: PresenceRow,
        time: Timestamp,
    ) -> Result<usize, ApplyError> {
        let Some(layouts) = self.schemas.get(&row.table).map(Arc::clone) else {
            return Ok(0);
        };
        if row.seq < stream_table::floor_of(&layouts.current().options, time) {
            return Ok(0);
        }
        let slice = Slice::new(row.table, &row.scope);
        let stored = stream_table::get(batch, &slice, layouts.ttls(), row.seq)?;
        let write = TableWrite {
            table: row.table,
            schema_version: layouts.current().schema_version,
            scope: row.scope,
            omits_old_rows: false,
            mutations: vec![Mutation::Delete {
                old_seq: row.seq,
                old: None,
                key: None,
            }],
            authors: Author::only(row.author),
        };
        let command = Command::Write(WriteCommand {
            time,
            writes: vec![write],
            ..WriteCommand::default()
        });
        self.apply(batch, command).map_err(ApplyError::Failed)?;
        Ok(stored.map_or(0, |stored| stored.len()))
    }
}
