//! The system records that say which WebSocket owns each presence row. Only a cluster has them.
//!
//! Each record is stored under two keys: one to find it when its row goes away, and one to find it when its socket
//! closes.

use std::ops::{ControlFlow, Range, RangeInclusive};

use kalam_model::{Scope, SeqId, SocketId, TableNumber, UserId};
use serde::{Deserialize, Serialize};

use crate::db::{Family, Reader};
use crate::error::Error;
use crate::key_encoding;
use crate::system_records::{EmptyKey, MetaKey, Space, decode};
use crate::write_batch::Batch;

const RECORD_NAME: &str = "presence row";

const BY_ROW: Space<(TableNumber, SeqId), PresenceRow> = Space::new(60, RECORD_NAME);
const BY_SOCKET: Space<(SocketId, SeqId), PresenceRow> = Space::new(61, RECORD_NAME);

/// The ownership record of a presence row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PresenceRow {
    pub socket: SocketId,
    pub table: TableNumber,
    pub scope: Scope,
    pub seq: SeqId,
    /// The user of the topic messages that deleting the row produces. `None` once that account is purged.
    pub author: Option<UserId>,
}

impl PresenceRow {
    pub fn put(&self, batch: &mut Batch) {
        BY_ROW.put(batch, &(self.table, self.seq), self);
        BY_SOCKET.put(batch, &(self.socket, self.seq), self);
    }

    pub fn delete(&self, batch: &mut Batch) {
        BY_ROW.delete(batch, &(self.table, self.seq));
        BY_SOCKET.delete(batch, &(self.socket, self.seq));
    }
}

/// Returns up to `limit` records of these sockets, ordered by socket and seq.
pub fn of_sockets(
    reader: &impl Reader,
    sockets: &RangeInclusive<SocketId>,
    limit: usize,
) -> Result<Vec<PresenceRow>, Error> {
    if sockets.is_empty() {
        return Ok(Vec::new());
    }
    let end = key_encoding::prefix_end(&BY_SOCKET.key(sockets.end()));
    read(reader, &(BY_SOCKET.key(sockets.start())..end), limit)
}

/// Deletes the record of a row, if it has one.
pub fn delete_row(batch: &mut Batch, table: TableNumber, seq: SeqId) -> Result<(), Error> {
    if let Some(row) = BY_ROW.get(batch, &(table, seq))? {
        row.delete(batch);
    }
    Ok(())
}

/// Deletes the records of a table's rows whose sequence number is less than `below`.
pub fn delete_below(batch: &mut Batch, table: TableNumber, below: SeqId) -> Result<(), Error> {
    let keys = BY_ROW.key(&table)..BY_ROW.key(&(table, below));
    for row in read(batch, &keys, usize::MAX)? {
        row.delete(batch);
    }
    Ok(())
}

/// Deletes all records. A single node expires every presence row when it starts.
pub fn delete_all(batch: &mut Batch) -> Result<(), Error> {
    BY_ROW.delete_under(batch, &EmptyKey)?;
    BY_SOCKET.delete_under(batch, &EmptyKey)
}

/// Deletes the records of a user's rows, and removes the user's name from the records of shared rows.
pub fn purge_user(batch: &mut Batch, user: &UserId) -> Result<(), Error> {
    let scope = Scope::User(user.clone());
    for mut row in BY_ROW.all(batch)? {
        if row.scope == scope {
            row.delete(batch);
        } else if row.author.take_if(|author| *author == *user).is_some() {
            row.put(batch);
        }
    }
    Ok(())
}

fn read(
    reader: &impl Reader,
    keys: &Range<Vec<u8>>,
    limit: usize,
) -> Result<Vec<PresenceRow>, Error> {
    let mut rows = Vec::new();
    reader.scan(Family::Meta, &keys.start..&keys.end, &mut |_, bytes| {
        if rows.len() == limit {
            return Ok(ControlFlow::Break(()));
        }
        rows.push(decode(RECORD_NAME, bytes)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(rows)
}

impl MetaKey for SocketId {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        (self.member, self.run, self.number).push_to(bytes);
    }
}
