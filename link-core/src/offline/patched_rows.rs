//! Applies the outbox's patches to the server's rows of a query, and finds the edits to the rows that the application has.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::stored_write::{Operation, Patch};
use crate::json::{Object, fields};
use crate::live_rows::{LiveRows, Position};
use crate::message::Row;

/// The application's replacement for the query's SQL. It gets a patched row as JSON, and returns the row to show, if any.
pub type MapRow<'a> = &'a mut dyn FnMut(&str) -> Option<String>;

/// An edit to an array of rows. Each index assumes that the earlier edits were applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowEdit {
    Remove(usize),
    Insert(usize, Arc<Row>),
    Replace(usize, Arc<Row>),
}

type PlacedRow = (Position, Arc<Row>);

/// The visible rows of an optimistic query.
#[derive(Debug, Default)]
pub(super) struct PatchedRows {
    shown: Vec<PlacedRow>,
    /// The patched keys, by their signature. They are kept because `map` is expensive.
    keys: BTreeMap<String, PatchedKey>,
    /// The version of the server's rows that `keys` was computed from, and whether their columns were known.
    basis: (u64, bool),
    /// The number of keys so far, which orders the rows that the query cannot tell apart.
    serial: u64,
}

/// The effect of the patches of one primary key.
#[derive(Debug, Default)]
struct PatchedKey {
    serial: u64,
    patches: Vec<Arc<Patch>>,
    /// The server's rows with the key, and the rows that replace them.
    hidden: Vec<PlacedRow>,
    shown: Vec<PlacedRow>,
}

impl PatchedRows {
    pub fn update(
        &mut self,
        rows: &LiveRows,
        patches: &mut dyn Iterator<Item = &Arc<Patch>>,
        map: Option<MapRow<'_>>,
    ) -> Vec<RowEdit> {
        self.patch_keys(rows, patches, map);
        let mut overlay: BTreeMap<Position, Option<Arc<Row>>> = BTreeMap::new();
        for key in self.keys.values() {
            for (position, _) in &key.hidden {
                overlay.insert(position.clone(), None);
            }
            for (position, row) in &key.shown {
                overlay.insert(position.clone(), Some(Arc::clone(row)));
            }
        }
        let (mut shown, mut overlay) = (Vec::with_capacity(rows.len()), overlay.iter().peekable());
        let mut show = |position: &Position, row: Option<&Arc<Row>>| {
            shown.extend(row.map(|row| (position.clone(), Arc::clone(row))));
        };
        for (position, row) in rows.rows() {
            while let Some((earlier, row)) = overlay.next_if(|next| next.0 < position) {
                show(earlier, row.as_ref());
            }
            match overlay.next_if(|next| next.0 == position) {
                Some((_, patched)) => show(position, patched.as_ref()),
                None => show(position, Some(row)),
            }
        }
        overlay.for_each(|(position, row)| show(position, row.as_ref()));
        shown.truncate(
            rows.limit()
                .and_then(|limit| limit.try_into().ok())
                .unwrap_or(usize::MAX),
        );
        let edits = difference(&self.shown, &shown);
        self.shown = shown;
        edits
    }

    fn patch_keys(
        &mut self,
        rows: &LiveRows,
        patches: &mut dyn Iterator<Item = &Arc<Patch>>,
        mut map: Option<MapRow<'_>>,
    ) {
        let basis = (rows.version(), !rows.schema().is_empty());
        let earlier_basis = std::mem::replace(&mut self.basis, basis);
        let mut earlier = std::mem::take(&mut self.keys);
        // `map` sees the rows in the order of their writes, because it may stamp them with the time.
        let mut signatures = Vec::new();
        for patch in patches {
            if !self.keys.contains_key(&patch.signature) {
                signatures.push(&patch.signature);
                self.serial += 1;
                let serial = earlier
                    .get(&patch.signature)
                    .map_or(self.serial, |key| key.serial);
                self.keys.insert(
                    patch.signature.clone(),
                    PatchedKey {
                        serial,
                        ..PatchedKey::default()
                    },
                );
            }
            if let Some(key) = self.keys.get_mut(&patch.signature) {
                key.patches.push(Arc::clone(patch));
            }
        }
        for signature in signatures {
            let Some(key) = self.keys.get_mut(signature) else {
                continue;
            };
            let is_same = |known: &&mut PatchedKey| {
                let addresses =
                    |key: &PatchedKey| Vec::from_iter(key.patches.iter().map(Arc::as_ptr));
                earlier_basis.1 == basis.1 && addresses(known) == addresses(key)
            };
            let mut known = earlier.get_mut(signature).filter(is_same);
            key.hidden = match &mut known {
                Some(known) if earlier_basis == basis => known.hidden.clone(),
                _ => Row::from_json(&key.patches[0].key)
                    .map_or(Vec::new(), |key| rows.matching(&key)),
            };
            match known.filter(|known| known.hidden == key.hidden) {
                Some(known) => key.shown = std::mem::take(&mut known.shown),
                None => key.apply(rows, &mut map),
            }
        }
    }
}

impl PatchedKey {
    /// Computes `shown`. Without `map`, nothing says whether a new row belongs to the query, so it is not shown.
    fn apply(&mut self, rows: &LiveRows, map: &mut Option<MapRow<'_>>) {
        let bases = self
            .hidden
            .iter()
            .map(|(position, row)| Some((position, row)));
        let is_new = self.hidden.is_empty() && map.is_some();
        for base in bases.chain(is_new.then_some(None)) {
            let mut text = base.map(|(_, row)| row.as_json().to_owned());
            for patch in &self.patches {
                text = match patch.operation {
                    Operation::Insert => {
                        Some(merged(text.as_deref().unwrap_or(&patch.key), &patch.values))
                    }
                    Operation::Update => text.map(|text| merged(&text, &patch.values)),
                    Operation::Delete => None,
                };
            }
            let Some(written) = text else { continue };
            let mapped = match map {
                Some(map) => map(&written),
                None => Some(written.clone()),
            };
            let marked = mapped.map(|text| merged(&text, r#"{"\u0000":true}"#));
            if let Some(row) = marked.and_then(|text| Row::from_json(&text).ok()) {
                // A row that has not moved keeps its position, so that the application sees it replaced.
                let position = match base {
                    Some(_) => rows.position_for(&row, self.serial),
                    None => rows.position_for_new(&row, &written, self.serial),
                };
                let kept = base.filter(|(_, old)| rows.position_for(old, self.serial) == position);
                self.shown
                    .push((kept.map_or(position, |(old, _)| old.clone()), Arc::new(row)));
            }
        }
    }
}

/// Returns the fields of two JSON objects. Those of `values` take precedence.
fn merged(row: &str, values: &str) -> String {
    let (values, mut merged) = (fields(values).unwrap_or_default(), Object::new());
    for (name, value) in fields(row).unwrap_or_default() {
        if values.iter().all(|other| other.0 != name) {
            merged.raw(&name, value);
        }
    }
    values
        .iter()
        .for_each(|(name, value)| merged.raw(name, value));
    merged.end()
}

fn difference(old: &[PlacedRow], new: &[PlacedRow]) -> Vec<RowEdit> {
    let (mut edits, mut old) = (Vec::new(), old.iter().peekable());
    for (index, (position, row)) in new.iter().enumerate() {
        while old.next_if(|old| old.0 < *position).is_some() {
            edits.push(RowEdit::Remove(index));
        }
        match old.next_if(|old| old.0 == *position) {
            Some((_, old)) if old == row => {}
            Some(_) => edits.push(RowEdit::Replace(index, Arc::clone(row))),
            None => edits.push(RowEdit::Insert(index, Arc::clone(row))),
        }
    }
    edits.extend(old.map(|_| RowEdit::Remove(new.len())));
    edits
}
