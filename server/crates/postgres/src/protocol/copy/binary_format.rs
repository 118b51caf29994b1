//! The binary format of COPY: a header, rows in the layout of a DataRow message, and an optional end marker.

use bytes::{Buf, BufMut};

use super::{CopyReader, malformed};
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
    /// Returns the next complete row in the text format.
    pub(super) fn next_binary_row(&mut self) -> Result<Option<Vec<Option<String>>>, Error> {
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
            Ok(END_MARKER) | Err(_) if rest.is_empty() => return Ok(None),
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
        let mut values = Vec::with_capacity(self.columns.len());
        for _ in &self.columns {
            let length = match rest.try_get_i32() {
                Ok(NULL_LENGTH) => None,
                Ok(length @ 0..) => Some(length as usize),
                Ok(_) => return Err(malformed("a value has a negative length")),
                Err(_) => return self.await_data(),
            };
            if self.pending.len() - rest.len() + length.unwrap_or(0) > self.row_bytes_max {
                return Err(self.row_too_large());
            }
            let Some(bytes) = rest.split_off(..length.unwrap_or(0)) else {
                return self.await_data();
            };
            values.push(length.and(Some(bytes)));
        }
        let row = values
            .into_iter()
            .zip(&self.columns)
            .enumerate()
            .map(|(index, (value, pg_type))| {
                value.map(|bytes| decode(bytes, pg_type, index)).transpose()
            })
            .collect::<Result<_, _>>()?;
        let length = self.pending.len() - rest.len();
        self.pending.advance(length);
        self.rows += 1;
        Ok(Some(row))
    }

    fn await_data<T>(&self) -> Result<Option<T>, Error> {
        if self.has_all_data {
            return Err(malformed("unexpected end of the binary data"));
        }
        Ok(None)
    }
}

fn decode(bytes: &[u8], pg_type: &Type, index: usize) -> Result<String, Error> {
    binary::to_text(bytes, pg_type).ok_or_else(|| {
        let message = format!(
            "column {}: invalid or unsupported binary value of type {pg_type}",
            index + 1
        );
        Error::new(sqlstate::INVALID_BINARY_REPRESENTATION, message)
    })
}
