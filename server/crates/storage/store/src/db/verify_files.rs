//! Verifies RocksDB's files. RocksDB checks a block only when it reads the block, and opens a database with a corrupt log
//! in the state before the corruption.

use std::ffi::{CStr, c_char};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use rocksdb::{AsRawPtr as _, ErrorKind};

use super::{CheckpointFile, Store, StoreOptions, directory_error};
use crate::error::Error;
use crate::wal::record_checksums::{CorruptRecord, find_corrupt, is_log};

/// The limits of the database that is opened for a verification, next to the server's own.
const CACHE_BYTES: usize = 8 << 20;
const OPEN_FILES_MAX: i32 = 32;

/// The choice of whether a verification reads the SST files, which are most of a database.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SstFiles {
    Read,
    /// The caller has verified them already.
    Skip,
}

/// Fails unless every checksum of the checkpoint in `dir` matches, and its commits reach the RocksDB sequence number
/// `sequence`. Changes no file. It reads the files in `growing` only up to their listed length.
pub(super) fn verify(
    dir: &Path,
    growing: &[CheckpointFile],
    sequence: u64,
    sst_files: SstFiles,
) -> Result<(), Error> {
    let to_error = |source| directory_error(dir, source);
    for entry in fs::read_dir(dir).map_err(to_error)? {
        let name = entry
            .map_err(to_error)?
            .file_name()
            .to_string_lossy()
            .into_owned();
        let listed = growing.iter().find(|file| file.name == name);
        let bytes = listed.map_or(u64::MAX, |file| file.bytes);
        if is_log(&name)
            && let Some(CorruptRecord { offset, .. }) = scan(dir, &name, bytes).map_err(to_error)?
        {
            return Err(Error::CorruptFile { name, offset });
        }
    }
    let options = StoreOptions {
        block_cache_bytes: CACHE_BYTES,
        row_cache_bytes: CACHE_BYTES,
        open_files_max: OPEN_FILES_MAX,
        ..StoreOptions::default()
    };
    match Store::open_read_only(dir, &options) {
        Ok(store) if store.sequence() >= sequence => match sst_files {
            SstFiles::Read => verify_sst_files(&store),
            SstFiles::Skip => Ok(()),
        },
        Ok(_) | Err(Error::MissingLog { .. }) => Err(Error::CorruptFiles {
            message: "the write-ahead log lacks acknowledged writes".to_owned(),
        }),
        Err(Error::Open { source, .. }) if source.kind() != ErrorKind::IOError => {
            Err(Error::CorruptFiles {
                message: source.into_string(),
            })
        }
        Err(error) => Err(error),
    }
}

fn scan(dir: &Path, name: &str, bytes: u64) -> io::Result<Option<CorruptRecord>> {
    find_corrupt(File::open(dir.join(name))?.take(bytes))
}

/// Calls `VerifyChecksum`, which the `rocksdb` crate does not wrap.
fn verify_sst_files(store: &Store) -> Result<(), Error> {
    let mut error: *mut c_char = std::ptr::null_mut();
    // SAFETY: the database is open. RocksDB allocates the error message, which is copied and then freed once.
    let message = unsafe {
        librocksdb_sys::rocksdb_verify_checksum(store.inner.database.as_raw_ptr(), &raw mut error);
        if error.is_null() {
            return Ok(());
        }
        let message = CStr::from_ptr(error).to_string_lossy().into_owned();
        librocksdb_sys::rocksdb_free(error.cast());
        message
    };
    Err(if message.starts_with("IO error") {
        directory_error(store.inner.database.path(), io::Error::other(message))
    } else {
        Error::CorruptFiles { message }
    })
}
