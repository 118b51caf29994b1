//! The file `SYNCED`: up to which of RocksDB's sequence numbers commits were on the disk (I12).
//!
//! A log that was cut looks like one that ended there, and RocksDB knows the lengths of closed logs only. The number is
//! written after each fsync of the log and is not synced itself: after a power cut it may be too low, but never too high.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

pub(crate) const FILE_NAME: &str = "SYNCED";

/// First byte of the file (I11).
const VERSION: u8 = 1;

/// The open file of a database that is written to.
pub(crate) struct SyncedMark {
    file: File,
    /// What the file says. It only rises.
    sequence: Mutex<u64>,
}

impl SyncedMark {
    /// What the last run noted: 0 if it kept no such file, or the file did not reach the disk.
    pub fn read(dir: &Path) -> io::Result<u64> {
        match std::fs::read(dir.join(FILE_NAME)) {
            Ok(bytes) => Ok(decode(&bytes).unwrap_or(0)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Begins a run whose database has everything up to `sequence` in its files.
    pub fn begin(dir: &Path, sequence: u64) -> io::Result<Self> {
        let is_lowered = sequence < Self::read(dir)?;
        let mut options = File::options();
        options.write(true).create(true).truncate(false);
        let file = options.open(dir.join(FILE_NAME))?;
        file.write_all_at(&encode(sequence), 0)?;
        if is_lowered {
            // A recovery gave commits up. The next start must not ask for them.
            file.sync_data()?;
        }
        let sequence = Mutex::new(sequence);
        Ok(Self { file, sequence })
    }

    /// Notes that an fsync has ended. The commits are durable whether or not this succeeds.
    pub fn raise(&self, sequence: u64) {
        let mut noted = self.sequence.lock().unwrap_or_else(PoisonError::into_inner);
        if sequence <= *noted {
            return;
        }
        match self.file.write_all_at(&encode(sequence), 0) {
            Ok(()) => *noted = sequence,
            Err(error) => tracing::warn!(%error, "the file {FILE_NAME} cannot be written"),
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
    fn i11_version_1_is_read_and_a_torn_file_says_nothing() {
        let fixture = include_bytes!("../fixtures/v1/SYNCED");
        assert_eq!(decode(fixture), Some(4711));
        assert_eq!(decode(&fixture[..12]), None);
        assert_eq!(decode(&[0; 13]), None);
    }
}
