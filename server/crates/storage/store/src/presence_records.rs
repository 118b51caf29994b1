//! The system records that say which WebSocket owns each presence row. Only a cluster has them.
//!
//! Each record is stored under two keys: one to find it when its row goes away, and one to find it when its socket
//! closes.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range, RangeInclusive};

use kalam_model::{GroupLayout, RaftGroup, Scope, SeqId, SocketId, TableNumber, UserId};
use serde::{Deserialize, Serialize};

use crate::db::{Family, Reader};
use crate::error::Error;
use crate::system_records::{EmptyKey, MetaKey, Space, decode};
use crate::write_batch::Batch;
use crate::{key_encoding, raft_groups};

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
    pub fn put(&self, batch: &mut Batch, group: RaftGroup) {
        BY_ROW
            .in_group(group)
            .put(batch, &(self.table, self.seq), self);
        BY_SOCKET
            .in_group(group)
            .put(batch, &(self.socket, self.seq), self);
    }

    pub fn delete(&self, batch: &mut Batch, group: RaftGroup) {
        BY_ROW
            .in_group(group)
            .delete(batch, &(self.table, self.seq));
        BY_SOCKET
            .in_group(group)
            .delete(batch, &(self.socket, self.seq));
    }
}

/// Returns up to `limit` records of these sockets, ordered by socket and seq.
pub fn of_sockets(
    reader: &impl Reader,
    group: RaftGroup,
    sockets: &RangeInclusive<SocketId>,
    limit: usize,
) -> Result<Vec<PresenceRow>, Error> {
    if sockets.is_empty() {
        return Ok(Vec::new());
    }
    let end = key_encoding::prefix_end(&BY_SOCKET.in_group(group).key(sockets.end()));
    read(
        reader,
        &(BY_SOCKET.in_group(group).key(sockets.start())..end),
        limit,
    )
}

/// Returns the Raft groups that have records of these sockets.
pub fn groups_with(
    reader: &impl Reader,
    sockets: &[RangeInclusive<SocketId>],
    skipped: &BTreeSet<RaftGroup>,
) -> Result<BTreeSet<RaftGroup>, Error> {
    let mut groups = BTreeSet::new();
    for group in raft_groups::layout(reader)?
        .groups()
        .filter(|group| !skipped.contains(group))
    {
        for sockets in sockets {
            if !groups.contains(&group) && !of_sockets(reader, group, sockets, 1)?.is_empty() {
                groups.insert(group);
            }
        }
    }
    Ok(groups)
}

/// Deletes the record of a row, if it has one.
pub fn delete_row(
    batch: &mut Batch,
    group: RaftGroup,
    table: TableNumber,
    seq: SeqId,
) -> Result<(), Error> {
    if let Some(row) = BY_ROW.in_group(group).get(batch, &(table, seq))? {
        row.delete(batch, group);
    }
    Ok(())
}

/// Deletes the records of a table's rows whose sequence number is less than `below`.
pub fn delete_below(
    batch: &mut Batch,
    group: RaftGroup,
    table: TableNumber,
    below: SeqId,
) -> Result<(), Error> {
    let keys = BY_ROW.in_group(group).key(&table)..BY_ROW.in_group(group).key(&(table, below));
    for row in read(batch, &keys, usize::MAX)? {
        row.delete(batch, group);
    }
    Ok(())
}

/// Deletes the main group's records. A single node expires every presence row when it starts.
pub fn delete_all(batch: &mut Batch) -> Result<(), Error> {
    BY_ROW.delete_under(batch, &EmptyKey)?;
    BY_SOCKET.delete_under(batch, &EmptyKey)
}

/// Moves the records of users' rows from the main group to the new user groups.
pub fn split(batch: &mut Batch, layout: GroupLayout) -> Result<(), Error> {
    for row in BY_ROW.all(batch)? {
        row.delete(batch, RaftGroup::MAIN);
        row.put(batch, layout.group_of(&row.scope));
    }
    Ok(())
}

/// Deletes the records of a user's rows, and removes the user's name from the records of shared rows.
pub fn purge_user(batch: &mut Batch, group: RaftGroup, user: &UserId) -> Result<(), Error> {
    let scope = Scope::User(user.clone());
    for mut row in BY_ROW.in_group(group).all(batch)? {
        if row.scope == scope {
            row.delete(batch, group);
        } else if row.author.take_if(|author| *author == *user).is_some() {
            row.put(batch, group);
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
