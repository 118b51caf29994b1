//! Tells the effects of a power loss from damage, before RocksDB opens a database (I12).
//!
//! A power loss can keep any subset of the sectors that were written after a file's last fsync. Such holes are repaired. Damage
//! to synced data is reported, and the files stay unchanged, so that they can be restored from a copy.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::symlink;
use std::path::Path;

use rocksdb::properties::MIN_LOG_NUMBER_TO_KEEP;

use super::{Store, StoreOptions, checkpoint, directory_error};
use crate::error::Error;
use crate::system_records::{AT_RISK, AtRisk, EmptyKey};
use crate::wal::inspect::{LogCorruption, inspect};
use crate::wal::record_checksums::{CorruptRecord, find_corrupt};
use crate::wal::sync_marker::{self, SyncMarker};

const SECTOR_BYTES: usize = 512;

/// Fails if the write-ahead log has lost synced commits. Returns the first hole among its unsynced commits.
pub(super) fn check_log(
    dir: &Path,
    options: &StoreOptions,
) -> Result<Option<LogCorruption>, Error> {
    let to_error = |source| directory_error(dir, source);
    let synced = SyncMarker::read(dir).map_err(to_error)?;
    let log = inspect(dir, 0, synced).map_err(to_error)?;
    if log.damage.is_none() && !log.has_invalid_record && log.last_sequence >= synced {
        return Ok(None);
    }
    // Commits that are missing from the log may already be in SST files.
    let replayed = Store::open_read_only(dir, options)?;
    let is_short = replayed.sequence() < synced;
    let Some(hole) = first_hole(dir, &replayed, synced)? else {
        let path = dir.to_owned();
        return if is_short {
            Err(Error::ShortLog { path })
        } else {
            Ok(None)
        };
    };
    let at_risk = AT_RISK.get(&replayed.snapshot(), &EmptyKey)?;
    // While every commit is synced, none can follow a lost one.
    let has_unsynced_commits = match at_risk.unwrap_or_default() {
        AtRisk::Nothing => false,
        AtRisk::Streams | AtRisk::Everything | AtRisk::Applied => true,
    };
    if !has_unsynced_commits || hole.was_synced || hole.sequence <= synced || is_short {
        let LogCorruption { path, offset, .. } = hole;
        return Err(Error::CorruptLog { path, offset });
    }
    Ok(Some(hole))
}

/// Returns the first hole in the logs that a replay needs.
fn first_hole(dir: &Path, replayed: &Store, synced: u64) -> Result<Option<LogCorruption>, Error> {
    let database = &replayed.inner.database;
    let first_log = database.property_int_value(MIN_LOG_NUMBER_TO_KEEP);
    let log = inspect(dir, first_log.map_err(Error::Read)?.unwrap_or(0), synced);
    Ok(log.map_err(|source| directory_error(dir, source))?.damage)
}

/// Makes the replay stop at a hole.
pub(super) fn end_log(dir: &Path, hole: &LogCorruption) -> Result<(), Error> {
    let _lock = lock(dir)?;
    tracing::warn!(path = %hole.path.display(), offset = hole.offset, "the write-ahead log ends here");
    hole.end_log()
        .map_err(|source| directory_error(dir, source))
}

/// Makes the replay stop at the first missing commit, even if it was synced.
pub(super) fn prepare_recovery(dir: &Path, options: &StoreOptions) -> Result<(), Error> {
    repair_manifest(dir, options)?;
    if !dir.join("CURRENT").exists() {
        return Ok(());
    }
    let hole = first_hole(dir, &Store::open_read_only(dir, options)?, u64::MAX)?;
    hole.map_or(Ok(()), |hole| end_log(dir, &hole))
}

/// Removes the last write of the MANIFEST if it has lost a sector, because RocksDB takes that for corruption. Fails if RocksDB
/// would ignore a corrupt end of the MANIFEST, and then delete the newest SST files as unused.
pub(super) fn repair_manifest(dir: &Path, options: &StoreOptions) -> Result<(), Error> {
    // Opening the database reports a file that cannot be read, and the other kinds of corruption.
    let current = fs::read_to_string(dir.join("CURRENT")).unwrap_or_default();
    let name = current.trim_end();
    let manifest = fs::read(dir.join(name)).unwrap_or_default();
    let Ok(Some(CorruptRecord {
        offset,
        has_wrong_length,
    })) = find_corrupt(&manifest[..])
    else {
        return Ok(());
    };
    let (intact, rest) = manifest.split_at(offset as usize);
    let has_hole = has_lost_sector(intact.len(), rest);
    if !has_hole && !has_wrong_length {
        return Ok(());
    }
    let _lock = lock(dir)?;
    let is_unsynced = has_hole && has_all_files(dir, options, name, intact);
    checkpoint::remove_leftover(dir)?;
    if !is_unsynced {
        let name = name.to_owned();
        return Err(Error::CorruptFile { name, offset });
    }
    tracing::warn!(
        name,
        offset,
        "the MANIFEST ends here; its last write was never synced"
    );
    let truncate = |file: File| file.set_len(offset).and_then(|()| file.sync_all());
    let file = File::options().write(true).open(dir.join(name));
    file.and_then(truncate)
        .map_err(|source| directory_error(dir, source))
}

/// Returns whether the part of a sector that `bytes` covers has only zeros. They start at `offset` in their file.
fn has_lost_sector(offset: usize, bytes: &[u8]) -> bool {
    let (first, others) = bytes.split_at(bytes.len().min(SECTOR_BYTES - offset % SECTOR_BYTES));
    let mut sectors = std::iter::once(first).chain(others.chunks(SECTOR_BYTES));
    sectors.any(|sector| sector.iter().all(|byte| *byte == 0))
}

/// Returns whether the database is complete with only this start of its MANIFEST. RocksDB deletes the files that a write to the
/// MANIFEST has replaced only after its fsync. It checks a copy that consists of symbolic links.
fn has_all_files(dir: &Path, options: &StoreOptions, name: &str, manifest: &[u8]) -> bool {
    let copy = dir.join(checkpoint::DIRECTORY);
    let link = |is_wanted: &dyn Fn(&str) -> bool| {
        for entry in fs::read_dir(dir)? {
            let name = entry?.file_name();
            if name.to_str().is_some_and(is_wanted) {
                symlink(Path::new("..").join(&name), copy.join(name))?;
            }
        }
        io::Result::Ok(())
    };
    let check = || {
        checkpoint::remove_leftover(dir).ok()?;
        fs::create_dir(&copy).ok()?;
        fs::write(copy.join(name), manifest).ok()?;
        link(&|name| name == "CURRENT" || name.ends_with(".sst")).ok()?;
        let last_recorded = match Store::open_read_only(&copy, options) {
            Ok(without_logs) => without_logs.sequence(),
            // The MANIFEST names its oldest log, so RocksDB checks that log itself.
            Err(Error::MissingLog { .. }) => u64::MAX,
            Err(_) => return None,
        };
        link(&|name| name == sync_marker::FILE_NAME || name.ends_with(".log")).ok()?;
        Store::open_read_only(&copy, options).ok()?;
        check_log(&copy, options).ok()?;
        let first_logged = inspect(&copy, 0, 0).ok()?.first_sequence;
        Some(first_logged.is_none_or(|first| first <= last_recorded.saturating_add(1)))
    };
    check() == Some(true)
}

/// Takes RocksDB's lock on the directory, because the files of a running server can look damaged.
fn lock(dir: &Path) -> Result<File, Error> {
    let mut options = File::options();
    options.write(true).create(true).truncate(false);
    let file = (options.open(dir.join("LOCK"))).map_err(|source| directory_error(dir, source))?;
    // SAFETY: the file is open. A length of 0 locks all of it, with the same kind of lock that RocksDB takes.
    match unsafe { libc::lockf(file.as_raw_fd(), libc::F_TLOCK, 0) } {
        0 => Ok(file),
        _ => Err(Error::InUse {
            path: dir.to_owned(),
        }),
    }
}
