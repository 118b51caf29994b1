//! Applies the commands for segments and storages. They are small regardless of the number of rows, and access no
//! files.
//!
//! A flush neither loses nor duplicates a row (I14). Seqs only increase, so no row can enter a segment's range after
//! `BeginSegment`. A row in the range that is updated or deleted meanwhile is marked dead in the new segment before the
//! file is first read.

use std::collections::BTreeSet;

use kalam_model::{
    ApplyResult, FileRecordChange, FileTask, OutboxRecord, PendingSegment, RaftGroup, Rejection,
    RowSizes, Scope, Segment, SeqId, SeqRange, SliceDirectory, StorageDef, StorageKind, TableKind,
    TableNumber,
};
use kalam_store::cluster_records::Identity;
use kalam_store::cold_tier::file_records::{self, Maintainer};
use kalam_store::system_records::EmptyKey;
use kalam_store::{Batch, Slice, Snapshot, cold_tier, raft_groups, system_records};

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
        self.abandon_segments(batch, |other| *other == slice)?;
        self.last_seq = self.unique_seq_from(SeqId(self.last_seq.0 + 1));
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
        row_sizes: &[RowSizes],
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
        debug_assert!(
            is_valid_segment_range(batch, &slice, pending.seqs)?,
            "I14: the slice has changed below a pending segment"
        );
        // A marked row must be hot.
        self.index_marked_rows(batch, &slice, pending.seqs.last, u32::MAX)?;
        let old = cold_tier::replace(batch, &slice, pending.seqs, segment)?;
        match segment {
            Some(segment) => cold_tier::row_sizes::put(batch, &slice, segment.name, row_sizes),
            None => self.request_manifest_update(batch, directory.table),
        }
        system_records::PENDING_SEGMENTS.delete(batch, &slice);
        for replaced in directories_of(directory.table, &directory.scope, old) {
            self.request_directory_work(batch, replaced)?;
        }
        self.request_directory_work(batch, directory.clone())?;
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
            self.request_recheck(batch, &pending.folder);
            self.request_directory_work(batch, pending.folder)?;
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
        for directory in directories_of(table, scope, old) {
            // Unless the table was dropped, the slice is being purged or truncated, and no late upload may bring its rows
            // back.
            if self.schemas.contains_key(&table) {
                self.request_recheck(batch, &directory);
            }
            self.request_directory_work(batch, directory)?;
        }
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

    /// Requests that a directory is reconciled after it has gained or lost a file.
    ///
    /// A single node, and the leader for a bucket, release a directory after they have emptied it. The members of a
    /// cluster empty their own copies at different times, so such a directory is released here.
    pub(super) fn request_directory_work(
        &mut self,
        batch: &mut Batch,
        directory: SliceDirectory,
    ) -> Result<(), ApplyError> {
        if self.cluster_buckets.is_some() && !self.is_in_cluster_bucket(&directory) {
            file_records::release_if_unused(batch, &directory)?;
        }
        self.request_file_work(batch, FileTask::Folder(directory));
        Ok(())
    }

    fn request_recheck(&mut self, batch: &mut Batch, directory: &SliceDirectory) {
        if self.is_in_cluster_bucket(directory) {
            self.request_file_work(batch, FileTask::RecheckFolder(directory.clone()));
        }
    }

    pub(super) fn is_in_cluster_bucket(&self, directory: &SliceDirectory) -> bool {
        let buckets = self.cluster_buckets.as_ref();
        buckets.is_some_and(|buckets| buckets.contains(&directory.place.storage))
    }

    /// Records work for the cold tier thread.
    pub(super) fn request_file_work(&mut self, batch: &mut Batch, work: FileTask) {
        self.effects.may_lower_usage |=
            matches!(work, FileTask::Upload(_) | FileTask::AbandonedUpload(_));
        // The command needs its own sequence number. Otherwise its key could equal that of a record which the cold
        // tier thread is processing and is about to delete.
        self.last_seq = self.last_seq.max(SeqId(self.seq_before_command.0 + 1));
        if work.directory().is_none() {
            // Other groups may request the same task.
            self.last_seq = self.unique_seq_from(self.last_seq);
        }
        let request = (work, self.last_seq);
        let maintainers = match &self.cluster_buckets {
            Some(buckets) => {
                file_records::maintainers_of(&request.0, |storage| buckets.contains(storage))
            }
            None => &[Maintainer::SingleNode],
        };
        for maintainer in maintainers {
            if *maintainer == Maintainer::Leader && !self.group.is_main() {
                self.outgoing
                    .push(OutboxRecord::FileTask(request.0.clone(), request.1));
            } else {
                maintainer.tasks().put(batch, &request, &request);
            }
        }
        self.effects.has_file_work = true;
    }

    pub(super) fn change_file_records(
        &mut self,
        batch: &mut Batch,
        changes: &[FileRecordChange],
    ) -> Result<ApplyResult, ApplyError> {
        if self.cluster_buckets.is_none() {
            return Err(Rejection::Stale.into());
        }
        for change in changes {
            Maintainer::Leader.write(batch, change)?;
        }
        Ok(ApplyResult::Done)
    }

    pub(super) fn drop_storage(
        &mut self,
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
        if let Some(buckets) = &mut self.cluster_buckets {
            // A member that was unreachable during the statement still has its lease record.
            let storage = id.to_owned();
            Maintainer::Member.write(batch, &FileRecordChange::DeleteLease { storage })?;
            buckets.remove(id);
        }
        self.relay_buckets();
        Ok(ApplyResult::Done)
    }

    pub(super) fn put_storage(
        &mut self,
        batch: &mut Batch,
        storage: &StorageDef,
    ) -> Result<ApplyResult, ApplyError> {
        let stored = system_records::STORAGES
            .get(batch, &storage.id)?
            .map_or(0, |stored| stored.revision);
        if storage.revision != stored + 1
            || (self.layout.is_split() && !storage.templates.separate_scopes())
        {
            return Err(Rejection::Stale.into());
        }
        system_records::STORAGES.put(batch, &storage.id, storage);
        if let Some(buckets) = &mut self.cluster_buckets {
            buckets.remove(&storage.id);
            buckets.extend((storage.kind != StorageKind::Filesystem).then(|| storage.id.clone()));
        }
        self.relay_buckets();
        Ok(ApplyResult::Done)
    }
}

/// Returns the ids of the storages that are buckets, or `None` on a single node.
pub(super) fn cluster_buckets(
    snapshot: &Snapshot,
    group: RaftGroup,
) -> Result<Option<BTreeSet<String>>, kalam_store::Error> {
    if Identity::read(snapshot)?.is_none() {
        return Ok(None);
    }
    if !group.is_main() {
        return raft_groups::buckets(group).get(snapshot, &EmptyKey);
    }
    let storages = system_records::STORAGES.all(snapshot)?.into_iter();
    let buckets = storages.filter(|def| def.kind != StorageKind::Filesystem);
    Ok(Some(buckets.map(|def| def.id).collect()))
}

fn directories_of(
    table: TableNumber,
    scope: &Scope,
    segments: Vec<Segment>,
) -> BTreeSet<SliceDirectory> {
    let directory = |segment: Segment| SliceDirectory {
        table,
        scope: scope.clone(),
        place: segment.place,
    };
    segments.into_iter().map(directory).collect()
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
