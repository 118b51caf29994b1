//! The progress of each consumer group in a partition. It consists of a position below which everything is
//! acknowledged, and a bitmap of the acknowledged offsets above it. A stuck message therefore does not cause later
//! messages to be redelivered.

use std::collections::BTreeMap;

use kalam_model::Timestamp;
use kalam_model::topic::{GroupName, Incarnation, Partition, TopicNumber};
use serde::{Deserialize, Serialize};

use super::{clear_under, extent, failed_messages, header, headers};
use crate::db::Reader;
use crate::error::Error;
use crate::system_records::{PrefixOf, Space};
use crate::write_batch::Batch;

const POSITIONS: Space<(Partition, GroupName), GroupPosition> =
    Space::new(35, "consumer group position");
/// The bitmap of acknowledged offsets. Word n covers the offsets from 64 × n, lowest bit first. No bit below the
/// position is set.
const WORDS: Space<(Partition, GroupName, u64), u64> = Space::new(36, "acknowledged offsets");

const WORD_BITS: u64 = u64::BITS as u64;

/// The error of a message that has failed because it was skipped.
const UNREADABLE: &str =
    "the consumer may not read the message, because it cannot impersonate the message's user";

/// The position and counters of a consumer group in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPosition {
    pub partition: Partition,
    pub group: GroupName,
    /// The offset of the oldest unacknowledged message, or the end of the partition.
    pub next: u64,
    /// The number of acknowledged offsets above `next`.
    pub ahead: u64,
    /// The number of messages that were removed before they were acknowledged.
    pub missed: u64,
    /// The number of messages that were skipped because the consumer may not read them.
    #[serde(default)]
    pub skipped: u64,
    /// The time at which the group joined, which distinguishes it from an earlier group with the same name.
    pub joined_at: Timestamp,
    /// The time of the last ACK.
    #[serde(default)]
    pub acknowledged_at: Option<Timestamp>,
    /// True if the group has never consumed from this partition, so nothing was delivered to it.
    #[serde(default)]
    pub has_only_acks: bool,
    /// The number of the group's [failed messages](failed_messages).
    #[serde(default, skip_serializing_if = "is_zero")]
    pub failed: u64,
    /// An HTTP response with a message at or above this offset also had all earlier unacknowledged messages.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub gaps_end: u64,
}

const fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// Returns a group's position, or `None` if it has not joined the partition.
pub fn position(
    reader: &impl Reader,
    partition: Partition,
    group: &GroupName,
) -> Result<Option<GroupPosition>, Error> {
    POSITIONS.get(reader, &(partition, group.clone()))
}

/// Returns the positions of all groups in a partition, ordered by name.
pub fn positions(reader: &impl Reader, partition: Partition) -> Result<Vec<GroupPosition>, Error> {
    POSITIONS.under(reader, &partition)
}

/// Returns the positions of all groups in all topics.
pub fn all_positions(reader: &impl Reader) -> Result<Vec<GroupPosition>, Error> {
    POSITIONS.all(reader)
}

impl GroupPosition {
    /// Starts a group at `offset`, or at the oldest message after it.
    pub fn begin(
        batch: &mut Batch,
        (partition, group): (Partition, GroupName),
        offset: u64,
        joined_at: Timestamp,
    ) -> Result<Self, Error> {
        let mut position = Self {
            partition,
            group,
            next: offset.max(extent(batch, partition)?.first),
            ahead: 0,
            missed: 0,
            skipped: 0,
            joined_at,
            acknowledged_at: None,
            has_only_acks: true,
            failed: 0,
            gaps_end: 0,
        };
        position.settle(batch)?;
        Ok(position)
    }

    #[must_use]
    pub const fn incarnation(&self) -> Incarnation {
        Incarnation(self.joined_at)
    }

    /// Records that messages may be delivered to the group from now on.
    pub fn start_consuming(&mut self, batch: &mut Batch) -> Result<(), Error> {
        self.has_only_acks = false;
        self.settle(batch)
    }

    pub fn has_acknowledged(&self, reader: &impl Reader, offset: u64) -> Result<bool, Error> {
        Ok(offset < self.next
            || (self.ahead > 0 && self.bits(reader, offset / WORD_BITS)? & bit(offset) != 0))
    }

    /// Acknowledges offsets, which must be below the end of the partition.
    pub fn acknowledge(&mut self, batch: &mut Batch, offsets: &[u64]) -> Result<(), Error> {
        let mut words = BTreeMap::<u64, u64>::new();
        for &offset in offsets.iter().filter(|offset| **offset >= self.next) {
            *words.entry(offset / WORD_BITS).or_default() |= bit(offset);
        }
        for (number, new) in words {
            let old = self.bits(batch, number)?;
            self.ahead += u64::from((new & !old).count_ones());
            self.put_bits(batch, number, old | new);
        }
        self.settle(batch)
    }

    /// Acknowledges the offsets, and counts those that were not acknowledged yet as skipped. Another group's retry does
    /// not count. With `failed_at`, the counted messages are also listed as failed.
    pub fn skip(
        &mut self,
        batch: &mut Batch,
        offsets: &[u64],
        failed_at: Option<Timestamp>,
    ) -> Result<(), Error> {
        let mut undelivered = Vec::new();
        for &offset in offsets {
            let header = header(batch, self.partition, offset)?;
            let retried_for = header.and_then(|header| header.retried_for);
            let is_own = retried_for.is_none_or(|group| group == self.group);
            if is_own && !self.has_acknowledged(batch, offset)? {
                undelivered.push((offset, 0));
            }
        }
        self.skipped += undelivered.len() as u64;
        if let Some(at) = failed_at.filter(|_| !undelivered.is_empty()) {
            self.fail(batch, &undelivered, (UNREADABLE, at))?;
        }
        self.acknowledge(batch, offsets)
    }

    /// Acknowledges everything below `end`, which must not be past the end of the partition.
    pub fn acknowledge_below(&mut self, batch: &mut Batch, end: u64) -> Result<(), Error> {
        self.move_to(batch, end)?;
        self.settle(batch)
    }

    /// Deletes the group's progress in this partition.
    pub fn delete(mut self, batch: &mut Batch) -> Result<(), Error> {
        let failed = self.failed_offsets(batch, 0..u64::MAX, usize::MAX)?;
        self.remove_failures_below(batch, u64::MAX)?;
        let key = (self.partition, self.group);
        POSITIONS.delete(batch, &key);
        super::remove_expired(batch, key.0, &failed)?;
        clear_under(batch, WORDS.key(&key))
    }

    /// Advances past acknowledged and removed messages, and stores the position.
    pub fn settle(&mut self, batch: &mut Batch) -> Result<(), Error> {
        let end = extent(batch, self.partition)?.end;
        loop {
            let bits = self.bits(batch, self.next / WORD_BITS)? >> (self.next % WORD_BITS);
            let next = match bits.trailing_ones() {
                0 => headers(batch, self.partition, self.next, 1)?
                    .pop()
                    .map_or(end, |head| head.offset),
                acknowledged => self.next + u64::from(acknowledged),
            };
            if next <= self.next {
                break;
            }
            self.move_to(batch, next)?;
        }
        POSITIONS.put(batch, &(self.partition, self.group.clone()), self);
        Ok(())
    }

    /// Moves the position forward, never backward. Returns the number of unacknowledged offsets that it passed.
    fn move_to(&mut self, batch: &mut Batch, next: u64) -> Result<u64, Error> {
        let passed = next.saturating_sub(self.next);
        let ahead_before = self.ahead;
        let mut number = self.next / WORD_BITS;
        while self.ahead > 0 && number * WORD_BITS < next {
            let bits = self.bits(batch, number)?;
            let kept = if number == next / WORD_BITS {
                bits & !(bit(next) - 1)
            } else {
                0
            };
            if kept != bits {
                self.ahead -= u64::from((bits ^ kept).count_ones());
                self.put_bits(batch, number, kept);
            }
            number += 1;
        }
        self.next += passed;
        Ok(passed - (ahead_before - self.ahead))
    }

    fn bits(&self, reader: &impl Reader, number: u64) -> Result<u64, Error> {
        let word = WORDS.get(reader, &(self.partition, self.group.clone(), number))?;
        Ok(word.unwrap_or(0))
    }

    fn put_bits(&self, batch: &mut Batch, number: u64, bits: u64) {
        let key = (self.partition, self.group.clone(), number);
        if bits == 0 {
            WORDS.delete(batch, &key);
        } else {
            WORDS.put(batch, &key, &bits);
        }
    }
}

/// Advances all groups to `first`, and counts the unacknowledged messages on the way as missed. Call it before removing
/// the messages below `first`.
pub(super) fn advance_all(
    batch: &mut Batch,
    partition: Partition,
    first: u64,
    keeps_failed: bool,
) -> Result<(), Error> {
    for mut position in positions(batch, partition)? {
        if position.next < first || position.failed > 0 {
            if !keeps_failed {
                position.remove_failures_below(batch, first)?;
            }
            position.missed += position.move_to(batch, first)?;
            position.settle(batch)?;
        }
    }
    Ok(())
}

/// Acknowledges these offsets for all groups, so that none waits for them, and removes their failures. Call it before
/// purging the messages.
pub(super) fn acknowledge_for_all(
    batch: &mut Batch,
    partition: Partition,
    offsets: &[u64],
) -> Result<(), Error> {
    for mut position in positions(batch, partition)? {
        for &offset in offsets {
            position.remove_failure(batch, offset)?;
        }
        position.acknowledge(batch, offsets)?;
    }
    Ok(())
}

pub(super) fn delete_all(batch: &mut Batch, topic: TopicNumber) -> Result<(), Error> {
    failed_messages::delete_all(batch, topic)?;
    clear_under(batch, POSITIONS.key(&topic))?;
    clear_under(batch, WORDS.key(&topic))
}

const fn bit(offset: u64) -> u64 {
    1 << (offset % WORD_BITS)
}

impl PrefixOf<(Partition, GroupName)> for Partition {}
