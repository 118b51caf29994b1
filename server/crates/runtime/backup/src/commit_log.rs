//! The commit log of continuous backups: the names, contents and listing of its files.
//!
//! A *timeline* is an unbroken sequence of one node's commits. Its files have one directory for each hour, because listing
//! a file per second takes minutes in a bucket. A bucket lists no directories, so each has an empty index file next to it.

use std::collections::BTreeSet;

use kalam_model::Timestamp;
use kalam_store::{CapturedCommits, Sync};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::manifest::{self, BackupFile, BackupInfo};
use crate::repository::Repository;

pub(crate) const LOG: &str = "log";
pub(crate) const INDEX_SUFFIX: &str = ".hour";
const LOG_SUFFIX: &str = ".log";

/// The first byte of a log file.
const VERSION: u8 = 1;

const HOUR_MICROS: i64 = 3_600_000_000;

/// The identity of a log file. Its fields are those of [`CapturedCommits`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogName {
    pub timeline: String,
    pub until: Timestamp,
    pub after: u64,
    pub last: u64,
}

/// The directory with the log files that end in one hour.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogHour {
    pub timeline: String,
    /// The number of hours since the Unix epoch.
    number: i64,
}

/// The contents of a log file.
pub(crate) struct LogFile {
    /// The segments and uploads that the commits add.
    pub files: Vec<BackupFile>,
    pub commits: Vec<u8>,
}

/// The line of JSON that precedes the commits.
#[derive(Serialize, Deserialize)]
struct Header {
    name: LogName,
    files: Vec<BackupFile>,
}

impl LogName {
    pub fn new(timeline: &str, commits: &CapturedCommits) -> Self {
        Self {
            timeline: timeline.to_owned(),
            until: commits.until,
            after: commits.after,
            last: commits.last,
        }
    }

    /// Parses a name in the directory of an hour. It can have any suffix.
    pub fn parse(timeline: &str, name: &str) -> Option<Self> {
        let mut numbers = name.split(['-', '.']);
        Some(Self {
            timeline: timeline.to_owned(),
            until: Timestamp(numbers.next()?.parse().ok()?),
            after: numbers.next()?.parse().ok()?,
            last: numbers.next()?.parse().ok()?,
        })
    }

    /// Returns the log file that a part belongs to, or `None` if it belongs to a backup.
    pub fn of_part(part: &str) -> Option<Self> {
        let (timeline, rest) = manifest::split_id(part.strip_prefix("log-")?)?;
        Self::parse(timeline, rest.strip_prefix('-')?)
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

    pub fn hour(&self) -> LogHour {
        LogHour {
            timeline: self.timeline.clone(),
            number: self.until.0 / HOUR_MICROS,
        }
    }

    /// Returns whether the file covers a time after a backup of its timeline.
    pub fn follows(&self, backup: &BackupInfo) -> bool {
        Some(self.last) > backup.rocksdb_sequence || self.until > backup.created_at
    }

    fn file(&self) -> String {
        self.stem() + LOG_SUFFIX
    }

    fn stem(&self) -> String {
        format!("{}-{}-{}", self.until.0, self.after, self.last)
    }
}

impl LogHour {
    pub fn name(&self) -> String {
        format!("{}-{}", self.timeline, self.number)
    }

    pub fn directory(&self) -> String {
        format!("{LOG}/{}", self.name())
    }

    pub const fn start(&self) -> Timestamp {
        Timestamp(self.number.saturating_mul(HOUR_MICROS))
    }

    pub const fn end(&self) -> Timestamp {
        Timestamp(self.start().0.saturating_add(HOUR_MICROS))
    }
}

impl Repository {
    /// Returns the hours of all timelines, each timeline's in order.
    pub(crate) fn log_hours(&self) -> Result<BTreeSet<LogHour>, Error> {
        let parse = |name: &String| {
            let (timeline, rest) = manifest::split_id(name.strip_suffix(INDEX_SUFFIX)?)?;
            Some(LogHour {
                timeline: timeline.to_owned(),
                number: rest.strip_prefix('-')?.parse().ok()?,
            })
        };
        Ok(self.list(LOG)?.iter().filter_map(parse).collect())
    }

    pub(crate) fn logs_in(&self, hour: &LogHour) -> Result<BTreeSet<LogName>, Error> {
        let names = self.list(&hour.directory())?;
        let logs = names.iter().filter(|name| name.ends_with(LOG_SUFFIX));
        let parsed = logs.filter_map(|name| LogName::parse(&hour.timeline, name));
        Ok(parsed.collect())
    }

    /// Creates the directory of an hour and its index file, durably.
    pub(crate) fn create_log_hour(&self, hour: &LogHour) -> Result<(), Error> {
        self.create_directory(&hour.directory())?;
        self.write_file(LOG, &(hour.name() + INDEX_SUFFIX), Vec::new(), Sync::Yes)?;
        self.sync_directory(LOG)
    }

    /// Writes a log file atomically and durably. Its hour and its parts must exist.
    pub(crate) fn write_log(
        &self,
        name: &LogName,
        files: Vec<BackupFile>,
        commits: &[u8],
    ) -> Result<(), Error> {
        let header = Header {
            name: name.clone(),
            files,
        };
        let mut plain = serde_json::to_vec(&header).expect("a header is plain data");
        plain.push(b'\n');
        plain.extend_from_slice(commits);
        let mut stored = vec![VERSION];
        stored.extend_from_slice(&lz4_flex::compress_prepend_size(&plain));
        let checksum = crc32c::crc32c(&stored);
        stored.extend_from_slice(&checksum.to_be_bytes());
        let directory = name.hour().directory();
        self.write_file(&directory, &name.file(), stored, Sync::Yes)?;
        self.sync_directory(&directory)
    }

    /// Reads a log file, and verifies its checksum.
    pub(crate) fn read_log(&self, name: &LogName) -> Result<LogFile, Error> {
        let directory = name.hour().directory();
        let file = self.describe(&directory, &name.file());
        let damaged = |problem| Error::Damaged {
            file: file.clone(),
            problem,
        };
        let stored = self.read_file(&directory, &name.file())?;
        let stored = stored.ok_or_else(|| damaged("is missing"))?;
        let checked = (stored.split_last_chunk::<4>())
            .filter(|(body, checksum)| crc32c::crc32c(body) == u32::from_be_bytes(**checksum));
        let (body, _) = checked.ok_or_else(|| damaged("does not match its checksum"))?;
        let Some(compressed) = body.strip_prefix(&[VERSION]) else {
            return Err(Error::NewerVersion { file });
        };
        decode(compressed, name).ok_or_else(|| damaged("is not the log file of its name"))
    }
}

fn decode(compressed: &[u8], name: &LogName) -> Option<LogFile> {
    let mut header = lz4_flex::decompress_size_prepended(compressed).ok()?;
    let commits = header.split_off(header.iter().position(|byte| *byte == b'\n')? + 1);
    let Header { name: own, files } = serde_json::from_slice(&header).ok()?;
    (own == *name && files.iter().all(BackupFile::has_plain_names))
        .then_some(LogFile { files, commits })
}
