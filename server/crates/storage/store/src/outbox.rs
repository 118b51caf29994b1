//! Stores a Raft group's outbox, and its progress in exchanging records with the other groups (I21).

use std::ops::{ControlFlow, Range};

use kalam_model::{GroupLayout, OutboxRecord, RaftGroup, Relay, UserId};
use serde::{Deserialize, Serialize};

use crate::system_records::{self, EmptyKey, Space};
use crate::{Batch, Error, Family, Reader};

const RECORD_NAME: &str = "outbox record";

const STATE: Space<EmptyKey, Outbox> = Space::new(131, "outbox");
const RECORDS: Space<u64, OutboxRecord> = Space::new(132, RECORD_NAME);

/// The size at which a relay takes no further record.
const RELAY_BYTES_MAX: usize = 1 << 20;

/// The counters of one group. Its *peers* are all user groups if it is the main group, and the main group otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outbox {
    group: RaftGroup,
    /// The number of the next record.
    end: u64,
    /// The number of each peer's records that this group has applied.
    received: Vec<u64>,
    /// The number of this group's records that each peer has applied. The records below the minimum are deleted.
    confirmed: Vec<u64>,
}

impl Outbox {
    #[must_use]
    pub fn new(group: RaftGroup, layout: GroupLayout) -> Self {
        let peers = if group.is_main() {
            layout.user_groups().len()
        } else {
            1
        };
        Self {
            group,
            end: 0,
            received: vec![0; peers],
            confirmed: vec![0; peers],
        }
    }

    /// Returns the stored counters, or an outbox without peers if there are none.
    pub fn read(reader: &impl Reader, group: RaftGroup) -> Result<Self, Error> {
        Ok(STATE
            .in_group(group)
            .get(reader, &EmptyKey)?
            .unwrap_or(Self {
                group,
                ..Self::default()
            }))
    }

    pub fn write(&self, batch: &mut Batch) {
        debug_assert!(
            self.confirmed.iter().all(|count| *count <= self.end),
            "I21: a peer has confirmed a record that does not exist"
        );
        STATE.in_group(self.group).put(batch, &EmptyKey, self);
    }

    pub fn delete(&self, batch: &mut Batch) -> Result<(), Error> {
        STATE.in_group(self.group).delete(batch, &EmptyKey);
        batch.clear(Family::Meta, self.keys(0..self.end))
    }

    #[must_use]
    pub const fn end(&self) -> u64 {
        self.end
    }

    /// Returns the number of the oldest stored record.
    #[must_use]
    pub fn start(&self) -> u64 {
        self.confirmed.iter().copied().min().unwrap_or_default()
    }

    #[must_use]
    pub fn received_from(&self, peer: RaftGroup) -> u64 {
        self.received
            .get(index_of(peer))
            .copied()
            .unwrap_or_default()
    }

    #[must_use]
    pub fn confirmed_by(&self, peer: RaftGroup) -> u64 {
        self.confirmed
            .get(index_of(peer))
            .copied()
            .unwrap_or_default()
    }

    /// Appends a record. The caller must [`write`](Self::write) the counters to the same batch.
    pub fn push(&mut self, batch: &mut Batch, record: &OutboxRecord) {
        RECORDS.in_group(self.group).put(batch, &self.end, record);
        self.end += 1;
    }

    /// Returns the next records for a peer that has applied at least `received` of them.
    pub fn relay_to(
        &self,
        reader: &impl Reader,
        peer: RaftGroup,
        received: u64,
    ) -> Result<Relay, Error> {
        let first = received.max(self.confirmed_by(peer)).min(self.end);
        let (keys, mut records, mut bytes) = (self.keys(first..self.end), Vec::new(), 0);
        reader.scan(Family::Meta, &keys.start..&keys.end, &mut |_, value| {
            records.push(system_records::decode(RECORD_NAME, value)?);
            bytes += value.len();
            Ok(if bytes < RELAY_BYTES_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            })
        })?;
        Ok(Relay {
            from: self.group,
            first,
            records,
            confirmed: self.received_from(peer),
        })
    }

    /// Counts a relay as received, and deletes the records that all peers have confirmed. Returns the relay's new records,
    /// or `None` without a change if the relay is not from a peer or would leave a gap. The caller must
    /// [`write`](Self::write) the counters to the same batch.
    pub fn receive(&mut self, batch: &mut Batch, relay: Relay) -> Option<Vec<OutboxRecord>> {
        let (peer, start) = (index_of(relay.from), self.start());
        let received = self.received.get_mut(peer)?;
        let repeated = usize::try_from(received.checked_sub(relay.first)?).ok()?;
        let new = Vec::from_iter(relay.records.into_iter().skip(repeated));
        *received += new.len() as u64;
        self.confirmed[peer] = relay.confirmed.clamp(self.confirmed[peer], self.end);
        for number in start..self.start() {
            RECORDS.in_group(self.group).delete(batch, &number);
        }
        Some(new)
    }

    /// Moves the counters of a recovered user group past everything that the main group has sent and received, and writes them.
    pub fn skip_to_main_group(&mut self, batch: &mut Batch, main: &Self) -> Result<(), Error> {
        let delivered = main.received_from(self.group).max(self.start());
        batch.clear(Family::Meta, self.keys(0..delivered))?;
        (self.end, self.received, self.confirmed) =
            (self.end.max(delivered), vec![main.end], vec![delivered]);
        self.write(batch);
        Ok(())
    }

    /// Removes a purged user's topic messages from the stored records, so that erasure need not wait for their deletion.
    pub fn purge_messages_of(&self, batch: &mut Batch, user: &UserId) -> Result<(), Error> {
        let records = RECORDS.in_group(self.group);
        for number in self.start()..self.end {
            if let Some(OutboxRecord::Messages(partition, mut messages)) =
                records.get(batch, &number)?
                && messages
                    .extract_if(.., |message| message.user == *user)
                    .count()
                    > 0
            {
                records.put(batch, &number, &OutboxRecord::Messages(partition, messages));
            }
        }
        Ok(())
    }

    fn keys(&self, numbers: Range<u64>) -> Range<Vec<u8>> {
        let records = RECORDS.in_group(self.group);
        records.key(&numbers.start)..records.key(&numbers.end)
    }
}

fn index_of(peer: RaftGroup) -> usize {
    peer.0.saturating_sub(1).into()
}
