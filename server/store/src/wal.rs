//! The write-ahead log, looked through before RocksDB replays it.
//!
//! RocksDB takes the first record that is not whole for the end of the log. That is right for what was being written when
//! the machine died: nobody was told that it is there. If later commits follow, the record was damaged afterwards, and
//! commits that were acknowledged would be gone without a word (I12).
//!
//! The format is described in RocksDB's wiki, "Write Ahead Log File Format": blocks of 32 KiB with records, each with its
//! checksum. What does not fit into a block goes on in the next one. Every commit begins with its sequence number and how
//! many it takes, so that a missing one is noticed. One that is synced has a mark behind them.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use rocksdb::WriteBatch;

const BLOCK_BYTES: usize = 32 << 10;
/// Checksum, length and type.
const HEADER_BYTES: usize = 4 + 2 + 1;
/// Sequence number, count, and of which kind the first operation is.
const COMMIT_HEADER_BYTES: usize = 8 + 4 + 1;
/// Kind of an operation that only the log has. [`mark_synced`] alone makes one.
const LOG_DATA: u8 = 3;
/// What RocksDB adds to a checksum, so that one of data with checksums in it differs from these.
const MASK: u32 = 0xa282_ead8;

/// What the logs of a database hold.
pub(crate) struct Findings {
    /// The first one.
    pub damage: Option<Damage>,
    /// Where the last whole commit ends; 0 without one.
    pub last_sequence: u64,
}

/// Where a log is broken although commits follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Damage {
    pub path: PathBuf,
    pub offset: u64,
    /// Whether it was whole on the disk once, because an fsync that came later has ended.
    pub was_synced: bool,
}

/// Begins a commit that is synced.
pub(crate) fn mark_synced(writes: &mut WriteBatch) {
    writes.put_log_data(b"");
}

/// Removes all logs of the database in `dir`.
pub(crate) fn remove(dir: &Path) -> io::Result<()> {
    logs(dir)?
        .iter()
        .try_for_each(|(_, path)| std::fs::remove_file(path))
}

/// The logs of the database in `dir` with their numbers, in their order.
fn logs(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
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

/// Looks through the logs of the database in `dir`. Reads all of them, no more than a replay does.
pub(crate) fn inspect(dir: &Path) -> io::Result<Findings> {
    let logs = logs(dir)?;
    let mut reader = LogReader::default();
    for (log, (_, path)) in logs.iter().enumerate() {
        match File::open(path) {
            Ok(file) => reader.read(log, file)?,
            // A server that runs here needed it no more. That it runs, the lock will tell.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    let damage = reader.missing.map(|place| Damage {
        path: logs[place.log].1.clone(),
        offset: place.offset,
        was_synced: reader.was_synced,
    });
    let last_sequence = reader.next.unwrap_or(0).saturating_sub(1);
    Ok(Findings {
        damage,
        last_sequence,
    })
}

/// Where a record begins: in the how manieth log, at which byte.
#[derive(Clone, Copy, Debug)]
struct Place {
    log: usize,
    offset: u64,
}

/// Reads the logs one after the other, in their order.
#[derive(Default)]
struct LogReader {
    /// The sequence number of the next commit, once there was one. After a torn end the next log goes on with it.
    next: Option<u64>,
    /// The first record that is not whole, while nothing proves that it is the end.
    broken: Option<Place>,
    /// A commit of which the end is still to come, and its header as far as it was read.
    open: Option<(Place, Vec<u8>)>,
    /// The first that is broken and followed by commits.
    missing: Option<Place>,
    /// Whether the last commit is behind that and was to be synced: the machine may have died meanwhile.
    syncing: bool,
    /// Whether one was, since more was written after it.
    was_synced: bool,
}

/// One record with a checksum that fits.
struct Record<'a> {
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
            self.read_block(&block, Place { log, offset: start });
            // What a running server adds meanwhile would not begin where a block does.
            if block.len() < BLOCK_BYTES {
                return Ok(());
            }
            start += block.len() as u64;
        }
    }

    fn read_block(&mut self, block: &[u8], start: Place) {
        let mut at = 0;
        while block.len() - at >= HEADER_BYTES {
            let place = Place {
                offset: start.offset + at as u64,
                ..start
            };
            let (length, record) = record(&block[at..]);
            at += length;
            let Some(record) = record else {
                self.broken.get_or_insert(place);
                self.open = None;
                continue;
            };
            if let Some(header) = self.header_of_commit(&record, place) {
                self.was_synced |= self.syncing;
                let broken = self.missing_before(&header, place);
                self.missing = self.missing.or(broken);
                self.syncing = self.missing.is_some() && header.last() == Some(&LOG_DATA);
            }
        }
    }

    /// The header of a commit that ends with this record.
    fn header_of_commit(&mut self, record: &Record<'_>, place: Place) -> Option<Vec<u8>> {
        const WHOLE: u8 = 1;
        const FIRST: u8 = 2;
        const MIDDLE: u8 = 3;
        const LAST: u8 = 4;
        let part = |room: usize| record.payload[..record.payload.len().min(room)].to_vec();
        match record.kind {
            WHOLE | FIRST => {
                if let Some((begun, _)) = self.open.take() {
                    self.broken.get_or_insert(begun);
                }
                self.open = Some((place, part(COMMIT_HEADER_BYTES)));
            }
            MIDDLE | LAST => {
                // Without a beginning that is what is broken.
                let (_, header) = self.open.as_mut()?;
                header.extend(part(COMMIT_HEADER_BYTES - header.len()));
            }
            // Says something about the log, not what was committed.
            _ => return None,
        }
        if record.kind == FIRST || record.kind == MIDDLE {
            return None;
        }
        self.open.take().map(|(_, header)| header)
    }

    /// What is broken, if this commit does not go on where the last whole one ended.
    fn missing_before(&mut self, header: &[u8], place: Place) -> Option<Place> {
        let (sequence, rest) = header.split_first_chunk()?;
        let (count, _) = rest.split_first_chunk()?;
        let (sequence, count) = (u64::from_le_bytes(*sequence), u32::from_le_bytes(*count));
        let expected = self.next.replace(sequence + u64::from(count));
        let broken = self.broken.take()?;
        let is_missing = match expected {
            Some(expected) => sequence > expected,
            // Nothing before it is known; of the same log it was a commit all the same.
            None => broken.log == place.log,
        };
        is_missing.then_some(broken)
    }
}

/// The record at the beginning of what is left of a block, if it is whole, and how many bytes it takes: all of them if
/// nobody knows where the next one begins.
fn record(bytes: &[u8]) -> (usize, Option<Record<'_>>) {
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
    // Space that was given to the file and not written to.
    if length == 0 && *kind == 0 {
        return (bytes.len(), None);
    }
    let checksum = u32::from_le_bytes([*c0, *c1, *c2, *c3]);
    let is_whole = crc32c::crc32c(checked) == checksum.wrapping_sub(MASK).rotate_left(15);
    let kind = *kind;
    let record = is_whole.then_some(Record { kind, payload });
    (HEADER_BYTES + length, record)
}

#[cfg(test)]
mod tests;
