//! The files of the commit log of continuous backups: their names and contents. `log_index` lists them.
//!
//! A *timeline* is an unbroken sequence of one node's commits.

use kalam_model::{SeqId, Timestamp, UserId};
use kalam_store::Sync;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::manifest::{self, BackupFile, BackupInfo};
use crate::repository::Repository;

pub(crate) const LOG: &str = "log";
pub(crate) const LOG_SUFFIX: &str = ".log";
const PURGE_FLAG: &str = ".purge";
const FINAL_FLAG: &str = ".final";

/// The first byte of a log file.
const VERSION: u8 = 1;

pub(crate) const HOUR_MICROS: i64 = 3_600_000_000;

/// The identity of a log file. Its fields are those of [`kalam_store::CapturedCommits`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogName {
    pub timeline: String,
    pub until: Timestamp,
    pub after: u64,
    pub last: u64,
}

/// A log file as a listing describes it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogEntry {
    pub name: LogName,
    /// The size of the commits. `None` for the file of an older release, which is in the directory of its hour.
    pub bytes: Option<u64>,
    pub has_purges: bool,
    /// Whether the timeline ends with this file, at a graceful shutdown or a step of the clock.
    pub is_final: bool,
}

/// The contents of a log file.
#[derive(Default)]
pub(crate) struct LogFile {
    pub summary: LogSummary,
    pub commits: Vec<u8>,
}

/// The facts about a log file's commits that are known without applying them.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct LogSummary {
    /// The segments and uploads that the commits add.
    pub files: Vec<BackupFile>,
    /// `None` in the file of an older release.
    pub history: Option<String>,
    /// The sequence number of the timeline's last change to a row, if it has one so far.
    pub last_seq: Option<SeqId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub purged_users: Vec<UserId>,
}

/// The line of JSON that precedes the commits.
#[derive(Serialize, Deserialize)]
struct Header {
    name: LogName,
    #[serde(flatten)]
    summary: LogSummary,
}

impl LogName {
    /// Parses the numbers at the start of a name.
    pub fn parse(timeline: &str, name: &str) -> Option<Self> {
        let mut numbers = name.split(['-', '.']);
        Some(Self {
            timeline: timeline.to_owned(),
            until: Timestamp(numbers.next()?.parse().ok()?),
            after: numbers.next()?.parse().ok()?,
            last: numbers.next()?.parse().ok()?,
        })
    }

    /// Parses a name that starts with its timeline. It can have any suffix.
    pub fn parse_with_timeline(name: &str) -> Option<Self> {
        let (timeline, rest) = manifest::split_id(name)?;
        Self::parse(timeline, rest.strip_prefix('-')?)
    }

    /// Returns the log file that a part was shipped with, or `None` if it belongs to a backup.
    pub fn of_part(part: &str) -> Option<Self> {
        Self::parse_with_timeline(part.strip_prefix("log-")?)
    }

    /// Returns the start of the names of this file's parts. Each call returns another one, so that a retry replaces no part.
    pub fn new_part_prefix(&self) -> Result<String, Error> {
        let attempt = manifest::random()? >> 40;
        Ok(format!(
            "log-{}-{}-{attempt:06x}",
            self.timeline,
            self.stem()
        ))
    }

    /// Returns whether the file covers a time after a backup of its timeline.
    pub fn follows(&self, backup: &BackupInfo) -> bool {
        Some(self.last) > backup.rocksdb_sequence || self.until > backup.created_at
    }

    /// Returns whether the file has all commits of `other`.
    pub fn contains(&self, other: &Self) -> bool {
        self.timeline == other.timeline && self.after <= other.after && self.until >= other.until
    }

    fn stem(&self) -> String {
        format!("{}-{}-{}", self.until.0, self.after, self.last)
    }
}

impl LogEntry {
    /// Parses the name of a file in [`LOG`].
    pub fn parse(file: &str) -> Option<Self> {
        let (_, end) = file.strip_suffix(LOG_SUFFIX)?.rsplit_once('-')?;
        Some(Self {
            name: LogName::parse_with_timeline(file)?,
            bytes: Some(end.split('.').next()?.parse().ok()?),
            has_purges: end.contains(PURGE_FLAG),
            is_final: end.contains(FINAL_FLAG),
        })
    }

    /// Returns the directory and the name of the file.
    pub fn path(&self) -> (String, String) {
        let (timeline, stem) = (&self.name.timeline, self.name.stem());
        let Some(bytes) = self.bytes else {
            let hour = self.name.until.0 / HOUR_MICROS;
            return (format!("{LOG}/{timeline}-{hour}"), stem + LOG_SUFFIX);
        };
        let purge = if self.has_purges { PURGE_FLAG } else { "" };
        let end = if self.is_final { FINAL_FLAG } else { "" };
        let file = format!("{timeline}-{stem}-{bytes}{purge}{end}{LOG_SUFFIX}");
        (LOG.to_owned(), file)
    }
}

impl LogFile {
    /// Returns the entry under which the file is stored.
    pub fn entry(&self, name: LogName) -> LogEntry {
        LogEntry {
            name,
            bytes: Some(self.commits.len() as u64),
            has_purges: !self.summary.purged_users.is_empty(),
            is_final: false,
        }
    }

    /// Adds the contents of the next file.
    pub fn append(&mut self, next: Self) {
        self.commits.extend(next.commits);
        self.summary.files.extend(next.summary.files);
        self.summary.purged_users.extend(next.summary.purged_users);
        self.summary.history = next.summary.history;
        self.summary.last_seq = next.summary.last_seq;
    }
}

impl LogSummary {
    /// Returns the files that a restore from `backup` needs. A merged log file also lists earlier ones, which may have expired.
    pub fn files_after(self, backup: &BackupInfo) -> impl Iterator<Item = BackupFile> {
        self.files.into_iter().filter(|file| {
            let shipped = (file.parts.first()).and_then(|part| LogName::of_part(&part.file));
            shipped.is_none_or(|name| name.follows(backup))
        })
    }
}

impl Repository {
    /// Writes a log file atomically and durably. Its directory and its parts must exist.
    pub(crate) fn write_log(&self, entry: &LogEntry, log: LogFile) -> Result<(), Error> {
        let header = Header {
            name: entry.name.clone(),
            summary: log.summary,
        };
        let mut plain = serde_json::to_vec(&header).expect("a header is plain data");
        plain.push(b'\n');
        plain.extend(log.commits);
        let mut stored = vec![VERSION];
        stored.extend_from_slice(&lz4_flex::block::compress_prepend_size(&plain));
        let checksum = crc32c::crc32c(&stored);
        stored.extend_from_slice(&checksum.to_be_bytes());
        let (directory, file) = entry.path();
        self.write_file(&directory, &file, stored, Sync::Yes)?;
        self.sync_directory(&directory)
    }

    /// Reads a log file, and verifies its checksum. If the file has been merged since it was listed, returns the merged file.
    pub(crate) fn read_log(&self, entry: &LogEntry) -> Result<LogFile, Error> {
        if let Some(log) = self.read_exact_log(entry)? {
            return Ok(log);
        }
        let listed = self.list(LOG)?;
        let others = listed.iter().filter_map(|file| LogEntry::parse(file));
        for merged in others.filter(|other| other.name.contains(&entry.name)) {
            if let Some(log) = self.read_exact_log(&merged)? {
                return Ok(log);
            }
        }
        Err(self.damaged_log(entry, "is missing"))
    }

    /// Reads a log file, and verifies its checksum. Returns `None` if it is missing.
    pub(crate) fn read_exact_log(&self, entry: &LogEntry) -> Result<Option<LogFile>, Error> {
        let (directory, file) = entry.path();
        let Some(stored) = self.read_file(&directory, &file)? else {
            return Ok(None);
        };
        let (body, _) = (stored.split_last_chunk::<4>())
            .filter(|(body, checksum)| crc32c::crc32c(body) == u32::from_be_bytes(**checksum))
            .ok_or_else(|| self.damaged_log(entry, "does not match its checksum"))?;
        let Some(compressed) = body.strip_prefix(&[VERSION]) else {
            let file = self.describe(&directory, &file);
            return Err(Error::NewerVersion { file });
        };
        let log = decode(compressed, &entry.name);
        log.map(Some)
            .ok_or_else(|| self.damaged_log(entry, "is not the log file of its name"))
    }

    fn damaged_log(&self, entry: &LogEntry, problem: &'static str) -> Error {
        let (directory, file) = entry.path();
        let file = self.describe(&directory, &file);
        Error::Damaged { file, problem }
    }
}

fn decode(compressed: &[u8], name: &LogName) -> Option<LogFile> {
    let mut header = lz4_flex::block::decompress_size_prepended(compressed).ok()?;
    let commits = header.split_off(header.iter().position(|byte| *byte == b'\n')? + 1);
    let Header { name: own, summary } = serde_json::from_slice(&header).ok()?;
    (own == *name && summary.files.iter().all(BackupFile::has_plain_names))
        .then_some(LogFile { summary, commits })
}
