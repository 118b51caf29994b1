//! Encodes a row in which some JSON values, such as arrays, are nested instead of being sent as strings.

use kalam_link_core::codec::Cell;
use kalam_link_core::{BytesEncoding, SeqId, Value};
use kalam_store::arrow_types::SEQ_COLUMN;
use serde::ser::{Serialize, SerializeMap as _, Serializer};

/// A `Serialize` adapter that writes a row as an object. It adds `_seq` unless the row has such a column.
pub(crate) struct RowObject<Columns> {
    /// The name and the value of each column, and whether the value is nested.
    pub columns: Columns,
    pub seq: SeqId,
    pub bytes: BytesEncoding,
}

impl<'a, Columns> Serialize for RowObject<Columns>
where
    Columns: ExactSizeIterator<Item = (&'a str, &'a Value, bool)> + Clone,
{
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let adds_seq = self.columns.clone().all(|(name, ..)| name != SEQ_COLUMN);
        let mut object =
            serializer.serialize_map(Some(self.columns.len() + usize::from(adds_seq)))?;
        for (name, value, is_nested) in self.columns.clone() {
            if let (Value::Json(text), true) = (value, is_nested)
                && let Ok(nested) = serde_json::from_str::<serde_json::Value>(text)
            {
                object.serialize_entry(name, &nested)?;
            } else {
                object.serialize_entry(name, &Cell(&self.bytes.apply(value)))?;
            }
        }
        if adds_seq {
            object.serialize_entry(SEQ_COLUMN, &self.seq.0.to_string())?;
        }
        object.end()
    }
}
