//! The checksums of a table, which do not depend on the order of its rows.

use twox_hash::XxHash64;

use super::ImportError;
use super::plan::{Column, Table, Transfer};

/// A value in the form that both databases can return.
#[derive(Clone, Copy)]
pub(super) enum Scalar<'a> {
    Null,
    /// A boolean, an integer, the bits of a double, or days or microseconds as in Arrow.
    Number(i64),
    Bytes(&'a [u8]),
}

pub(super) struct Checksum {
    pub rows: u64,
    /// The sum of each column's hashes, with which an error can name the columns.
    columns: Vec<u64>,
    /// The sum of the rows' hashes, which also notices a value in the wrong row.
    total: u64,
    /// The hash of the current row's values so far.
    row: u64,
    /// The number of columns that precede the generated ones.
    sent: usize,
}

impl Checksum {
    pub fn new(table: &Table) -> Self {
        Self {
            rows: 0,
            columns: vec![0; table.columns.len()],
            total: 0,
            row: 0,
            sent: table.sent_columns().len(),
        }
    }

    /// Adds the value of the column at position `at`. The last column completes the row.
    pub fn add(&mut self, at: usize, transfer: Transfer, value: Scalar<'_>) {
        let hash = match (value, transfer) {
            (Scalar::Null, _) => 1,
            (Scalar::Number(bits), Transfer::Float) => {
                hash_float(0, f64::from_bits(bits.cast_unsigned()))
            }
            (Scalar::Number(number), _) => XxHash64::oneshot(0, &number.to_le_bytes()),
            (Scalar::Bytes(text), Transfer::Decimals) => elements(text).fold(0, |hash, number| {
                XxHash64::oneshot(hash, without_trailing_zeros(number).as_bytes())
            }),
            (Scalar::Bytes(text), Transfer::Vector) => elements(text).fold(0, |hash, number| {
                hash_float(
                    hash,
                    number.trim().parse::<f32>().map_or(f64::NAN, f64::from),
                )
            }),
            (Scalar::Bytes(bytes), _) => XxHash64::oneshot(0, bytes),
        };
        let in_row = XxHash64::oneshot(self.row, &hash.to_le_bytes());
        if at < self.sent {
            self.columns[at] = self.columns[at].wrapping_add(hash);
            self.row = in_row;
        } else {
            self.columns[at] = self.columns[at].wrapping_add(in_row);
        }
        if at + 1 == self.columns.len() {
            self.total = self.total.wrapping_add(std::mem::take(&mut self.row));
            self.rows += 1;
        }
    }

    /// Returns whether the rows are equal, apart from their generated columns.
    pub fn has_rows_of(&self, other: &Self) -> bool {
        (self.rows, self.total) == (other.rows, other.total)
    }

    /// Fails unless `found` has the same rows.
    pub fn compare(&self, found: &Self, columns: &[Column]) -> Result<(), ImportError> {
        if self.rows != found.rows {
            return Err(ImportError::RowCount {
                expected: self.rows,
                found: found.rows,
            });
        }
        let different = columns
            .iter()
            .enumerate()
            .filter(|(at, _)| self.columns[*at] != found.columns[*at]);
        let columns = Vec::from_iter(different.map(|(_, column)| column.name.as_str())).join(", ");
        if self.has_rows_of(found) && columns.is_empty() {
            Ok(())
        } else {
            Err(ImportError::Checksum { columns })
        }
    }
}

/// Equal numbers have equal hashes: every NaN is the same, and so are both zeros.
fn hash_float(seed: u64, number: f64) -> u64 {
    XxHash64::oneshot(
        seed,
        &if number.is_nan() {
            f64::NAN
        } else {
            number + 0.0
        }
        .to_le_bytes(),
    )
}

fn elements(text: &[u8]) -> impl Iterator<Item = &str> {
    str::from_utf8(text)
        .unwrap_or_default()
        .trim_matches(['{', '}', '[', ']'])
        .split(',')
}

fn without_trailing_zeros(number: &str) -> &str {
    if number.contains('.') {
        number.trim_end_matches('0').trim_end_matches('.')
    } else {
        number
    }
}
