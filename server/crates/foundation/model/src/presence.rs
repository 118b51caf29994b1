//! The commands through which a cluster tracks presence rows, which are deleted when their WebSocket closes. A single
//! node tracks its presence rows in memory, and uses none of these commands.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::command::WriteCommand;
use crate::member::MemberId;
use crate::timestamp::Timestamp;

/// The id of a WebSocket, which is unique across the members of a cluster and their restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SocketId {
    pub member: MemberId,
    pub run: u64,
    pub number: u64,
}

impl SocketId {
    /// Returns the ids of all sockets that a member had in its runs up to and including `last_run`.
    #[must_use]
    pub const fn up_to_run(member: MemberId, last_run: u64) -> RangeInclusive<Self> {
        let first = Self {
            member,
            run: 0,
            number: 0,
        };
        let last = Self {
            member,
            run: last_run,
            number: u64::MAX,
        };
        first..=last
    }
}

/// A command that inserts or deletes the presence rows of sockets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(
    clippy::large_enum_variant,
    reason = "it is only used inside `Command`, which holds a write anyway"
)]
pub enum PresenceCommand {
    /// Applies a write, and records `socket` as the owner of the presence rows that it inserts.
    Write {
        socket: SocketId,
        write: WriteCommand,
    },
    /// Deletes the rows of closed sockets with ordinary deletes. Idempotent. The result is `Unfinished` if rows may
    /// remain.
    End {
        sockets: Vec<RangeInclusive<SocketId>>,
        time: Timestamp,
    },
}
