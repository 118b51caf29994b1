//! The records that track the work on files: queued tasks, replaced files and leases.
//!
//! A node keeps its own records for the files that only it changes. A cluster's buckets are changed by whichever node
//! leads, so their records are replicated.

use std::io;

use kalam_model::{
    FileRecordChange, FileTask, LeaseTokens, ReplacedFile, Scope, SeqId, SeqRange, SliceDirectory,
    StorageKind, TableOptions, Timestamp, UploadPlace,
};

use super::storage_owner;
use crate::db::{Reader, Store};
use crate::erased_users;
use crate::error::Error;
use crate::key_encoding::Slice;
use crate::system_records::{
    DIRECTORIES, EmptyKey, FILE_TASKS, LEASES, PENDING_SEGMENTS, REPLACED, STORAGES, Space,
};
use crate::uploads::{self, Selection};
use crate::write_batch::Batch;

/// The replicated counterparts of [`FILE_TASKS`], [`REPLACED`] and [`LEASES`].
const LEADER_TASKS: Space<(FileTask, SeqId), (FileTask, SeqId)> =
    Space::new(64, "leader's file task");
const LEADER_REPLACED: Space<(Timestamp, SeqId), ReplacedFile> =
    Space::new(65, "replaced file of a bucket");
const LEADER_LEASES: Space<str, LeaseTokens> = Space::new(66, "cluster's lease");

/// The number of directories for which one batch queues tasks.
const DIRECTORIES_PER_BATCH: usize = 4_096;

/// The role in which a node changes the files of a storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Maintainer {
    /// A single node maintains all of its storages.
    SingleNode,
    /// Each member of a cluster maintains its own copy of a directory storage.
    Member,
    /// The leader maintains a cluster's buckets, and clears dropped tables.
    Leader,
}

impl Maintainer {
    /// Returns whether the task of a dropped SHARED table has yet to delete its segment records.
    pub fn has_dropped_shared_segments(self, reader: &impl Reader) -> Result<bool, Error> {
        let mut cursor = Vec::new();
        // These tasks sort before all others.
        while let [(FileTask::DroppedTable(table), _)] =
            self.tasks().next_page(reader, &mut cursor, 1)?[..]
        {
            let slice = Slice::new(table, &Scope::Shared);
            if !super::segments(reader, &slice, SeqRange::ALL)?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the maintainer of a storage in a cluster, or `None` if the storage does not exist.
    pub fn in_cluster(reader: &impl Reader, storage: &str) -> Result<Option<Self>, Error> {
        if storage == TableOptions::LOCAL_STORAGE {
            return Ok(Some(Self::Member));
        }
        Ok(STORAGES.get(reader, storage)?.map(|def| match def.kind {
            StorageKind::Filesystem => Self::Member,
            StorageKind::S3 | StorageKind::Gcs | StorageKind::Azure => Self::Leader,
        }))
    }

    #[must_use]
    pub const fn tasks(self) -> Space<(FileTask, SeqId), (FileTask, SeqId)> {
        match self {
            Self::SingleNode | Self::Member => FILE_TASKS,
            Self::Leader => LEADER_TASKS,
        }
    }

    #[must_use]
    pub const fn replaced(self) -> Space<(Timestamp, SeqId), ReplacedFile> {
        match self {
            Self::SingleNode | Self::Member => REPLACED,
            Self::Leader => LEADER_REPLACED,
        }
    }

    #[must_use]
    pub const fn leases(self) -> Space<str, LeaseTokens> {
        match self {
            Self::SingleNode | Self::Member => LEASES,
            Self::Leader => LEADER_LEASES,
        }
    }

    /// Changes this maintainer's records. Only `apply` may call it for the leader.
    pub fn write(self, batch: &mut Batch, change: &FileRecordChange) -> Result<(), Error> {
        use FileRecordChange as C;
        match change {
            C::PutTask(task) => self.tasks().put(batch, task, task),
            C::DeleteTask(task) => self.tasks().delete(batch, task),
            C::PutReplaced(file) => self.replaced().put(batch, &(file.at, file.name), file),
            C::DeleteReplaced { at, name } => self.replaced().delete(batch, &(*at, *name)),
            C::PutLease { storage, tokens } => self.leases().put(batch, storage, tokens),
            C::DeleteLease { storage } => {
                self.leases().delete(batch, storage);
                storage_owner::remove(batch, storage);
            }
            C::ReleaseDirectory(directory) => match self {
                Self::SingleNode => DIRECTORIES.delete(batch, &directory.place),
                // The record is replicated, and `apply` has deleted it together with the last segment.
                Self::Member => {}
                Self::Leader => release_if_unused(batch, directory)?,
            },
        }
        Ok(())
    }
}

/// Returns who must do a task in a cluster. `is_bucket` receives the id of a storage.
pub fn maintainers_of(task: &FileTask, is_bucket: impl Fn(&str) -> bool) -> &'static [Maintainer] {
    match task {
        FileTask::Folder(directory)
        | FileTask::Upload(UploadPlace { directory, .. })
        | FileTask::AbandonedUpload(UploadPlace { directory, .. })
            if !is_bucket(&directory.place.storage) =>
        {
            &[Maintainer::Member]
        }
        FileTask::Folder(_)
        | FileTask::RecheckFolder(_)
        | FileTask::DroppedTable(_)
        | FileTask::Upload(_)
        | FileTask::AbandonedUpload(_)
        | FileTask::OrphanedUploads { .. } => &[Maintainer::Leader],
        FileTask::AlteredTable(_) | FileTask::PurgedUser(_) => {
            &[Maintainer::Member, Maintainer::Leader]
        }
    }
}

/// Releases a directory, unless its slice has a segment or a pending segment in it.
pub fn release_if_unused(batch: &mut Batch, directory: &SliceDirectory) -> Result<(), Error> {
    let slice = Slice::of(directory);
    let is_used = PENDING_SEGMENTS
        .get(batch, &slice)?
        .is_some_and(|pending| pending.folder == *directory)
        || super::segments(batch, &slice, SeqRange::ALL)?
            .iter()
            .any(|segment| segment.place == directory.place);
    if !is_used && DIRECTORIES.get(batch, &directory.place)?.as_ref() == Some(directory) {
        DIRECTORIES.delete(batch, &directory.place);
    }
    Ok(())
}

/// Hands the leader's share of a single node's records over, when the node forms a cluster.
pub fn enter_cluster(store: &Store, batch: &mut Batch) -> Result<(), Error> {
    let mut buckets = STORAGES.all(batch)?;
    buckets.retain(|def| def.kind != StorageKind::Filesystem);
    let is_bucket = |storage: &str| buckets.iter().any(|def| def.id == storage);
    for task in FILE_TASKS.all(batch)? {
        FILE_TASKS.delete(batch, &task);
        for maintainer in maintainers_of(&task.0, is_bucket) {
            maintainer.tasks().put(batch, &task, &task);
        }
        if let FileTask::Folder(directory) = &task.0
            && !is_bucket(&directory.place.storage)
        {
            release_if_unused(batch, directory)?;
        }
    }
    for file in REPLACED.all(batch)? {
        if is_bucket(&file.place.storage) {
            let key = (file.at, file.name);
            REPLACED.delete(batch, &key);
            LEADER_REPLACED.put(
                batch,
                &key,
                &ReplacedFile {
                    sequence: 0,
                    ..file
                },
            );
        }
    }
    for def in &buckets {
        // A copy of a data directory gets tokens that match no lease, so that its cluster needs TAKE LEASE too.
        let unknown = LeaseTokens {
            seen: Some(0),
            next: 0,
        };
        let tokens = storage_owner::is_copy(store, &def.id)?
            .then_some(unknown)
            .or(LEASES.get(batch, &def.id)?);
        if let Some(tokens) = tokens {
            LEASES.delete(batch, &def.id);
            LEADER_LEASES.put(batch, &def.id, &tokens);
        }
    }
    Ok(())
}

/// Takes the leader's records over, when a member's database becomes a single node's.
pub fn leave_cluster(batch: &mut Batch) -> Result<(), Error> {
    for (task, seq) in [FILE_TASKS.all(batch)?, LEADER_TASKS.all(batch)?].concat() {
        let task = match task {
            FileTask::Folder(directory) | FileTask::RecheckFolder(directory) => {
                // A single node reconciles only the directories that have an owner.
                let has_storage =
                    Maintainer::in_cluster(batch, &directory.place.storage)?.is_some();
                if has_storage && DIRECTORIES.get(batch, &directory.place)?.is_none() {
                    DIRECTORIES.put(batch, &directory.place, &directory);
                }
                (FileTask::Folder(directory), seq)
            }
            other => (other, seq),
        };
        FILE_TASKS.put(batch, &task, &task);
    }
    for file in LEADER_REPLACED.all(batch)? {
        REPLACED.put(batch, &(file.at, file.name), &file);
    }
    for def in STORAGES.all(batch)? {
        if let Some(tokens) = LEADER_LEASES.get(batch, &def.id)? {
            LEASES.put(batch, &def.id, &tokens);
        }
    }
    LEADER_TASKS.delete_under(batch, &EmptyKey)?;
    LEADER_REPLACED.delete_under(batch, &EmptyKey)?;
    LEADER_LEASES.delete_under(batch, &EmptyKey)
}

/// Queues a member's task for every directory and upload of the selected scopes, and for every purged account that is not
/// erased yet, in batches that `commit` receives.
///
/// A Raft snapshot replaces the commands that would have queued tasks. Call this before the replicated keys are deleted,
/// for the files that become obsolete, and again after they are written, for the new files.
pub fn queue_all_tasks(
    store: &Store,
    is_selected: &dyn Fn(&Scope) -> bool,
    commit: impl Fn(Batch) -> io::Result<()>,
) -> io::Result<()> {
    // The key must differ from that of every task in progress, and no command has such a sequence number.
    let seq = SeqId(u64::MAX - store.sequence());
    for queue_next in [queue_next_tasks, queue_next_upload_tasks] {
        let (mut cursor, mut has_more) = (Vec::new(), true);
        while has_more {
            let mut batch = store.batch();
            has_more =
                queue_next(&mut batch, &mut cursor, seq, is_selected).map_err(io::Error::other)?;
            if !batch.is_empty() {
                commit(batch)?;
            }
        }
    }
    Ok(())
}

/// Queues the tasks for the next uploads. Returns false after the last one.
fn queue_next_upload_tasks(
    batch: &mut Batch,
    cursor: &mut Vec<u8>,
    seq: SeqId,
    is_selected: &dyn Fn(&Scope) -> bool,
) -> Result<bool, Error> {
    let Some(page) = uploads::next_page(batch, Selection::All, cursor)? else {
        return Ok(false);
    };
    for upload in page
        .into_iter()
        .filter(|upload| is_selected(&upload.place.directory.scope))
    {
        if Maintainer::in_cluster(batch, &upload.place.directory.place.storage)?
            == Some(Maintainer::Member)
        {
            let task = (FileTask::Upload(upload.place), seq);
            FILE_TASKS.put(batch, &task, &task);
        }
    }
    Ok(true)
}

/// Queues the tasks for the next directories. After the last directory, queues those for accounts and returns false.
fn queue_next_tasks(
    batch: &mut Batch,
    cursor: &mut Vec<u8>,
    seq: SeqId,
    is_selected: &dyn Fn(&Scope) -> bool,
) -> Result<bool, Error> {
    let page = DIRECTORIES.next_page(batch, cursor, DIRECTORIES_PER_BATCH)?;
    let (has_more, mut tasks) = (page.len() == DIRECTORIES_PER_BATCH, Vec::new());
    for directory in page
        .into_iter()
        .filter(|directory| is_selected(&directory.scope))
    {
        if Maintainer::in_cluster(batch, &directory.place.storage)? == Some(Maintainer::Member) {
            tasks.push((FileTask::Folder(directory), seq));
        }
    }
    if !has_more {
        let users = erased_users::unerased(batch)?;
        tasks.extend(
            users
                .into_iter()
                .map(|user| (FileTask::PurgedUser(user), seq)),
        );
    }
    for task in &tasks {
        FILE_TASKS.put(batch, task, task);
    }
    Ok(has_more)
}
