//! Finds the SHARED tables in which a user's owned rows have changed since the backup. Other users' rows depend on those rows, so
//! a restore cannot write them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::executor::block_on;
use kalam_engine::ReadView;
use kalam_model::{Scope, SeqId, SeqRange, TableDef, TableKind, Timestamp, UserId};
use kalam_store::system_records::TABLES;
use kalam_store::{Direction, Layouts, Slice, SliceReader, Snapshot, cold_tier, owned_rows};

use super::select_tables::SkippedTable;
use crate::user_data_error::UserDataError;

const REASON: &str = "owned rows of a SHARED table have changed";

/// Compares the versions that the user owns. An index that is being built, or a stale entry in the backup, counts as a change. Blocks.
pub(super) fn changed_tables(
    view: &ReadView,
    backup: &Snapshot,
    user: &UserId,
) -> Result<Vec<SkippedTable>, UserDataError> {
    let has_owners = |def: &TableDef| {
        def.kind == TableKind::Shared
            && def.owner_position().is_some()
            && def.options.replaces.is_none()
    };
    let mut saved = BTreeMap::new();
    for def in TABLES.all(backup)?.into_iter().filter(has_owners) {
        if let Some(layouts) = cold_tier::layouts(backup, def.number)? {
            // The copy of the backup has no shared segments, so only its index can be read.
            let listed = owned_rows::list(backup, &layouts, user)?;
            saved.insert(def.number, (def.id, listed.map(|rows| rows.seqs.to_vec())));
        }
    }
    let mut changed = BTreeSet::new();
    for table in view.catalog.tables().filter(|table| has_owners(&table.def)) {
        let before = (saved.remove(&table.def.number)).map_or(Some(Vec::new()), |(_, seqs)| seqs);
        if before.is_none() || before != live_versions(&view.snapshot, &table.layouts, user)? {
            changed.insert(table.def.id.clone());
        }
    }
    let dropped = saved.into_values();
    changed.extend(dropped.filter_map(|(id, seqs)| (seqs != Some(Vec::new())).then_some(id)));
    let skipped = changed.iter().map(|id| SkippedTable::new(id, REASON));
    Ok(skipped.collect())
}

fn live_versions(
    snapshot: &Snapshot,
    layouts: &Arc<Layouts>,
    user: &UserId,
) -> Result<Option<Vec<SeqId>>, UserDataError> {
    let Some(listed) = owned_rows::list(snapshot, layouts, user)? else {
        return Ok(None);
    };
    let slice = Slice::new(layouts.current().number, &Scope::Shared);
    let reader = SliceReader::new(snapshot, layouts, slice, Timestamp::default());
    let mut rows = reader.rows_among(Some(&listed), SeqRange::ALL, Direction::Forward)?;
    let mut seqs = Vec::new();
    while let Some((seq, _)) = block_on(rows.next())? {
        seqs.push(seq);
    }
    Ok(Some(seqs))
}
