//! `delta` messages, which replace the `change` message of an update. A delta has only the changed columns, and only the
//! appended part of a string that has grown.
//!
//! The client keeps the new row of each delta in a numbered *slot* of its connection. If the server knows that a slot
//! holds the old row, it omits that row. Both sides work on the rows' JSON text, so the client rebuilds exactly the rows
//! that a `change` message would have had.

use crate::ids::{SeqId, SubscriptionId};
use crate::json::{JsonError, Object, Reader, fields};
use crate::message::{Row, SEQ, ServerMessage};

use super::server::{decode_delta, missing};

/// The number of rows that a client keeps for each connection.
pub const DELTA_SLOTS: usize = 64;

/// The difference between two versions of a row.
#[derive(Clone, Debug)]
pub struct RowDelta {
    /// A JSON object with the new values of the replaced columns.
    set: String,
    /// A JSON object with the suffixes of the strings that have grown.
    append: String,
    seq: SeqId,
}

impl RowDelta {
    /// Compares two JSON rows. Returns `None` unless they have the same columns in the same order, and the
    /// changed ones have unique names.
    #[must_use]
    pub fn between(old: &str, new: &str, seq: SeqId) -> Option<Self> {
        let (old_fields, new_fields) = (fields(old).ok()?, fields(new).ok()?);
        if old_fields.len() != new_fields.len() {
            return None;
        }
        let (mut set, mut append, implied_seq) = (Object::new(), Object::new(), seq_value(seq));
        for ((old_name, old), (name, new)) in old_fields.iter().zip(&new_fields) {
            if old_name != name {
                return None;
            }
            let implied = if name == SEQ {
                implied_seq.as_str()
            } else {
                *old
            };
            if *new == implied {
                continue;
            }
            if new_fields.iter().filter(|field| field.0 == *name).count() > 1 {
                return None;
            }
            match old
                .strip_suffix('"')
                .and_then(|start| new.strip_prefix(start))
            {
                Some(suffix) if name != SEQ => append.raw(name, &["\"", suffix].concat()),
                _ => set.raw(name, new),
            }
        }
        let (set, append) = (set.end(), append.end());
        Some(Self { set, append, seq })
    }

    /// Builds the message for one subscription. `old` is the old row, unless the slot holds it.
    #[must_use]
    pub fn message(
        &self,
        subscription: &SubscriptionId,
        slot: usize,
        old: Option<&str>,
        more: bool,
    ) -> String {
        let mut message = Object::new();
        message.text("type", "delta");
        message.text("subscription_id", subscription.as_str());
        message.number("slot", Some(slot as u64));
        message.number("seq", Some(self.seq.0));
        for (name, object) in [
            ("old", old.unwrap_or(EMPTY)),
            ("set", &self.set),
            ("append", &self.append),
        ] {
            if object != EMPTY {
                message.raw(name, object);
            }
        }
        if more {
            message.raw("more", "true");
        }
        message.end()
    }
}

/// The JSON text of the fields that only a `delta` message has.
#[derive(Default)]
pub(super) struct DeltaFields<'a> {
    pub(super) slot: &'a str,
    pub(super) old: Option<&'a str>,
    pub(super) set: Option<&'a str>,
    pub(super) append: Option<&'a str>,
}

/// The slots of one connection on the client's side.
#[derive(Debug, Default)]
pub struct DeltaDecoder {
    slots: Vec<Option<Row>>,
}

impl DeltaDecoder {
    /// Converts a `delta` message to the `change` that it replaces. Pass in every delta of the connection in order,
    /// including those of subscriptions that the client has closed.
    ///
    /// # Errors
    ///
    /// Fails if the message is malformed, or does not fit the row in its slot.
    pub fn decode(&mut self, text: &str) -> Result<ServerMessage, JsonError> {
        decode_delta(text, self)
    }

    /// Returns the old and the new row of a delta, and keeps the new row in its slot.
    pub(super) fn apply(
        &mut self,
        delta: &DeltaFields<'_>,
        seq: SeqId,
    ) -> Result<(Row, Row), JsonError> {
        self.slots.resize(DELTA_SLOTS, None);
        let slot = usize::try_from(Reader::new(delta.slot).unsigned()?).ok();
        let slot = slot
            .and_then(|slot| self.slots.get_mut(slot))
            .ok_or_else(|| missing("slot"))?;
        let old = match delta.old {
            Some(old) => Row::read(&mut Reader::new(old))?,
            None => slot.take().ok_or_else(|| missing("old"))?,
        };
        let (set, append) = (delta.set.unwrap_or(EMPTY), delta.append.unwrap_or(EMPTY));
        let new = old.patched(set, append, &seq_value(seq))?;
        *slot = Some(new.clone());
        Ok((old, new))
    }
}

const EMPTY: &str = "{}";

/// Returns the JSON text of a row's `_seq`.
fn seq_value(seq: SeqId) -> String {
    format!("\"{}\"", seq.0)
}

#[cfg(test)]
#[cfg(not(target_arch = "wasm32"))]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_client_rebuilds_the_exact_rows(steps in prop::collection::vec(("[a\"\\\\\n\u{1}é🙂]{0,4}", 0..5_u64), 1..12)) {
            let (mut decoder, mut body) = (DeltaDecoder::default(), String::new());
            let mut old = json!({"_seq": "0", "body": null, "list": [], "n\"": 1}).to_string();
            for (seq, (text, kind)) in (1_u64..).zip(steps) {
                body = if kind == 0 { text } else { body + &text };
                let row_seq = if kind == 1 { seq - 1 } else { seq };
                let value = (kind != 2).then_some(&body);
                let new = json!({"_seq": row_seq.to_string(), "body": value, "list": [body], "n\"": 10_u64.pow(kind as u32)}).to_string();
                let delta = RowDelta::between(&old, &new, SeqId(seq)).unwrap();
                let message = delta.message(&SubscriptionId::new("a"), 3, (seq == 1).then_some(&old), true);
                let ServerMessage::PartialChange(change) = decoder.decode(&message).unwrap() else { panic!("{message}") };
                prop_assert_eq!(change.rows, Some(vec![Row::from_json(&new).unwrap()]));
                prop_assert_eq!(change.old_values, Some(vec![Row::from_json(&old).unwrap()]));
                old = new;
            }
        }
    }

    #[test]
    fn a_row_has_a_patch_only_from_its_previous_version() {
        let append = |row: &Row, seq| row.patched(EMPTY, r#"{"a":"é"}"#, seq).unwrap();
        let plain = Row::from_json(r#"{"a": "x", "n": [1], "_seq": 0}"#).unwrap();
        let first = append(&plain, "1");
        let second = append(&first, "2");
        let (patch, columns) = second.patch_from(&first).unwrap();
        assert_eq!(patch, r#"{"_seq":2},{"a":"é"}"#);
        assert_eq!(columns, ["a"]);
        assert_eq!(second.raw("a"), Some(r#""xéé""#));
        assert_eq!(second.raw("n"), Some("[1]"));
        assert!(first.patch_from(&plain).is_none());
        assert!(append(&second, "3").patch_from(&first).is_none());
    }

    #[test]
    fn a_delta_that_does_not_fit_is_an_error() {
        let decode = |fields| {
            DeltaDecoder::default()
                .decode(&format!(r#"{{"subscription_id":"a","seq":1,{fields}}}"#))
        };
        assert!(decode(r#""slot":63,"old":{"a":1},"set":{"a":2}"#).is_ok());
        for fields in [
            r#""slot":0"#,
            r#""slot":64,"old":{"a":1}"#,
            r#""slot":0,"old":{"a":1},"set":{"b":2}"#,
            r#""slot":0,"old":{"a":1},"append":{"a":"x"}"#,
            r#""slot":0,"old":{"a":"x"},"append":{"a":1}"#,
        ] {
            assert!(decode(fields).is_err(), "{fields}");
        }
    }
}
