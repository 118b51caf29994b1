//! [`Proposal`], the payload of a log entry that carries commands. It is encoded as `records` describes.

use std::{fmt, io};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kalam_model::{Command, MemberId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::error::invalid_data;

/// The payload of a normal log entry: the commands that one node had waiting.
#[derive(Clone, Serialize, Deserialize)]
pub struct Proposal {
    /// The leader's time, which replaces the time of every write.
    pub(crate) at: Timestamp,
    pub(crate) sender: Sender,
    pub(crate) commands: Commands,
    /// The protocol of the leader that appended the entry. Leaders up to protocol 21 recorded none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) protocol: Option<u32>,
}

/// Shows no commands, because they contain users' data and openraft logs its entries.
impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes from {:?}", self.commands.bytes(), self.sender)
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The origin of a proposal, by which the proposing node recognises it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Sender {
    /// A member's send queue. The proposal may be in the log several times, and is applied once.
    Member(MemberId, ProposalId),
    /// A background job of the leader that appended the entry. The proposal is never resent.
    Job { number: u64 },
    /// The leader of a user group, with the main group's outbox records below `end`. Nobody waits for a result.
    Relay { end: u64 },
}

/// The position of a proposal among all that its member has sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ProposalId {
    pub run: u64,
    /// Counts from 1 in each run.
    pub number: u64,
}

impl ProposalId {
    /// Returns whether this is the proposal that must be applied after `last`.
    pub fn follows(self, last: Self) -> bool {
        (self.run == last.run && self.number == last.number + 1)
            || (self.run > last.run && self.number == 1)
    }
}

/// A list of encoded commands, each preceded by its length. Only the state machine decodes them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Commands(Bytes);

impl Commands {
    /// Joins the outputs of [`Command::encode`].
    pub fn join(commands: &[Vec<u8>]) -> Self {
        let mut bytes =
            BytesMut::with_capacity(commands.iter().map(|command| 8 + command.len()).sum());
        for command in commands {
            bytes.put_u64(command.len() as u64);
            bytes.put_slice(command);
        }
        Self(bytes.freeze())
    }

    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    pub fn decode(&self) -> io::Result<Vec<Command>> {
        let (mut rest, mut commands) = (&self.0[..], Vec::new());
        while !rest.is_empty() {
            let length = usize::try_from(rest.try_get_u64()?).map_err(invalid_data)?;
            let command = rest
                .split_off(..length)
                .ok_or_else(|| invalid_data("a command is truncated"))?;
            commands.push(Command::decode(command).map_err(invalid_data)?);
        }
        Ok(commands)
    }
}
