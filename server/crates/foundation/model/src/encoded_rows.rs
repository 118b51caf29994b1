//! The rows of a bulk insert in one buffer. They keep their stored form from the statement to the subscribers, so a row
//! needs no allocation of its own.

use std::fmt;
use std::sync::Arc;

use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The size of the little-endian length that precedes each row.
const LENGTH_BYTES: usize = 4;

/// Rows in the storage encoding. A clone shares the buffer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedRows {
    buffer: Arc<Vec<u8>>,
    count: u64,
}

/// A buffer to which the rows of [`EncodedRows`] are appended.
#[derive(Default)]
pub struct EncodedRowsBuilder {
    buffer: Vec<u8>,
    count: u64,
}

impl EncodedRowsBuilder {
    #[inline]
    pub fn push(&mut self, row: &[u8]) {
        let length = u32::try_from(row.len()).expect("a row is smaller than 4 GiB");
        self.buffer.extend_from_slice(&length.to_le_bytes());
        self.buffer.extend_from_slice(row);
        self.count += 1;
    }

    #[must_use]
    pub fn finish(self) -> EncodedRows {
        EncodedRows {
            buffer: Arc::new(self.buffer),
            count: self.count,
        }
    }
}

impl EncodedRows {
    #[must_use]
    pub const fn count(&self) -> u64 {
        self.count
    }

    /// Returns the size of the buffer.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the total size of the rows, without their lengths.
    #[must_use]
    pub fn row_bytes(&self) -> usize {
        self.bytes() - self.count as usize * LENGTH_BYTES
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.buffer[..];
        std::iter::from_fn(move || take_row(&mut rest))
    }
}

#[inline]
fn take_row<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, after) = rest.split_first_chunk::<LENGTH_BYTES>()?;
    let row;
    (row, *rest) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    Some(row)
}

impl Serialize for EncodedRows {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.buffer)
    }
}

impl<'de> Deserialize<'de> for EncodedRows {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(BufferVisitor)
    }
}

/// A deserializer that checks the lengths in the buffer.
struct BufferVisitor;

impl Visitor<'_> for BufferVisitor {
    type Value = EncodedRows;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("rows that each follow their length")
    }

    fn visit_bytes<E: serde::de::Error>(self, buffer: &[u8]) -> Result<EncodedRows, E> {
        let mut rest = buffer;
        let count = std::iter::from_fn(|| take_row(&mut rest)).count() as u64;
        if !rest.is_empty() {
            return Err(E::invalid_length(buffer.len(), &self));
        }
        let buffer = Arc::new(buffer.to_vec());
        Ok(EncodedRows { buffer, count })
    }
}
