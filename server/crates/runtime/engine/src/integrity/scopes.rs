//! Lists the scopes for which a table stores anything. Damage can leave a slice with only some kinds of record.

use std::sync::Arc;

use kalam_model::{IndexDef, Scope, TableNumber};

use kalam_store::list_slices::{SliceLister, SlicesWith};
use kalam_store::{Error, Slice, Snapshot};

/// A merge of the listings of a USER table's keys, hot rows, segments and index entries.
pub struct StoredScopes<'a> {
    snapshot: &'a Snapshot,
    table: TableNumber,
    /// Each listing, with its next scope.
    listings: Vec<(SliceLister, Option<Scope>)>,
}

impl<'a> StoredScopes<'a> {
    pub fn new(
        snapshot: &'a Snapshot,
        table: TableNumber,
        indexes: &[Arc<IndexDef>],
    ) -> Result<Self, Error> {
        let of_rows = [SlicesWith::Keys, SlicesWith::HotRows, SlicesWith::Segments]
            .map(|having| SliceLister::new(table, having));
        let of_index =
            |index: &Arc<IndexDef>| SliceLister::new(TableNumber(index.number.0), SlicesWith::Keys);
        let mut listings = Vec::new();
        for mut lister in of_rows.into_iter().chain(indexes.iter().map(of_index)) {
            let first = lister.next_scope(snapshot)?;
            listings.push((lister, first));
        }
        Ok(Self {
            snapshot,
            table,
            listings,
        })
    }

    /// Returns the next scope in the order of the stored keys, or `None` at the end.
    pub fn next_scope(&mut self) -> Result<Option<Scope>, Error> {
        let heads = self.listings.iter().filter_map(|(_, next)| next.as_ref());
        let first = heads
            .min_by_key(|scope| Slice::new(self.table, scope))
            .cloned();
        for (lister, next) in &mut self.listings {
            if next.is_some() && *next == first {
                *next = lister.next_scope(self.snapshot)?;
            }
        }
        Ok(first)
    }
}
