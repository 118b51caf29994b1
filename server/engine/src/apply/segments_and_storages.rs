//! Applies the commands for segments and storages. They are small regardless of the number of rows, and access no
//! files.
//!
//! A flush neither loses nor duplicates a row (I14). Seqs only increase, so no row can enter a segment's range after
//! `BeginSegment`. A row in the range that is updated or deleted meanwhile is marked dead in the new segment before the
//! file is first read.

use kalam_model::{
    ApplyResult, FileTask, PendingSegment, Rejection, Scope, Segment, SeqId, SeqRange,
    SliceDirectory, StorageDef, TableKind, TableNumber,
};
use kalam_store::{Batch, Reader as _, Slice, cold_tier, system_records};

use super::ddl::missing;
use super::{Applier, ApplyError};

impl Applier {
    /// Starts a segment. The command takes its own sequence number, which becomes the segment's name.
    pub(super) fn begin_segment(
        &mut self,
        batch: &mut Batch,
        directory: SliceDirectory,
        seqs: SeqRange,
    ) -> Result<ApplyResult, ApplyError> {
        let (table, slice) = (directory.table, Slice::of(&directory));
        let layouts = self
            .schemas
            .get(&table)
            .ok_or(Rejection::NoSuchTable { table })?;
        if layouts.current().kind == TableKind::Stream || seqs.is_empty() {
            return Err(Rejection::Malformed { table }.into());
        }
        let is_taken = system_records::DIRECTORIES
            .get(batch, &directory.place)?
            .is_some_and(|owner| owner != directory);
        if is_taken || seqs.last > self.last_seq || !is_valid_segment_range(batch, &slice, seqs)? {
            return Err(Rejection::Stale.into());
        }
        batch.use_cold_tier()?;
        self.abandon_segments(batch, |other| *other == slice)?;
        self.last_seq = SeqId(self.last_seq.0 + 1);
        let pending = PendingSegment {
            name: self.last_seq,
            seqs,
            folder: directory,
        };
        system_records::DIRECTORIES.put(batch, &pending.folder.place, &pending.folder);
        system_records::PENDING_SEGMENTS.put(batch, &slice, &pending);
        self.pending_segments.insert(slice, pending.clone());
        self.durable = true;
        Ok(ApplyResult::Begun(pending))
    }

    pub(super) fn add_segment(
        &mut self,
        batch: &mut Batch,
        pending: &PendingSegment,
        segment: Option<&Segment>,
    ) -> Result<ApplyResult, ApplyError> {
        let (directory, slice) = (&pending.folder, Slice::of(&pending.folder));
        if self.pending_segments.get(&slice) != Some(pending) {
            return Err(Rejection::Stale.into());
        }
        let matches_pending = |segment: &Segment| {
            segment.name == pending.name
                && segment.place == directory.place
                && pending.seqs.covers(segment.seqs)
        };
        if !segment.is_none_or(matches_pending) {
            return Err(Rejection::Malformed {
                table: directory.table,
            }
            .into());
        }
        let old = cold_tier::replace(batch, &slice, pending.seqs, segment)?;
        if segment.is_none() {
            self.request_manifest_update(batch, directory.table);
        }
        self.request_directory_work(batch, directory.table, &directory.scope, old);
        self.request_file_work(batch, FileTask::Folder(directory.clone()));
        system_records::PENDING_SEGMENTS.delete(batch, &slice);
        self.pending_segments.remove(&slice);
        self.durable = true;
        Ok(ApplyResult::Done)
    }

    /// Abandons the pending segments of the selected slices. This changes in-memory state, so nothing that can fail may
    /// follow it.
    pub(super) fn abandon_segments(
        &mut self,
        batch: &mut Batch,
        is_selected: impl Fn(&Slice) -> bool,
    ) -> Result<ApplyResult, ApplyError> {
        let selected = self
            .pending_segments
            .iter()
            .filter(|(slice, _)| is_selected(slice));
        for (slice, pending) in
            Vec::from_iter(selected.map(|(slice, pending)| (slice.clone(), pending.clone())))
        {
            cold_tier::clear_dead_rows(batch, &slice, pending.name)?;
            system_records::PENDING_SEGMENTS.delete(batch, &slice);
            self.request_file_work(batch, FileTask::Folder(pending.folder));
        }
        self.pending_segments.retain(|slice, _| !is_selected(slice));
        Ok(ApplyResult::Done)
    }

    pub(super) fn delete_segment_records(
        &mut self,
        batch: &mut Batch,
        table: TableNumber,
        scopes: &[Scope],
    ) -> Result<ApplyResult, ApplyError> {
        if self.schemas.contains_key(&table) {
            return Err(Rejection::Stale.into());
        }
        scopes
            .iter()
            .try_for_each(|scope| self.delete_slice_segments(batch, table, scope))?;
        Ok(ApplyResult::Done)
    }

    pub(super) fn delete_slice_segments(
        &mut self,
        batch: &mut Batch,
        table: TableNumber,
        scope: &Scope,
    ) -> Result<(), ApplyError> {
        let old = cold_tier::take_segments(batch, &Slice::new(table, scope), SeqRange::ALL)?;
        if !old.is_empty() {
            self.request_manifest_update(batch, table);
        }
        self.request_directory_work(batch, table, scope, old);
        Ok(())
    }

    /// Requests that a manifest is rewritten with the current definition of an altered table. Call it after an ALTER,
    /// and whenever the only manifest with that definition may be removed.
    pub(super) fn request_manifest_update(&mut self, batch: &mut Batch, table: TableNumber) {
        if self
            .schemas
            .get(&table)
            .is_some_and(|layouts| layouts.current().schema_version > 1)
        {
            self.request_file_work(batch, FileTask::AlteredTable(table));
        }
    }

    fn request_directory_work(
        &mut self,
        batch: &mut Batch,
        table: TableNumber,
        scope: &Scope,
        segments: Vec<Segment>,
    ) {
        for Segment {
            place: location, ..
        } in segments
        {
            self.request_file_work(
                batch,
                FileTask::Folder(SliceDirectory {
                    table,
                    scope: scope.clone(),
                    place: location,
                }),
            );
        }
    }

    /// Records work for the cold tier thread. A database that never had a segment has no files, so nothing is recorded
    /// and older servers can still read it.
    pub(super) fn request_file_work(&mut self, batch: &mut Batch, work: FileTask) {
        if batch.may_have_segments() {
            // The command needs its own sequence number. Otherwise its key could equal that of a record which the cold
            // tier thread is processing and is about to delete.
            self.last_seq = self.last_seq.max(SeqId(self.seq_before_command.0 + 1));
            let request = (work, self.last_seq);
            system_records::FILE_TASKS.put(batch, &request, &request);
            self.effects.has_file_work = true;
        }
    }

    pub(super) fn drop_storage(
        &self,
        batch: &mut Batch,
        id: &str,
    ) -> Result<ApplyResult, ApplyError> {
        system_records::STORAGES
            .get(batch, id)?
            .ok_or_else(|| missing(&id))?;
        if self
            .catalog
            .tables()
            .any(|table| table.def.options.storage_id == id)
        {
            return Err(Rejection::Stale.into());
        }
        system_records::STORAGES.delete(batch, id);
        Ok(ApplyResult::Done)
    }
}

pub(super) fn put_storage(
    batch: &mut Batch,
    storage: &StorageDef,
) -> Result<ApplyResult, ApplyError> {
    let stored = system_records::STORAGES
        .get(batch, &storage.id)?
        .map_or(0, |stored| stored.revision);
    if storage.revision != stored + 1 {
        return Err(Rejection::Stale.into());
    }
    batch.use_cold_tier()?;
    system_records::STORAGES.put(batch, &storage.id, storage);
    Ok(ApplyResult::Done)
}

/// Returns whether the range splits no existing segment and leaves no hot row before it.
fn is_valid_segment_range(
    batch: &Batch,
    slice: &Slice,
    seqs: SeqRange,
) -> Result<bool, ApplyError> {
    let so_far = SeqRange::new(SeqId::ZERO, seqs.last);
    let segments = cold_tier::segments(batch, slice, so_far)?;
    let splits_segment = segments
        .iter()
        .any(|segment| seqs.overlaps(segment.seqs) && !seqs.covers(segment.seqs));
    let first_hot =
        cold_tier::hot_rows(batch, slice, cold_tier::hot_part(so_far, &segments), |_| {
            true
        })?;
    Ok(!splits_segment && first_hot.is_none_or(|hot| seqs.covers(hot.seqs)))
}
