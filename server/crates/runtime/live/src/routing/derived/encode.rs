//! Encodes the results of a derived feed as WebSocket frames. To a client they look like a subscription with LIMIT,
//! which it does not try to resume.

use std::sync::Arc;

use kalam_link_core::codec::{ChangeBody, ChangeParts, Frame, batch_frame, encode_json};
use kalam_link_core::message::{
    BatchControl, ChangeType, KeyField, OrderBy, ServerMessage, SubscriptionAck,
};
use kalam_link_core::value::FieldFlag;
use kalam_link_core::{BytesEncoding, SubscriptionId};
use kalam_model::{DataType, OrderColumn, Row, SeqId, Timestamp};
use kalam_store::arrow_types::SEQ_COLUMN;

use super::query::RESULT_ROWS_MAX;
use super::result::{DerivedResult, ResultRow, RowChange};
use crate::feed::encode_ack_and_window::encode_element_types;
use crate::feed::outbound_queue::Slot;
use crate::feed::row_deltas::{DeltaSlots, RowVersion, VersionedDelta};
use crate::feed::row_object::RowObject;

/// An encoder for the messages about one result to one subscriber.
pub(crate) struct ResultEncoder<'a> {
    pub(crate) result: &'a DerivedResult,
    pub(crate) id: &'a SubscriptionId,
    pub(crate) bytes: BytesEncoding,
}

impl ResultEncoder<'_> {
    pub(crate) fn ack(&self, batch_control: BatchControl, now: Timestamp) -> Frame {
        let layout = &self.result.layout;
        // Clients take flagged columns for the key, so a table's primary key must not be flagged unless it is that.
        let selected = layout.fields[..layout.selected].iter();
        let mut schema = Vec::from_iter(selected.map(|field| kalam_link_core::Field {
            name: field.name.clone(),
            data_type: field.data_type,
            index: field.index,
            flags: field.flags.clone(),
            element_type: None,
        }));
        let is_key_selected = layout.key.iter().all(|column| *column < layout.selected);
        for (column, field) in schema.iter_mut().enumerate() {
            field.flags.retain(|flag| *flag != FieldFlag::PrimaryKey);
            if is_key_selected && layout.key.contains(&column) {
                field.flags.insert(0, FieldFlag::PrimaryKey);
            }
        }
        let key_field = |column: &usize| KeyField {
            name: layout.fields[*column].name.clone(),
            data_type: layout.fields[*column].data_type,
        };
        let order_term = |term: &OrderColumn| OrderBy {
            column: layout.fields[term.column].name.clone(),
            data_type: layout.fields[term.column].data_type,
            descending: term.is_descending,
            nulls_first: term.nulls_first,
        };
        let mut ack = SubscriptionAck::new(self.id.clone(), batch_control, schema);
        ack.key = layout.key.iter().map(key_field).collect();
        ack.order_by = layout.order_by.iter().map(order_term).collect();
        ack.limit = Some(RESULT_ROWS_MAX as u64);
        ack.server_time_ms = Some(now.unix_ms());
        let arrays = (layout.fields.iter())
            .filter_map(|field| Some((field.name.as_str(), field.element_type()?)));
        ack.element_types = encode_element_types(arrays);
        encode_json(&ServerMessage::SubscriptionAck(ack))
    }

    pub(crate) fn batch(&self, rows: &[Arc<ResultRow>], control: &BatchControl) -> Frame {
        let mut encoded = Vec::new();
        for (index, row) in rows.iter().enumerate() {
            if index > 0 {
                encoded.push(b',');
            }
            encoded.extend_from_slice(self.row(&row.row, row.seq).as_bytes());
        }
        batch_frame(self.id, &encoded, control)
    }

    /// Encodes a change. `more` is true unless it is the last change to the result.
    pub(crate) fn change(
        &self,
        slot: Slot,
        change: &RowChange,
        more: bool,
        deltas: &mut DeltaSlots,
    ) -> Frame {
        let (body, delta) = (|| self.body(change), || self.delta(change));
        deltas.frame((slot, self.id), body, more, delta)
    }

    fn delta(&self, change: &RowChange) -> Option<Arc<VersionedDelta>> {
        let fields = &self.result.layout.fields;
        // A delta cannot append to `_seq`, and a query can give any column that name.
        if fields
            .iter()
            .any(|field| field.name == SEQ_COLUMN && field.data_type == DataType::Text)
        {
            return None;
        }
        let [old, new] = [change.old.as_deref()?, change.new.as_deref()?].map(|side| RowVersion {
            row: &side.row,
            seq: side.seq,
            id: side.id,
        });
        VersionedDelta::between(old, new, self.result.seq, 0..fields.len(), |row, seq| {
            self.row(row, seq)
        })
    }

    fn body(&self, change: &RowChange) -> ChangeBody {
        let seq = self.result.seq;
        let new = change.new.as_ref().map(|new| self.row(&new.row, new.seq));
        // The old values of a delete carry the seq of the delete.
        let old = (change.old.as_ref())
            .map(|old| self.row(&old.row, if new.is_some() { old.seq } else { seq }));
        let change_type = match (&old, &new) {
            (None, _) => ChangeType::Insert,
            (_, None) => ChangeType::Delete,
            _ => ChangeType::Update,
        };
        let deleted = change.old.as_ref().filter(|_| new.is_none());
        let parts = ChangeParts {
            change_type,
            new: new.as_ref().map(String::as_bytes),
            old: old.as_ref().map(String::as_bytes),
            seq,
            old_seq: deleted.map(|old| old.seq),
            reason: None,
        };
        ChangeBody::new(&parts)
    }

    fn row(&self, row: &Row, seq: SeqId) -> Frame {
        let layout = &self.result.layout;
        let columns = layout.fields.iter().zip(&row.0).enumerate();
        let object = RowObject {
            columns: columns.map(|(column, (field, value))| {
                (
                    field.name.as_str(),
                    value,
                    field.is_array() || layout.nested.contains(&column),
                )
            }),
            seq,
            bytes: self.bytes,
        };
        encode_json(&object)
    }
}
