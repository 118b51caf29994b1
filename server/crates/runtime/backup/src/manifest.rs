//! The manifest, which describes one backup and lists its files with their checksums, and the ids of backups.

use std::collections::BTreeSet;

use chrono::{DateTime, NaiveDateTime, SecondsFormat};
use kalam_model::{RaftGroup, SeqId, Timestamp, UploadId, UserId};
use kalam_store::history::History;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::error::Error;

/// The newest version of the backup format, whose commit log has no directories. A backup without a log has the lowest
/// version that has all its kinds of files.
const VERSION: u32 = 4;

/// The format of the time at the start of an id. Ids therefore sort by time.
const TIME_FORMAT: &str = "%Y%m%dT%H%M%S%3fZ";

/// The length of an id, such as `20261226T101857123Z-3fa9c1`.
const ID_BYTES: usize = 26;

/// The complete description of a backup.
#[derive(Serialize, Deserialize)]
pub(crate) struct Manifest {
    version: u32,
    pub info: BackupInfo,
    pub files: Vec<BackupFile>,
    /// The users that were purged since the repository's oldest backup, so that a restore of an earlier state can name them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub purged_users: Vec<UserId>,
}

/// The summary of a backup.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BackupInfo {
    pub id: String,
    /// Identifies the data. It is the same on all members of a cluster, and a restore keeps it.
    pub database_id: String,
    /// `None` in the backup of an older release.
    pub(crate) history: Option<History>,
    /// The cluster or single node that created the backup. Only the owner reuses its files.
    pub(crate) owner: String,
    /// The node that created the backup. The names of RocksDB's files are unique only within one node.
    pub(crate) node: String,
    pub server_version: String,
    pub is_scheduled: bool,
    /// The time without a newer scheduled backup after which the history counts as stopped.
    pub(crate) lapse_ms: Option<u64>,
    /// The time of the state that the backup contains.
    pub created_at: Timestamp,
    pub finished_at: Timestamp,
    pub last_seq: SeqId,
    /// RocksDB's sequence number of the last commit. `None` if the backup was created without verifying RocksDB's files.
    pub(crate) rocksdb_sequence: Option<u64>,
    /// The timeline of the commit log that continues this backup, if there is one.
    pub(crate) timeline: Option<String>,
    /// The end of that log. Only a listing sets it, and a restore that leaves the log out.
    #[serde(skip)]
    pub restorable_until: Option<Timestamp>,
    pub files: u64,
    pub bytes: u64,
    /// The number of files that were copied completely or in part. Earlier backups already had the others.
    pub copied_files: u64,
    pub copied_bytes: u64,
}

/// One file of the original, stored as a list of parts.
#[derive(Serialize, Deserialize)]
pub(crate) struct BackupFile {
    pub kind: FileKind,
    /// The name without a directory. It is unique within the backup.
    pub name: String,
    /// For a file that never changes, a value that distinguishes it from other files with the same name and size.
    pub fingerprint: Option<String>,
    pub parts: Vec<Part>,
}

/// The role of a file, which determines where a restore puts it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FileKind {
    Database,
    Segment,
    Key,
    Upload,
    /// The keys of a user group that the database lacks. Each part is a part of a Raft snapshot.
    Group,
}

/// A file in the repository. Several backups can share it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Part {
    /// The name, which starts with the id of the backup that wrote the part.
    pub file: String,
    pub bytes: u64,
    pub crc32c: u32,
}

/// The stored form of a manifest.
#[derive(Serialize, Deserialize)]
struct Envelope {
    /// The checksum of the JSON text of `backup`.
    crc32c: u32,
    backup: Box<RawValue>,
}

/// The field that every version of the manifest has.
#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

impl Manifest {
    /// Creates a manifest, and fills in the counts of `info` from the files.
    pub fn new(mut info: BackupInfo, files: Vec<BackupFile>) -> Self {
        for file in &files {
            let is_copied = |part: &&Part| part.file.starts_with(&info.id);
            let copied = file.parts.iter().filter(is_copied);
            let copied_bytes: u64 = copied.map(|part| part.bytes).sum();
            info.files += 1;
            info.bytes += file.bytes();
            info.copied_files += u64::from(copied_bytes > 0);
            info.copied_bytes += copied_bytes;
        }
        let version_of = |file: &BackupFile| match file.kind {
            FileKind::Group => 3,
            FileKind::Upload => 2,
            FileKind::Database | FileKind::Segment | FileKind::Key => 1,
        };
        let lowest = if info.timeline.is_some() { VERSION } else { 1 };
        Self {
            version: files.iter().map(version_of).fold(lowest, u32::max),
            info,
            files,
            purged_users: Vec::new(),
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let backup = serde_json::value::to_raw_value(self).expect("a manifest is plain data");
        let crc32c = crc32c::crc32c(backup.get().as_bytes());
        serde_json::to_vec(&Envelope { crc32c, backup }).expect("an envelope is plain data")
    }

    /// Parses and checks the manifest of the backup `id`. `file` names it in errors.
    pub fn decode(bytes: &[u8], id: &str, file: &str) -> Result<Self, Error> {
        let damaged = |problem: &'static str| Error::Damaged {
            file: file.to_owned(),
            problem,
        };
        let malformed = |_: serde_json::Error| damaged("is not a valid manifest");
        let envelope: Envelope = serde_json::from_slice(bytes).map_err(malformed)?;
        let text = envelope.backup.get();
        if crc32c::crc32c(text.as_bytes()) != envelope.crc32c {
            return Err(damaged("does not match its checksum"));
        }
        let versioned: Versioned = serde_json::from_str(text).map_err(malformed)?;
        if versioned.version > VERSION {
            let file = file.to_owned();
            return Err(Error::NewerVersion { file });
        }
        let manifest: Self = serde_json::from_str(text).map_err(malformed)?;
        if manifest.info.id != id {
            return Err(damaged("is the manifest of another backup"));
        }
        manifest.check(file)?;
        Ok(manifest)
    }

    /// Checks the names of the files. They become paths, so none may lead out of its directory.
    pub fn check(&self, file: &str) -> Result<(), Error> {
        let names = BTreeSet::from_iter(self.files.iter().map(|file| file.name.as_str()));
        let problem = if !self.files.iter().all(BackupFile::has_plain_names) {
            "lists a file with an invalid name"
        } else if names.len() < self.files.len() {
            "lists a file twice"
        } else if !names.contains("CURRENT") {
            "lists no database"
        } else {
            return Ok(());
        };
        let file = file.to_owned();
        Err(Error::Damaged { file, problem })
    }

    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        self.files.iter().flat_map(|file| &file.parts)
    }
}

impl BackupInfo {
    /// Returns the id of the backup's history. An older release has recorded only the owner, whose first history has the same id.
    #[must_use]
    pub fn history_id(&self) -> &str {
        self.history.as_ref().map_or(&self.owner, |own| &own.id)
    }

    /// Returns the parent of the backup's history, and the time of the state that it has inherited.
    #[must_use]
    pub fn fork(&self) -> Option<(&str, Timestamp)> {
        let parent = self.history.as_ref()?.parent()?;
        Some((&parent.id, parent.forked_at?))
    }

    /// Returns the time of the last state in the backup or its log.
    pub(crate) fn last_time(&self) -> Timestamp {
        self.restorable_until.unwrap_or(self.created_at)
    }

    /// Returns the end of the commit log, if it is known and later than the backup.
    #[must_use]
    pub fn later_log_end(&self) -> Option<Timestamp> {
        self.restorable_until.filter(|end| *end > self.created_at)
    }
}

impl BackupFile {
    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    pub fn has_plain_names(&self) -> bool {
        is_plain_name(&self.name) && self.parts.iter().all(|part| is_plain_name(&part.file))
    }

    /// Returns the checksum of the whole file.
    pub fn crc32c(&self) -> u32 {
        let append =
            |start, part: &Part| crc32c::crc32c_combine(start, part.crc32c, part.bytes as usize);
        self.parts.iter().fold(0, append)
    }
}

/// Returns the name under which a manifest lists an uploaded file.
pub(crate) fn upload_name(id: UploadId) -> String {
    format!("upload-{}", id.0)
}

pub(crate) fn group_name(group: RaftGroup) -> String {
    format!("group-{}", group.0)
}

/// Returns a new id for a backup that starts at this time.
pub(crate) fn new_id(at: Timestamp) -> Result<String, Error> {
    Ok(format!("{}-{:06x}", format_time(at), random()? >> 40))
}

/// Returns the time of a backup's id, or `None` if the string is not an id.
pub(crate) fn time_of(id: &str) -> Option<Timestamp> {
    let (time, digits) = id.split_once('-')?;
    let time = NaiveDateTime::parse_from_str(time, TIME_FORMAT).ok()?;
    let is_id = id.len() == ID_BYTES && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_id.then(|| Timestamp(time.and_utc().timestamp_micros()))
}

/// Splits the name of a file in a repository into the id at its start and the rest.
pub(crate) fn split_id(name: &str) -> Option<(&str, &str)> {
    name.split_at_checked(ID_BYTES)
        .filter(|(id, _)| time_of(id).is_some())
}

/// Formats a time for use in a file name.
pub(crate) fn format_time(at: Timestamp) -> String {
    let time = DateTime::from_timestamp_micros(at.0).unwrap_or_default();
    time.format(TIME_FORMAT).to_string()
}

/// Formats a time as a restore accepts it.
#[must_use]
pub fn iso_8601(time: Timestamp) -> String {
    let time = DateTime::from_timestamp_micros(time.0).unwrap_or_default();
    time.to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

pub(crate) fn random() -> Result<u64, Error> {
    getrandom::u64().map_err(|_| kalam_engine::Error::Random.into())
}

fn is_plain_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    name.starts_with(|first: char| first.is_ascii_alphanumeric()) && name.bytes().all(is_plain)
}
