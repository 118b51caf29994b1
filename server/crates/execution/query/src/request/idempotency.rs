//! Idempotent writes: a retry with the same request id returns the response of the first attempt.
//!
//! The response is encoded before the write is proposed, when the sequence numbers are not assigned yet. The encoded
//! rows contain placeholders for them. The placeholders are filled in after the commit, and again whenever the stored
//! response is replayed.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use kalam_engine::Engine;
use kalam_link_core::diagnostics::Notice;
use kalam_link_core::{SeqId, UserId};
use kalam_model::writer_record::{WriterKey, WriterOutcome, WriterStep};
use kalam_model::{Caller, Field, RequestRecord, Scope, Slot, TableNumber, Timestamp, slot_of};
use kalam_query_runtime::Error;
use kalam_query_runtime::output::json_encoding;
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::output::unsent_responses::{GrowingReservation, UnsentResponses};
use kalam_store::idempotent_requests;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use twox_hash::XxHash64;

/// The placeholder byte for a sequence number. JSON text never contains this byte, because strings must escape it.
pub(crate) const SEQ_PLACEHOLDER: u8 = 0;

/// The maximum length of a request id.
const ID_BYTES_MAX: usize = 128;

/// The separator between a request id and a statement's position in the request. A printable one could collide with
/// client ids such as `order-7#1`.
const POSITION_SEPARATOR: char = '\0';

/// The format version, which is the first byte of a stored response (I11).
const FORMAT_VERSION: u8 = 1;

/// The idempotency key of one statement or transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RequestKey {
    pub id: String,
    /// The authenticated user. Inside EXECUTE AS USER, this is the impersonating user.
    pub user: UserId,
    pub hash: u64,
    /// The numbers of the writes, if they come from a client's writer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writer: Option<WriterKey>,
}

impl RequestKey {
    /// Creates a key for numbered writes that have no request id. Only the writer record detects their repetition.
    pub fn of_writer(caller: &Caller, writer: WriterKey) -> Self {
        Self {
            id: Self::id_of_writer(&writer),
            user: caller.actor.as_ref().unwrap_or(&caller.user).clone(),
            hash: 0,
            writer: Some(writer),
        }
    }

    fn id_of_writer(writer: &WriterKey) -> String {
        let number = writer.writes.first().map_or(0, |write| write.0);
        format!("{}{POSITION_SEPARATOR}write {number}", writer.id)
    }

    /// Returns the change to the writer record for a command with these results. A merged command has one result per write,
    /// and may have fewer results than it was offered writes.
    pub fn writer_step(&self, slot: Slot, results: &[WriteResult]) -> Option<Box<WriterStep>> {
        let mut key = self.writer.clone()?;
        key.writes.truncate(results.len());
        let row_counts = results.iter().map(|result| result.row_count).collect();
        Some(Box::new(WriterStep {
            slot,
            key,
            outcome: WriterOutcome::Committed(row_counts),
        }))
    }

    /// Creates a key. `part` distinguishes the statements of one request.
    pub fn new(
        caller: &Caller,
        id: &str,
        part: Option<usize>,
        text: &str,
        namespace: &str,
        params: &[Json],
    ) -> Result<Self, Error> {
        if id.is_empty() || id.len() > ID_BYTES_MAX {
            return Err(Error::RequestId {
                bytes_max: ID_BYTES_MAX,
            });
        }
        let id = match part {
            Some(part) => format!("{id}{POSITION_SEPARATOR}{part}"),
            None => id.to_owned(),
        };
        let mut bytes = format!("{namespace}\0{text}\0").into_bytes();
        for param in params {
            bytes.extend_from_slice(param.to_string().as_bytes());
            bytes.push(0);
        }
        let user = caller.actor.as_ref().unwrap_or(&caller.user).clone();
        Ok(Self {
            id,
            user,
            hash: XxHash64::oneshot(0, &bytes),
            writer: None,
        })
    }

    /// Creates a key for a write that has no request id.
    pub fn random(caller: &Caller) -> Result<Self, Error> {
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|_| kalam_engine::Error::Random)?;
        let id = format!("{:032x}", u128::from_be_bytes(random));
        Self::new(caller, &id, None, "", "", &[])
    }

    /// Returns the first sequence number and the results of an earlier attempt, if there was one.
    pub fn stored(
        &self,
        engine: &Engine,
        slots: RequestSlots,
    ) -> Result<Option<(SeqId, Vec<WriteResult>)>, Error> {
        if self.writer.as_ref().map(Self::id_of_writer).as_ref() == Some(&self.id) {
            return Ok(None);
        }
        let find = |snapshot, slot| idempotent_requests::get(&snapshot, slot, &self.user, &self.id);
        let stored = match (find(engine.snapshot(), slots.current)?, slots.former) {
            // That slot belongs to a user group, which a shared write must not depend on.
            (None, Some(former)) => find(engine.store().snapshot(), former)?,
            (found, _) => found,
        };
        let Some(stored) = stored else {
            return Ok(None);
        };
        if stored.hash != self.hash {
            return Err(self.reused());
        }
        Ok(Some((
            stored.outcome.first_seq,
            WriteResult::decode_all(&stored.into_answer(Timestamp::now()))?,
        )))
    }

    pub fn record(&self, slot: Slot, results: &[WriteResult]) -> RequestRecord {
        let mut users = BTreeSet::from_iter(results.iter().map(|result| &result.as_user));
        users.remove(&self.user);
        RequestRecord {
            on_behalf_of: users.into_iter().cloned().collect(),
            slot,
            user: self.user.clone(),
            id: self.id.clone(),
            hash: self.hash,
            answer: WriteResult::encode_all(results),
            expiring: None,
        }
    }

    /// Returns a variant of this key that is only valid on one socket.
    pub fn for_socket(&self, socket: i64) -> Self {
        let id = format!("{}{POSITION_SEPARATOR}socket {socket}", self.id);
        Self { id, ..self.clone() }
    }

    /// Returns a variant of this key that is only valid in one run of an agent.
    pub fn for_run(self, run: &str) -> Self {
        let id = format!("{}{POSITION_SEPARATOR}run {run}", self.id);
        Self { id, ..self }
    }

    pub fn reused(&self) -> Error {
        let id = self.id.split(POSITION_SEPARATOR).next().unwrap_or_default();
        Error::RequestReused { id: id.to_owned() }
    }
}

/// The slots in which the record of a request can be.
#[derive(Clone, Copy)]
pub struct RequestSlots {
    /// The slot for a new record, and for the writer record if the request has one.
    pub current: Slot,
    /// The slot of a record that a single node of an older release has written.
    former: Option<Slot>,
}

impl RequestSlots {
    /// Returns the slots of a request from the first slice that it writes, if it writes any.
    pub fn new(first: Option<(TableNumber, &Scope)>) -> Self {
        let slot = first.map_or(Slot(0), |(table, scope)| slot_of(table, scope));
        let (current, former) = match first {
            Some((_, Scope::User(_))) => (slot, None),
            // A shared slice's own slot depends on the table's number, which a rewrite changes.
            _ => (Slot::SHARED_REQUESTS, Some(slot)),
        };
        Self { current, former }
    }
}

/// The result of one write statement, complete except for its sequence numbers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WriteResult {
    pub message: Option<String>,
    pub row_count: u64,
    pub as_user: UserId,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schema: Vec<Field>,
    /// The encoded rows, with a [`SEQ_PLACEHOLDER`] for each sequence number that is not assigned yet.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub rows: String,
    /// For each placeholder, the position of its mutation in the command, or `None` if the command does not write the
    /// row, for example because the transaction deleted it again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holes: Vec<Option<u64>>,
    /// The notices that routines have raised.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<Notice>,
    /// The memory of `rows`, which stays reserved during the commit.
    #[serde(skip)]
    pub memory: GrowingReservation,
}

impl WriteResult {
    /// Copies a result that has no placeholders. Its message already contains its notices.
    pub fn of_finished(result: &StatementResult) -> Self {
        let array = result.rows.as_ref().map_or("[]", |rows| rows.get());
        Self {
            message: result.message.clone(),
            row_count: result.row_count,
            as_user: result.as_user.clone(),
            schema: result.schema.to_vec(),
            rows: array[1..array.len() - 1].to_owned(),
            holes: Vec::new(),
            notices: Vec::new(),
            memory: GrowingReservation::default(),
        }
    }

    /// Encodes results for storage. They are arrays if possible, because field names would take 27 bytes per column. Every
    /// release decodes a struct from an array too, so the order of the fields here and in [`Field`] is part of the format.
    pub fn encode_all(results: &[Self]) -> Vec<u8> {
        let mut bytes = vec![FORMAT_VERSION];
        let arrays: Option<Vec<_>> = results.iter().map(Self::to_array).collect();
        let written = match arrays {
            Some(arrays) => serde_json::to_writer(&mut bytes, &arrays),
            None => serde_json::to_writer(&mut bytes, results),
        };
        written.expect("a result is always valid JSON");
        bytes
    }

    /// Returns `None` if the result needs a field that the first release lacks, because only named fields can be skipped.
    fn to_array(&self) -> Option<impl Serialize> {
        let Self {
            message,
            row_count,
            as_user,
            schema,
            rows,
            holes,
            notices,
            memory: _,
        } = self;
        if !notices.is_empty() || schema.iter().any(|own| own.declared.is_some()) {
            return None;
        }
        let columns = schema
            .iter()
            .map(|own| (&own.name, own.data_type, own.index, &own.flags));
        let columns = Vec::from_iter(columns);
        Some((message, row_count, as_user, columns, rows, holes))
    }

    /// Decodes the results that a command stored.
    pub fn decode_all(bytes: &[u8]) -> Result<Vec<Self>, Error> {
        let corrupt = || Error::internal("a stored response cannot be decoded");
        match bytes.split_first() {
            Some((&FORMAT_VERSION, json)) => serde_json::from_slice(json).map_err(|_| corrupt()),
            _ => Err(corrupt()),
        }
    }

    /// Reserves the memory of a stored result before its replay. A replay changes nothing, so it can fail like a first attempt.
    pub fn reserve(&mut self, unsent: &UnsentResponses) -> Result<(), Error> {
        (self.memory.grow_to(unsent, &self.as_user, self.rows.len()))
            .map_err(|_| Error::ReturningMemory)
    }

    /// Fills in the sequence numbers and returns the result for the client. `first_seq` belongs to the command's first
    /// mutation.
    pub fn finish(self, first_seq: SeqId) -> StatementResult {
        // The stored format has no field for the notice that replaces expired rows.
        let mut notices = Vec::new();
        if self.rows.is_empty() && !self.schema.is_empty() {
            Notice::recover(&mut notices, self.message.as_deref());
        }
        let rows = if self.schema.is_empty() {
            None
        } else {
            Some(json_encoding::raw_rows(fill(self.rows, &self.holes, first_seq)).into())
        };
        let mut result = StatementResult {
            schema: self.schema.into(),
            rows,
            row_count: self.row_count,
            message: self.message,
            notices,
            as_user: self.as_user,
            truncated: false,
        };
        for notice in self.notices {
            result.notify(notice.severity, notice.message);
        }
        result
    }
}

fn fill(rows: String, holes: &[Option<u64>], first_seq: SeqId) -> Vec<u8> {
    if holes.is_empty() {
        return rows.into_bytes();
    }
    let mut filled = String::with_capacity(rows.len() + holes.len() * 18);
    let mut holes = holes.iter();
    for (index, part) in rows.split(char::from(SEQ_PLACEHOLDER)).enumerate() {
        if index > 0 {
            match holes.next() {
                Some(Some(offset)) => {
                    write!(filled, "\"{}\"", first_seq.0 + offset)
                        .expect("writing to memory cannot fail");
                }
                _ => filled.push_str("null"),
            }
        }
        filled.push_str(part);
    }
    filled.into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i11_a_response_is_decoded_from_objects_and_from_arrays() {
        let stored = |json: &str| format!("\x01{json}").into_bytes();
        let objects = r#"[{"message":"m","row_count":1,"as_user":"ann","rows":"[7]","holes":[2],
            "schema":[{"name":"id","data_type":"Int","index":0,"flags":["pk"]}]}]"#;
        let arrays = stored(r#"[["m",1,"ann",[["id","Int",0,["pk"]]],"[7]",[2]]]"#);
        let mut results = WriteResult::decode_all(&stored(objects)).unwrap();
        assert_eq!(WriteResult::encode_all(&results), arrays);
        assert_eq!(WriteResult::decode_all(&arrays).unwrap(), results);
        let notice = r#"[{"severity":"warning","message":"w"}]"#;
        results[0].notices = serde_json::from_str(notice).unwrap();
        let with_notice = WriteResult::encode_all(&results);
        assert_eq!(WriteResult::decode_all(&with_notice).unwrap(), results);
    }

    #[test]
    fn placeholders_are_filled_in_order() {
        let rows = "[1,\0],[2,\0],[3,\0]".to_owned();
        let filled = fill(rows, &[Some(0), None, Some(2)], SeqId(40));
        assert_eq!(
            String::from_utf8(filled).unwrap(),
            "[1,\"40\"],[2,null],[3,\"42\"]"
        );
    }
}
