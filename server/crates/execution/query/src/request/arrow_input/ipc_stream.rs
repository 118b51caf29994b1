//! Splits an untrusted Arrow IPC stream into record batches, in time and memory proportional to its size.
//!
//! The readers of arrow-ipc allocate and decompress as much as a message claims, so this module checks each message
//! before arrow-ipc decodes it.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::buffer::Buffer;
use arrow::datatypes::{DataType as ArrowType, Field, Fields, Schema, SchemaRef};
use arrow::ipc::convert::try_fb_to_schema;
use arrow::ipc::reader::{read_dictionary, read_record_batch};
use arrow::ipc::{self, Endianness, Message, root_as_message_with_opts};
use flatbuffers::VerifierOptions;
use kalam_query_runtime::Error;
use kalam_sql::COLUMNS_MAX;

use super::invalid;

/// The start of every message, which is followed by the length of its header.
const CONTINUATION: [u8; 4] = [0xff; 4];

/// The limit on the size of the dictionaries, summed over the messages. Each message takes time for all their entries.
const DICTIONARY_WORK_MAX: usize = 256 << 20;

/// The unread part of a stream.
pub(super) struct IpcStream {
    rest: Buffer,
    /// The fields as they were sent.
    fields: Fields,
    /// The schema with which the batches are decoded.
    schema: SchemaRef,
    dictionaries: HashMap<i64, ArrayRef>,
    /// The dictionary of each column that has one. Columns can share a dictionary.
    dictionary_ids: Vec<i64>,
    dictionary_bytes: HashMap<i64, usize>,
    dictionary_work: usize,
}

impl IpcStream {
    /// Reads the schema.
    pub fn open(mut rest: Buffer) -> Result<Self, Error> {
        if !rest.starts_with(&CONTINUATION) {
            return Err(invalid(match rest.starts_with(b"ARROW1") {
                true => "the body has the IPC file format instead of the streaming format",
                false => "the body is not an IPC stream",
            }));
        }
        let no_schema = || invalid("the stream does not start with a little-endian schema");
        let header = take_header(&mut rest)?.ok_or_else(no_schema)?;
        let schema = parse(&header)?.header_as_schema();
        let schema = schema.filter(|schema| schema.endianness() == Endianness::Little);
        let schema = schema.ok_or_else(no_schema)?;
        let sent = schema.fields().unwrap_or_default();
        if !(1..=COLUMNS_MAX).contains(&sent.len()) {
            return Err(invalid(format!(
                "the schema must have 1 to {COLUMNS_MAX} columns"
            )));
        }
        let dictionary_ids = sent
            .iter()
            .filter_map(|field| Some(field.dictionary()?.id()));
        let fields = try_fb_to_schema(schema).map_err(invalid)?.fields;
        let unchecked = |field: &Arc<Field>| {
            Field::clone(field).with_data_type(without_string_views(field.data_type()))
        };
        Ok(Self {
            rest,
            schema: Arc::new(Schema::new(Vec::from_iter(fields.iter().map(unchecked)))),
            fields,
            dictionaries: HashMap::new(),
            dictionary_ids: dictionary_ids.collect(),
            dictionary_bytes: HashMap::new(),
            dictionary_work: 0,
        })
    }

    pub const fn fields(&self) -> &Fields {
        &self.fields
    }

    pub fn next_batch(&mut self) -> Result<Option<RecordBatch>, Error> {
        while let Some(header) = take_header(&mut self.rest)? {
            let message = parse(&header)?;
            let (body, version) = (
                take(&mut self.rest, message.bodyLength())?,
                message.version(),
            );
            let ids = self.dictionary_ids.iter();
            self.dictionary_work += ids
                .filter_map(|id| self.dictionary_bytes.get(id))
                .sum::<usize>();
            if self.dictionary_work > DICTIONARY_WORK_MAX {
                return Err(invalid(
                    "the stream has too many batches for the size of its dictionaries",
                ));
            }
            if let Some(batch) = message.header_as_record_batch() {
                check_buffers(batch, body.len())?;
                let schema = Arc::clone(&self.schema);
                let read =
                    read_record_batch(&body, batch, schema, &self.dictionaries, None, &version);
                return read.map(Some).map_err(invalid);
            }
            let dictionary = message.header_as_dictionary_batch();
            let Some((dictionary, data)) = dictionary.and_then(|one| Some((one, one.data()?)))
            else {
                return Err(invalid("expected a record batch or a dictionary"));
            };
            check_buffers(data, body.len())?;
            if data.length() as u64 > body.len() as u64 * 8 + 1 {
                return Err(invalid(
                    "a dictionary has more entries than its body can hold",
                ));
            }
            let bytes = self.dictionary_bytes.entry(dictionary.id()).or_default();
            *bytes = body.len() + if dictionary.isDelta() { *bytes } else { 0 };
            read_dictionary(
                &body,
                dictionary,
                &self.schema,
                &mut self.dictionaries,
                &version,
            )
            .map_err(invalid)?;
        }
        Ok(None)
    }
}

/// Replaces string views with binary views. Any number of views can share their bytes, so their UTF-8 is validated only
/// after the size check.
fn without_string_views(data_type: &ArrowType) -> ArrowType {
    match data_type {
        ArrowType::Utf8View => ArrowType::BinaryView,
        ArrowType::Dictionary(keys, values) => {
            ArrowType::Dictionary(keys.clone(), Box::new(without_string_views(values)))
        }
        other => other.clone(),
    }
}

/// Takes the header of the next message. Returns `None` at the end of the stream, whose marker is optional.
fn take_header(rest: &mut Buffer) -> Result<Option<Buffer>, Error> {
    if rest.is_empty() {
        return Ok(None);
    }
    match take(rest, 8)?.as_chunks().0 {
        [CONTINUATION, [0, 0, 0, 0]] if rest.is_empty() => Ok(None),
        [CONTINUATION, [0, 0, 0, 0]] => Err(invalid("there is data after the end of the stream")),
        [CONTINUATION, length] => take(rest, i32::from_le_bytes(*length).into()).map(Some),
        _ => Err(invalid("expected the start of a message")),
    }
}

fn take(rest: &mut Buffer, length: i64) -> Result<Buffer, Error> {
    let length = usize::try_from(length).ok();
    let length = length.filter(|length| *length <= rest.len());
    let length = length.ok_or_else(|| invalid("the stream is truncated"))?;
    let taken = rest.slice_with_length(0, length);
    rest.advance(length);
    Ok(taken)
}

fn parse(header: &[u8]) -> Result<Message<'_>, Error> {
    // The parts of a header can refer to one string any number of times.
    let limits = VerifierOptions {
        max_apparent_size: header.len() * 8,
        ..VerifierOptions::default()
    };
    root_as_message_with_opts(&limits, header)
        .map_err(|_| invalid("the header of a message is malformed"))
}

/// Checks that the buffers of a batch are uncompressed, and fit into its body together.
fn check_buffers(batch: ipc::RecordBatch<'_>, body_bytes: usize) -> Result<(), Error> {
    if batch.compression().is_some() {
        return Err(invalid("compressed batches are not supported"));
    }
    let mut total = 0_u64;
    for buffer in batch.buffers().into_iter().flatten() {
        // A negative number becomes too large.
        let (offset, length) = (buffer.offset() as u64, buffer.length() as u64);
        total = total.saturating_add(length);
        if offset.saturating_add(length).max(total) > body_bytes as u64 {
            return Err(invalid("the buffers of a message exceed its body"));
        }
    }
    Ok(())
}
