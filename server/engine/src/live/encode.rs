//! Messages of a subscription that hold more than rows: its acknowledgement, and what happens to a window.

use kalam_link_core::codec::{ChangeBody, ChangeParts, Frame};
use kalam_link_core::message::{
    BatchControl, ChangeType, Feature, KeyField, OrderBy, Protocol, SubscriptionAck,
};
use kalam_link_core::value::FieldFlag;
use kalam_link_core::{BytesEncoding, DataType, Field, SubscriptionId};
use kalam_model::{SeqId, Timestamp};
use kalam_sql::{LiveQuery, SelectedColumn};

use super::feed::{Feed, Shape};
use super::limit_window::{Placed, Shift};

pub(crate) fn acknowledgement(
    feed: &Feed,
    subscription_id: SubscriptionId,
    batch_control: BatchControl,
    now: Timestamp,
) -> SubscriptionAck {
    let def = &feed.table().def;
    let name_of = |column: &SelectedColumn| match column {
        SelectedColumn::Column(index) => {
            let column = &def.columns[*index];
            (column.name.clone(), column.data_type)
        }
        SelectedColumn::Seq => ("_seq".to_owned(), DataType::BigInt),
    };
    SubscriptionAck {
        subscription_id,
        total_rows: 0,
        batch_control,
        schema: schema(&feed.shape.query, def),
        key: def
            .key_indexes()
            .map(|index| KeyField {
                name: def.columns[index].name.clone(),
                data_type: def.columns[index].data_type,
            })
            .collect(),
        order_by: feed
            .shape
            .query
            .order_by
            .iter()
            .map(|term| {
                let (column, data_type) = name_of(&term.column);
                OrderBy {
                    column,
                    data_type,
                    descending: term.descending,
                    nulls_first: term.nulls_first,
                }
            })
            .collect(),
        limit: feed.limit.map(u64::from),
        ttl_ms: feed.ttl_seconds().map(|seconds| u64::from(seconds) * 1_000),
        server_time_ms: Some(now.unix_ms()),
    }
}

/// Has rows told apart by `_seq`. A window of a STREAM table counts every row, also several of one key: a client that
/// showed only the newest of each would show too few.
pub(crate) fn without_key(ack: &mut SubscriptionAck) {
    ack.key.clear();
    for field in &mut ack.schema {
        field.flags.retain(|flag| *flag != FieldFlag::PrimaryKey);
    }
}

fn schema(query: &LiveQuery, def: &kalam_model::TableDef) -> Vec<Field> {
    query
        .selected
        .iter()
        .enumerate()
        .map(|(index, column)| match column {
            SelectedColumn::Seq => Field {
                name: "_seq".to_owned(),
                data_type: DataType::BigInt,
                index,
                flags: vec![FieldFlag::NotNull],
            },
            SelectedColumn::Column(at) => {
                let column = &def.columns[*at];
                let mut flags = Vec::new();
                if def.is_key(column.id) {
                    flags.push(FieldFlag::PrimaryKey);
                }
                if !column.nullable {
                    flags.push(FieldFlag::NotNull);
                }
                Field {
                    name: column.name.clone(),
                    data_type: column.data_type,
                    index,
                    flags,
                }
            }
        })
        .collect()
}

/// Writes what happens to a window.
pub(crate) struct ShiftEncoder<'a> {
    pub(crate) feed: &'a Feed,
    pub(crate) id: &'a SubscriptionId,
    pub(crate) protocol: &'a Protocol,
    pub(crate) bytes: BytesEncoding,
}

impl ShiftEncoder<'_> {
    /// `seq` is that of the change behind it, or of the snapshot that it was found in.
    pub(crate) fn frame(&self, shift: &Shift, seq: SeqId, more: bool) -> Frame {
        let serialization = self.protocol.serialization;
        let shape: &Shape = &self.feed.shape;
        let row = |(seq, row): &Placed| {
            let mut out = Vec::new();
            shape.append_row(serialization, self.bytes, row, *seq, &mut out);
            out
        };
        let (change_type, new, old, old_seq, reason) = match shift {
            Shift::Insert { row: new, reason } => {
                (ChangeType::Insert, Some(row(new)), None, None, *reason)
            }
            Shift::Update { old, new } => (
                ChangeType::Update,
                Some(row(new)),
                Some(row(old)),
                None,
                None,
            ),
            Shift::Delete { row: old, reason } => {
                let mut out = Vec::new();
                shape.append_row(serialization, self.bytes, &old.1, seq, &mut out);
                (ChangeType::Delete, None, Some(out), Some(old.0), *reason)
            }
        };
        let parts = ChangeParts {
            change_type,
            new: new.as_deref(),
            old: old.as_deref(),
            seq,
            old_seq,
            reason,
        };
        let body = ChangeBody::new(serialization, &parts);
        change_frame(self.protocol, self.id, &body, more)
    }
}

/// A change as that client understands it. `more`: with it alone the client's rows are those of no moment.
pub(crate) fn change_frame(
    protocol: &Protocol,
    id: &SubscriptionId,
    body: &ChangeBody,
    more: bool,
) -> Frame {
    let bytes = body.frame_in_commit(
        id,
        protocol.has(Feature::Seq),
        more && protocol.has(Feature::Commits),
    );
    Frame::from_bytes(bytes, protocol.serialization)
}
