//! The binary encoding of rows. Every row records the schema version that it was written with.
//!
//! ```text
//! version = 1 | schema version (varint) | bitmap | fixed area | end offsets | variable area
//! ```
//!
//! Bit 0 of the bitmap is set if the end offsets have 32 bits instead of 16. Bit n + 1 is set if column n is NULL. The
//! fixed area holds the fixed-length values, little-endian, and reserves their space even if they are NULL. Each end
//! offset marks where a value in the variable area ends.
//!
//! The position of any value follows from the schema version and at most two offsets. One column can therefore be
//! decoded without the others, directly into an Arrow builder.

use std::borrow::Cow;
use std::ops::Range;

use kalam_link_core::{BytesEncoding, DataType, Decimal, Value, append_cell, cell};
use kalam_model::{Row, RowKey};

use crate::error::Error;
use crate::key_encoding;
use crate::row_layout::{ColumnLayout, Layouts, StoredLayout, ValuePosition, widen};

mod decode_to_arrow;

pub(crate) use decode_to_arrow::ColumnBuilders;
pub(crate) use decode_to_arrow::repeated;

/// The first byte of every row.
const VERSION: u8 = 1;

const WIDE_BIT: usize = 0;

/// Encodes a row of the current schema version. Its values must have been coerced to the columns' types.
pub fn encode(layouts: &Layouts, row: &Row) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    encode_into(layouts, row, &mut bytes).map(|()| bytes)
}

/// Works like [`encode`], but replaces the contents of a buffer.
pub fn encode_into(layouts: &Layouts, row: &Row, bytes: &mut Vec<u8>) -> Result<(), Error> {
    let layout = layouts.newest();
    let columns = &layout.def.columns;
    if row.0.len() != columns.len() {
        return Err(Error::RowLength {
            given: row.0.len(),
            expected: columns.len(),
        });
    }
    let var_bytes: usize = layout
        .columns
        .iter()
        .zip(&row.0)
        .map(|(column_layout, value)| length_of(column_layout, value))
        .sum();
    let wide = var_bytes > usize::from(u16::MAX);
    u32::try_from(var_bytes).map_err(|_| Error::RowTooLarge)?;
    let ends_bytes = layout.var_columns * end_bytes(wide);
    bytes.clear();
    bytes.reserve(6 + layout.bitmap_bytes + layout.fixed_bytes + ends_bytes + var_bytes);
    bytes.push(VERSION);
    push_varint(bytes, layout.def.schema_version);
    let bitmap = bytes.len();
    let fixed = bitmap + layout.bitmap_bytes;
    let ends = fixed + layout.fixed_bytes;
    let data = ends + ends_bytes;
    bytes.resize(data, 0);
    if wide {
        set_bit(&mut bytes[bitmap..], WIDE_BIT);
    }
    for ((column_layout, value), column) in layout.columns.iter().zip(&row.0).zip(columns) {
        if value.is_null() {
            set_bit(&mut bytes[bitmap..], column_layout.null_bit);
        }
        let written = match column_layout.position {
            ValuePosition::Fixed { offset, length } => {
                let start = fixed + offset;
                write_fixed(
                    &mut bytes[start..start + length],
                    column_layout.data_type,
                    value,
                )
            }
            ValuePosition::Var { index } => {
                let written = write_var(bytes, column_layout.data_type, value);
                let end = bytes.len() - data;
                write_end(&mut bytes[ends..data], index, wide, end);
                written
            }
        };
        written.ok_or_else(|| Error::RowMismatch {
            column: column.name.clone(),
        })?;
    }
    Ok(())
}

/// Returns the length of the output of [`encode`], without encoding.
pub(crate) fn encoded_bytes(layouts: &Layouts, row: &Row) -> usize {
    let layout = layouts.newest();
    let values = layout.columns.iter().zip(&row.0);
    let var_bytes: usize = values
        .map(|(column_layout, value)| length_of(column_layout, value))
        .sum();
    let ends_bytes = layout.var_columns * end_bytes(var_bytes > usize::from(u16::MAX));
    let version_bytes = 2 + layout.def.schema_version.max(1).ilog2() as usize / 7;
    version_bytes + layout.bitmap_bytes + layout.fixed_bytes + ends_bytes + var_bytes
}

/// Decodes a row of any version into the current columns.
pub fn decode(layouts: &Layouts, bytes: &[u8]) -> Result<Row, Error> {
    decode_at(layouts, bytes, 0..layouts.current().columns.len())
}

/// Decodes only `columns`, which must be distinct, and leaves the other values NULL.
pub(crate) fn decode_partly(
    layouts: &Layouts,
    bytes: &[u8],
    columns: &[usize],
) -> Result<Row, Error> {
    decode_at(layouts, bytes, columns.iter().copied())
}

#[inline]
fn decode_at(
    layouts: &Layouts,
    bytes: &[u8],
    columns: impl Iterator<Item = usize>,
) -> Result<Row, Error> {
    let stored = StoredRow::parse(layouts, bytes)?;
    let mut row = Vec::from_iter(layouts.current().columns.iter().map(|_| Value::Null));
    for column in columns {
        stored.read(layouts, column, &mut row[column])?;
    }
    Ok(Row(row))
}

/// Replaces the values of `columns` in a row that has all current columns.
#[inline]
pub fn decode_into(
    layouts: &Layouts,
    bytes: &[u8],
    columns: &[usize],
    row: &mut Row,
) -> Result<(), Error> {
    let stored = StoredRow::parse(layouts, bytes)?;
    columns.iter().try_for_each(|&column| {
        row.0[column] = Value::Null;
        stored.read(layouts, column, &mut row.0[column])
    })
}

/// Returns whether the bytes have the structure of a row of the current schema version.
#[must_use]
#[inline]
pub fn is_current(layouts: &Layouts, bytes: &[u8]) -> bool {
    StoredRow::parse(layouts, bytes)
        .is_ok_and(|stored| std::ptr::eq(stored.layout, layouts.newest()))
}

/// Decodes the current columns at the positions in `projection`.
pub(crate) fn decode_columns(
    layouts: &Layouts,
    bytes: &[u8],
    projection: &[usize],
) -> Result<Vec<Value>, Error> {
    let stored = StoredRow::parse(layouts, bytes)?;
    projection
        .iter()
        .map(|column| stored.value(layouts, *column))
        .collect()
}

/// Appends the current columns at the positions in `projection` as a JSON array. Strings are copied straight from the
/// stored bytes.
pub(crate) fn append_json(
    layouts: &Layouts,
    bytes: &[u8],
    projection: &[usize],
    encoding: BytesEncoding,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let stored = StoredRow::parse(layouts, bytes)?;
    out.push(b'[');
    for (index, &column) in projection.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        if let Some(layout) = &stored.layout.sources[column]
            && matches!(
                layout.data_type,
                DataType::Text | DataType::Json | DataType::File
            )
            && let Some(text) = stored.bytes(layout)?
        {
            cell::append_text(read_text(text)?, out);
        } else {
            append_cell(&encoding.apply(&stored.value(layouts, column)?), out);
        }
    }
    out.push(b']');
    Ok(())
}

/// Returns the primary key of a stored row without decoding the other columns. Returns `None` in the same cases as
/// [`Layouts::key_of`].
pub fn key_of(layouts: &Layouts, bytes: &[u8]) -> Result<Option<RowKey>, Error> {
    if layouts.key_indexes().is_empty() {
        return Ok(None);
    }
    let values = decode_columns(layouts, bytes, layouts.key_indexes())?;
    Ok(key_encoding::encode_key(&values.iter().collect::<Vec<_>>()))
}

/// Returns where the variable-length values are in a row's bytes. The list is empty for an older schema version.
pub(crate) fn variable_ranges(layouts: &Layouts, bytes: &[u8]) -> Result<Vec<Range<usize>>, Error> {
    let stored = StoredRow::parse(layouts, bytes)?;
    if stored.layout.def.schema_version != layouts.current().schema_version {
        return Ok(Vec::new());
    }
    let start = bytes.len() - stored.data.len();
    let range = |index: usize| start + stored.end(index)..start + stored.end(index + 1);
    Ok((0..stored.layout.var_columns).map(range).collect())
}

/// A stored row, split into its areas.
struct StoredRow<'a> {
    layout: &'a StoredLayout,
    bitmap: &'a [u8],
    fixed: &'a [u8],
    ends: &'a [u8],
    data: &'a [u8],
    wide: bool,
}

impl<'a> StoredRow<'a> {
    #[inline(always)]
    fn parse(layouts: &'a Layouts, bytes: &'a [u8]) -> Result<Self, Error> {
        let Some((&VERSION, rest)) = bytes.split_first() else {
            return Err(corrupt("unknown version"));
        };
        let (version, rest) = read_varint(rest)?;
        let Some(layout) = layouts.version(version) else {
            return Err(Error::UnknownSchema {
                table: layouts.current().number.0,
                version,
            });
        };
        let (bitmap, rest) = split(rest, layout.bitmap_bytes)?;
        let (fixed, rest) = split(rest, layout.fixed_bytes)?;
        let wide = bit(bitmap, WIDE_BIT);
        let (ends, data) = split(rest, layout.var_columns * end_bytes(wide))?;
        let stored = Self {
            layout,
            bitmap,
            fixed,
            ends,
            data,
            wide,
        };
        match stored.end(layout.var_columns) == data.len() {
            true => Ok(stored),
            false => Err(corrupt("length does not match its values")),
        }
    }

    /// Returns the end offset of the first `count` values in the variable area.
    #[inline(always)]
    fn end(&self, count: usize) -> usize {
        let Some(index) = count.checked_sub(1) else {
            return 0;
        };
        if self.wide {
            let bytes = &self.ends[index * 4..];
            u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]) as usize
        } else {
            let bytes = &self.ends[index * 2..];
            usize::from(u16::from_le_bytes([bytes[0], bytes[1]]))
        }
    }

    /// Returns the bytes of a value, or `None` if it is NULL.
    #[inline(always)]
    fn bytes(&self, column_layout: &ColumnLayout) -> Result<Option<&'a [u8]>, Error> {
        if bit(self.bitmap, column_layout.null_bit) {
            return Ok(None);
        }
        match column_layout.position {
            ValuePosition::Fixed { offset, length } => {
                Ok(Some(&self.fixed[offset..offset + length]))
            }
            ValuePosition::Var { index } => {
                match self.data.get(self.end(index)..self.end(index + 1)) {
                    Some(value) => Ok(Some(value)),
                    None => Err(corrupt("values overlap")),
                }
            }
        }
    }

    /// Decodes the value of a column of the current version.
    #[inline]
    fn value(&self, layouts: &Layouts, column: usize) -> Result<Value, Error> {
        let mut value = Value::Null;
        self.read(layouts, column, &mut value).map(|()| value)
    }

    /// Works like [`value`](Self::value), but replaces a NULL. Moving a value out of a `Result` costs more than decoding it.
    #[inline(always)]
    fn read(&self, layouts: &Layouts, column: usize, target: &mut Value) -> Result<(), Error> {
        let Some(column_layout) = &self.layout.sources[column] else {
            target.clone_from(layouts.initial(column));
            return Ok(());
        };
        let Some(bytes) = self.bytes(column_layout)? else {
            return Ok(());
        };
        read_value(column_layout.data_type, bytes, target)?;
        let data_type = || layouts.current().columns[column].data_type;
        if !std::ptr::eq(self.layout, layouts.newest()) && column_layout.data_type != data_type() {
            *target = widen_stored(std::mem::replace(target, Value::Null), data_type())?;
        }
        Ok(())
    }
}

#[inline(never)]
fn widen_stored(value: Value, data_type: DataType) -> Result<Value, Error> {
    widen(value, data_type).ok_or(corrupt("a value does not match its column type"))
}

/// Decodes a value into `target`, which must be NULL.
#[inline(always)]
fn read_value(data_type: DataType, bytes: &[u8], target: &mut Value) -> Result<(), Error> {
    let mut set = |value| std::mem::forget(std::mem::replace(target, value));
    match data_type {
        DataType::Boolean => set(Value::Boolean(read_boolean(bytes)?)),
        DataType::SmallInt => set(Value::SmallInt(i16::from_le_bytes(array(bytes)?))),
        DataType::Int => set(Value::Int(i32::from_le_bytes(array(bytes)?))),
        DataType::BigInt => set(Value::BigInt(i64::from_le_bytes(array(bytes)?))),
        DataType::Float => set(Value::Float(f32::from_le_bytes(array(bytes)?))),
        DataType::Double => set(Value::Double(f64::from_le_bytes(array(bytes)?))),
        DataType::Decimal { scale, .. } => match Decimal::new(read_unscaled(bytes)?, scale) {
            Some(decimal) => set(Value::Decimal(decimal)),
            None => return Err(corrupt("decimal has more than 38 digits")),
        },
        DataType::Text => set(Value::Text(read_text(bytes)?.to_owned())),
        DataType::Timestamp => set(Value::Timestamp(i64::from_le_bytes(array(bytes)?))),
        DataType::DateTime => set(Value::DateTime(i64::from_le_bytes(array(bytes)?))),
        DataType::Date => set(Value::Date(i32::from_le_bytes(array(bytes)?))),
        DataType::Time => set(Value::Time(i64::from_le_bytes(array(bytes)?))),
        DataType::Json | DataType::File => set(Value::Json(read_text(bytes)?.to_owned())),
        DataType::Bytes => set(Value::Bytes(bytes.to_vec())),
        DataType::Uuid => set(Value::Uuid(array(bytes)?)),
        DataType::Embedding(length) => set(Value::Embedding(read_floats(bytes, length)?.collect())),
    }
    Ok(())
}

fn read_boolean(bytes: &[u8]) -> Result<bool, Error> {
    match bytes {
        [0] => Ok(false),
        [1] => Ok(true),
        _ => Err(corrupt("unknown boolean")),
    }
}

fn read_unscaled(bytes: &[u8]) -> Result<i128, Error> {
    if bytes.len() == 8 {
        return Ok(i64::from_le_bytes(array(bytes)?).into());
    }
    Ok(i128::from_le_bytes(array(bytes)?))
}

#[inline]
fn read_text(bytes: &[u8]) -> Result<&str, Error> {
    if bytes.is_ascii() {
        // SAFETY: ASCII is valid UTF-8. Checking for it takes a fraction of the time.
        return Ok(unsafe { std::str::from_utf8_unchecked(bytes) });
    }
    std::str::from_utf8(bytes).map_err(|_| NOT_UTF8)
}

fn read_floats(bytes: &[u8], length: u32) -> Result<impl Iterator<Item = f32> + '_, Error> {
    let (floats, rest) = bytes.as_chunks::<4>();
    if floats.len() != length as usize || !rest.is_empty() {
        return Err(corrupt("embedding has the wrong length"));
    }
    Ok(floats.iter().map(|float| f32::from_le_bytes(*float)))
}

// This uses `match`, because `ok_or` would construct and drop an error for every value read.
#[inline]
fn array<const N: usize>(bytes: &[u8]) -> Result<[u8; N], Error> {
    match bytes.try_into() {
        Ok(array) => Ok(array),
        Err(_) => Err(SHORT),
    }
}

#[inline]
fn split(bytes: &[u8], at: usize) -> Result<(&[u8], &[u8]), Error> {
    match bytes.split_at_checked(at) {
        Some(parts) => Ok(parts),
        None => Err(SHORT),
    }
}

/// Returns the number of bytes that the value takes in the variable area.
fn length_of(column_layout: &ColumnLayout, value: &Value) -> usize {
    match column_layout.position {
        ValuePosition::Fixed { .. } => 0,
        ValuePosition::Var { .. } => value.heap_bytes(),
    }
}

/// Writes a fixed-length value. Returns `None` if the value does not have the type.
fn write_fixed(target: &mut [u8], data_type: DataType, value: &Value) -> Option<()> {
    match (data_type, value) {
        (_, Value::Null) => {}
        (DataType::Boolean, Value::Boolean(flag)) => target[0] = u8::from(*flag),
        (DataType::SmallInt, Value::SmallInt(number)) => {
            target.copy_from_slice(&number.to_le_bytes());
        }
        (DataType::Int, Value::Int(number)) | (DataType::Date, Value::Date(number)) => {
            target.copy_from_slice(&number.to_le_bytes());
        }
        (DataType::BigInt, Value::BigInt(number))
        | (DataType::Timestamp, Value::Timestamp(number))
        | (DataType::DateTime, Value::DateTime(number))
        | (DataType::Time, Value::Time(number)) => target.copy_from_slice(&number.to_le_bytes()),
        (DataType::Float, Value::Float(number)) => target.copy_from_slice(&number.to_le_bytes()),
        (DataType::Double, Value::Double(number)) => target.copy_from_slice(&number.to_le_bytes()),
        (DataType::Decimal { precision, scale }, Value::Decimal(number)) => {
            let unscaled = number.rescale(precision, scale).ok()?.unscaled();
            if target.len() == 8 {
                target.copy_from_slice(&i64::try_from(unscaled).ok()?.to_le_bytes());
            } else {
                target.copy_from_slice(&unscaled.to_le_bytes());
            }
        }
        (DataType::Uuid, Value::Uuid(id)) => target.copy_from_slice(id),
        _ => return None,
    }
    Some(())
}

fn write_var(bytes: &mut Vec<u8>, data_type: DataType, value: &Value) -> Option<()> {
    let content: Cow<'_, [u8]> = match (data_type, value) {
        (_, Value::Null) => return Some(()),
        (DataType::Text, Value::Text(text))
        | (DataType::Json | DataType::File, Value::Json(text)) => Cow::Borrowed(text.as_bytes()),
        (DataType::Bytes, Value::Bytes(content)) => Cow::Borrowed(content),
        (DataType::Embedding(length), Value::Embedding(floats))
            if floats.len() == length as usize =>
        {
            Cow::Owned(
                floats
                    .iter()
                    .flat_map(|float| float.to_le_bytes())
                    .collect(),
            )
        }
        _ => return None,
    };
    bytes.extend_from_slice(&content);
    Some(())
}

const fn end_bytes(wide: bool) -> usize {
    if wide { 4 } else { 2 }
}

fn write_end(ends: &mut [u8], index: usize, wide: bool, end: usize) {
    if wide {
        ends[index * 4..][..4].copy_from_slice(&(end as u32).to_le_bytes());
    } else {
        ends[index * 2..][..2].copy_from_slice(&(end as u16).to_le_bytes());
    }
}

#[inline]
fn bit(bitmap: &[u8], index: usize) -> bool {
    bitmap[index / 8] >> (index % 8) & 1 == 1
}

fn set_bit(bitmap: &mut [u8], index: usize) {
    bitmap[index / 8] |= 1 << (index % 8);
}

fn push_varint(bytes: &mut Vec<u8>, mut number: u32) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

#[inline]
fn read_varint(bytes: &[u8]) -> Result<(u32, &[u8]), Error> {
    let mut number = 0_u64;
    for (index, byte) in bytes.iter().take(5).enumerate() {
        number |= u64::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            let number =
                u32::try_from(number).map_err(|_| corrupt("schema version is too large"))?;
            return Ok((number, &bytes[index + 1..]));
        }
    }
    Err(SHORT)
}

const fn corrupt(detail: &'static str) -> Error {
    Error::corrupt("row", detail)
}

const SHORT: Error = corrupt("too short");

const NOT_UTF8: Error = corrupt("text is not UTF-8");

#[cfg(test)]
mod tests;
