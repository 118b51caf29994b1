//! The file `SYNCED`, which records the RocksDB sequence number up to which commits are durable (I12).
//!
//! A truncated log looks the same as a log that ended there, and RocksDB tracks the lengths of closed logs only. The
//! number is written after each fsync of the log, but is not synced itself. After a power failure it may be too low,
//! but never too high.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

pub const FILE_NAME: &str = "SYNCED";

/// The first byte of the file (I11).
const VERSION: u8 = 1;

/// The open `SYNCED` file of a writable database.
pub struct SyncMarker {
    file: File,
    /// The number in the file. It never decreases.
    sequence: Mutex<u64>,
}

impl SyncMarker {
    /// Reads the number that the previous run recorded. Returns 0 if there is no file or it did not reach the disk.
    pub fn read(dir: &Path) -> io::Result<u64> {
        match std::fs::read(dir.join(FILE_NAME)) {
            Ok(bytes) => Ok(decode(&bytes).unwrap_or(0)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Opens the file at startup, when everything up to `sequence` is in the database's files.
    pub fn begin(dir: &Path, sequence: u64) -> io::Result<Self> {
        let is_lowered = sequence < Self::read(dir)?;
        let mut options = File::options();
        options.write(true).create(true).truncate(false);
        let file = options.open(dir.join(FILE_NAME))?;
        file.write_all_at(&encode(sequence), 0)?;
        if is_lowered {
            // A recovery has discarded commits. Sync, so that the next start does not expect them.
            file.sync_data()?;
        }
        let sequence = Mutex::new(sequence);
        Ok(Self { file, sequence })
    }

    /// Records that an fsync has completed. The commits are durable whether or not this succeeds.
    pub fn raise(&self, sequence: u64) {
        let mut recorded = self.sequence.lock().unwrap_or_else(PoisonError::into_inner);
        if sequence <= *recorded {
            return;
        }
        match self.file.write_all_at(&encode(sequence), 0) {
            Ok(()) => *recorded = sequence,
            Err(error) => tracing::warn!(%error, "cannot write the file {FILE_NAME}"),
        }
    }
}

fn encode(sequence: u64) -> [u8; 13] {
    let mut bytes = [VERSION; 13];
    bytes[1..9].copy_from_slice(&sequence.to_be_bytes());
    let checksum = crc32c::crc32c(&bytes[..9]);
    bytes[9..].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<u64> {
    let sequence = u64::from_be_bytes(*bytes.get(1..)?.first_chunk()?);
    (bytes == encode(sequence)).then_some(sequence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i11_version_1_is_read_and_a_torn_file_is_ignored() {
        let fixture = include_bytes!("../../fixtures/v1/SYNCED");
        assert_eq!(decode(fixture), Some(4711));
        assert_eq!(decode(&fixture[..12]), None);
        assert_eq!(decode(&[0; 13]), None);
    }
}
