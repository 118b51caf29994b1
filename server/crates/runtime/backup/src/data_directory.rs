//! The layout of a data directory, and the swap that replaces its data with a restored backup.
//!
//! A restored backup passes through three directories. Each step ends with a rename, so the next start continues a swap
//! that a crash has interrupted.
//!
//! ```text
//! restore-unfinished   is being written; a crash discards it
//! restore-staged       is complete; the old data moves to replaced-unfinished
//! restore-installing   its contents move into the data directory; replaced-unfinished becomes replaced-<time>
//! ```

use std::fs::{self, File, OpenOptions, TryLockError};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use kalam_model::Timestamp;
use kalam_store::{Store, StoreOptions};

use crate::error::{Error, at};
use crate::manifest;
use crate::private_files::{self, rename};
use crate::revocations::{REVOCATIONS, Revocations};

/// The subdirectory that holds RocksDB.
pub const DATABASE_DIR: &str = "db";

/// The subdirectory that holds the storage `local`.
pub const STORAGE_DIR: &str = "storage";

/// The file with the secret that signs tokens.
pub const JWT_SECRET: &str = "jwt-secret";

/// The file with the key that encrypts storage credentials.
pub const STORAGE_KEY: &str = "storage-key";

/// The empty file that keeps production's settings from a database which was restored without credentials.
pub const STAGING_COPY: &str = "staging-copy";

/// The empty file that keeps RESTORE DATABASE from such a database. It stays when an operator deletes [`STAGING_COPY`] to allow a setting.
pub(crate) const WITHOUT_CREDENTIALS: &str = "without-credentials";

/// The key files that a backup contains.
pub(crate) const KEYS: [&str; 2] = [JWT_SECRET, STORAGE_KEY];

/// The file with this node's id and its last backup.
pub(crate) const NODE_RECORD: &str = "backup-state.json";

/// The subdirectory for temporary copies of backups.
pub(crate) const SCRATCH: &str = "backup-scratch";

const BUILDING: &str = "restore-unfinished";
const STAGED: &str = "restore-staged";
const INSTALLING: &str = "restore-installing";
const SET_ASIDE: &str = "replaced-unfinished";

/// The entries that belong to the database that a restore replaces.
const REPLACED_ENTRIES: [&str; 9] = [
    DATABASE_DIR,
    STORAGE_DIR,
    JWT_SECRET,
    STORAGE_KEY,
    NODE_RECORD,
    REVOCATIONS,
    STAGING_COPY,
    WITHOUT_CREDENTIALS,
    "exports",
];

/// Fails unless backups may be written to the directory `destination`.
pub fn check_destination(destination: &Path, data: &Path) -> Result<(), Error> {
    check_absolute(destination)?;
    let data = std::path::absolute(data).map_err(at(data))?;
    if resolved(destination).starts_with(resolved(&data)) {
        return Err(Error::Location {
            location: destination.display().to_string(),
            reason: "it is inside the data directory, and would be lost together with the data",
        });
    }
    Ok(())
}

pub(crate) fn check_absolute(path: &Path) -> Result<(), Error> {
    if path.is_absolute() && !path.components().any(|part| part == Component::ParentDir) {
        return Ok(());
    }
    Err(Error::Location {
        location: path.display().to_string(),
        reason: "it must be an absolute path without `..`",
    })
}

/// Installs a staged restore, and deletes the temporary files that a crash has left. Call it before the database is
/// opened. It changes nothing while a server is using the directory.
pub fn finish_restore(data: &Path) -> Result<(), Error> {
    let has = |name: &str| data.join(name).exists();
    if ![SCRATCH, BUILDING, STAGED, INSTALLING, SET_ASIDE]
        .into_iter()
        .any(has)
    {
        return Ok(());
    }
    let _lock = lock(data)?;
    let database_lock = open_database_lock(data)?;
    if database_lock
        .as_ref()
        .is_some_and(|file| !try_lock_as_rocksdb(file))
    {
        return Ok(());
    }
    // Otherwise the server would create an empty database in place of the restored one.
    if has(BUILDING) && ![DATABASE_DIR, STAGED, INSTALLING].into_iter().any(has) {
        let path = data.to_owned();
        return Err(Error::Interrupted { path });
    }
    private_files::remove_directory(&data.join(SCRATCH))?;
    private_files::remove_directory(&data.join(BUILDING))?;
    if has(DATABASE_DIR) {
        update_staged_revocations(data)?;
    }
    install(data)
}

/// Adds the purges and revocations that the server has accepted since it staged a restore.
fn update_staged_revocations(data: &Path) -> Result<(), Error> {
    let staged = data.join(STAGED);
    let Some(mut revocations) = Revocations::read(&staged)? else {
        return Ok(());
    };
    let open =
        |data: &Path| Store::open_read_only(&data.join(DATABASE_DIR), &StoreOptions::default());
    let restored = open(&staged)?;
    let added = (open(data).map_err(Error::from))
        .and_then(|replaced| revocations.add_replaced(&restored.snapshot(), &replaced.snapshot()));
    // The damage may be the reason for the restore, so it must not prevent the start.
    if let Err(error) = added {
        tracing::error!(%error, "the replaced database is unreadable: repeat the purges and revocations that followed RESTORE DATABASE");
    }
    revocations.write(&staged)
}

/// Locks the data directory against other restores until the result is dropped.
pub(crate) fn lock(data: &Path) -> Result<File, Error> {
    let directory = File::open(data).map_err(at(data))?;
    match directory.try_lock() {
        Err(TryLockError::WouldBlock) => Err(Error::InUse {
            path: data.to_owned(),
        }),
        // NFS cannot lock a directory.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(directory),
    }
}

/// Fails unless the data directory is empty, apart from the remains of an interrupted restore.
pub(crate) fn check_empty(data: &Path) -> Result<(), Error> {
    let is_ignored = |name: &String| name == BUILDING || name == "lost+found";
    if private_files::list(data)?.iter().all(is_ignored) {
        return Ok(());
    }
    let path = data.to_owned();
    Err(Error::NotEmpty { path })
}

/// Fails if the current data is a staging copy, or could not be moved aside.
pub(crate) fn check_replaceable(data: &Path) -> Result<(), Error> {
    if data.join(WITHOUT_CREDENTIALS).exists() {
        return Err(Error::StagingCopy);
    }
    let device = fs::metadata(data).map_err(at(data))?.dev();
    for path in [DATABASE_DIR, STORAGE_DIR].map(|name| data.join(name)) {
        if fs::symlink_metadata(&path).is_ok_and(|found| found.dev() != device) {
            return Err(Error::MountPoint { path });
        }
    }
    Ok(())
}

/// Lets `build` fill a new directory, and stages that directory in place of an earlier staged restore. If `build` fails,
/// nothing is changed.
pub(crate) fn stage<T>(
    data: &Path,
    build: impl FnOnce(&Path) -> Result<T, Error>,
) -> Result<T, Error> {
    let building = data.join(BUILDING);
    private_files::remove_directory(&building)?;
    private_files::create_directory(&building)?;
    let built = build(&building).inspect_err(|_| {
        // The next start removes what is left.
        let _ = fs::remove_dir_all(&building);
    })?;
    discard_staged(data)?;
    rename(&building, &data.join(STAGED))?;
    Ok(built)
}

/// Deletes the staged restore, if there is one. It disappears atomically, or a start could install a part of it.
pub(crate) fn discard_staged(data: &Path) -> Result<(), Error> {
    let staged = data.join(STAGED);
    if staged.exists() {
        let discarded = ScratchDirectory::create(data)?;
        rename(&staged, &discarded.path().join(STAGED))?;
    }
    Ok(())
}

/// Replaces the data with the staged restore, if there is one. The caller must hold the locks.
pub(crate) fn install(data: &Path) -> Result<(), Error> {
    let [staged, installing, aside] = [STAGED, INSTALLING, SET_ASIDE].map(|name| data.join(name));
    if staged.exists() {
        move_entries(data, &aside, &REPLACED_ENTRIES)?;
        rename(&staged, &installing)?;
    }
    if !installing.exists() {
        // The administrator may have deleted the staged restore after an interrupted swap.
        move_entries(&aside, data, &REPLACED_ENTRIES)?;
        return private_files::unless_missing(fs::remove_dir(&aside), &aside).map(drop);
    }
    move_entries(&installing, data, &REPLACED_ENTRIES)?;
    if aside.exists() {
        let time = manifest::format_time(Timestamp::now());
        let kept = data.join(format!("replaced-{time}"));
        rename(&aside, &kept)?;
        tracing::warn!(
            replaced = %kept.display(),
            "a backup was restored; delete the replaced data when you no longer need it"
        );
    }
    private_files::remove_directory(&installing)?;
    private_files::sync(data)
}

/// A temporary directory inside the data directory. Dropping it deletes it, and so does the next start.
pub(crate) struct ScratchDirectory(PathBuf);

impl ScratchDirectory {
    pub fn create(data: &Path) -> Result<Self, Error> {
        let name = format!("{:016x}", manifest::random()?);
        let path = data.join(SCRATCH).join(name);
        private_files::create_directory(&path)?;
        Ok(Self(path))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for ScratchDirectory {
    fn drop(&mut self) {
        if let Err(error) = private_files::remove_directory(&self.0) {
            tracing::warn!(%error, "cannot delete a temporary copy of a backup");
        }
    }
}

/// Moves those of the entries that exist from one directory to another.
fn move_entries(from: &Path, to: &Path, names: &[&str]) -> Result<(), Error> {
    for name in names {
        if fs::symlink_metadata(from.join(name)).is_ok() {
            private_files::create_directory(to)?;
            rename(&from.join(name), &to.join(name))?;
        }
    }
    Ok(())
}

fn open_database_lock(data: &Path) -> Result<Option<File>, Error> {
    let path = data.join(DATABASE_DIR).join("LOCK");
    private_files::unless_missing(OpenOptions::new().write(true).open(&path), &path)
}

/// Takes the lock that RocksDB holds on an open database, until the file is closed. `File::try_lock` uses another kind
/// of lock, which does not conflict with it.
fn try_lock_as_rocksdb(file: &File) -> bool {
    // SAFETY: zero is valid for every field of `flock`, and selects the whole file. The descriptor is open, and the
    // struct outlives the call.
    unsafe {
        let mut lock: libc::flock = std::mem::zeroed();
        lock.l_type = libc::F_WRLCK as _;
        libc::fcntl(file.as_raw_fd(), libc::F_SETLK, &raw const lock) == 0
    }
}

/// Resolves symbolic links in the part of the path that exists.
fn resolved(path: &Path) -> PathBuf {
    let resolve = |above: &Path| {
        let rest = path.strip_prefix(above).ok()?;
        Some(above.canonicalize().ok()?.join(rest))
    };
    let real = path.ancestors().find_map(resolve);
    real.unwrap_or_else(|| path.to_owned())
}
