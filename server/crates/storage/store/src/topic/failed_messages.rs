//! The messages that a consumer group has given up on. A failed message is acknowledged, and its record is removed at the
//! latest with the message.

use std::ops::{ControlFlow, Range};

use kalam_model::topic::{GroupName, Partition, TopicNumber};
use kalam_model::{Timestamp, UserId};
use serde::{Deserialize, Serialize};

use super::consumer_progress::GroupPosition;
use super::{clear_under, header};
use crate::db::{Family, Reader};
use crate::error::Error;
use crate::system_records::Space;
use crate::write_batch::Batch;

pub const FAILURES: Space<(Partition, GroupName, u64), Failure> = Space::new(173, "failed message");

/// The record of a failed message.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Failure {
    pub partition: Partition,
    pub group: GroupName,
    pub offset: u64,
    pub user: UserId,
    /// The qualified name of the message's table.
    pub table: String,
    pub attempts: u32,
    pub error: String,
    pub at: Timestamp,
}

impl GroupPosition {
    /// Acknowledges messages and records their failure, except for those that are acknowledged or removed.
    pub fn fail(
        &mut self,
        batch: &mut Batch,
        attempts: &[(u64, u32)],
        (error, at): (&str, Timestamp),
    ) -> Result<(), Error> {
        for &(offset, attempts) in attempts {
            if !self.has_acknowledged(batch, offset)?
                && let Some(header) = header(batch, self.partition, offset)?
            {
                let failure = Failure {
                    partition: self.partition,
                    group: self.group.clone(),
                    offset,
                    user: header.user,
                    table: header.table,
                    attempts,
                    error: error.to_owned(),
                    at,
                };
                FAILURES.put(batch, &self.failure_key(offset), &failure);
                self.failed += 1;
                self.acknowledge(batch, &[offset])?;
            }
        }
        Ok(())
    }

    /// Returns the offsets of up to `limit` failed messages in a range.
    pub fn failed_offsets(
        &self,
        reader: &impl Reader,
        offsets: Range<u64>,
        limit: usize,
    ) -> Result<Vec<u64>, Error> {
        let [start, end] =
            [offsets.start, offsets.end].map(|at| FAILURES.key(&self.failure_key(at)));
        let mut found = Vec::new();
        reader.scan(Family::Meta, &start..&end, &mut |key, _| {
            found.extend(key.last_chunk().copied().map(u64::from_be_bytes));
            Ok(match found.len() < limit {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            })
        })?;
        Ok(found)
    }

    pub fn has_failed(&self, reader: &impl Reader, offset: u64) -> Result<bool, Error> {
        Ok(self.failed > 0 && FAILURES.get(reader, &self.failure_key(offset))?.is_some())
    }

    /// Removes the record of a failure, and returns whether there was one. The caller must store the position.
    pub fn remove_failure(&mut self, batch: &mut Batch, offset: u64) -> Result<bool, Error> {
        let has_failed = self.has_failed(batch, offset)?;
        if has_failed {
            FAILURES.delete(batch, &self.failure_key(offset));
            self.failed -= 1;
        }
        Ok(has_failed)
    }

    /// Removes the records below an offset. The caller must store the position.
    pub(super) fn remove_failures_below(
        &mut self,
        batch: &mut Batch,
        end: u64,
    ) -> Result<(), Error> {
        if self.failed > 0 {
            let count = self.failed_offsets(batch, 0..end, usize::MAX)?.len();
            if count > 0 {
                self.failed -= count as u64;
                let [start, end] = [0, end].map(|at| FAILURES.key(&self.failure_key(at)));
                batch.clear(Family::Meta, start..end)?;
            }
        }
        Ok(())
    }

    fn failure_key(&self, offset: u64) -> (Partition, GroupName, u64) {
        (self.partition, self.group.clone(), offset)
    }
}

pub(super) fn delete_all(batch: &mut Batch, topic: TopicNumber) -> Result<(), Error> {
    clear_under(batch, FAILURES.key(&topic))
}
