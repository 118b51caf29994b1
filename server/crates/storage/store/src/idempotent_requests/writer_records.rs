//! Stores each writer record in the form of a request record, so that it expires, moves and is erased like one. A release
//! without writer records treats it as a request that nobody repeats.

use kalam_link_core::UserId;
use kalam_model::writer_record::{WriterRecord, WriterStep};
use kalam_model::{RequestRecord, Slot, Timestamp, WriteOutcome, versioned_msgpack};

use super::StoredRequest;
use crate::db::{Family, Reader};
use crate::error::Error;
use crate::key_encoding::{self, RequestIndex, request_entry_key};
use crate::system_records;
use crate::write_batch::Batch;

/// How far a record's time is set ahead. The record then outlives its responses, and its time entry rarely moves.
const LEAD_MS: u64 = 60_000;

/// The time of a durable record, which has no time entry.
const NEVER: Timestamp = Timestamp(i64::MAX);

/// Returns the record of a user's writer in one slot. It is empty if the writer has stored nothing there.
pub fn get(
    reader: &impl Reader,
    slot: Slot,
    user: &UserId,
    writer: &str,
) -> Result<WriterRecord, Error> {
    let stored = read(reader, &key_encoding::writer_key(slot, user, writer))?;
    Ok(stored.map(|(_, record)| record).unwrap_or_default())
}

/// Adds the outcome of a command that is applied at `now`. Returns false, and writes nothing, if a number is used.
pub fn advance(
    batch: &mut Batch,
    step: &WriterStep,
    request: &RequestRecord,
    now: Timestamp,
) -> Result<bool, Error> {
    let key = key_encoding::writer_key(step.slot, &request.user, &step.key.id);
    let (old_time, record) = read(batch, &key)?.unzip();
    let mut record = record.unwrap_or_default();
    let last = record.last;
    if !record.advance(step, (request.slot, request.id.clone())) {
        return Ok(false);
    }
    debug_assert!(record.last >= last, "I24: a writer's number has decreased");
    let time = match old_time {
        _ if step.key.is_durable => NEVER,
        Some(time) if time > now => time,
        _ => now.plus_ms(LEAD_MS),
    };
    if old_time != Some(time) {
        let entry_key = |at| request_entry_key(RequestIndex::Time, &key, step.slot, at);
        if let Some(old_time) = old_time {
            batch.delete(Family::Requests, entry_key(old_time));
        }
        if time != NEVER {
            batch.put(Family::Requests, entry_key(time), Vec::new());
        }
    }
    let stored = StoredRequest {
        time,
        hash: 0,
        outcome: WriteOutcome::default(),
        answer: versioned_msgpack::encode(&record),
        on_behalf_of: Vec::new(),
        expiring: None,
    };
    batch.put(Family::Requests, key, versioned_msgpack::encode(&stored));
    Ok(true)
}

fn read(reader: &impl Reader, key: &[u8]) -> Result<Option<(Timestamp, WriterRecord)>, Error> {
    let Some(bytes) = reader.get(Family::Requests, key)? else {
        return Ok(None);
    };
    let stored: StoredRequest = system_records::decode("writer", &bytes)?;
    let record = system_records::decode("writer", &stored.answer)?;
    Ok(Some((stored.time, record)))
}
