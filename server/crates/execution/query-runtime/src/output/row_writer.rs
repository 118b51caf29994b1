//! Writes the rows of a key lookup or a direct read in the format that the client receives: JSON, or the DataRow messages
//! of the PostgreSQL protocol. The PostgreSQL listener supplies the encodings of its values.

use std::fmt::Debug;

use kalam_link_core::{BytesEncoding, UserId, Value};
use kalam_model::Field;

use super::json_encoding::{append_value, raw_array};
use super::result::{self, EncodedColumns, RowData, StatementResult};
use super::unsent_responses::{GrowingReservation, UnsentResponses};
use crate::error::Error;
use crate::limits::ResultBudget;

/// The typical size of an encoded value, from which the buffer's capacity is estimated.
const VALUE_BYTES: usize = 32;

/// The encodings of the values in a DataRow message. Each `append` method writes a value's length and its bytes.
pub trait DataRowEncoder: Debug + Sync {
    /// Returns whether a result with these columns should be DataRow messages. Otherwise it is JSON.
    fn accepts(&self, fields: &[Field]) -> bool;

    /// Returns everything besides the rows that determines the messages.
    fn cache_key(&self) -> Vec<u32>;

    /// Returns false, and appends nothing, if the value needs [`append_json`](Self::append_json).
    fn append_value(&self, index: usize, field: &Field, value: &Value, out: &mut Vec<u8>) -> bool;

    /// Converts a value from its JSON form, in which BYTES are in base64.
    fn append_json(
        &self,
        index: usize,
        field: &Field,
        json: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), Error>;
}

/// The format of a result's rows.
#[derive(Clone, Copy, Debug)]
pub enum RowFormat<'a> {
    Json(BytesEncoding),
    DataRows(&'a dyn DataRowEncoder),
}

/// A result that is being encoded, within the limits on its rows and bytes (I13). The values of a row must be written in
/// column order.
pub struct RowWriter<'a> {
    user: &'a UserId,
    columns: &'a EncodedColumns,
    fields: &'a [Field],
    format: RowFormat<'a>,
    budget: ResultBudget,
    unsent: &'a UnsentResponses,
    memory: GrowingReservation,
    out: Vec<u8>,
    /// The size of the part of `out` that precedes the rows.
    prefix_bytes: usize,
    row_start: usize,
    row_count: u64,
    /// The buffer for a value that reaches a DataRow message through JSON.
    json: Vec<u8>,
}

impl<'a> RowWriter<'a> {
    #[inline]
    pub fn new(
        user: &'a UserId,
        columns: &'a EncodedColumns,
        format: RowFormat<'a>,
        budget: ResultBudget,
        unsent: &'a UnsentResponses,
        expected_rows: usize,
    ) -> Self {
        let mut out = Vec::with_capacity(expected_rows * columns.len() * VALUE_BYTES + "[]".len());
        if matches!(format, RowFormat::Json(_)) {
            out.push(b'[');
        }
        Self {
            user,
            columns,
            fields: columns,
            format,
            budget,
            unsent,
            memory: GrowingReservation::default(),
            prefix_bytes: out.len(),
            out,
            row_start: 0,
            row_count: 0,
            json: Vec::new(),
        }
    }

    /// Makes room for rows of about this size.
    pub fn reserve(&mut self, bytes: usize) {
        self.out.reserve_exact(bytes);
    }

    #[inline]
    pub fn begin_row(&mut self) -> Result<(), Error> {
        self.row_count += 1;
        self.row_start = self.out.len();
        match self.format {
            RowFormat::Json(_) if self.row_count == 1 => self.out.push(b'['),
            RowFormat::Json(_) => self.out.extend_from_slice(b",["),
            RowFormat::DataRows(_) => {
                let [high, low] = (self.fields.len() as u16).to_be_bytes();
                self.out.extend_from_slice(&[b'D', 0, 0, 0, 0, high, low]);
            }
        }
        self.budget.check(self.row_count, self.len())
    }

    #[inline(always)]
    pub fn value(&mut self, index: usize, value: &Value) -> Result<(), Error> {
        let bytes = self.len() + value.heap_bytes();
        self.memory.grow_to(self.unsent, self.user, bytes)?;
        let field = &self.fields[index];
        match self.format {
            RowFormat::Json(bytes) => {
                self.separate(index);
                append_value(field, value, bytes, &mut self.out);
            }
            RowFormat::DataRows(encoder) => {
                if !encoder.append_value(index, field, value, &mut self.out) {
                    self.json.clear();
                    append_value(field, value, BytesEncoding::Base64, &mut self.json);
                    encoder.append_json(index, field, &self.json, &mut self.out)?;
                }
            }
        }
        self.budget.check_bytes(self.len())
    }

    #[inline]
    pub fn end_row(&mut self) {
        match self.format {
            RowFormat::Json(_) => self.out.push(b']'),
            RowFormat::DataRows(_) => {
                let message = &mut self.out[self.row_start + 1..];
                let length = message.len() as u32;
                message[..4].copy_from_slice(&length.to_be_bytes());
            }
        }
    }

    /// Returns the size of the rows so far, in bytes.
    #[inline]
    #[allow(clippy::len_without_is_empty, reason = "it is not a collection")]
    pub fn len(&self) -> usize {
        self.out.len() - self.prefix_bytes
    }

    #[inline]
    pub fn finish(mut self) -> StatementResult {
        let rows = match self.format {
            RowFormat::Json(_) => {
                self.out.push(b']');
                RowData::Json(raw_array(self.out))
            }
            RowFormat::DataRows(_) => RowData::DataRows(self.out.into()),
        };
        result::raw_rows(self.user, self.columns.clone(), rows, self.row_count)
    }

    #[inline]
    fn separate(&mut self, index: usize) {
        if index > 0 {
            self.out.push(b',');
        }
    }
}
