//! The key layouts of all column families, and the order-preserving encoding of primary keys.
//!
//! ```text
//! rows        slot | table | scope | seq                              -> row
//!             slot | table | scope | highest seq | seq                -> base of a growing row
//! keys        slot | table | scope | primary key                      -> version | seq
//!             slot | index | scope | values | primary key             -> version | seq | length of the primary key
//! tombstones  slot | table | scope | delete seq                       -> version | old seq | primary key
//! stream      slot | table | bucket width | bucket | scope | seq      -> row
//! requests    slot | 1 | user | request id                            -> record
//!             slot | 2 | time | user | request id                     -> empty; indexes by time
//! meta        space | key of the record                               -> record
//! ```
//!
//! Numbers are big-endian, and signed numbers have their sign bit flipped. A string ends with `00 01`, and a zero byte
//! inside it is escaped as `00 ff`. No encoded value is therefore a prefix of another.

use std::ops::Range;

use kalam_link_core::{DataType, Decimal, SeqId, UserId, Value};
use kalam_model::{
    IndexColumn, IndexNumber, RowKey, Scope, SliceDirectory, Slot, TableNumber, Timestamp, slot_of,
};

use crate::error::Error;

const SLOT_BYTES: usize = 2;
pub(crate) const TABLE_BYTES: usize = SLOT_BYTES + 4;
pub(crate) const SEQ_BYTES: usize = 8;

const ESCAPE: u8 = 0;
const ESCAPED_ZERO: u8 = 0xff;
const END: u8 = 1;

pub(crate) const SCOPE_SHARED: u8 = 0;
const SCOPE_USER: u8 = 1;

pub(crate) const INDEXED_VALUE: u8 = 1;
const INDEXED_NULL: u8 = 2;

const REQUEST_RECORD: u8 = 1;

/// The indexes of request records. Each entry has the slot, this tag, a time, the user and the request id.
#[derive(Clone, Copy)]
pub(crate) enum RequestIndex {
    /// By the time of the request.
    Time = 2,
    /// By the time at which the STREAM rows in the response expire.
    Expiry = 3,
}

/// A slice, which is one scope's rows of one table. It holds the prefix that all keys of the slice share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slice {
    slot: Slot,
    table: TableNumber,
    /// `slot | table | scope`
    prefix: Vec<u8>,
}

impl Slice {
    #[must_use]
    pub fn new(table: TableNumber, scope: &Scope) -> Self {
        let slot = slot_of(table, scope);
        let mut prefix = table_prefix(slot, table);
        match scope {
            Scope::Shared => prefix.push(SCOPE_SHARED),
            Scope::User(user) => {
                prefix.push(SCOPE_USER);
                push_text(&mut prefix, user.as_str().as_bytes());
            }
        }
        Self {
            slot,
            table,
            prefix,
        }
    }

    /// Returns the slice that a directory belongs to.
    #[must_use]
    pub fn of(directory: &SliceDirectory) -> Self {
        Self::new(directory.table, &directory.scope)
    }

    /// Returns the slice of a key in `keys`. For an index entry, it has the index's number instead of the table's.
    pub(crate) fn of_key(key: &[u8]) -> Option<Self> {
        let (slot, table) = slot_and_table(key).ok()?;
        let prefix = key[..scoped_prefix_bytes(key)?].to_vec();
        Some(Self {
            slot,
            table,
            prefix,
        })
    }

    #[must_use]
    pub const fn slot(&self) -> Slot {
        self.slot
    }

    #[must_use]
    pub const fn table(&self) -> TableNumber {
        self.table
    }

    pub(crate) fn is_shared(&self) -> bool {
        self.scope_bytes() == [SCOPE_SHARED]
    }

    /// Returns the prefix of the slice's keys in `rows`, `keys` and `tombstones`.
    #[must_use]
    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// Returns the prefix of the slice's entries in an index.
    pub(crate) fn entries_prefix(&self, index: IndexNumber) -> Vec<u8> {
        let mut prefix = table_prefix(self.slot, TableNumber(index.0));
        prefix.extend_from_slice(self.scope_bytes());
        prefix
    }

    /// Returns the prefix of the slice's entries in an index, or of its primary keys.
    pub fn keys_prefix(&self, index: Option<IndexNumber>) -> Vec<u8> {
        index.map_or_else(|| self.prefix.clone(), |index| self.entries_prefix(index))
    }

    /// Returns the part of the prefix that encodes the scope.
    pub(crate) fn scope_bytes(&self) -> &[u8] {
        &self.prefix[TABLE_BYTES..]
    }

    /// Returns the key in `rows` and `tombstones` for a sequence number.
    pub(crate) fn seq_key(&self, seq: SeqId) -> Vec<u8> {
        joined(&self.prefix, &seq.0.to_be_bytes())
    }

    /// Returns the key in `keys` for a primary key.
    pub(crate) fn index_key(&self, key: &RowKey) -> Vec<u8> {
        joined(&self.prefix, &key.0)
    }
}

/// Returns the prefix of a table's keys in one slot.
pub(crate) fn table_prefix(slot: Slot, table: TableNumber) -> Vec<u8> {
    // Reserve space for a user name and the rest of the key.
    let mut prefix = Vec::with_capacity(48);
    prefix.extend_from_slice(&slot.0.to_be_bytes());
    prefix.extend_from_slice(&table.0.to_be_bytes());
    prefix
}

/// Parses the slot and table from a key in `rows`, `keys`, `tombstones` or `stream`.
pub(crate) fn slot_and_table(key: &[u8]) -> Result<(Slot, TableNumber), Error> {
    let mut rest = KeyParser(key);
    Ok((
        Slot(u16::from_be_bytes(rest.array()?)),
        TableNumber(u32::from_be_bytes(rest.array()?)),
    ))
}

/// Parses the scope from a key in `rows`, `keys` or `tombstones`.
pub(crate) fn scope_of(key: &[u8]) -> Result<Scope, Error> {
    scope_at(key, TABLE_BYTES)
}

/// Returns the length of a key's slot, table and scope, or `None` if the key ends before its scope does.
pub(crate) fn scoped_prefix_bytes(key: &[u8]) -> Option<usize> {
    match key.get(TABLE_BYTES..)? {
        [SCOPE_SHARED, ..] => Some(TABLE_BYTES + 1),
        [SCOPE_USER, name @ ..] => {
            let name_bytes = name.windows(2).position(|pair| pair == [ESCAPE, END])?;
            Some(TABLE_BYTES + 1 + name_bytes + 2)
        }
        _ => None,
    }
}

/// Returns the scope that starts at this position of a key.
pub(crate) fn scope_at(key: &[u8], position: usize) -> Result<Scope, Error> {
    let mut rest = KeyParser(key.get(position..).ok_or(SHORT)?);
    match rest.array()? {
        [SCOPE_SHARED] => Ok(Scope::Shared),
        [SCOPE_USER] => UserId::new(rest.string()?)
            .map(Scope::User)
            .ok_or(Error::corrupt("key", "has no user name")),
        _ => Err(Error::corrupt("key", "has an unknown scope")),
    }
}

/// Returns the length of the slice prefix of a key in `rows` or `tombstones`.
pub(crate) fn slice_bytes(key: &[u8]) -> Result<usize, Error> {
    key.len()
        .checked_sub(SEQ_BYTES)
        .filter(|length| *length > TABLE_BYTES)
        .ok_or(SHORT)
}

/// Parses the sequence number at the end of a key.
pub(crate) fn seq_of(key: &[u8]) -> Result<SeqId, Error> {
    match key.last_chunk::<SEQ_BYTES>() {
        Some(bytes) => Ok(SeqId(u64::from_be_bytes(*bytes))),
        None => Err(SHORT),
    }
}

/// A time bucket of a STREAM table. It starts `number << exponent` milliseconds after the epoch of sequence numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Bucket {
    pub(crate) exponent: u8,
    pub(crate) number: u32,
}

/// The length of the part of a stream key that precedes the scope.
pub(crate) const BUCKET_BYTES: usize = TABLE_BYTES + 5;

/// Returns the prefix of the keys in one bucket.
pub(crate) fn bucket_prefix(slot: Slot, table: TableNumber, bucket: Bucket) -> Vec<u8> {
    let mut prefix = table_prefix(slot, table);
    prefix.push(bucket.exponent);
    prefix.extend_from_slice(&bucket.number.to_be_bytes());
    prefix
}

/// Returns a row's key in `stream`.
pub(crate) fn stream_key(slice: &Slice, bucket: Bucket, seq: SeqId) -> Vec<u8> {
    let mut key = bucket_prefix(slice.slot, slice.table, bucket);
    key.extend_from_slice(slice.scope_bytes());
    key.extend_from_slice(&seq.0.to_be_bytes());
    key
}

/// Parses the bucket from a key in `stream`.
pub(crate) fn bucket_of(key: &[u8]) -> Result<Bucket, Error> {
    let mut rest = KeyParser(key.get(TABLE_BYTES..).ok_or(SHORT)?);
    let [exponent] = rest.array()?;
    Ok(Bucket {
        exponent,
        number: u32::from_be_bytes(rest.array()?),
    })
}

/// Returns the key of a request's record.
pub(crate) fn request_key(slot: Slot, user: &UserId, id: &str) -> Vec<u8> {
    let mut key = request_prefix(slot);
    push_text(&mut key, user.as_str().as_bytes());
    key.extend_from_slice(id.as_bytes());
    key
}

/// Returns the key of a writer record. No request id collides with it, because 0xff does not occur in UTF-8.
pub(crate) fn writer_key(slot: Slot, user: &UserId, writer: &str) -> Vec<u8> {
    let mut key = request_key(slot, user, "");
    key.push(0xff);
    key.extend_from_slice(writer.as_bytes());
    key
}

/// Returns the prefix of all request records in a slot.
pub(crate) fn request_prefix(slot: Slot) -> Vec<u8> {
    joined(&slot.0.to_be_bytes(), &[REQUEST_RECORD])
}

/// Returns the key of an index entry for a request record's key.
pub(crate) fn request_entry_key(
    index: RequestIndex,
    record: &[u8],
    slot: Slot,
    at: Timestamp,
) -> Vec<u8> {
    joined(
        &request_entry_prefix(index, slot, at),
        &record[SLOT_BYTES + 1..],
    )
}

/// Returns the prefix of the index entries for `at`.
pub(crate) fn request_entry_prefix(index: RequestIndex, slot: Slot, at: Timestamp) -> Vec<u8> {
    let mut key = slot.0.to_be_bytes().to_vec();
    key.push(index as u8);
    key.extend_from_slice(&flip_64(at.0).to_be_bytes());
    key
}

/// Returns the key of the request record that an index entry refers to.
pub(crate) fn request_key_of_entry(key: &[u8]) -> Result<Vec<u8>, Error> {
    let slot = key.get(..SLOT_BYTES).ok_or(SHORT)?;
    let rest = key.get(SLOT_BYTES + 1 + 8..).ok_or(SHORT)?;
    let mut record = slot.to_vec();
    record.push(REQUEST_RECORD);
    record.extend_from_slice(rest);
    Ok(record)
}

/// Returns the range of the keys that consist of `prefix`, one of the slots and any further bytes.
pub(crate) fn slot_range(prefix: &[u8], slots: &Range<u16>) -> Range<Vec<u8>> {
    joined(prefix, &slots.start.to_be_bytes())..joined(prefix, &slots.end.to_be_bytes())
}

/// Returns the range of all keys that start with `prefix`.
pub(crate) fn prefix_range(prefix: &[u8]) -> Range<Vec<u8>> {
    prefix.to_vec()..prefix_end(prefix)
}

/// Returns the smallest key above every key that starts with `prefix`.
pub(crate) fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    after_prefix(prefix).expect("slots and spaces begin with a byte below 255")
}

/// Returns the smallest key above every key that starts with `prefix`, or `None` if there is no such key.
pub(crate) fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.last_mut() {
        if *last < u8::MAX {
            *last += 1;
            return Some(end);
        }
        end.pop();
    }
    None
}

pub(crate) fn joined(prefix: &[u8], rest: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(prefix.len() + rest.len());
    key.extend_from_slice(prefix);
    key.extend_from_slice(rest);
    key
}

/// The maximum encoded size of a primary key. Keys are copied into indexes, filters and caches, which long keys would
/// fill.
pub const KEY_BYTES_MAX: usize = 4 << 10;

/// Encodes the values of a primary key, given in key order. Returns `None` if a value is NULL, because no row has such
/// a key.
#[must_use]
pub fn encode_key(values: &[&Value]) -> Option<RowKey> {
    key_of_values(values.iter().copied())
}

/// Works like [`encode_key`], for any list of values.
pub fn key_of_values<'a>(
    values: impl IntoIterator<Item = &'a Value, IntoIter: ExactSizeIterator>,
) -> Option<RowKey> {
    let values = values.into_iter();
    let mut bytes = Vec::with_capacity(values.len() * 10);
    for value in values {
        push_value(&mut bytes, value)?;
    }
    Some(RowKey(bytes))
}

/// Encodes values that may be NULL, so that the bytes sort as the values do. NULL sorts last.
#[must_use]
pub fn encode_tuple<'a>(values: impl IntoIterator<Item = &'a Value>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for value in values {
        let is_null = value.is_null();
        bytes.push(if is_null { INDEXED_NULL } else { INDEXED_VALUE });
        let _ = push_value(&mut bytes, value);
    }
    bytes
}

/// Decodes a primary key whose columns have these types.
pub fn decode_key(key: &RowKey, types: &[DataType]) -> Result<Vec<Value>, Error> {
    let mut rest = KeyParser(&key.0);
    let values = types
        .iter()
        .map(|data_type| rest.value(*data_type))
        .collect::<Result<_, _>>()?;
    if rest.0.is_empty() {
        Ok(values)
    } else {
        Err(Error::corrupt("key", "has trailing bytes"))
    }
}

/// Appends the key encoding of a value. Returns `None` if the value is NULL.
pub(crate) fn push_value(bytes: &mut Vec<u8>, value: &Value) -> Option<()> {
    match value {
        Value::Null => return None,
        Value::Boolean(flag) => bytes.push(u8::from(*flag)),
        Value::SmallInt(number) => {
            bytes.extend_from_slice(&(*number as u16 ^ 1 << 15).to_be_bytes());
        }
        Value::Int(number) | Value::Date(number) => {
            bytes.extend_from_slice(&(*number as u32 ^ 1 << 31).to_be_bytes());
        }
        Value::BigInt(number)
        | Value::Timestamp(number)
        | Value::DateTime(number)
        | Value::Time(number) => bytes.extend_from_slice(&flip_64(*number).to_be_bytes()),
        Value::Float(number) => bytes.extend_from_slice(&float_bits(*number).to_be_bytes()),
        Value::Double(number) => bytes.extend_from_slice(&double_bits(*number).to_be_bytes()),
        Value::Decimal(number) => push_decimal(bytes, *number),
        Value::Text(text) | Value::Json(text) => push_text(bytes, text.as_bytes()),
        Value::Bytes(content) => push_text(bytes, content),
        Value::Uuid(id) => bytes.extend_from_slice(id),
        Value::Embedding(numbers) => {
            for number in numbers {
                bytes.push(END);
                bytes.extend_from_slice(&float_bits(*number).to_be_bytes());
            }
            bytes.push(0);
        }
    }
    Some(())
}

/// Appends the index encoding of a value. NULL sorts after all other values. Numbers use their widest type, so that
/// widening a column does not change existing entries.
pub(crate) fn push_indexed(bytes: &mut Vec<u8>, value: &Value, column: IndexColumn) {
    let start = bytes.len();
    bytes.push(INDEXED_VALUE);
    let pushed = match value {
        Value::SmallInt(number) => push_value(bytes, &Value::BigInt((*number).into())),
        Value::Int(number) => push_value(bytes, &Value::BigInt((*number).into())),
        Value::Float(number) => push_value(bytes, &Value::Double((*number).into())),
        other => push_value(bytes, other),
    };
    if pushed.is_none() {
        bytes[start] = INDEXED_NULL;
    }
    if column.is_descending {
        bytes[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
}

pub(crate) fn push_text(bytes: &mut Vec<u8>, text: &[u8]) {
    for byte in text {
        bytes.push(*byte);
        if *byte == ESCAPE {
            bytes.push(ESCAPED_ZERO);
        }
    }
    bytes.extend_from_slice(&[ESCAPE, END]);
}

pub(crate) const fn flip_64(number: i64) -> u64 {
    number as u64 ^ 1 << 63
}

/// Maps a float to bits that sort in numeric order. All NaNs become one value above infinity, and -0 becomes 0.
fn float_bits(number: f32) -> u32 {
    let number = if number.is_nan() {
        f32::NAN.abs()
    } else {
        number + 0.0
    };
    let bits = number.to_bits();
    if bits >> 31 == 1 {
        !bits
    } else {
        bits ^ 1 << 31
    }
}

fn double_bits(number: f64) -> u64 {
    let number = if number.is_nan() {
        f64::NAN.abs()
    } else {
        number + 0.0
    };
    let bits = number.to_bits();
    if bits >> 63 == 1 {
        !bits
    } else {
        bits ^ 1 << 63
    }
}

/// Appends the key encoding of a decimal. Equal numbers have equal bytes regardless of their scale.
///
/// The encoding is the floor of the number, as a length and bytes, then the fraction as pairs of digits, each plus one,
/// then a zero byte.
fn push_decimal(bytes: &mut Vec<u8>, number: Decimal) {
    let unit = 10_i128.pow(u32::from(number.scale()));
    let (whole, mut fraction) = (
        number.unscaled().div_euclid(unit),
        number.unscaled().rem_euclid(unit).unsigned_abs(),
    );
    let magnitude = whole.unsigned_abs().to_be_bytes();
    let skipped = magnitude.iter().take_while(|byte| **byte == 0).count();
    let length = (magnitude.len() - skipped) as u8;
    if whole < 0 {
        bytes.push(0x80 - length);
        bytes.extend(magnitude[skipped..].iter().map(|byte| !byte));
    } else {
        bytes.push(0x80 + length);
        bytes.extend_from_slice(&magnitude[skipped..]);
    }
    let mut pairs = usize::from(number.scale().div_ceil(2));
    if number.scale() % 2 == 1 {
        fraction *= 10;
    }
    while pairs > 0 && fraction % 100 == 0 {
        fraction /= 100;
        pairs -= 1;
    }
    let start = bytes.len();
    bytes.resize(start + pairs + 1, 0);
    for place in bytes[start..start + pairs].iter_mut().rev() {
        *place = (fraction % 100) as u8 + 1;
        fraction /= 100;
    }
}

const SHORT: Error = Error::corrupt("key", "is too short");

/// A parser over the remaining bytes of a key.
pub(crate) struct KeyParser<'a>(pub(crate) &'a [u8]);

impl KeyParser<'_> {
    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (head, rest) = self.0.split_first_chunk::<N>().ok_or(SHORT)?;
        self.0 = rest;
        Ok(*head)
    }

    pub(crate) fn text(&mut self) -> Result<Vec<u8>, Error> {
        let mut text = Vec::new();
        loop {
            let [byte] = self.array()?;
            if byte != ESCAPE {
                text.push(byte);
                continue;
            }
            match self.array()? {
                [END] => return Ok(text),
                [ESCAPED_ZERO] => text.push(0),
                _ => return Err(Error::corrupt("key", "has an unknown escape")),
            }
        }
    }

    fn string(&mut self) -> Result<String, Error> {
        String::from_utf8(self.text()?).map_err(|_| Error::corrupt("key", "is not UTF-8"))
    }

    fn long(&mut self) -> Result<i64, Error> {
        Ok((u64::from_be_bytes(self.array()?) ^ 1 << 63) as i64)
    }

    fn int(&mut self) -> Result<i32, Error> {
        Ok((u32::from_be_bytes(self.array()?) ^ 1 << 31) as i32)
    }

    fn float(&mut self) -> Result<f32, Error> {
        let bits = u32::from_be_bytes(self.array()?);
        Ok(f32::from_bits(if bits >> 31 == 1 {
            bits ^ 1 << 31
        } else {
            !bits
        }))
    }

    pub(crate) fn double(&mut self) -> Result<f64, Error> {
        let bits = u64::from_be_bytes(self.array()?);
        Ok(f64::from_bits(if bits >> 63 == 1 {
            bits ^ 1 << 63
        } else {
            !bits
        }))
    }

    pub(crate) fn value(&mut self, data_type: DataType) -> Result<Value, Error> {
        Ok(match data_type {
            DataType::Boolean => match self.array()? {
                [0] => Value::Boolean(false),
                [1] => Value::Boolean(true),
                _ => return Err(Error::corrupt("key", "has an unknown boolean")),
            },
            DataType::SmallInt => {
                Value::SmallInt((u16::from_be_bytes(self.array()?) ^ 1 << 15) as i16)
            }
            DataType::Int => Value::Int(self.int()?),
            DataType::Date => Value::Date(self.int()?),
            DataType::BigInt => Value::BigInt(self.long()?),
            DataType::Timestamp => Value::Timestamp(self.long()?),
            DataType::DateTime => Value::DateTime(self.long()?),
            DataType::Time => Value::Time(self.long()?),
            DataType::Float => Value::Float(self.float()?),
            DataType::Double => Value::Double(self.double()?),
            DataType::Decimal { scale, .. } => Value::Decimal(self.decimal(scale)?),
            DataType::Text => Value::Text(self.string()?),
            DataType::Json | DataType::File => Value::Json(self.string()?),
            DataType::Bytes => Value::Bytes(self.text()?),
            DataType::Uuid => Value::Uuid(self.array()?),
            DataType::Embedding(_) => Value::Embedding(self.embedding()?),
        })
    }

    fn embedding(&mut self) -> Result<Vec<f32>, Error> {
        let mut numbers = Vec::new();
        loop {
            match self.array()? {
                [0] => return Ok(numbers),
                [END] => numbers.push(self.float()?),
                _ => {
                    return Err(Error::corrupt(
                        "key",
                        "has an unknown marker in an embedding",
                    ));
                }
            }
        }
    }

    fn decimal(&mut self, scale: u8) -> Result<Decimal, Error> {
        self.decimal_parts(scale)
            .transpose()
            .unwrap_or(Err(Error::corrupt("key", "has an invalid decimal")))
    }

    /// Parses a decimal. Returns `None` if the number is out of range.
    fn decimal_parts(&mut self, scale: u8) -> Result<Option<Decimal>, Error> {
        let [mark] = self.array()?;
        let length = usize::from(mark.abs_diff(0x80));
        let mut whole: i128 = 0;
        if length > size_of::<i128>() {
            return Ok(None);
        }
        for _ in 0..length {
            let [byte] = self.array()?;
            let byte = if mark < 0x80 { !byte } else { byte };
            whole = whole.wrapping_shl(8) | i128::from(byte);
        }
        if mark < 0x80 {
            whole = whole.wrapping_neg();
        }
        let (mut fraction, mut digits): (i128, u8) = (0, 0);
        loop {
            match self.array()? {
                [0] => break,
                [pair @ 1..=100] if digits < Decimal::PRECISION_MAX => {
                    fraction = fraction * 100 + i128::from(pair - 1);
                    digits += 2;
                }
                _ => return Ok(None),
            }
        }
        Ok(join_decimal(whole, fraction, digits, scale))
    }
}

fn join_decimal(whole: i128, fraction: i128, digits: u8, scale: u8) -> Option<Decimal> {
    let fraction = if digits <= scale {
        fraction.checked_mul(10_i128.checked_pow(u32::from(scale - digits))?)?
    } else if digits == scale + 1 && fraction % 10 == 0 {
        fraction / 10
    } else {
        return None;
    };
    let unscaled = whole
        .checked_mul(10_i128.checked_pow(u32::from(scale))?)?
        .checked_add(fraction)?;
    Decimal::new(unscaled, scale)
}

#[cfg(test)]
mod tests;
