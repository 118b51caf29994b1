//! Applies the commands for segments and storages. They are small regardless of the number of rows, and access no
//! files.
//!
//! A flush neither loses nor duplicates a row (I14). Seqs only increase, so no row can enter a segment's range after
//! `BeginSegment`. A row in the range that is updated or deleted meanwhile is marked dead in the new segment before the
//! file is first read.

use kalam_model::{
    Applied, Begun, FileWork, Rejection, Scope, Segment, SeqId, SeqRange, SliceFolder, StorageDef,
    TableKind, TableNumber,
};
use kalam_store::{Batch, Reader as _, Slice, cold, meta};

use super::ddl::missing;
use super::{Applier, Refusal};

impl Applier {
    /// Starts a segment. The command takes its own sequence number, which becomes the segment's name.
    pub(super) fn begin_segment(
        &mut self,
        batch: &mut Batch,
        folder: SliceFolder,
        seqs: SeqRange,
    ) -> Result<Applied, Refusal> {
        let (table, slice) = (folder.table, Slice::of(&folder));
        let layouts = self
            .schemas
            .get(&table)
            .ok_or(Rejection::NoSuchTable { table })?;
        if layouts.current().kind == TableKind::Stream || seqs.is_empty() {
            return Err(Rejection::Malformed { table }.into());
        }
        let is_taken = meta::FOLDERS
            .get(batch, &folder.place)?
            .is_some_and(|owner| owner != folder);
        if is_taken || seqs.last > self.last_seq || !keeps_the_order(batch, &slice, seqs)? {
            return Err(Rejection::Stale.into());
        }
        batch.use_cold_tier()?;
        self.abandon_segments(batch, |other| *other == slice)?;
        self.last_seq = SeqId(self.last_seq.0 + 1);
        let begun = Begun {
            name: self.last_seq,
            seqs,
            folder,
        };
        meta::FOLDERS.put(batch, &begun.folder.place, &begun.folder);
        meta::BEGUN.put(batch, &slice, &begun);
        self.begun.insert(slice, begun.clone());
        self.durable = true;
        Ok(Applied::Begun(begun))
    }

    pub(super) fn add_segment(
        &mut self,
        batch: &mut Batch,
        begun: &Begun,
        segment: Option<&Segment>,
    ) -> Result<Applied, Refusal> {
        let (folder, slice) = (&begun.folder, Slice::of(&begun.folder));
        if self.begun.get(&slice) != Some(begun) {
            return Err(Rejection::Stale.into());
        }
        let is_as_begun = |segment: &Segment| {
            segment.name == begun.name
                && segment.place == folder.place
                && begun.seqs.covers(segment.seqs)
        };
        if !segment.is_none_or(is_as_begun) {
            return Err(Rejection::Malformed {
                table: folder.table,
            }
            .into());
        }
        let old = cold::replace(batch, &slice, begun.seqs, segment)?;
        if segment.is_none() {
            self.keep_definition(batch, folder.table);
        }
        self.ask_for_folders(batch, folder.table, &folder.scope, old);
        self.ask_for(batch, FileWork::Folder(folder.clone()));
        meta::BEGUN.delete(batch, &slice);
        self.begun.remove(&slice);
        self.durable = true;
        Ok(Applied::Done)
    }

    /// Abandons the pending segments of the selected slices. This changes in-memory state, so nothing that can fail may
    /// follow it.
    pub(super) fn abandon_segments(
        &mut self,
        batch: &mut Batch,
        is_meant: impl Fn(&Slice) -> bool,
    ) -> Result<Applied, Refusal> {
        let meant = self.begun.iter().filter(|(slice, _)| is_meant(slice));
        for (slice, begun) in
            Vec::from_iter(meant.map(|(slice, begun)| (slice.clone(), begun.clone())))
        {
            cold::forget_dead(batch, &slice, begun.name)?;
            meta::BEGUN.delete(batch, &slice);
            self.ask_for(batch, FileWork::Folder(begun.folder));
        }
        self.begun.retain(|slice, _| !is_meant(slice));
        Ok(Applied::Done)
    }

    pub(super) fn forget_segments(
        &mut self,
        batch: &mut Batch,
        table: TableNumber,
        scopes: &[Scope],
    ) -> Result<Applied, Refusal> {
        if self.schemas.contains_key(&table) {
            return Err(Rejection::Stale.into());
        }
        scopes
            .iter()
            .try_for_each(|scope| self.forget_slice(batch, table, scope))?;
        Ok(Applied::Done)
    }

    pub(super) fn forget_slice(
        &mut self,
        batch: &mut Batch,
        table: TableNumber,
        scope: &Scope,
    ) -> Result<(), Refusal> {
        let old = cold::take_segments(batch, &Slice::new(table, scope), SeqRange::ALL)?;
        if !old.is_empty() {
            self.keep_definition(batch, table);
        }
        self.ask_for_folders(batch, table, scope, old);
        Ok(())
    }

    /// Requests that a manifest is rewritten with the current definition of an altered table. Call it after an ALTER,
    /// and whenever the only manifest with that definition may be removed.
    pub(super) fn keep_definition(&mut self, batch: &mut Batch, table: TableNumber) {
        if self
            .schemas
            .get(&table)
            .is_some_and(|layouts| layouts.current().schema_version > 1)
        {
            self.ask_for(batch, FileWork::AlteredTable(table));
        }
    }

    fn ask_for_folders(
        &mut self,
        batch: &mut Batch,
        table: TableNumber,
        scope: &Scope,
        segments: Vec<Segment>,
    ) {
        for Segment { place, .. } in segments {
            self.ask_for(
                batch,
                FileWork::Folder(SliceFolder {
                    table,
                    scope: scope.clone(),
                    place,
                }),
            );
        }
    }

    /// Records work for the cold tier thread. A database that never had a segment has no files, so nothing is recorded
    /// and older servers can still read it.
    pub(super) fn ask_for(&mut self, batch: &mut Batch, work: FileWork) {
        if batch.may_have_segments() {
            // The command needs its own sequence number. Otherwise its key could equal that of a record which the cold
            // tier thread is processing and is about to delete.
            self.last_seq = self.last_seq.max(SeqId(self.seq_before_command.0 + 1));
            let asked = (work, self.last_seq);
            meta::FILE_WORK.put(batch, &asked, &asked);
            self.effects.has_file_work = true;
        }
    }

    pub(super) fn drop_storage(&self, batch: &mut Batch, id: &str) -> Result<Applied, Refusal> {
        meta::STORAGES.get(batch, id)?.ok_or_else(|| missing(&id))?;
        if self
            .catalog
            .tables()
            .any(|table| table.def.options.storage_id == id)
        {
            return Err(Rejection::Stale.into());
        }
        meta::STORAGES.delete(batch, id);
        Ok(Applied::Done)
    }
}

pub(super) fn put_storage(batch: &mut Batch, storage: &StorageDef) -> Result<Applied, Refusal> {
    let stored = meta::STORAGES
        .get(batch, &storage.id)?
        .map_or(0, |stored| stored.revision);
    if storage.revision != stored + 1 {
        return Err(Rejection::Stale.into());
    }
    batch.use_cold_tier()?;
    meta::STORAGES.put(batch, &storage.id, storage);
    Ok(Applied::Done)
}

/// Returns whether the range splits no existing segment and leaves no hot row before it.
fn keeps_the_order(batch: &Batch, slice: &Slice, seqs: SeqRange) -> Result<bool, Refusal> {
    let so_far = SeqRange::new(SeqId::ZERO, seqs.last);
    let segments = cold::segments(batch, slice, so_far)?;
    let cuts = segments
        .iter()
        .any(|segment| seqs.overlaps(segment.seqs) && !seqs.covers(segment.seqs));
    let first_hot = cold::hot_rows(batch, slice, cold::hot_part(so_far, &segments), |_| true)?;
    Ok(!cuts && first_hot.is_none_or(|hot| seqs.covers(hot.seqs)))
}
