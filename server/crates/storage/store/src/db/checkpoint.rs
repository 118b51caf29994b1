//! Checkpoints: hard links to the database's files as of one commit, from which a backup copies.
//!
//! RocksDB's own `Checkpoint` is not used, for two reasons. It cannot return a snapshot of the same commit, which a
//! backup needs in order to list the segments. It also either flushes the memtables, which can start a compaction that
//! replaces the files of the previous backup, or copies the write-ahead log.

use std::ffi::{CStr, c_char};
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::{fs, io};

use librocksdb_sys as ffi;
use rocksdb::AsRawPtr as _;

use super::reclaim::garbage::DELETED_RANGES;
use super::rocksdb_options::database_options;
use super::verify_files::{self, SstFiles};
use super::{Family, Store, StoreOptions, directory_error};
use crate::error::Error;
use crate::raft_groups;
use crate::raft_records::RaftKey;
use crate::snapshot::Snapshot;

/// The subdirectory of the database that holds the links.
pub(super) const DIRECTORY: &str = "checkpoint";

/// The files of a database as of one commit. Dropping the checkpoint deletes its links.
pub struct Checkpoint {
    /// The state that the files contain. While it is open, the erasure of purged users waits.
    pub snapshot: Snapshot,
    pub files: Vec<CheckpointFile>,
    /// RocksDB's sequence number of the last commit.
    pub sequence: u64,
    store: Store,
    directory: PathBuf,
}

/// One file of a checkpoint.
pub struct CheckpointFile {
    pub name: String,
    /// The length that belongs to the checkpoint. A log continues to grow.
    pub bytes: u64,
    /// The checksum that RocksDB computed while it wrote an SST file. Files of older servers have none.
    pub crc32c: Option<u32>,
    /// The contents of a file that RocksDB replaces, and that therefore cannot be linked. Empty for other files.
    contents: Vec<u8>,
}

impl Store {
    /// Creates a checkpoint. Commits wait only while the files are listed. A database has one checkpoint at a time.
    /// Its snapshot also has the remote groups of `earlier`, which its files lack. Blocks.
    pub fn checkpoint_after(&self, earlier: &Snapshot) -> Result<Checkpoint, Error> {
        let directory = self
            .directory()
            .ok_or_else(|| checkpoint_error("the database is in memory"))?;
        if self.inner.has_checkpoint.swap(true, Ordering::AcqRel) {
            return Err(checkpoint_error("another checkpoint is open"));
        }
        let mut checkpoint = Checkpoint {
            snapshot: self.latest_snapshot(),
            files: Vec::new(),
            sequence: 0,
            store: self.clone(),
            directory: directory.join(DIRECTORY),
        };
        let database = &self.inner.database;
        database.disable_file_deletions().map_err(Error::Read)?;
        let filled = checkpoint.fill(directory, earlier);
        database.enable_file_deletions().map_err(Error::Read)?;
        filled.map(|()| checkpoint)
    }

    /// Returns whether a checkpoint is open. No segment file may be deleted during that time.
    #[must_use]
    pub fn has_checkpoint(&self) -> bool {
        self.inner.has_checkpoint.load(Ordering::Acquire)
    }

    /// Verifies and opens a copy of the files of a checkpoint with this `sequence`. Unlike a database that has run, the
    /// copy may have no log.
    pub fn open_checkpoint_copy(
        dir: &Path,
        sequence: u64,
        options: &StoreOptions,
    ) -> Result<Self, Error> {
        verify_files::verify(dir, &[], sequence, SstFiles::Read)?;
        Self::open_in(dir, options, &database_options(options))
    }

    /// Calls `GetLiveFilesStorageInfo` without a flush. The `rocksdb` crate does not wrap it.
    fn live_files(&self) -> Result<Vec<CheckpointFile>, Error> {
        let mut error: *mut c_char = std::ptr::null_mut();
        // SAFETY: the database is open. Each object that RocksDB allocates is freed once, after its strings are copied.
        // Every index is below the count, and `contents` points to `length` bytes. A CRC-32C has 4 bytes, big-endian.
        unsafe {
            let options = ffi::rocksdb_livefiles_storage_info_options_create();
            ffi::rocksdb_livefiles_storage_info_options_set_wal_size_for_flush(options, u64::MAX);
            ffi::rocksdb_livefiles_storage_info_options_set_include_checksum_info(options, 1);
            let database = self.inner.database.as_raw_ptr();
            let list = ffi::rocksdb_get_livefiles_storage_info(database, options, &raw mut error);
            ffi::rocksdb_livefiles_storage_info_options_destroy(options);
            if !error.is_null() {
                let message = CStr::from_ptr(error).to_string_lossy().into_owned();
                ffi::rocksdb_free(error.cast());
                return Err(Error::Checkpoint { message });
            }
            let mut files = Vec::new();
            for index in 0..ffi::rocksdb_livefiles_storage_info_count(list) {
                let name = ffi::rocksdb_livefiles_storage_info_relative_filename(list, index);
                let mut length = 0;
                let contents = ffi::rocksdb_livefiles_storage_info_replacement_contents(
                    list,
                    index,
                    &raw mut length,
                );
                let method =
                    ffi::rocksdb_livefiles_storage_info_file_checksum_func_name(list, index);
                let checksum = ffi::rocksdb_livefiles_storage_info_file_checksum(list, index);
                files.push(CheckpointFile {
                    crc32c: (CStr::from_ptr(method) == c"FileChecksumCrc32c")
                        .then(|| u32::from_be_bytes(checksum.cast::<[u8; 4]>().read())),
                    name: CStr::from_ptr(name).to_string_lossy().into_owned(),
                    bytes: ffi::rocksdb_livefiles_storage_info_size(list, index),
                    contents: std::slice::from_raw_parts(contents.cast::<u8>(), length).to_vec(),
                });
            }
            ffi::rocksdb_livefiles_storage_info_destroy(list);
            Ok(files)
        }
    }
}

impl Checkpoint {
    #[must_use]
    pub fn path_of(&self, file: &CheckpointFile) -> PathBuf {
        self.directory.join(&file.name)
    }

    /// Fails if a file is corrupt. Blocks.
    ///
    /// The contents of the write-ahead log and the MANIFEST are still in memory. After a failure, the database replaces
    /// both, so that neither the next checkpoint nor the next start depends on them.
    pub fn verify(&self, sst_files: SstFiles) -> Result<(), Error> {
        let verified = verify_files::verify(&self.directory, &self.files, self.sequence, sst_files);
        if let Err(Error::CorruptFile { .. } | Error::CorruptFiles { .. }) = verified {
            let mut batch = self.store.batch();
            // No commit has the sequence number 0, so this changes nothing.
            DELETED_RANGES.delete(&mut batch, &0);
            if let Err(error) = self.store.commit_and_replace_logs(batch) {
                tracing::error!(%error, "cannot replace the logs of a corrupt database");
            }
        }
        verified
    }

    /// Lists and links the files of the database in `source`. RocksDB must not delete files meanwhile.
    fn fill(&mut self, source: &Path, earlier: &Snapshot) -> Result<(), Error> {
        {
            let gate = &self.store.inner.commit_gate;
            let _paused = gate.write().unwrap_or_else(PoisonError::into_inner);
            self.files = self.store.live_files()?;
            self.sequence = self.store.sequence();
            self.snapshot = self.store.latest_snapshot().with_pins_of(earlier);
        }
        let has_raft = self.store.families().any(|family| family == Family::Raft);
        for group in raft_groups::layout(&self.snapshot)?
            .groups()
            .filter(|group| has_raft && earlier.remote_groups().all(|remote| remote != *group))
        {
            let is_missing =
                !group.is_main() && RaftKey::Applied.of(group).get(&self.snapshot)?.is_none();
            if is_missing || RaftKey::Installing.of(group).get(&self.snapshot)?.is_some() {
                return Err(checkpoint_error(
                    "this node is installing a Raft snapshot or deleting a replica",
                ));
            }
        }
        self.link_files(source)
            .map_err(|cause| checkpoint_error(format!("{}: {cause}", self.directory.display())))
    }

    fn link_files(&self, source: &Path) -> io::Result<()> {
        remove_directory(&self.directory)?;
        fs::create_dir(&self.directory)?;
        for file in &self.files {
            let (original, link) = (source.join(&file.name), self.path_of(file));
            if !file.contents.is_empty() {
                fs::write(link, &file.contents)?;
            } else if file.name.starts_with("MANIFEST-") {
                // Later records name SST files that the checkpoint lacks.
                io::copy(
                    &mut File::open(original)?.take(file.bytes),
                    &mut File::create(link)?,
                )?;
            } else if fs::hard_link(&original, &link).is_err() {
                // Some network file systems have no hard links.
                fs::copy(original, link)?;
            }
        }
        Ok(())
    }
}

impl Drop for Checkpoint {
    fn drop(&mut self) {
        if let Err(error) = remove_directory(&self.directory) {
            tracing::error!(%error, path = %self.directory.display(), "cannot delete a checkpoint");
        }
        let has_checkpoint = &self.store.inner.has_checkpoint;
        has_checkpoint.store(false, Ordering::Release);
    }
}

/// Deletes the checkpoint that a crash has left in the database `dir`. Its links would keep erased data on the disk.
pub(super) fn remove_leftover(dir: &Path) -> Result<(), Error> {
    remove_directory(&dir.join(DIRECTORY)).map_err(|source| directory_error(dir, source))
}

fn remove_directory(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

fn checkpoint_error(message: impl Into<String>) -> Error {
    Error::Checkpoint {
        message: message.into(),
    }
}
