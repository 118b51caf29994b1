//! Inspects the write-ahead log before RocksDB replays it.
//!
//! RocksDB treats the first invalid record as the end of the log. That is correct for a record that was being written
//! during a crash, because it was never acknowledged. If later commits follow, however, the record was corrupted
//! afterwards, and acknowledged commits would be lost silently (I12). RocksDB also skips zeros, and continues with the next log
//! after a truncated one. After a power loss, it could therefore apply a commit that follows a lost one.
//!
//! The format is described in RocksDB's wiki under "Write Ahead Log File Format". The log consists of 32 KiB blocks of
//! checksummed records, and a commit that does not fit into a block continues in the next. Every commit starts with its
//! sequence number and the count of numbers it uses, so a missing commit can be detected. In a synced commit, a marker
//! follows these two fields.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

pub(crate) const BLOCK_BYTES: usize = 32 << 10;
/// The size of a record header: checksum, length and type.
pub(crate) const HEADER_BYTES: usize = 4 + 2 + 1;
/// The size of a commit header: sequence number, count, and the type of the first operation.
const COMMIT_HEADER_BYTES: usize = 8 + 4 + 1;
/// The type of a log-only operation. Only `mark_synced` writes one.
const LOG_DATA: u8 = 3;
/// The constant with which RocksDB masks checksums, so that checksumming data that contains checksums stays reliable.
const MASK: u32 = 0xa282_ead8;

// The types of the records that hold a commit or one of its fragments.
const WHOLE: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;

/// The result of inspecting a database's logs.
pub struct LogInspection {
    /// The first corruption, if any.
    pub damage: Option<LogCorruption>,
    /// The first sequence number of the first complete commit.
    pub first_sequence: Option<u64>,
    /// The last sequence number of the last complete commit, or 0 if there is none.
    pub last_sequence: u64,
    /// Whether a commit follows an invalid record. A replay may then stop before `last_sequence`.
    pub has_invalid_record: bool,
}

/// The location of a missing commit that is followed by valid commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogCorruption {
    pub path: PathBuf,
    pub offset: u64,
    /// True if a later fsync completed, which proves that the record was once intact on disk.
    pub was_synced: bool,
    /// The first missing sequence number. If no commit precedes it, this is the last missing one.
    pub sequence: u64,
}

impl LogCorruption {
    /// Makes RocksDB's replay stop here, by writing a record with a wrong checksum. It has the size of two headers, because
    /// RocksDB skips the end of a block that is smaller than one.
    pub fn end_log(&self) -> io::Result<()> {
        let log = File::options().write(true).open(&self.path)?;
        log.write_all_at(&[1; 2 * HEADER_BYTES], self.offset)?;
        log.sync_data()
    }
}

/// Removes all logs of the database in `dir`.
pub fn remove(dir: &Path) -> io::Result<()> {
    logs(dir)?
        .iter()
        .try_for_each(|(_, path)| std::fs::remove_file(path))
}

/// Returns the logs in `dir` with their numbers, in order.
pub(crate) fn logs(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut logs = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        let stem = path.file_stem().and_then(|stem| stem.to_str());
        if let Some(number) = stem.and_then(|stem| stem.parse::<u64>().ok())
            && path.extension().is_some_and(|extension| extension == "log")
        {
            logs.push((number, path));
        }
    }
    logs.sort_unstable();
    Ok(logs)
}

/// Inspects the logs in `dir` from the number `first_log` on, which is no more than a replay reads. The commits up to the
/// sequence number `synced` are known to have been durable.
pub fn inspect(dir: &Path, first_log: u64, synced: u64) -> io::Result<LogInspection> {
    let mut logs = logs(dir)?;
    logs.retain(|(number, _)| *number >= first_log);
    let mut reader = LogReader {
        synced,
        ..LogReader::default()
    };
    for (log, (_, path)) in logs.iter().enumerate() {
        match File::open(path) {
            Ok(file) => reader.read(log, file)?,
            // A server that is running in this directory has removed the log. Taking the lock will detect that server.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    let damage = reader.missing.map(|(position, sequence)| LogCorruption {
        path: logs[position.log].1.clone(),
        offset: position.offset,
        was_synced: reader.was_synced,
        sequence,
    });
    let last_sequence = reader.next.unwrap_or(0).saturating_sub(1);
    Ok(LogInspection {
        damage,
        first_sequence: reader.first,
        last_sequence,
        has_invalid_record: reader.has_invalid_record,
    })
}

/// The start of a record: the index of its log, and its byte offset.
#[derive(Clone, Copy, Debug)]
struct RecordPosition {
    log: usize,
    offset: u64,
}

/// A parser that reads the logs in order.
#[derive(Default)]
struct LogReader {
    synced: u64,
    first: Option<u64>,
    /// The expected sequence number of the next commit, once one has been read. After a torn write at the end of a log,
    /// the next log continues with it.
    next: Option<u64>,
    /// The first invalid record or end of a file since the last complete commit. It may turn out to be the end of the log.
    broken: Option<RecordPosition>,
    /// Whether a record has been invalid since that commit.
    has_skipped_bytes: bool,
    has_invalid_record: bool,
    /// A commit whose last record is still to come, with the part of its header read so far.
    open: Option<(RecordPosition, Vec<u8>)>,
    /// The position and the sequence number of the first missing commit that is followed by commits.
    missing: Option<(RecordPosition, u64)>,
    /// True if the last commit comes after `missing` and was meant to be synced. The machine may have crashed during
    /// that fsync.
    syncing: bool,
    /// True if such an fsync completed, as shown by a later write.
    was_synced: bool,
}

/// A record with a valid checksum.
pub(crate) struct Record<'a> {
    kind: u8,
    payload: &'a [u8],
}

impl LogReader {
    fn read(&mut self, log: usize, mut file: File) -> io::Result<()> {
        let mut block = Vec::with_capacity(BLOCK_BYTES);
        let mut start = 0;
        loop {
            block.clear();
            Read::by_ref(&mut file)
                .take(BLOCK_BYTES as u64)
                .read_to_end(&mut block)?;
            let end = self.read_block(&block, RecordPosition { log, offset: start });
            // Stop at a partial block. Anything that a running server appends meanwhile would not start at a block
            // boundary.
            if block.len() < BLOCK_BYTES {
                let offset = start + end as u64;
                self.broken.get_or_insert(RecordPosition { log, offset });
                return Ok(());
            }
            start += block.len() as u64;
        }
    }

    /// Returns the offset in the block at which its records end.
    fn read_block(&mut self, block: &[u8], start: RecordPosition) -> usize {
        let mut at = 0;
        while block.len() - at >= HEADER_BYTES {
            let position = RecordPosition {
                offset: start.offset + at as u64,
                ..start
            };
            let (length, record) = record(&block[at..]);
            let Some(record) = record else {
                at = next_record(block, at);
                self.broken.get_or_insert(position);
                self.has_skipped_bytes = true;
                self.open = None;
                continue;
            };
            at += length;
            if let Some(header) = self.header_of_commit(&record, position) {
                self.was_synced |= self.syncing;
                let broken = self.missing_before(&header, position);
                self.missing = self.missing.or(broken);
                self.syncing = self.missing.is_some() && header.last() == Some(&LOG_DATA);
            }
        }
        at
    }

    /// Returns the commit's header if this record completes a commit.
    fn header_of_commit(
        &mut self,
        record: &Record<'_>,
        position: RecordPosition,
    ) -> Option<Vec<u8>> {
        let part =
            |bytes_max: usize| record.payload[..record.payload.len().min(bytes_max)].to_vec();
        match record.kind {
            WHOLE | FIRST => {
                if let Some((start, _)) = self.open.take() {
                    self.broken.get_or_insert(start);
                }
                self.open = Some((position, part(COMMIT_HEADER_BYTES)));
            }
            MIDDLE | LAST => {
                // If the first fragment is missing, it has already been recorded as invalid.
                let (_, header) = self.open.as_mut()?;
                header.extend(part(COMMIT_HEADER_BYTES - header.len()));
            }
            // Other record types hold metadata about the log, not commits.
            _ => return None,
        }
        if record.kind == FIRST || record.kind == MIDDLE {
            return None;
        }
        self.open.take().map(|(_, header)| header)
    }

    /// Returns the position and the sequence number of a missing commit, if this one does not continue where the last
    /// complete one ended.
    fn missing_before(
        &mut self,
        header: &[u8],
        position: RecordPosition,
    ) -> Option<(RecordPosition, u64)> {
        let (sequence, rest) = header.split_first_chunk()?;
        let (count, _) = rest.split_first_chunk()?;
        let (sequence, count) = (u64::from_le_bytes(*sequence), u32::from_le_bytes(*count));
        self.first.get_or_insert(sequence);
        let expected = self.next.replace(sequence + u64::from(count));
        self.has_invalid_record |= std::mem::take(&mut self.has_skipped_bytes);
        let broken = self.broken.take()?;
        let previous = sequence.saturating_sub(1);
        match expected {
            Some(expected) => (sequence > expected).then_some((broken, expected)),
            // An invalid record in the same log must have been a commit. An earlier log may always have been empty.
            None if broken.log == position.log => Some((broken, previous)),
            None => (count > 0 && previous > self.synced).then_some((broken, previous)),
        }
    }
}

/// Returns the offset of the first valid record after the invalid one at `invalid`, or the end of the block. It tries every
/// offset, because the damage can include the length. Otherwise a hole would hide the commits in the rest of its block.
fn next_record(block: &[u8], invalid: usize) -> usize {
    let is_valid = |at: &usize| {
        (WHOLE..=LAST).contains(&block[at + HEADER_BYTES - 1]) && record(&block[*at..]).1.is_some()
    };
    let mut offsets = invalid + 1..=block.len() - HEADER_BYTES;
    offsets.find(is_valid).unwrap_or(block.len())
}

/// Parses the record at the start of `bytes`, which is the rest of a block. Returns its length, and the record if it is
/// valid. If the start of the next record cannot be determined, the length covers all of `bytes`.
pub(crate) fn record(bytes: &[u8]) -> (usize, Option<Record<'_>>) {
    let [c0, c1, c2, c3, l0, l1, rest @ ..] = bytes else {
        return (bytes.len(), None);
    };
    let length = usize::from(u16::from_le_bytes([*l0, *l1]));
    let Some((checked, (kind, payload))) = rest
        .get(..=length)
        .and_then(|checked| Some((checked, checked.split_first()?)))
    else {
        return (bytes.len(), None);
    };
    // Preallocated space that was never written.
    if length == 0 && *kind == 0 {
        return (bytes.len(), None);
    }
    let is_valid = crc32c::crc32c(checked) == unmask([*c0, *c1, *c2, *c3]);
    let kind = *kind;
    let record = is_valid.then_some(Record { kind, payload });
    (HEADER_BYTES + length, record)
}

pub(crate) fn unmask(checksum: [u8; 4]) -> u32 {
    u32::from_le_bytes(checksum)
        .wrapping_sub(MASK)
        .rotate_left(15)
}
