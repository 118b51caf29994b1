//! Encodes the subscription messages that carry more than plain rows: the acknowledgement, and changes to a LIMIT
//! window.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_link_core::codec::{ChangeBody, ChangeParts};
use kalam_link_core::message::{BatchControl, ChangeType, KeyField, OrderBy, SubscriptionAck};
use kalam_link_core::value::FieldFlag;
use kalam_link_core::{BytesEncoding, DataType, Field, JsonText, SubscriptionId};
use kalam_model::{SeqId, Timestamp};
use kalam_sql::{LiveQuery, SelectedColumn};

use super::limit_window::{SeqRow, WindowChange};
use super::row_deltas::{RowVersion, VersionedDelta};
use super::{Feed, QueryShape};

/// Encodes the element type of each array column for an acknowledgement, unless there is no such column.
pub(crate) fn encode_element_types<'a>(
    columns: impl Iterator<Item = (&'a str, DataType)>,
) -> Option<JsonText> {
    let types = BTreeMap::from_iter(columns);
    (!types.is_empty()).then(|| JsonText::of(&types))
}

fn element_types(feed: &Feed) -> Option<JsonText> {
    let (query, def) = (&feed.shape.query, &feed.table().def);
    let ordered = query.order_by.iter().map(|term| &term.column);
    let of_column = |column: &SelectedColumn| match *column {
        SelectedColumn::Column(at) => Some((
            query.projection.name(def, at),
            query.projection.element_type(def, at)?,
        )),
        SelectedColumn::Seq => None,
    };
    let columns = query.selected.iter().chain(ordered);
    encode_element_types(columns.filter_map(of_column))
}

pub(crate) fn acknowledgement(
    feed: &Feed,
    subscription_id: SubscriptionId,
    batch_control: BatchControl,
    now: Timestamp,
) -> SubscriptionAck {
    let def = &feed.table().def;
    let projection = &feed.shape.query.projection;
    let name_of = |column: &SelectedColumn| match column {
        SelectedColumn::Column(index) => (
            projection.name(def, *index).to_owned(),
            def.columns[*index].data_type,
        ),
        SelectedColumn::Seq => ("_seq".to_owned(), DataType::BigInt),
    };
    let mut ack = SubscriptionAck::new(
        subscription_id,
        batch_control,
        schema(&feed.shape.query, def),
    );
    ack.key = def
        .key_indexes()
        .map(|index| KeyField {
            name: projection.name(def, index).to_owned(),
            data_type: def.columns[index].data_type,
        })
        .collect();
    ack.order_by = feed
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
        .collect();
    ack.limit = feed.limit.map(u64::from);
    ack.ttl_ms = feed.ttl_seconds().map(|seconds| u64::from(seconds) * 1_000);
    ack.server_time_ms = Some(now.unix_ms());
    ack.element_types = element_types(feed);
    ack
}

/// Removes the key from an acknowledgement, so that the client identifies rows by `_seq`. A window on a STREAM table
/// counts every row, even several with the same key. A client that kept only the newest row per key would show too few.
pub(crate) fn remove_key(ack: &mut SubscriptionAck) {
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
                element_type: None,
            },
            SelectedColumn::Column(at) => {
                // A computed column has no definition, and no flags.
                let column = def.columns.get(*at);
                let mut flags = Vec::new();
                if column.is_some_and(|column| def.is_key(column.id)) {
                    flags.push(FieldFlag::PrimaryKey);
                }
                if column.is_some_and(|column| !column.nullable) {
                    flags.push(FieldFlag::NotNull);
                }
                Field {
                    name: query.projection.name(def, *at).to_owned(),
                    data_type: query.projection.data_type(def, *at),
                    index,
                    flags,
                    element_type: None,
                }
            }
        })
        .collect()
}

/// An encoder for the changes to a LIMIT window.
pub(crate) struct WindowChangeEncoder<'a> {
    pub(crate) feed: &'a Feed,
    pub(crate) bytes: BytesEncoding,
}

impl WindowChangeEncoder<'_> {
    /// Works like [`body`](Self::body), for an update that is worth a delta.
    pub(crate) fn delta(&self, change: &WindowChange, seq: SeqId) -> Option<Arc<VersionedDelta>> {
        let WindowChange::Update { old, new } = change else {
            return None;
        };
        let old = RowVersion::stored(&old.1, old.0);
        let new = RowVersion::stored(&new.1, new.0);
        self.feed.shape.delta(self.bytes, old, new, seq)
    }

    /// Encodes one window change. `seq` belongs to the row change that caused it, or to the snapshot in which it was
    /// found.
    pub(crate) fn body(&self, change: &WindowChange, seq: SeqId) -> ChangeBody {
        let shape: &QueryShape = &self.feed.shape;
        let row = |(seq, row): &SeqRow| {
            let mut out = Vec::new();
            shape.append_row(self.bytes, row, *seq, &mut out);
            out
        };
        let (change_type, new, old, old_seq, reason) = match change {
            WindowChange::Insert { row: new, reason } => {
                (ChangeType::Insert, Some(row(new)), None, None, *reason)
            }
            WindowChange::Update { old, new } => (
                ChangeType::Update,
                Some(row(new)),
                Some(row(old)),
                None,
                None,
            ),
            WindowChange::Delete { row: old, reason } => {
                let mut out = Vec::new();
                shape.append_row(self.bytes, &old.1, seq, &mut out);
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
        ChangeBody::new(&parts)
    }
}
