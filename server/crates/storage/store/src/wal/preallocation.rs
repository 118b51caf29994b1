//! Appends zeros to the write-ahead log, which later commits overwrite.
//!
//! If a commit grows the file, its `fdatasync` must also commit the file system's journal, which is a second device flush.
//! `fallocate` does not help, because the first write to a block still changes the file's metadata. RocksDB's recycling of
//! logs would, but it keeps erased data. RocksDB writes at its own offset, and ignores zeros at the end of a log.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError, RwLock};

use super::inspect::{self, BLOCK_BYTES, HEADER_BYTES};
use crate::write_batch::Sync;

const CHUNK_BYTES: usize = 256 << 10;

/// The size up to which a commit gains more from the zeros than they cost. It is also the margin for the estimate of the
/// remaining zeros, which misses the header of a commit's second record.
const SMALL_COMMIT_BYTES_MAX: usize = BLOCK_BYTES;

/// The number of small synced commits since the last large commit from which zeros are appended. An idle server and a bulk
/// load write none.
pub(crate) const SMALL_COMMITS_MIN: u32 = 128;

/// The zeros at the end of the current log.
pub struct Preallocation {
    dir: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The number of the log that was last extended. RocksDB may have started a new one since, which the next chunk extends.
    log: u64,
    zeros_left: usize,
    small_commits: u32,
}

impl Preallocation {
    pub fn new(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            state: Mutex::default(),
        }
    }

    /// Counts a commit that is about to be written, and appends zeros if they are running out. It excludes other commits
    /// meanwhile, which hold `commit_gate` for reading.
    pub fn before_commit(&self, bytes: usize, sync: Sync, commit_gate: &RwLock<()>) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let record_bytes = bytes + HEADER_BYTES * (1 + bytes / BLOCK_BYTES);
        state.zeros_left = state.zeros_left.saturating_sub(record_bytes);
        if bytes > SMALL_COMMIT_BYTES_MAX {
            state.small_commits = 0;
        } else if sync == Sync::Yes {
            state.small_commits = state.small_commits.saturating_add(1);
            if state.small_commits >= SMALL_COMMITS_MIN && state.zeros_left < SMALL_COMMIT_BYTES_MAX
            {
                let _paused = commit_gate.write().unwrap_or_else(PoisonError::into_inner);
                // Commits are as durable without the zeros, and report a failing disk themselves.
                if let Err(error) = self.extend(&mut state) {
                    tracing::debug!(%error, "cannot preallocate the write-ahead log");
                    state.small_commits = 0;
                }
            }
        }
    }

    fn extend(&self, state: &mut State) -> io::Result<()> {
        let (number, path) = (inspect::logs(&self.dir)?.pop()).ok_or(io::ErrorKind::NotFound)?;
        let mut log = File::options().append(true).open(path)?;
        log.write_all(&vec![0; CHUNK_BYTES])?;
        if std::mem::replace(&mut state.log, number) != number {
            state.zeros_left = 0;
        }
        state.zeros_left += CHUNK_BYTES;
        Ok(())
    }
}
