//! Builds a data directory from a backup and the commit log that follows it. Every part is verified as it is read.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::path::Path;

use kalam_model::{ErrorCode, Scope, Timestamp, UserId};
use kalam_segment::{FileOptions, file_names};
use kalam_sql::parse::backup::RestoredAccounts;
use kalam_store::history::History;
use kalam_store::restored_database::{self, Detached};
use kalam_store::{LastSeqs, Snapshot, Store, StoreOptions, Sync, raft_groups, replicated_keys};

use crate::data_directory::{
    self, DATABASE_DIR, KEYS, STAGING_COPY, STORAGE_DIR, ScratchDirectory, WITHOUT_CREDENTIALS,
};
use crate::error::{Error, at};
use crate::manifest::{self, BackupFile, BackupInfo, FileKind};
use crate::repository::Repository;
use crate::restore_point::{RestoreBase, RestorePoint, RestoreTarget};
use crate::revocations::{Revocations, membership_warning};
use crate::select_history::HistoryChoice;
use crate::transfer::{Transfer, in_parallel, in_parallel_requests};
use crate::{private_files, purged_users};

/// The size of each cache of a backup's database. That database can be open next to the server's own.
const CACHE_BYTES: usize = 16 << 20;

/// The size of the log files that are read concurrently, and held in memory.
const LOG_BYTES_PER_READ: u64 = 64 << 20;

/// The size that is assumed for the log file of an older release, whose name has none.
const UNKNOWN_LOG_BYTES: u64 = 1 << 20;

/// The subdirectory of an unfinished restore for the newest state, in which it looks for revocations.
const NEWEST_DIR: &str = "newest";

/// The result of a restore.
#[derive(Debug)]
pub struct Restored {
    pub backup: BackupInfo,
    /// The time of the restored state.
    pub time: Timestamp,
    /// The ids of the original's storages. Their files are now in the storage `local`.
    pub dropped_storages: Vec<String>,
    /// The warnings about accounts that were changed after the restored state.
    pub warnings: Vec<String>,
}

/// The running database that a staged restore will replace.
pub(crate) struct Replaced<'a> {
    pub history: History,
    pub store: &'a Store,
}

/// A temporary copy of a backup, from which one user's rows can be read. Dropping it deletes the copy.
pub(crate) struct OpenBackup {
    id: String,
    /// It is declared before its directory, so that it is closed first.
    store: Store,
    _directory: ScratchDirectory,
}

impl OpenBackup {
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the backup's database. Only the segments and uploads of the requested user have files.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }
}

/// Restores a target into an empty or new data directory. After a failure, the directory is as it was.
pub fn restore_into_empty(
    repository: &Repository,
    base: RestoreBase<'_>,
    target: RestoreTarget,
    accounts: RestoredAccounts,
    data: &Path,
) -> Result<Restored, Error> {
    let point = repository.restore_point(base, target)?;
    let is_new = !data.exists();
    private_files::create_directory(data)?;
    let _lock = data_directory::lock(data)?;
    data_directory::check_empty(data)?;
    let restored = stage(
        repository,
        &point,
        accounts,
        None,
        data,
        &Transfer::default(),
    )
    .inspect_err(|_| {
        if is_new {
            let _ = fs::remove_dir(data);
        }
    })?;
    data_directory::install(data)?;
    Ok(restored)
}

/// Restores a backup next to the current data, which it replaces at the next start.
pub(crate) fn stage(
    repository: &Repository,
    point: &RestorePoint,
    accounts: RestoredAccounts,
    replaced: Option<&Replaced<'_>>,
    data: &Path,
    transfer: &Transfer<'_>,
) -> Result<Restored, Error> {
    let manifest = &point.manifest;
    transfer.check_room(data, manifest.info.bytes)?;
    transfer.report_progress(manifest.info.bytes);
    data_directory::stage(data, |target| {
        let download = Download {
            repository,
            point,
            target,
            transfer,
        };
        let store = download.database()?;
        let logged_files = download.replay_logs(&store)?;
        let detached = restored_database::detach(&store)?;
        let parent = (manifest.info.history.clone())
            .unwrap_or_else(|| History::first(manifest.info.owner.clone()));
        parent.fork(&store, point.time, replaced.map(|own| &own.history))?;
        let mut warnings = download.revocations(&store.snapshot(), accounts, replaced)?;
        warnings.extend(membership_warning(&store.snapshot())?);
        store.flush()?;
        drop(store);
        download.storage(&detached, &logged_files)?;
        // New keys invalidate the original's signed links, and keep its connectors' secrets unreadable.
        if accounts == RestoredAccounts::WithoutCredentials {
            for marker in [STAGING_COPY, WITHOUT_CREDENTIALS] {
                private_files::replace(&target.join(marker), b"", Sync::Yes)?;
            }
            private_files::sync(target)?;
        } else {
            download.keys()?;
        }
        transfer.check_running()?;
        Ok(Restored {
            backup: manifest.info.clone(),
            time: point.time,
            dropped_storages: detached.dropped_storages,
            warnings,
        })
    })
}

/// Copies a backup's database and the files of one user into a temporary directory, and opens the copy.
pub(crate) fn open_for_user(
    repository: &Repository,
    point: &RestorePoint,
    user: &UserId,
    data: &Path,
    transfer: &Transfer<'_>,
) -> Result<OpenBackup, Error> {
    let directory = ScratchDirectory::create(data)?;
    let download = Download {
        repository,
        point,
        target: directory.path(),
        transfer,
    };
    let store = download.database()?;
    let logged_files = download.replay_logs(&store)?;
    let (mut detached, scope) = (
        restored_database::detach(&store)?,
        Scope::User(user.clone()),
    );
    detached.segments.retain(|live| live.scope == scope);
    detached
        .uploads
        .retain(|upload| upload.directory.scope == scope);
    download.storage(&detached, &logged_files)?;
    let store = store.with_files(FileOptions {
        local: Some(directory.path().join(STORAGE_DIR)),
        cache_bytes: CACHE_BYTES,
        ..FileOptions::default()
    });
    Ok(OpenBackup {
        id: point.manifest.info.id.clone(),
        store,
        _directory: directory,
    })
}

/// The copying of one backup into the directory `target`. Each method returns once its files are durable.
struct Download<'a> {
    repository: &'a Repository,
    point: &'a RestorePoint,
    target: &'a Path,
    transfer: &'a Transfer<'a>,
}

impl Download<'_> {
    /// Writes RocksDB's files, and opens them once they are known to hold every commit of the backup.
    fn database(&self) -> Result<Store, Error> {
        let directory = self.target.join(DATABASE_DIR);
        private_files::create_directory(&directory)?;
        let files = Vec::from_iter(self.files_of(FileKind::Database));
        in_parallel(&files, |file| self.write(file, &directory.join(&file.name)))?;
        let options = StoreOptions {
            block_cache_bytes: CACHE_BYTES,
            ..StoreOptions::default()
        };
        let info = &self.point.manifest.info;
        let store =
            Store::open_checkpoint_copy(&directory, info.rocksdb_sequence.unwrap_or(0), &options)?;
        self.groups(&store)?;
        if LastSeqs::read(&store.snapshot())?.highest() < info.last_seq {
            return Err(Error::Damaged {
                file: self.repository.describe_manifest(&info.id),
                problem: "lists a database that lacks the last changes",
            });
        }
        Ok(store)
    }

    /// Adds the user groups that came from other nodes, in place of any incomplete replicas. Detaching the database syncs them.
    fn groups(&self, store: &Store) -> Result<(), Error> {
        let layout = raft_groups::layout(&store.snapshot())?;
        for group in layout.user_groups() {
            let Some(file) = self
                .files_of(FileKind::Group)
                .find(|file| file.name == manifest::group_name(group))
            else {
                continue;
            };
            let mut batch = store.batch();
            replicated_keys::clear(&mut batch, layout, group)?;
            batch.commit(Sync::No)?;
            for part in &file.parts {
                self.transfer.check_room(self.target, part.bytes)?;
                let mut batch = store.batch();
                replicated_keys::write_part(&mut batch, &self.repository.read_part(part)?)?;
                batch.commit(Sync::No)?;
                self.transfer.advance(part.bytes)?;
            }
        }
        Ok(())
    }

    /// Applies the commits after the backup, and returns the files that they add. Detaching the database syncs them.
    fn replay_logs(&self, store: &Store) -> Result<Vec<BackupFile>, Error> {
        let (info, mut remaining) = (&self.point.manifest.info, self.point.logs.as_slice());
        let (mut after, mut files) = (info.rocksdb_sequence.unwrap_or(0), Vec::new());
        while !remaining.is_empty() {
            let mut bytes = 0;
            let fitting = remaining.iter().take_while(|entry| {
                bytes += entry.bytes.unwrap_or(UNKNOWN_LOG_BYTES);
                bytes <= LOG_BYTES_PER_READ
            });
            let entries;
            (entries, remaining) = remaining.split_at(fitting.count().max(1));
            let logs = in_parallel_requests(entries, |entry| self.repository.read_log(entry))?;
            for (entry, log) in entries.iter().zip(logs) {
                (self.transfer).check_room(self.target, log.commits.len() as u64)?;
                // A file that was merged in the meantime also has the commits of its neighbours.
                store.replay(&log.commits, after, self.point.time.min(entry.name.until))?;
                after = after.max(entry.name.last);
                files.extend(log.summary.files_after(info));
            }
            self.transfer.check_running()?;
        }
        Ok(files)
    }

    /// Stores the later purges and revocations for the first start, unless they are to be undone. Returns the warnings about them.
    fn revocations(
        &self,
        restored: &Snapshot,
        accounts: RestoredAccounts,
        replaced: Option<&Replaced<'_>>,
    ) -> Result<Vec<String>, Error> {
        let history = self.point.manifest.info.history_id();
        let (mut later, mut warnings) = (Revocations::new(history), Vec::new());
        if let Some(replaced) = replaced {
            later.add_replaced(restored, &replaced.store.snapshot())?;
        }
        later.purged_users =
            purged_users::after(self.repository, self.point, restored, later.purged_users)?;
        if accounts == RestoredAccounts::Revived {
            let names = Vec::from_iter(later.purged_users.iter().map(|user| format!("'{user}'")))
                .join(", ");
            warnings.extend((!names.is_empty()).then(|| format!("these users were purged later, and exist again: {names}; repeat DROP USER … PURGE for each")));
            return Ok(warnings);
        }
        // A server knows more about its own history than its backups do.
        if replaced.is_none_or(|own| own.history.id != history) {
            for target in [RestoreTarget::LastCommit, RestoreTarget::Backup] {
                let added = self.add_newest(&mut later, restored, target);
                private_files::remove_directory(&self.target.join(NEWEST_DIR))?;
                match added {
                    Ok(()) => break,
                    // The damage may be the reason why an earlier state is restored.
                    Err(error) if error.code() == ErrorCode::DataCorrupt => {
                        tracing::warn!(%error, "cannot read the accounts of a later state");
                        warnings = vec!["the newest state in the source is damaged, so later purges and revocations may be missing: repeat them".to_owned()];
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        later.removes_credentials = accounts == RestoredAccounts::WithoutCredentials;
        later.write(self.target)?;
        warnings.extend(later.describe());
        Ok(warnings)
    }

    /// Adds the revocations in the history's newest state, if that is later than the restored one.
    fn add_newest(
        &self,
        later: &mut Revocations,
        restored: &Snapshot,
        target: RestoreTarget,
    ) -> Result<(), Error> {
        let history = HistoryChoice::Id(self.point.manifest.info.history_id());
        let point = (self.repository).restore_point(RestoreBase::History(history), target)?;
        if point.time <= self.point.time {
            return Ok(());
        }
        let download = Download {
            repository: self.repository,
            point: &point,
            target: &self.target.join(NEWEST_DIR),
            transfer: self.transfer,
        };
        let newest = download.database()?;
        download.replay_logs(&newest)?;
        later.add(restored, &newest.snapshot(), point.time)
    }

    /// Writes the segments and the uploaded files to the storage `local`.
    fn storage(&self, detached: &Detached, logged_files: &[BackupFile]) -> Result<(), Error> {
        let segments = detached.segments.iter().map(|live| &live.segment);
        let segments = segments.map(|segment| {
            (
                file_names::file(segment.name),
                file_names::path(&segment.place, segment.name),
            )
        });
        let uploads = detached.uploads.iter().map(|upload| {
            (
                manifest::upload_name(upload.id),
                file_names::upload(&upload.directory.place, upload.id),
            )
        });
        let files = self
            .files_of(FileKind::Segment)
            .chain(self.files_of(FileKind::Upload))
            .chain(logged_files);
        let files = BTreeMap::from_iter(files.map(|file| (&file.name, file)));
        let local = self.target.join(STORAGE_DIR);
        let write = |(name, path): &(String, String)| {
            let file = files.get(name).ok_or_else(|| Error::Damaged {
                file: name.clone(),
                problem: "is not listed in the manifest",
            })?;
            self.write(file, &local.join(path))
        };
        in_parallel(&Vec::from_iter(segments.chain(uploads)), write).map(drop)
    }

    fn keys(&self) -> Result<(), Error> {
        for file in self.files_of(FileKind::Key) {
            if !KEYS.contains(&file.name.as_str()) {
                return Err(Error::Damaged {
                    file: self
                        .repository
                        .describe_manifest(&self.point.manifest.info.id),
                    problem: "lists an unknown key",
                });
            }
            self.write(file, &self.target.join(&file.name))?;
        }
        Ok(())
    }

    fn files_of(&self, kind: FileKind) -> impl Iterator<Item = &BackupFile> {
        let files = self.point.manifest.files.iter();
        files.filter(move |file| file.kind == kind)
    }

    fn write(&self, file: &BackupFile, path: &Path) -> Result<(), Error> {
        let directory = path.parent().unwrap_or(self.target);
        private_files::create_directory(directory)?;
        let mut output = private_files::create_file(path)?;
        for part in &file.parts {
            self.transfer.check_room(path, part.bytes)?;
            let bytes = self.repository.read_part(part)?;
            output.write_all(&bytes).map_err(at(path))?;
            self.transfer.advance(part.bytes)?;
        }
        output.sync_all().map_err(at(path))?;
        private_files::sync(directory)
    }
}
