//! One version of the result of a derived feed, and the difference between two versions.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_model::{Row, SeqId};
use kalam_store::key_encoding::encode_tuple;

use super::query::{DerivedFailure, QueryRows, ResultLayout};

/// An immutable result, which all subscribers share. Unchanged rows are shared with the previous version.
pub(crate) struct DerivedResult {
    pub(super) layout: Arc<ResultLayout>,
    /// The seq of the snapshot in which the query had this result.
    pub(crate) seq: SeqId,
    version: u64,
    /// The highest [`ResultRow::id`] so far.
    last_row_id: u64,
    rows: RowsByKey,
    /// The difference from the previous version.
    changes: Vec<RowChange>,
}

type RowsByKey = BTreeMap<Vec<u8>, Arc<ResultRow>>;

/// A row of a result.
pub(crate) struct ResultRow {
    /// The seq of the first result that had these values.
    pub(super) seq: SeqId,
    /// A number that is unique among all row versions of the feed. Many of them can have the same seq.
    pub(super) id: u64,
    pub(crate) row: Row,
}

/// A row in two versions of a result. At least one side is present.
#[derive(Clone)]
pub(crate) struct RowChange {
    pub(super) old: Option<Arc<ResultRow>>,
    pub(super) new: Option<Arc<ResultRow>>,
}

impl DerivedResult {
    /// Builds the version after `previous`. Returns `None` if it has the same rows.
    pub(super) fn next(
        previous: Option<&Self>,
        QueryRows { layout, rows }: QueryRows,
        seq: SeqId,
    ) -> Result<Option<Self>, DerivedFailure> {
        let mut by_key = RowsByKey::new();
        let mut id = previous.map_or(0, |previous| previous.last_row_id);
        for row in rows {
            let key = encode_tuple(layout.key.iter().map(|column| &row.0[*column]));
            let known = previous.and_then(|previous| previous.rows.get(&key));
            let row = match known.filter(|known| is_same(&known.row, &row)) {
                Some(known) => Arc::clone(known),
                None => {
                    id += 1;
                    Arc::new(ResultRow { seq, id, row })
                }
            };
            if by_key.insert(key, row).is_some() {
                return Err(DerivedFailure::internal(&"two rows have the same key"));
            }
        }
        let changes = previous.map(|previous| difference(&previous.rows, &by_key));
        if changes.as_ref().is_some_and(Vec::is_empty) {
            return Ok(None);
        }
        Ok(Some(Self {
            layout,
            seq,
            version: previous.map_or(0, |previous| previous.version + 1),
            last_row_id: id,
            rows: by_key,
            changes: changes.unwrap_or_default(),
        }))
    }

    /// Returns the rows in the order of ORDER BY and then of the key, as clients sort them.
    pub(crate) fn sorted_rows(&self) -> Vec<Arc<ResultRow>> {
        let mut rows = Vec::from_iter(self.rows.values().cloned());
        rows.sort_by(|a, b| {
            let terms = self.layout.order_by.iter();
            let mut orders = terms.map(|term| term.compare(&a.row.0, &b.row.0));
            let first = orders.find(|order| order.is_ne());
            first.unwrap_or(std::cmp::Ordering::Equal)
        });
        rows
    }

    /// Returns the changes that turn an earlier version into this one.
    pub(crate) fn changes_since(&self, earlier: &Self) -> Cow<'_, [RowChange]> {
        if earlier.version + 1 == self.version {
            Cow::Borrowed(&self.changes)
        } else {
            Cow::Owned(difference(&earlier.rows, &self.rows))
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        const ENTRY_BYTES: usize = 96;
        let rows = self.rows.iter();
        rows.map(|(key, row)| ENTRY_BYTES + key.len() + row.row.memory_bytes())
            .sum()
    }
}

/// Returns whether two rows have the same values. Unlike `==`, it treats NaN as equal to itself.
fn is_same(a: &Row, b: &Row) -> bool {
    let mut pairs = a.0.iter().zip(&b.0);
    pairs.all(|(a, b)| a == b || encode_tuple([a]) == encode_tuple([b]))
}

/// Returns the deletes, and then the inserts and updates.
fn difference(before: &RowsByKey, after: &RowsByKey) -> Vec<RowChange> {
    let mut changes = Vec::new();
    for (key, old) in before {
        if !after.contains_key(key) {
            let old = Some(Arc::clone(old));
            changes.push(RowChange { old, new: None });
        }
    }
    for (key, new) in after {
        let old = before.get(key);
        // A row that changed and changed back has another `_seq`, which may be its identity for the client.
        if !old.is_some_and(|old| Arc::ptr_eq(old, new)) {
            changes.push(RowChange {
                old: old.cloned(),
                new: Some(Arc::clone(new)),
            });
        }
    }
    changes
}
