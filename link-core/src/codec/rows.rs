//! Encodes the server's row messages directly from values.
//!
//! A change is encoded once for all of its subscribers. Their messages differ only in the subscription id at the start.

use std::ops::Range;

use serde::Serialize;

use super::Frame;
use crate::cell::{append_cell, append_text};
use crate::ids::{SeqId, SubscriptionId};
use crate::json::append_string;
use crate::message::{BatchControl, ChangeReason, ChangeType};
use crate::value::Value;

/// A `Serialize` adapter that writes a value in its wire format.
pub struct Cell<'a>(pub &'a Value);

impl Serialize for Cell<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let special = |number: f64| match (number.is_nan(), number > 0.0) {
            (true, _) => "NaN",
            (false, true) => "Infinity",
            (false, false) => "-Infinity",
        };
        match self.0 {
            Value::Null => serializer.serialize_unit(),
            Value::Boolean(flag) => serializer.serialize_bool(*flag),
            Value::SmallInt(number) => serializer.serialize_i16(*number),
            Value::Int(number) | Value::Date(number) => serializer.serialize_i32(*number),
            Value::BigInt(number) => serializer.collect_str(number),
            Value::Decimal(number) => serializer.collect_str(number),
            Value::Float(number) if number.is_finite() => serializer.serialize_f32(*number),
            Value::Float(number) => serializer.serialize_str(special(f64::from(*number))),
            Value::Double(number) if number.is_finite() => serializer.serialize_f64(*number),
            Value::Double(number) => serializer.serialize_str(special(*number)),
            Value::Timestamp(micros) | Value::DateTime(micros) | Value::Time(micros) => {
                serializer.serialize_i64(*micros)
            }
            Value::Text(text) | Value::Json(text) => serializer.serialize_str(text),
            Value::Uuid(bytes) => serializer.collect_str(&crate::cell::UuidText(bytes)),
            Value::Bytes(bytes) => serializer.collect_seq(bytes),
            Value::Embedding(floats) => {
                serializer.collect_seq(floats.iter().map(|float| FloatCell(*float)))
            }
        }
    }
}

/// An element of an embedding.
struct FloatCell(f32);

impl Serialize for FloatCell {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Cell(&Value::Float(self.0)).serialize(serializer)
    }
}

/// An encoder that writes rows with a fixed set of columns as objects.
#[derive(Clone, Debug)]
pub struct RowEncoder {
    /// The pre-encoded `"name":` prefix of each column.
    json_keys: Vec<Box<[u8]>>,
}

impl RowEncoder {
    /// Creates an encoder for the columns `names`. They must not include `_seq`, which is appended to every row.
    pub fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        Self {
            json_keys: names.into_iter().map(json_key).collect(),
        }
    }

    /// Appends one row. `cells` must have one value per column.
    pub fn append<'v>(
        &self,
        cells: impl IntoIterator<Item = &'v Value>,
        seq: SeqId,
        out: &mut Vec<u8>,
    ) {
        out.push(b'{');
        for (key, value) in self.json_keys.iter().zip(cells) {
            out.extend_from_slice(key);
            append_cell(value, out);
            out.push(b',');
        }
        out.extend_from_slice(b"\"_seq\":\"");
        append_number(seq.0, out);
        out.extend_from_slice(b"\"}");
    }
}

fn json_key(name: &str) -> Box<[u8]> {
    let mut key = Vec::with_capacity(name.len() + 3);
    append_text(name, &mut key);
    key.push(b':');
    key.into_boxed_slice()
}

/// Encodes an `initial_data_batch` message. `rows` holds rows from [`RowEncoder::append`], separated by commas.
#[must_use]
pub fn batch_frame(subscription: &SubscriptionId, rows: &[u8], control: &BatchControl) -> Frame {
    // Reserve space for the rest of the message.
    let mut out = Vec::with_capacity(rows.len() + subscription.as_str().len() + 192);
    out.extend_from_slice(b"{\"type\":\"initial_data_batch\",\"subscription_id\":");
    append_text(subscription.as_str(), &mut out);
    out.extend_from_slice(b",\"rows\":[");
    out.extend_from_slice(rows);
    out.push(b']');
    append_field("batch_control", control, &mut out);
    out.push(b'}');
    String::from_utf8(out).expect("JSON is written as UTF-8")
}

/// The contents of a change. `new` and `old` are rows encoded by [`RowEncoder::append`].
#[derive(Clone, Copy, Debug)]
pub struct ChangeParts<'a> {
    pub change_type: ChangeType,
    pub new: Option<&'a [u8]>,
    pub old: Option<&'a [u8]>,
    pub seq: SeqId,
    pub old_seq: Option<SeqId>,
    pub reason: Option<ChangeReason>,
}

/// A `change` message that is encoded except for its subscription id.
#[derive(Clone, Debug)]
pub struct ChangeBody {
    fields: Box<str>,
    /// The position of the old row in `fields`.
    old: Option<Range<usize>>,
}

impl ChangeBody {
    #[must_use]
    pub fn new(parts: &ChangeParts<'_>) -> Self {
        let rows_bytes = parts.new.map_or(0, <[u8]>::len) + parts.old.map_or(0, <[u8]>::len);
        let mut out = Vec::with_capacity(rows_bytes + 128);
        append_field("change_type", &parts.change_type, &mut out);
        if let Some(row) = parts.new {
            append_row_field("rows", row, &mut out);
        }
        let old = parts
            .old
            .map(|row| append_row_field("old_values", row, &mut out));

        append_field("seq", &parts.seq, &mut out);
        if let Some(old_seq) = &parts.old_seq {
            append_field("old_seq", old_seq, &mut out);
        }
        if let Some(reason) = &parts.reason {
            append_field("reason", reason, &mut out);
        }
        let fields = String::from_utf8(out).expect("JSON is written as UTF-8");
        Self {
            fields: fields.into(),
            old,
        }
    }

    /// Returns the old row of an update or delete.
    #[must_use]
    pub fn old_row(&self) -> Option<&str> {
        self.fields.get(self.old.clone()?)
    }

    /// Builds the message for one subscription. `more` is true if further changes must follow before the client's rows
    /// are consistent.
    #[must_use]
    pub fn frame(&self, subscription: &SubscriptionId, more: bool) -> Frame {
        let mut out = String::with_capacity(self.fields.len() + subscription.as_str().len() + 64);
        out.push_str("{\"type\":\"change\",\"subscription_id\":");
        append_string(subscription.as_str(), &mut out);
        out.push_str(&self.fields);
        out.push_str(if more { ",\"more\":true}" } else { "}" });
        out
    }
}

/// Appends a field that follows another.
fn append_field(name: &str, value: &impl Serialize, out: &mut Vec<u8>) {
    append_name(name, out);
    serde_json::to_writer(out, value).expect("plain data is written to memory");
}

/// Appends a field whose value is an array of one row, and returns the position of the row.
fn append_row_field(name: &str, row: &[u8], out: &mut Vec<u8>) -> Range<usize> {
    append_name(name, out);
    out.push(b'[');
    let start = out.len();
    out.extend_from_slice(row);
    out.push(b']');
    start..start + row.len()
}

fn append_name(name: &str, out: &mut Vec<u8>) {
    out.push(b',');
    append_text(name, out);
    out.push(b':');
}

fn append_number(number: u64, out: &mut Vec<u8>) {
    use std::io::Write as _;
    write!(out, "{number}").expect("writing to memory cannot fail");
}
