//! The directory to which sorts and aggregates write the rows that do not fit in memory.
//!
//! DataFusion decides what to spill. This module supplies the files, because DataFusion's own files know neither users
//! nor the disk reserve. A file is deleted when its query drops it.

use std::collections::HashMap;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufWriter, Read as _, Write};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kalam_model::UserId;
use kalam_store::Store;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::error::Error;

const EXTENSION: &str = "spill";

/// The size of reads and writes.
const CHUNK_BYTES: usize = 128 << 10;

/// Deletes the spill files that a crash has left in `directory`. Other files are kept, in case the setting names a
/// directory that has other uses.
///
/// # Errors
///
/// Fails if the directory exists but cannot be read, or if a file cannot be deleted.
pub fn clear_spill_directory(directory: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_some_and(|found| found == EXTENSION) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// The spill directory of a server. It is created by the first query that spills.
pub(super) struct SpillDirectory {
    path: PathBuf,
    bytes_max: u64,
    store: Store,
    usage: Mutex<Usage>,
}

/// The size of the spill files.
#[derive(Default)]
struct Usage {
    bytes: u64,
    by_user: HashMap<UserId, u64>,
    written_bytes: u64,
}

impl SpillDirectory {
    pub fn new(path: PathBuf, bytes_max: u64, store: Store) -> Self {
        Self {
            path,
            bytes_max,
            store,
            usage: Mutex::default(),
        }
    }

    pub fn for_query(self: &Arc<Self>, user: &UserId, token: CancellationToken) -> QuerySpill {
        QuerySpill {
            directory: Arc::clone(self),
            user: user.clone(),
            token,
            failure: Arc::default(),
        }
    }

    /// Returns the current size of the files, and the bytes written since startup.
    pub fn usage(&self) -> (u64, u64) {
        let usage = self.usage.lock();
        (usage.bytes, usage.written_bytes)
    }

    /// Charges `bytes` to a user, who may hold half of the space that other users do not hold. Some space is therefore
    /// always left for the next user.
    fn reserve(&self, user: &UserId, bytes: u64) -> Result<(), Error> {
        self.store.check_room(&self.path, bytes)?;
        let mut usage = self.usage.lock();
        let held = usage.by_user.get(user).copied().unwrap_or(0);
        let bytes_max = (self.bytes_max - (usage.bytes - held)) / 2;
        if held + bytes > bytes_max {
            return Err(Error::SpillSpace { bytes_max });
        }
        usage.by_user.insert(user.clone(), held + bytes);
        usage.bytes += bytes;
        usage.written_bytes += bytes;
        Ok(())
    }

    fn release(&self, user: &UserId, bytes: u64) {
        let mut usage = self.usage.lock();
        usage.bytes -= bytes;
        if let Some(held) = usage.by_user.remove(user).filter(|held| *held > bytes) {
            usage.by_user.insert(user.clone(), held - bytes);
        }
    }

    /// Creates a file that only the server's account can read, because it holds a user's rows.
    fn create(&self, path: &Path) -> io::Result<File> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.path)?;
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)
    }
}

/// The factory of one query's spill files.
#[derive(Clone)]
pub struct QuerySpill {
    directory: Arc<SpillDirectory>,
    user: UserId,
    token: CancellationToken,
    /// The first failure. It is kept here because Arrow and DataFusion lose the type of a writer's error.
    failure: Arc<Mutex<Option<Error>>>,
}

impl QuerySpill {
    #[must_use]
    pub fn new_file(&self) -> TemporaryFile {
        let name = format!("{}.{EXTENSION}", Uuid::now_v7());
        TemporaryFile {
            path: self.directory.path.join(name),
            bytes: AtomicU64::new(0),
            query: self.clone(),
        }
    }

    pub(crate) fn take_failure(&self) -> Option<Error> {
        self.failure.lock().take()
    }

    fn fail(&self, error: Error) -> io::Error {
        self.failure.lock().get_or_insert(error);
        io::Error::other("spilling failed")
    }

    fn fail_with_io(&self, source: io::Error) -> io::Error {
        self.fail(Error::SpillFile { source })
    }
}

/// A spill file, which is deleted on drop. It is open only while it is written or read, because a large sort has more
/// files than a process should keep open.
pub struct TemporaryFile {
    path: PathBuf,
    /// The bytes that are charged to the user.
    bytes: AtomicU64,
    query: QuerySpill,
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, path = %self.path.display(), "failed to delete a spill file");
        }
        let query = &self.query;
        query.directory.release(&query.user, *self.bytes.get_mut());
    }
}

impl TemporaryFile {
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Reads on the query's own thread, as scans do. Asynchronous file I/O would wait for a planning thread.
    pub fn chunks(&self) -> io::Result<impl Iterator<Item = io::Result<Vec<u8>>> + use<>> {
        let query = self.query.clone();
        let file = File::open(&self.path).map_err(|error| query.fail_with_io(error))?;
        Ok(std::iter::from_fn(move || {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            match (&file).take(CHUNK_BYTES as u64).read_to_end(&mut chunk) {
                Ok(0) => None,
                Ok(_) => Some(Ok(chunk)),
                Err(error) => Some(Err(query.fail_with_io(error))),
            }
        }))
    }

    /// Creates the file. The writer combines Arrow's many small writes.
    pub fn writer(self: &Arc<Self>) -> io::Result<impl Write + use<>> {
        let created = self.query.directory.create(&self.path);
        let charged = ChargedWriter {
            open: created.map_err(|error| self.query.fail_with_io(error))?,
            file: Arc::clone(self),
        };
        Ok(BufWriter::with_capacity(CHUNK_BYTES, charged))
    }
}

/// A writer that charges each write to the user first.
struct ChargedWriter {
    open: File,
    file: Arc<TemporaryFile>,
}

impl Write for ChargedWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (query, length) = (&self.file.query, bytes.len() as u64);
        // An operator does not reach a cancellation checkpoint while it writes or merges its files.
        if query.token.is_cancelled() {
            return Err(query.fail(Error::Killed));
        }
        let reserved = query.directory.reserve(&query.user, length);
        reserved.map_err(|error| query.fail(error))?;
        self.file.bytes.fetch_add(length, Ordering::Relaxed);
        let written = self.open.write_all(bytes);
        written.map_err(|error| query.fail_with_io(error))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
