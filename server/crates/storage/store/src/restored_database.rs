//! Detaches a restored database from the original: from its cluster, and from its storages.
//!
//! The restored database keeps every file in the storage `local`, and knows no other storage. It therefore cannot
//! write to the original's directories and buckets, and needs nothing from them.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use kalam_model::connector::ConnectorState;
use kalam_model::{
    FileTask, GroupId, PathTemplates, Scope, Segment, SeqId, SliceDirectory, StorageLocation,
    TableDef, TableId, TableNumber, TableOptions, Timestamp, UploadPlace,
};
use kalam_segment::file_names;
use kalam_segment::uploaded_file::UploadedFile;

use crate::cluster_records::Identity;
use crate::cold_tier::{self, directories, file_records};
use crate::connectors::CONNECTORS;
use crate::db::{Family, Reader, Store};
use crate::error::Error;
use crate::key_encoding::{self, Slice};
use crate::snapshot::Snapshot;
use crate::system_records::{
    self, AT_RISK, AtRisk, DIRECTORIES, EmptyKey, FILE_TASKS, LEASES, PENDING_SEGMENTS, REPLACED,
    SCHEMAS, SEGMENTS, STORAGE_OWNERS, STORAGES, TABLE_HISTORY, TABLES, USERS,
};
use crate::uploads::{self, Selection};
use crate::write_batch::{Batch, Sync};
use crate::{all_users_jobs, presence_records, raft_records};

const LOCAL: &str = TableOptions::LOCAL_STORAGE;

/// The number of records that one batch changes.
const PAGE_RECORDS: usize = 1_024;

/// A segment whose file a backup contains.
pub struct LiveSegment {
    pub scope: Scope,
    /// The segment's record, without its column statistics.
    pub segment: Segment,
}

impl LiveSegment {
    fn new(scope: Scope, segment: Segment) -> Self {
        let columns = Vec::new();
        let segment = Segment { columns, ..segment };
        Self { scope, segment }
    }
}

/// The result of [`detach`].
pub struct Detached {
    /// The ids of the storages that the database no longer has.
    pub dropped_storages: Vec<String>,
    /// The segments, with their new directories. The caller must write their files.
    pub segments: Vec<LiveSegment>,
    /// The uploads that rows refer to. The caller must write their files too.
    pub uploads: Vec<UploadPlace>,
}

/// Returns the segments of all tables that exist. The files of a dropped table may already be gone.
pub fn live_segments(reader: &impl Reader) -> Result<Vec<LiveSegment>, Error> {
    let (tables, mut cursor, mut live) = (current_tables(reader)?, Vec::new(), Vec::new());
    while let Some(page) = next_segments(reader, &mut cursor)? {
        for (table, scope, segment) in page {
            if tables.contains_key(&table) {
                live.push(LiveSegment::new(scope, segment));
            }
        }
    }
    Ok(live)
}

/// Returns the uploaded files that rows refer to.
pub fn live_uploads(snapshot: &Snapshot) -> Result<Vec<UploadedFile>, Error> {
    let mut live = Vec::new();
    for table in current_tables(snapshot)?.values() {
        uploads::visit_attached(snapshot, table, |file| {
            live.push(file);
            Ok::<_, Error>(())
        })?;
    }
    Ok(live)
}

/// Turns the copy of a checkpoint into the database of a single node that has only the storage `local`. The copy is
/// unusable if this fails.
pub fn detach(store: &Store) -> Result<Detached, Error> {
    leave_cluster(store)?;
    let mut batch = store.batch();
    let dropped_storages = Vec::from_iter(STORAGES.all(&batch)?.into_iter().map(|def| def.id));
    delete_file_records(&mut batch)?;
    assign_tables_to_local(&mut batch)?;
    // The purpose of the restore may be to undo such a job.
    for job in all_users_jobs::all(&batch)? {
        if job.progress.finished_at.is_none() {
            all_users_jobs::cancel(&mut batch, job, Timestamp::now())?;
        }
    }
    // The original may still be running, as in a restore drill.
    for def in CONNECTORS
        .all(&batch)?
        .iter()
        .filter(|def| def.state == ConnectorState::Active)
    {
        let (reason, at) = (
            "the database was restored from a backup".to_owned(),
            Timestamp::now(),
        );
        CONNECTORS.put(
            &mut batch,
            &def.id,
            &def.revised(ConnectorState::Stopped { reason, at }),
        );
    }
    // Subscribers of the original have seen changes that the copy lacks. This makes the first start raise the resume
    // floors, so that they resync (I6).
    AT_RISK.put(&mut batch, &EmptyKey, &AtRisk::Everything);
    batch.commit(Sync::No)?;
    assign_users_to_local(store)?;
    let segments = move_segments_to_local(store)?;
    let uploads = move_uploads_to_local(store)?;
    store.sync_wal()?;
    store.flush()?;
    Ok(Detached {
        dropped_storages,
        segments,
        uploads,
    })
}

/// Discards the membership and the Raft log. Unlike `--recover-single`, it applies no further entries, because they can
/// add segments whose files are not in the backup.
fn leave_cluster(store: &Store) -> Result<(), Error> {
    let mut batch = store.batch();
    let Some(identity) = Identity::read(&batch)? else {
        return Ok(());
    };
    identity.delete(&mut batch)?;
    file_records::leave_cluster(&mut batch)?;
    presence_records::delete_all(&mut batch)?;
    raft_records::delete_all(&mut batch)?;
    batch.commit(Sync::No)?;
    // The log contains users' rows, and a single node's erasure does not cover it.
    raft_records::compact_all(store);
    Ok(())
}

/// Deletes the storages, and every record that names a file or directory other than a segment's or an upload's.
fn delete_file_records(batch: &mut Batch) -> Result<(), Error> {
    for pending in PENDING_SEGMENTS.all(batch)? {
        cold_tier::clear_dead_rows(batch, &Slice::of(&pending.folder), pending.name)?;
    }
    for task in FILE_TASKS.all(batch)? {
        if matches!(
            task.0,
            FileTask::Folder(_)
                | FileTask::RecheckFolder(_)
                | FileTask::Upload(_)
                | FileTask::AbandonedUpload(_)
        ) {
            FILE_TASKS.delete(batch, &task);
        }
    }
    PENDING_SEGMENTS.delete_under(batch, &EmptyKey)?;
    DIRECTORIES.delete_under(batch, &EmptyKey)?;
    REPLACED.delete_under(batch, &EmptyKey)?;
    LEASES.delete_under(batch, &EmptyKey)?;
    STORAGE_OWNERS.delete_under(batch, &EmptyKey)?;
    STORAGES.delete_under(batch, &EmptyKey)
}

fn assign_tables_to_local(batch: &mut Batch) -> Result<(), Error> {
    let reassigned = |mut def: TableDef| {
        LOCAL.clone_into(&mut def.options.storage_id);
        def
    };
    for def in TABLES.all(batch)?.into_iter().map(reassigned) {
        TABLES.put(batch, &def.id, &def);
    }
    for def in TABLE_HISTORY.all(batch)?.into_iter().map(reassigned) {
        TABLE_HISTORY.put(batch, &(def.number, def.schema_version), &def);
    }
    let copies = SCHEMAS.under(batch, &GroupId::LOCAL)?;
    for def in copies.into_iter().map(reassigned) {
        let key = (GroupId::LOCAL, def.number, def.schema_version);
        SCHEMAS.put(batch, &key, &def);
    }
    Ok(())
}

fn assign_users_to_local(store: &Store) -> Result<(), Error> {
    let mut cursor = Vec::new();
    loop {
        let mut batch = store.batch();
        let page = USERS.next_page(&batch, &mut cursor, PAGE_RECORDS)?;
        if page.is_empty() {
            return Ok(());
        }
        for mut user in page {
            if user.storage_id.take().is_some() {
                USERS.put(&mut batch, &user.id, &user);
            }
        }
        batch.commit(Sync::No)?;
    }
}

fn move_segments_to_local(store: &Store) -> Result<Vec<LiveSegment>, Error> {
    let snapshot = store.snapshot();
    let (tables, mut cursor, mut moved) = (current_tables(&snapshot)?, Vec::new(), Vec::new());
    while let Some(page) = next_segments(&snapshot, &mut cursor)? {
        let mut batch = store.batch();
        for (table, scope, mut segment) in page {
            let key = (Slice::new(table, &scope), segment.seqs.last);
            let Some(def) = tables.get(&table) else {
                cold_tier::take_segments(&mut batch, &key.0, segment.seqs)?;
                continue;
            };
            segment.place = claim_directory(&mut batch, table, &def.id, &scope)?;
            SEGMENTS.put(&mut batch, &key, &segment);
            moved.push(LiveSegment::new(scope, segment));
        }
        batch.commit(Sync::No)?;
    }
    Ok(moved)
}

/// Moves the uploads that rows refer to, and deletes the records of the others, whose files a backup omits.
fn move_uploads_to_local(store: &Store) -> Result<Vec<UploadPlace>, Error> {
    let snapshot = store.snapshot();
    let (tables, mut cursor, mut moved) = (current_tables(&snapshot)?, Vec::new(), Vec::new());
    while let Some(page) = uploads::next_page(&snapshot, Selection::All, &mut cursor)? {
        let mut batch = store.batch();
        for mut upload in page {
            let table = tables.get(&upload.place.directory.table);
            let Some(table) = uploads::row_of(&snapshot, table, &upload)?.and(table) else {
                uploads::delete(&mut batch, &upload)?;
                continue;
            };
            upload.place.directory.place =
                local_directory(&table.id, &upload.place.directory.scope);
            uploads::put(&mut batch, &upload);
            moved.push(upload.place);
        }
        batch.commit(Sync::No)?;
    }
    Ok(moved)
}

fn local_directory(table: &TableId, scope: &Scope) -> StorageLocation {
    StorageLocation {
        storage: LOCAL.to_owned(),
        folder: file_names::directory(&PathTemplates::default(), table, scope),
    }
}

/// Returns the slice's directory in `local`. A new directory gets the task that writes its manifest.
fn claim_directory(
    batch: &mut Batch,
    table: TableNumber,
    name: &TableId,
    scope: &Scope,
) -> Result<StorageLocation, Error> {
    let mut directory = SliceDirectory {
        table,
        scope: scope.clone(),
        place: local_directory(name, scope),
    };
    while let Some(owner) = DIRECTORIES.get(batch, &directory.place)? {
        if owner == directory {
            return Ok(directory.place);
        }
        directory.place.folder += &directories::suffix(table);
    }
    DIRECTORIES.put(batch, &directory.place, &directory);
    let task = (FileTask::Folder(directory.clone()), SeqId::ZERO);
    FILE_TASKS.put(batch, &task, &task);
    Ok(directory.place)
}

/// Returns the definition of each table that the data group knows.
fn current_tables(reader: &impl Reader) -> Result<BTreeMap<TableNumber, TableDef>, Error> {
    let versions = SCHEMAS.under(reader, &GroupId::LOCAL)?;
    Ok(versions.into_iter().map(|def| (def.number, def)).collect())
}

/// A segment with the table and the scope of its slice.
type SegmentOfSlice = (TableNumber, Scope, Segment);

/// Returns the next page of segment records, or `None` after the last one. Start with an empty cursor.
fn next_segments(
    reader: &impl Reader,
    cursor: &mut Vec<u8>,
) -> Result<Option<Vec<SegmentOfSlice>>, Error> {
    let space = SEGMENTS.key(&EmptyKey);
    let from = key_encoding::joined(&space, cursor);
    let end = key_encoding::prefix_end(&space);
    let mut page = Vec::new();
    reader.scan(Family::Meta, &from..&end, &mut |key, bytes| {
        let key = &key[space.len()..];
        let (_, table) = key_encoding::slot_and_table(key)?;
        let segment: Segment = system_records::decode("segment", bytes)?;
        page.push((table, key_encoding::scope_of(key)?, segment));
        // The smallest key above a key is that key followed by a zero byte.
        *cursor = key_encoding::joined(key, &[0]);
        Ok(if page.len() < PAGE_RECORDS {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        })
    })?;
    Ok((!page.is_empty()).then_some(page))
}
