//! A builder for arrays of variable-length values.

use std::sync::Arc;

use arrow::array::{ArrayRef, BinaryArray, NullBufferBuilder, StringArray};
use arrow::buffer::{Buffer, NullBuffer, OffsetBuffer};

use crate::error::Error;
use crate::row_codec::NOT_UTF8;

/// The minimum number of bytes to reserve.
const FIRST_BYTES: usize = 4 << 10;

/// The maximum factor by which the buffer grows in one step, because the first values may not be typical.
const GROWTH_MAX: usize = 16;

/// A builder for string and binary arrays. Unlike Arrow's builder, it reserves space for the expected remaining values,
/// based on the average length so far. Doubling the buffer would copy a batch several times.
pub(super) struct VarLenBuilder {
    bytes: Vec<u8>,
    /// The end offset of each value, after an initial zero.
    ends: Vec<i32>,
    nulls: NullBufferBuilder,
    /// The expected number of values.
    rows: usize,
}

impl VarLenBuilder {
    pub fn new(rows: usize) -> Self {
        Self {
            bytes: Vec::new(),
            ends: vec![0],
            nulls: NullBufferBuilder::new(rows),
            rows,
        }
    }

    /// Appends a value.
    ///
    /// # Panics
    ///
    /// If the values total 2 GiB or more.
    pub fn append(&mut self, value: &[u8]) {
        if self.bytes.capacity() - self.bytes.len() < value.len() {
            self.reserve(value.len());
        }
        self.bytes.extend_from_slice(value);
        self.nulls.append_non_null();
        self.end();
    }

    pub fn append_null(&mut self) {
        self.nulls.append_null();
        self.end();
    }

    fn end(&mut self) {
        let end = i32::try_from(self.bytes.len()).expect("a batch has less than 2 GiB");
        self.ends.push(end);
    }

    fn reserve(&mut self, value_bytes: usize) {
        let (rows, bytes) = (self.ends.len(), self.bytes.len() + value_bytes);
        let rest = (bytes / rows).saturating_mul(self.rows.saturating_sub(rows));
        let rest = rest.saturating_add(rest / 8).min(GROWTH_MAX * bytes);
        self.bytes.reserve(value_bytes + rest.max(FIRST_BYTES));
    }

    /// Returns the values as a string array and resets the builder.
    pub fn finish_text(&mut self) -> Result<ArrayRef, Error> {
        let (offsets, values, nulls) = self.finish_parts();
        match StringArray::try_new(offsets, values, nulls) {
            Ok(text) => Ok(Arc::new(text)),
            Err(_) => Err(NOT_UTF8),
        }
    }

    /// Returns the values as a binary array and resets the builder.
    pub fn finish(&mut self) -> ArrayRef {
        let (offsets, values, nulls) = self.finish_parts();
        Arc::new(BinaryArray::new(offsets, values, nulls))
    }

    fn finish_parts(&mut self) -> (OffsetBuffer<i32>, Buffer, Option<NullBuffer>) {
        let mut done = std::mem::replace(self, Self::new(self.rows));
        let offsets = OffsetBuffer::new(done.ends.into());
        (offsets, done.bytes.into(), done.nulls.finish())
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Array as _, AsArray as _};

    use super::*;

    #[test]
    fn values_of_any_length_round_trip() {
        let values = (0..3_000).map(|n| (n % 5 != 0).then(|| "äx".repeat(n * 7_919 % 97)));
        let values = values.collect::<Vec<_>>();
        // Test with more values than expected, with fewer, and with none expected.
        for rows in [10, 8_192, 0] {
            let mut texts = VarLenBuilder::new(rows);
            for _ in 0..2 {
                for value in &values {
                    match value {
                        Some(text) => texts.append(text.as_bytes()),
                        None => texts.append_null(),
                    }
                }
                let array = texts.finish_text().unwrap();
                let found = array.as_string::<i32>().iter();
                assert!(found.eq(values.iter().map(Option::as_deref)));
            }
            assert_eq!(texts.finish().len(), 0);
        }
    }

    #[test]
    fn space_is_reserved_for_the_expected_values() {
        let mut texts = VarLenBuilder::new(8_192);
        let mut moves = 0;
        for _ in 0..8_192 {
            let before = texts.bytes.capacity();
            texts.append(&[b'x'; 100]);
            moves += usize::from(texts.bytes.capacity() != before);
        }
        assert!(moves <= 3, "{moves}");
        assert!(texts.bytes.capacity() < 2 * texts.bytes.len());
    }

    #[test]
    fn invalid_utf8_is_rejected() {
        let mut texts = VarLenBuilder::new(1);
        texts.append(b"\xff");
        assert!(texts.finish_text().is_err());
    }
}
