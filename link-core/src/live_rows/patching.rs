//! The operations on live rows that offline mode needs: finding rows by key, placing patched rows, and describing the columns.

use std::sync::Arc;

use super::sort_key::{Term, row_seq};
use super::{LiveRows, LiveStatus, Position};
use crate::codec::append_schema;
use crate::json::{Object, array, field, fields};
use crate::message::{KeyField, Row};
use crate::value::Field;

impl LiveRows {
    /// Returns whether the rows are complete, and no snapshot is about to replace them.
    pub(crate) fn is_settled(&self) -> bool {
        matches!(self.status, LiveStatus::Live | LiveStatus::Offline) && self.staged.is_none()
    }

    pub(crate) fn limit(&self) -> Option<u64> {
        self.rows.layout().limit
    }

    /// Returns whether the rows expire, as those of a STREAM table do.
    pub(crate) fn have_ttl(&self) -> bool {
        self.rows.layout().ttl_ms.is_some()
    }

    /// Returns the rows that have the values of `key`. A join can have several.
    pub(crate) fn matching(&self, key: &Row) -> Vec<(Position, Arc<Row>)> {
        let (layout, shown) = (self.rows.layout(), self.rows.shown());
        let names = fields(key.as_json()).unwrap_or_default();
        let is_named = |column: &str| names.iter().any(|(name, _)| name == column);
        if layout.key.len() == names.len() && layout.key.iter().all(|term| is_named(&term.column)) {
            let position = self
                .rows
                .position_of(layout.identity(key, Default::default()));
            let found = position.and_then(|at| Some((at.clone(), Arc::clone(shown.get(&at)?))));
            return Vec::from_iter(found);
        }
        let columns = layout.schema.iter().filter(|field| is_named(&field.name));
        let terms = Vec::from_iter(columns.map(|field| {
            Term::from(&KeyField {
                name: field.name.clone(),
                data_type: field.data_type,
            })
        }));
        let values_of = |row: &Row| {
            let mut values = Vec::new();
            terms.iter().for_each(|term| term.append(row, &mut values));
            values
        };
        let wanted = values_of(key);
        let rows = shown
            .iter()
            .filter(|(_, row)| terms.len() >= names.len() && values_of(row) == wanted);
        rows.map(|(at, row)| (at.clone(), Arc::clone(row)))
            .collect()
    }

    /// Returns the position that a row would have. `suffix` orders the rows that would have the same.
    pub(crate) fn position_for(&self, row: &Row, suffix: u64) -> Position {
        let layout = self.rows.layout();
        let identity = layout.identity(row, row_seq(row).unwrap_or_default());
        let mut bytes = layout.position(row, &identity).0.to_vec();
        bytes.extend(suffix.to_be_bytes());
        Position(bytes.into())
    }

    /// Returns the position of a row that the server does not have yet. `written` is the row as the application wrote it.
    ///
    /// Ties are broken by `serial`, the order of the writes. A sort column that was not written ends the comparison, because
    /// the server fills it in, usually with an increasing value.
    pub(crate) fn position_for_new(&self, row: &Row, written: &str, serial: u64) -> Position {
        let (mut bytes, mut is_descending) = (Vec::new(), false);
        for term in &self.rows.layout().order {
            term.append(row, &mut bytes);
            is_descending = term.descending;
            if field(written, &term.column).is_none() {
                break;
            }
        }
        if bytes.is_empty() {
            return self.position_for(row, serial);
        }
        // The first byte places the row before or after the server's rows with the same values.
        let rank = match is_descending {
            true => (u64::MAX >> 8) - serial,
            false => (1 << 63) | serial,
        };
        bytes.extend(rank.to_be_bytes());
        Position(bytes.into())
    }

    /// Encodes a `subscription_ack` that describes the rows.
    pub(crate) fn acknowledgement(&self) -> String {
        let layout = self.rows.layout();
        let mut ack = Object::extending(
            r#"{"type":"subscription_ack","subscription_id":"saved","total_rows":0,"batch_control":{"status":"loading"}}"#,
        );
        let mut schema = String::new();
        append_schema(&layout.schema, &mut schema);
        ack.raw("schema", &schema);
        for (name, terms) in [("key", &layout.key), ("order_by", &layout.order)] {
            let terms = Vec::from_iter(terms.iter().map(encode_term));
            ack.raw(name, &array(terms.iter().map(String::as_str)));
        }
        ack.number("limit", layout.limit);
        ack.end()
    }
}

fn encode_term(term: &Term) -> String {
    let field = Field {
        name: term.column.clone(),
        data_type: term.data_type,
        index: 0,
        flags: Vec::new(),
        element_type: None,
    };
    let mut list = String::new();
    append_schema(&[field], &mut list);
    let mut object = Object::extending(&list[1..list.len() - 1]);
    for (name, is_set) in [
        ("descending", term.descending),
        ("nulls_first", term.nulls_first),
    ] {
        if is_set {
            object.raw(name, "true");
        }
    }
    object.end()
}
