//! Stored responses of idempotent requests. A write that repeats a request id gets the stored response and is not
//! applied again.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use kalam_link_core::UserId;
use kalam_model::{RequestRecord, Slot, Timestamp, WriteOutcome, versioned_msgpack};
use serde::{Deserialize, Serialize};

use crate::db::{Family, Reader};
use crate::error::Error;
use crate::hot_tier::PURGE_KEYS_MAX;
use crate::key_encoding;
use crate::system_records;
use crate::write_batch::Batch;

/// The stored record of an idempotent request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRequest {
    pub time: Timestamp,
    /// A hash of the request's contents.
    pub hash: u64,
    pub outcome: WriteOutcome,
    /// The stored response, in the executor's own encoding.
    pub answer: Vec<u8>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on_behalf_of: Vec<UserId>,
}

/// Looks up a user's request by id, in the slot of its write.
pub fn get(
    reader: &impl Reader,
    slot: Slot,
    user: &UserId,
    id: &str,
) -> Result<Option<StoredRequest>, Error> {
    let record = reader.get(Family::Requests, &key_encoding::request_key(slot, user, id))?;
    record
        .map(|bytes| system_records::decode("request", &bytes))
        .transpose()
}

/// Stores the response of a request that was applied at `time`.
pub fn put(batch: &mut Batch, request: &RequestRecord, time: Timestamp, outcome: WriteOutcome) {
    let stored = StoredRequest {
        time,
        hash: request.hash,
        outcome,
        answer: request.answer.clone(),
        on_behalf_of: request.on_behalf_of.clone(),
    };
    let (slot, user, id) = (request.slot, &request.user, &request.id);
    batch.put(
        Family::Requests,
        key_encoding::request_key(slot, user, id),
        versioned_msgpack::encode(&stored),
    );
    batch.put(
        Family::Requests,
        key_encoding::request_time_key(slot, time, user, id),
        Vec::new(),
    );
}

/// Deletes up to [`PURGE_KEYS_MAX`] requests in these slots that are older than `before`, and returns the number deleted.
pub fn purge(batch: &mut Batch, before: Timestamp, slots: Range<u16>) -> Result<usize, Error> {
    let mut old = Vec::new();
    for slot in slots.map(Slot) {
        let from = key_encoding::request_time_prefix(slot, Timestamp(i64::MIN));
        let to = key_encoding::request_time_prefix(slot, before);
        batch.scan(Family::Requests, &from..&to, &mut |key, _| {
            if old.len() == PURGE_KEYS_MAX {
                return Ok(ControlFlow::Break(()));
            }
            old.push(key.to_vec());
            Ok(ControlFlow::Continue(()))
        })?;
    }
    let removed = old.len();
    for time_key in old {
        batch.delete(
            Family::Requests,
            key_encoding::request_key_of_time(&time_key)?,
        );
        batch.delete(Family::Requests, time_key);
    }
    Ok(removed)
}

/// Returns the slots that have a request by or on behalf of one of the users.
pub fn slots_of_users(reader: &impl Reader, users: &BTreeSet<UserId>) -> Result<Vec<Slot>, Error> {
    let mut slots = Vec::new();
    for slot in all_slots() {
        if !of_users(reader, slot, users, 1)?.is_empty() {
            slots.push(slot);
        }
    }
    Ok(slots)
}

/// Deletes up to [`PURGE_KEYS_MAX`] requests in one slot that were made by or on behalf of the users, and returns the
/// number deleted.
pub fn purge_users(
    batch: &mut Batch,
    slot: Slot,
    users: &BTreeSet<UserId>,
) -> Result<usize, Error> {
    let found = of_users(batch, slot, users, PURGE_KEYS_MAX)?;
    let removed = found.len();
    for (record_key, time) in found {
        batch.delete(
            Family::Requests,
            key_encoding::request_time_key_of(&record_key, slot, time),
        );
        batch.delete(Family::Requests, record_key);
    }
    Ok(removed)
}

fn all_slots() -> impl Iterator<Item = Slot> {
    (0..=Slot::SHARED_REQUESTS.0).map(Slot)
}

/// Returns the keys and times of the requests in a slot that were made by or on behalf of the users.
fn of_users(
    reader: &impl Reader,
    slot: Slot,
    users: &BTreeSet<UserId>,
    limit: usize,
) -> Result<Vec<(Vec<u8>, Timestamp)>, Error> {
    let prefixes = BTreeSet::from_iter(
        users
            .iter()
            .map(|user| key_encoding::request_key(slot, user, "")),
    );
    let range = key_encoding::prefix_range(&key_encoding::request_prefix(slot));
    let mut found = Vec::new();
    reader.scan(
        Family::Requests,
        &range.start..&range.end,
        &mut |key, value| {
            let (key, stored) = (
                key.to_vec(),
                system_records::decode::<StoredRequest>("request", value)?,
            );
            let nearest = prefixes.range::<Vec<u8>, _>(..=&key).next_back();
            if nearest.is_some_and(|prefix| key.starts_with(prefix))
                || stored.on_behalf_of.iter().any(|user| users.contains(user))
            {
                found.push((key, stored.time));
            }
            Ok(if found.len() < limit {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            })
        },
    )?;
    Ok(found)
}

#[cfg(test)]
mod tests;
