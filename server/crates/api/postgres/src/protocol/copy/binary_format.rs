//! The binary format of COPY: a header, rows in the layout of a DataRow message, and an optional end marker.

use bytes::{Buf, BufMut};

use super::{CopyReader, CopyValue, Visitor, malformed};
use crate::protocol::error::{Error, sqlstate};
use crate::protocol::rows::{TextRow, put_binary};
use crate::protocol::types::Column;
use crate::protocol::values::binary;
use crate::protocol::{Output, Type};

/// The signature, no flags, and an empty extension area. PostgreSQL has written no other header since version 12.
const HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";
const END_MARKER: i16 = -1;
const NULL_LENGTH: i32 = -1;

/// The state of an export. Drivers expect the header in the same message as the first row.
pub(crate) struct BinaryWriter {
    unsent_header: &'static [u8],
}

impl BinaryWriter {
    pub(crate) const fn new() -> Self {
        Self {
            unsent_header: HEADER,
        }
    }

    pub(crate) fn row(
        &mut self,
        output: &mut Output,
        row: &TextRow<'_>,
        columns: &[Column],
    ) -> Result<(), Error> {
        output.send_with(b'd', |out| {
            out.put_slice(std::mem::take(&mut self.unsent_header));
            out.put_u16(row.len() as u16);
            for (value, column) in row.iter().zip(columns) {
                match value {
                    Some(text) => put_binary(text, &column.name, &column.pg_type, out)?,
                    None => out.put_i32(NULL_LENGTH),
                }
            }
            Ok(())
        })
    }

    pub(crate) fn finish(self, output: &mut Output) -> Result<(), Error> {
        output.send_with(b'd', |out| {
            out.put_slice(self.unsent_header);
            out.put_i16(END_MARKER);
            Ok(())
        })
    }
}

impl CopyReader {
    pub(super) fn next_binary_row(&mut self, visit: &mut Visitor<'_>) -> Result<bool, Error> {
        if !self.has_binary_header {
            if self.pending.len() < HEADER.len() {
                return self.await_data();
            }
            if self.pending.split_to(HEADER.len()) != HEADER {
                return Err(malformed(
                    "the header of the binary format is not recognized",
                ));
            }
            self.has_binary_header = true;
        }
        let mut rest = &self.pending[..];
        match rest.try_get_i16() {
            // The marker stays pending, so that later data is noticed.
            Ok(END_MARKER) | Err(_) if rest.is_empty() => return Ok(false),
            Ok(END_MARKER) => return Err(malformed("data after the end-of-copy marker")),
            Ok(count) if usize::try_from(count) == Ok(self.columns.len()) => {}
            Ok(count) => {
                let expected = self.columns.len();
                return Err(malformed(&format!(
                    "a row has {count} values instead of {expected}"
                )));
            }
            Err(_) => return self.await_data(),
        }
        // The row must be complete before its first value is visited.
        let mut values = rest;
        for _ in &self.columns {
            let length = match rest.try_get_i32() {
                Ok(NULL_LENGTH) => 0,
                Ok(length @ 0..) => length as usize,
                Ok(_) => return Err(malformed("a value has a negative length")),
                Err(_) => return self.await_data(),
            };
            if self.pending.len() - rest.len() + length > self.row_bytes_max {
                return Err(self.row_too_large());
            }
            if rest.split_off(..length).is_none() {
                return self.await_data();
            }
        }
        for (index, pg_type) in self.columns.iter().enumerate() {
            let length = usize::try_from(values.get_i32()).ok();
            match length.and_then(|length| values.split_off(..length)) {
                Some(bytes) => visit(index, decode(bytes, pg_type, index)?)?,
                None => visit(index, CopyValue::Null)?,
            }
        }
        let length = self.pending.len() - rest.len();
        self.pending.advance(length);
        self.rows += 1;
        Ok(true)
    }

    fn await_data(&self) -> Result<bool, Error> {
        if self.has_all_data {
            return Err(malformed("unexpected end of the binary data"));
        }
        Ok(false)
    }
}

fn decode<'a>(bytes: &'a [u8], pg_type: &Type, index: usize) -> Result<CopyValue<'a>, Error> {
    let value = match *pg_type {
        Type::INT2 | Type::INT4 | Type::INT8 => {
            binary::to_integer(bytes, pg_type).map(CopyValue::Integer)
        }
        Type::TEXT => str::from_utf8(bytes)
            .ok()
            .map(|text| CopyValue::Text(text.into())),
        _ => (binary::to_value(bytes, pg_type).map(CopyValue::Typed))
            .or_else(|| binary::to_text(bytes, pg_type).map(|text| CopyValue::Text(text.into()))),
    };
    value.ok_or_else(|| {
        let message = format!(
            "column {}: invalid or unsupported binary value of type {pg_type}",
            index + 1
        );
        Error::new(sqlstate::INVALID_BINARY_REPRESENTATION, message)
    })
}
