//! Stores rows by identity and in sort order, including the older versions of a STREAM table's rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::change_log::ChangeLog;
use super::sort_key::{Term, row_seq};
use super::{Position, RowChange};
use crate::ids::SeqId;
use crate::message::{Change, ChangeType, KeyField, Row, SubscriptionAck};
use crate::value::{Field, FieldFlag};

/// The rules by which a subscription's rows are identified, sorted and expired.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RowLayout {
    pub(super) schema: Vec<Field>,
    pub(super) order: Vec<Term>,
    /// The primary key. If it is empty, rows are identified by `_seq`.
    pub(super) key: Vec<Term>,
    pub(super) limit: Option<u64>,
    pub(super) ttl_ms: Option<u64>,
}

impl RowLayout {
    pub(super) fn new(ack: &SubscriptionAck) -> Self {
        let mut key: Vec<Term> = ack.key.iter().map(Term::from).collect();
        if key.is_empty() {
            // First-generation servers report the key only through column flags.
            key = ack
                .schema
                .iter()
                .filter(|field| field.flags.contains(&FieldFlag::PrimaryKey))
                .map(|field| {
                    Term::from(&KeyField {
                        name: field.name.clone(),
                        data_type: field.data_type,
                    })
                })
                .collect();
        }
        Self {
            schema: ack.schema.clone(),
            order: ack.order_by.iter().map(Term::from).collect(),
            key,
            limit: ack.limit,
            ttl_ms: ack.ttl_ms,
        }
    }

    /// Returns whether both layouts give rows the same positions.
    pub(super) fn has_same_positions(&self, other: &Self) -> bool {
        self.order == other.order && self.key == other.key
    }

    /// Returns the bytes that identify `row`, whose own `_seq` is `seq`.
    pub(super) fn identity(&self, row: &Row, seq: SeqId) -> Arc<[u8]> {
        if self.key.is_empty() {
            return seq_identity(seq);
        }
        let mut bytes = Vec::new();
        for term in &self.key {
            term.append(row, &mut bytes);
        }
        Arc::from(bytes)
    }

    pub(super) fn position(&self, row: &Row, identity: &Arc<[u8]>) -> Position {
        if self.order.is_empty() {
            return Position(Arc::clone(identity));
        }
        let mut bytes = Vec::new();
        for term in &self.order {
            term.append(row, &mut bytes);
        }
        bytes.extend_from_slice(identity);
        Position(Arc::from(bytes))
    }
}

/// Returns the identity of a row in a table without a primary key.
fn seq_identity(seq: SeqId) -> Arc<[u8]> {
    Arc::from(seq.0.to_be_bytes())
}

/// The rows of one snapshot, with the later changes applied.
#[derive(Clone, Debug, Default)]
pub(super) struct RowSet {
    layout: RowLayout,
    visible: BTreeMap<Position, Arc<Row>>,
    /// The position of each identity. It is empty without ORDER BY, because the identity is then the position.
    positions: BTreeMap<Arc<[u8]>, Position>,
    /// All versions of a STREAM table's rows. It is empty for other tables.
    versions: Versions,
}

/// The row versions of a STREAM table. Only the newest version of each identity is visible.
#[derive(Clone, Debug, Default)]
struct Versions {
    by_seq: BTreeMap<SeqId, (Arc<[u8]>, Arc<Row>)>,
    /// The sequence numbers of each identity, in ascending order.
    by_identity: BTreeMap<Arc<[u8]>, Vec<SeqId>>,
}

impl Versions {
    /// Records a version and returns whether it is the newest of its identity.
    fn add(&mut self, identity: &Arc<[u8]>, seq: SeqId) -> bool {
        let Some(seqs) = self.by_identity.get_mut(identity) else {
            self.by_identity.insert(Arc::clone(identity), vec![seq]);
            return true;
        };
        match seqs.binary_search(&seq) {
            Ok(index) => index + 1 == seqs.len(),
            Err(index) => {
                seqs.insert(index, seq);
                index + 1 == seqs.len()
            }
        }
    }
}

impl RowSet {
    pub(super) fn new(layout: RowLayout) -> Self {
        Self {
            layout,
            ..Self::default()
        }
    }

    pub(super) fn layout(&self) -> &RowLayout {
        &self.layout
    }

    pub(super) fn shown(&self) -> &BTreeMap<Position, Arc<Row>> {
        &self.visible
    }

    /// Returns the position of the row with this identity, if it can have one.
    pub(super) fn position_of(&self, identity: Arc<[u8]>) -> Option<Position> {
        match self.layout.order.is_empty() {
            true => Some(Position(identity)),
            false => self.positions.get(&identity).cloned(),
        }
    }

    /// Switches to another layout, keeping the current rows.
    pub(super) fn set_layout(&mut self, layout: RowLayout) {
        if self.layout.has_same_positions(&layout)
            && self.layout.ttl_ms.is_some() == layout.ttl_ms.is_some()
        {
            self.layout = layout;
            return;
        }
        let old = std::mem::replace(self, Self::new(layout));
        let mut unread = ChangeLog::discarding();
        if old.versions.by_seq.is_empty() {
            for row in old.visible.into_values() {
                self.put(row, None, &mut unread);
            }
        } else {
            for (_, row) in old.versions.by_seq.into_values() {
                self.put(row, None, &mut unread);
            }
        }
    }

    /// Applies a change. Deleting a row that is not present does nothing.
    pub(super) fn apply(&mut self, change: Change, log: &mut ChangeLog) {
        let old = change.old_values.unwrap_or_default().into_iter().next();
        if change.change_type == ChangeType::Delete {
            if let Some(old) = old {
                self.delete(&old, change.old_seq, log);
            }
            return;
        }
        // An update changes a row's identity only if rows are identified by `_seq`.
        let replaced = match change.change_type {
            ChangeType::Update if self.layout.key.is_empty() => {
                change.old_seq.or_else(|| old.as_ref().and_then(row_seq))
            }
            _ => None,
        };
        for row in change.rows.unwrap_or_default() {
            self.put(Arc::new(row), replaced, log);
        }
    }

    /// Inserts a row, replacing any row with the same identity.
    pub(super) fn put(&mut self, row: Arc<Row>, replaced: Option<SeqId>, log: &mut ChangeLog) {
        // `_seq` is the last field, so finding it scans the whole row.
        let seq = match self.layout.key.is_empty() || self.layout.ttl_ms.is_some() {
            true => row_seq(&row).unwrap_or_default(),
            false => SeqId::default(),
        };
        let identity = self.layout.identity(&row, seq);
        if let Some(replaced) = replaced {
            self.delete_by_seq(replaced, log);
        }
        if self.layout.ttl_ms.is_some() {
            let versions = &mut self.versions;
            versions
                .by_seq
                .insert(seq, (Arc::clone(&identity), Arc::clone(&row)));
            if !versions.add(&identity, seq) {
                return;
            }
        }
        self.show(identity, row, log);
    }

    fn delete(&mut self, old: &Row, old_seq: Option<SeqId>, log: &mut ChangeLog) {
        // The `_seq` in the old values belongs to the delete, not to the row, so prefer `old_seq`.
        let seq = old_seq.or_else(|| row_seq(old)).unwrap_or_default();
        if self.layout.key.is_empty() || (self.layout.ttl_ms.is_some() && old_seq.is_some()) {
            self.delete_by_seq(seq, log);
            return;
        }
        let identity = self.layout.identity(old, seq);
        if self.layout.ttl_ms.is_none() {
            self.hide(&identity, log);
            return;
        }
        let seqs = self.versions.by_identity.get(&identity);
        for seq in seqs.cloned().unwrap_or_default() {
            self.remove_version(seq, log);
        }
    }

    /// Deletes a row that is identified by `_seq`, or one version in a STREAM table.
    fn delete_by_seq(&mut self, seq: SeqId, log: &mut ChangeLog) {
        if self.layout.ttl_ms.is_none() {
            self.hide(&seq_identity(seq), log);
        } else {
            self.remove_version(seq, log);
        }
    }

    /// Removes one version from a STREAM table, which makes the previous version visible if there is one.
    fn remove_version(&mut self, seq: SeqId, log: &mut ChangeLog) {
        let Some((identity, _)) = self.versions.by_seq.remove(&seq) else {
            return;
        };
        let mut newest = None;
        if let Some(seqs) = self.versions.by_identity.get_mut(&identity) {
            let was_shown = seqs.last() == Some(&seq);
            seqs.retain(|other| *other != seq);
            newest = seqs.last().copied();
            if newest.is_none() {
                self.versions.by_identity.remove(&identity);
            }
            if !was_shown {
                return;
            }
        }
        match newest.and_then(|newest| self.versions.by_seq.get(&newest)) {
            Some((_, row)) => {
                let row = Arc::clone(row);
                self.show(identity, row, log);
            }
            None => self.hide(&identity, log),
        }
    }

    fn show(&mut self, identity: Arc<[u8]>, row: Arc<Row>, log: &mut ChangeLog) {
        let position = self.layout.position(&row, &identity);
        if !self.layout.order.is_empty()
            && let Some(before) = self.positions.insert(identity, position.clone())
            && before != position
        {
            let moved = self.visible.remove(&before);
            log.push(RowChange::Removed { position: before }, moved.as_ref());
        }
        let replaced = self.visible.insert(position.clone(), Arc::clone(&row));
        log.push(RowChange::Put { position, row }, replaced.as_ref());
    }

    fn hide(&mut self, identity: &Arc<[u8]>, log: &mut ChangeLog) {
        let position = if self.layout.order.is_empty() {
            Some(Position(Arc::clone(identity)))
        } else {
            self.positions.remove(identity)
        };
        if let Some(position) = position
            && let Some(removed) = self.visible.remove(&position)
        {
            log.push(RowChange::Removed { position }, Some(&removed));
        }
    }

    /// Returns the server time at which the oldest row expires.
    pub(super) fn next_expiry_unix_ms(&self) -> Option<u64> {
        let ttl_ms = self.layout.ttl_ms?;
        let (oldest, _) = self.versions.by_seq.first_key_value()?;
        Some(oldest.unix_ms().saturating_add(ttl_ms))
    }

    /// Removes the rows that have expired by the server time `unix_ms`.
    pub(super) fn expire(&mut self, unix_ms: u64, log: &mut ChangeLog) {
        while self
            .next_expiry_unix_ms()
            .is_some_and(|expiry| expiry <= unix_ms)
        {
            let Some((&oldest, _)) = self.versions.by_seq.first_key_value() else {
                return;
            };
            self.remove_version(oldest, log);
        }
    }
}
