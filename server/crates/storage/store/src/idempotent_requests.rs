//! Stored responses of idempotent requests. A write that repeats a request id gets the stored response and is not
//! applied again.

pub mod writer_records;

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use kalam_link_core::UserId;
use kalam_model::{
    ExpiringAnswer, RequestRecord, Slot, Timestamp, WriteOutcome, versioned_msgpack,
};
use serde::{Deserialize, Serialize};

use crate::db::{Family, Reader};
use crate::error::Error;
use crate::hot_tier::PURGE_KEYS_MAX;
use crate::key_encoding::{self, RequestIndex, request_entry_key};
use crate::system_records;
use crate::write_batch::Batch;

const ALL_SLOTS: Range<u16> = 0..Slot::SHARED_REQUESTS.0 + 1;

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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiring: Option<Box<ExpiringAnswer>>,
}

impl StoredRequest {
    /// Returns the response that a retry gets at `now`.
    #[must_use]
    pub fn into_answer(self, now: Timestamp) -> Vec<u8> {
        let current = self.expiring.filter(|expiring| now < expiring.until);
        current.map_or(self.answer, |expiring| expiring.answer)
    }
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
        expiring: request.expiring.clone(),
    };
    let slot = request.slot;
    let key = key_encoding::request_key(slot, &request.user, &request.id);
    let mut expiry_key = Vec::new();
    if let Some(expiring) = &request.expiring {
        expiry_key = request_entry_key(RequestIndex::Expiry, &key, slot, expiring.until);
        batch.put(Family::Requests, expiry_key.clone(), Vec::new());
    }
    // The time entry names the expiry entry, so that a purge need not read the record.
    let time_key = request_entry_key(RequestIndex::Time, &key, slot, time);
    batch.put(Family::Requests, key, versioned_msgpack::encode(&stored));
    batch.put(Family::Requests, time_key, expiry_key);
}

/// Deletes up to [`PURGE_KEYS_MAX`] requests in these slots that are older than `before`, and returns the number deleted.
pub fn purge(batch: &mut Batch, before: Timestamp, slots: Range<u16>) -> Result<usize, Error> {
    let old = entries_before(batch, RequestIndex::Time, before, slots)?;
    let removed = old.len();
    for time_entry in old {
        delete(batch, time_entry)?;
    }
    Ok(removed)
}

/// Deletes up to [`PURGE_KEYS_MAX`] responses in these slots that expired before `before`, and returns the number deleted.
/// Their requests stay, so a retry still writes nothing.
pub fn expire_answers(
    batch: &mut Batch,
    before: Timestamp,
    slots: Range<u16>,
) -> Result<usize, Error> {
    let expired = entries_before(batch, RequestIndex::Expiry, before, slots)?;
    let removed = expired.len();
    for (expiry_key, _) in expired {
        let key = key_encoding::request_key_of_entry(&expiry_key)?;
        if let Some(bytes) = batch.get(Family::Requests, &key)? {
            let mut stored = system_records::decode::<StoredRequest>("request", &bytes)?;
            stored.expiring = None;
            batch.put(Family::Requests, key, versioned_msgpack::encode(&stored));
        }
        batch.delete(Family::Requests, expiry_key);
    }
    Ok(removed)
}

/// Returns whether [`expire_answers`] would delete anything.
pub fn has_expired_answers(reader: &impl Reader, before: Timestamp) -> Result<bool, Error> {
    Ok(!entries_before(reader, RequestIndex::Expiry, before, ALL_SLOTS)?.is_empty())
}

/// Returns the slots that have a request by or on behalf of one of the users.
pub fn slots_of_users(reader: &impl Reader, users: &BTreeSet<UserId>) -> Result<Vec<Slot>, Error> {
    let mut slots = Vec::new();
    for slot in ALL_SLOTS.map(Slot) {
        if !of_users(reader, slot, users, 1)?.is_empty() {
            slots.push(slot);
        }
    }
    Ok(slots)
}

/// Returns the size of a user's records in one slot. The key of each is stored again in its time entry.
pub(crate) fn bytes_of_user(reader: &impl Reader, slot: Slot, user: &UserId) -> Result<u64, Error> {
    let prefix = key_encoding::request_key(slot, user, "");
    // The user's writer records follow the requests, and have a limit of their own.
    let (end, mut bytes) = (key_encoding::writer_key(slot, user, ""), 0);
    reader.scan(Family::Requests, &prefix..&end, &mut |key, value| {
        bytes += (2 * key.len() + value.len()) as u64;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(bytes)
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
        let time_key = request_entry_key(RequestIndex::Time, &record_key, slot, time);
        let expiry_key = batch.get(Family::Requests, &time_key)?.unwrap_or_default();
        delete(batch, (time_key, expiry_key))?;
    }
    Ok(removed)
}

/// The key and the value of an index entry.
type Entry = (Vec<u8>, Vec<u8>);

/// Returns up to [`PURGE_KEYS_MAX`] entries.
fn entries_before(
    reader: &impl Reader,
    index: RequestIndex,
    before: Timestamp,
    slots: Range<u16>,
) -> Result<Vec<Entry>, Error> {
    let mut entries = Vec::new();
    for slot in slots.map(Slot) {
        let from = key_encoding::request_entry_prefix(index, slot, Timestamp(i64::MIN));
        let to = key_encoding::request_entry_prefix(index, slot, before);
        reader.scan(Family::Requests, &from..&to, &mut |key, value| {
            if entries.len() == PURGE_KEYS_MAX {
                return Ok(ControlFlow::Break(()));
            }
            entries.push((key.to_vec(), value.to_vec()));
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(entries)
}

/// Deletes a time entry with its record and its expiry entry.
fn delete(batch: &mut Batch, (time_key, expiry_key): Entry) -> Result<(), Error> {
    let key = key_encoding::request_key_of_entry(&time_key)?;
    batch.delete(Family::Requests, key);
    batch.delete(Family::Requests, time_key);
    if !expiry_key.is_empty() {
        batch.delete(Family::Requests, expiry_key);
    }
    Ok(())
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
