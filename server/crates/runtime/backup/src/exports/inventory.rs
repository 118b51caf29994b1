//! The list of a node's exports and their files, with the limits that keep one user from filling the disk.
//!
//! A completed export is `<id>.zip` and its record `<id>.json`, which is written last. Startup deletes the files of all
//! other exports.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kalam_engine::{Engine, Job, JobKind, JobStatus};
use kalam_model::{Timestamp, UserId, UserRecord};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::ExportOptions;
use super::archive::file_error;
use crate::user_data_error::UserDataError;

/// The number of exports that are kept of one user. A further export replaces one of them.
const PER_USER_MAX: usize = 3;

/// The maximum number of exports on a node, which bounds the work at startup.
const RECORDS_MAX: usize = 10_000;

/// The maximum number of unfinished exports. It leaves most of the job list to other jobs.
const UNFINISHED_MAX: usize = 100;

/// A century. It keeps the expiry time within the range of a DATETIME.
const KEEP_SECONDS_MAX: u64 = 100 * 365 * 86_400;

/// The state of one export, as it is stored and sent to other nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExportRecord {
    /// The id of the export's job.
    pub id: String,
    pub user: UserId,
    /// Distinguishes the account from one of the same name in a database that has replaced this one.
    account_created_at: Timestamp,
    requested_by: UserId,
    pub status: JobStatus,
    /// A summary or an error that the user may see.
    pub message: String,
    pub bytes: u64,
    pub created_at: Timestamp,
    /// `None` until the export has finished.
    pub expires_at: Option<Timestamp>,
}

impl ExportRecord {
    /// Returns whether the user has started the export. An administrator's can have owned rows that the user may not read.
    pub(super) fn is_own(&self) -> bool {
        self.requested_by == self.user
    }
}

/// The exports that SHOW EXPORT lists.
#[derive(Clone, Serialize, Deserialize)]
pub struct ExportFilter {
    pub user: UserId,
    /// Whether the exports that `user` has started for other users are included.
    pub includes_requested: bool,
    /// Whether the caller is an administrator, who also sees the exports that the user has not started.
    pub is_admin: bool,
}

/// The exports of this node.
pub(super) struct Inventory {
    engine: Arc<Engine>,
    options: ExportOptions,
    records: Mutex<Vec<ExportRecord>>,
}

impl Inventory {
    /// Loads the completed exports. A directory that cannot be read does not keep the database from starting.
    pub fn load(engine: Arc<Engine>, options: ExportOptions) -> Self {
        let records = load_records(&options.dir).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::error!(%error, dir = %options.dir.display(), "failed to read the exports");
            }
            Vec::new()
        });
        Self {
            engine,
            options,
            records: Mutex::new(records),
        }
    }

    /// Adds a queued export, and returns its job.
    pub fn add(&self, account: &UserRecord, requested_by: &UserId) -> Result<Job, UserDataError> {
        let (jobs, user) = (self.engine.cold().jobs(), &account.id);
        let mut records = self.records.lock();
        let unfinished = Vec::from_iter(records.iter().filter(|one| one.expires_at.is_none()));
        if let Some(own) = unfinished.iter().find(|one| one.user == *user) {
            let (user, id) = (user.clone(), own.id.clone());
            return Err(UserDataError::Unfinished { user, id });
        }
        let replaces = records.iter().filter(|one| one.user == *user).count() >= PER_USER_MAX;
        if unfinished.len() >= UNFINISHED_MAX || (!replaces && records.len() >= RECORDS_MAX) {
            return Err(UserDataError::TooManyExports);
        }
        jobs.check_capacity()?;
        let job = jobs.add(JobKind::UserExport, json!({"user": user}))?;
        let replaced = replaces.then(|| take_expendable(&mut records, user));
        let info = job.info();
        records.push(ExportRecord {
            id: info.id,
            user: user.clone(),
            account_created_at: account.created_at,
            requested_by: requested_by.clone(),
            status: JobStatus::Queued,
            message: String::new(),
            bytes: 0,
            created_at: info.created_at,
            expires_at: None,
        });
        drop(records);
        self.discard(replaced.flatten());
        Ok(job)
    }

    /// Marks an export as running, and creates its file.
    pub fn create_file(&self, id: &str) -> Result<File, UserDataError> {
        self.change(id, |record| record.status = JobStatus::Running)?;
        let mut directory = DirBuilder::new();
        directory.recursive(true).mode(0o700);
        directory.create(&self.options.dir).map_err(file_error)?;
        File::create(self.zip_path(id)).map_err(file_error)
    }

    /// Accounts for more bytes of a running export. At a limit, it deletes older exports of the same user, but never
    /// those of another user.
    pub fn reserve(&self, id: &str, bytes: u64) -> Result<(), UserDataError> {
        let (user_bytes_max, bytes_max) = (self.options.user_bytes_max, self.options.bytes_max);
        self.engine.store().check_room(&self.options.dir, bytes)?;
        let mut records = self.records.lock();
        let position = position_of(&records, id)?;
        let (user, size) = (
            records[position].user.clone(),
            records[position].bytes + bytes,
        );
        let own_bytes = |records: &[ExportRecord]| total_bytes(records, |one| one.user == user);
        let others = total_bytes(&records, |one| one.user != user);
        if size > user_bytes_max {
            let bytes_max = user_bytes_max;
            return Err(UserDataError::ExportTooLarge { bytes_max });
        }
        if others + size > bytes_max {
            return Err(UserDataError::ExportsFull { bytes_max });
        }
        records[position].bytes = size;
        let mut replaced = Vec::new();
        while own_bytes(records.as_slice()) > user_bytes_max.min(bytes_max - others)
            && let Some(older) = take_expendable(&mut records, &user)
        {
            replaced.push(older);
        }
        drop(records);
        self.discard(replaced);
        Ok(())
    }

    /// Stores the record of an export whose file is complete, and makes the export available.
    pub fn complete(&self, id: &str, bytes: u64, message: String) -> Result<(), UserDataError> {
        let completed = ExportRecord {
            status: JobStatus::Completed,
            message,
            bytes,
            expires_at: Some(self.expiry()),
            ..self.get(id).ok_or(UserDataError::Cancelled)?
        };
        // No fsync is needed: if a crash loses the record, startup deletes the file.
        let text = serde_json::to_vec(&completed)
            .map_err(|_| UserDataError::Internal("an export record cannot be serialized"))?;
        fs::write(self.record_path(id), text).map_err(file_error)?;
        self.change(id, |record| *record = completed)
    }

    /// Deletes the files of an export that has failed or was cancelled. Its record stays until it expires.
    pub fn abandon(&self, id: &str, status: JobStatus, message: String) {
        self.remove_files(id);
        let expires_at = Some(self.expiry());
        // The record is already gone if the user was purged.
        let _ = self.change(id, |record| {
            (record.status, record.message) = (status, message);
            (record.bytes, record.expires_at) = (0, expires_at);
        });
    }

    /// Returns an export, unless it is obsolete.
    pub fn get(&self, id: &str) -> Option<ExportRecord> {
        self.select(|record| record.id == id).pop()
    }

    pub fn list(&self, filter: &ExportFilter) -> Vec<ExportRecord> {
        self.select(|record| {
            (record.user == filter.user && (filter.is_admin || record.is_own()))
                || (filter.includes_requested && record.requested_by == filter.user)
        })
    }

    /// Deletes the obsolete exports, and returns the size of the others.
    pub fn remove_obsolete(&self) -> u64 {
        let mut obsolete = self.records.lock().clone();
        obsolete.retain(|record| self.is_obsolete(record));
        let ids = BTreeSet::from_iter(obsolete.iter().map(|record| record.id.clone()));
        self.records
            .lock()
            .retain(|record| !ids.contains(&record.id));
        self.discard(obsolete);
        total_bytes(&self.records.lock(), |_| true)
    }

    pub fn zip_path(&self, id: &str) -> PathBuf {
        self.options.dir.join(format!("{id}.zip"))
    }

    fn record_path(&self, id: &str) -> PathBuf {
        self.options.dir.join(format!("{id}.json"))
    }

    fn select(&self, is_wanted: impl Fn(&ExportRecord) -> bool) -> Vec<ExportRecord> {
        let records = self.records.lock();
        let mut found = Vec::from_iter(records.iter().filter(|one| is_wanted(one)).cloned());
        drop(records);
        found.retain(|record| !self.is_obsolete(record));
        found
    }

    /// Returns whether an export has expired, or its account no longer exists. An account that cannot be read counts
    /// as existing.
    fn is_obsolete(&self, record: &ExportRecord) -> bool {
        let is_gone = |account: Option<Arc<UserRecord>>| {
            account.is_none_or(|account| {
                account.purged_at.is_some() || account.created_at != record.account_created_at
            })
        };
        record.expires_at.is_some_and(|at| at <= Timestamp::now())
            || self.engine.users().get(&record.user).is_ok_and(is_gone)
    }

    fn change(
        &self,
        id: &str,
        change: impl FnOnce(&mut ExportRecord),
    ) -> Result<(), UserDataError> {
        let mut records = self.records.lock();
        let position = position_of(&records, id)?;
        change(&mut records[position]);
        Ok(())
    }

    fn expiry(&self) -> Timestamp {
        Timestamp::now().plus_ms(self.options.keep_seconds.min(KEEP_SECONDS_MAX) * 1_000)
    }

    /// Deletes the jobs and files of exports that are no longer listed.
    fn discard(&self, records: impl IntoIterator<Item = ExportRecord>) {
        for record in records {
            self.engine.cold().jobs().remove(&record.id);
            self.remove_files(&record.id);
        }
    }

    fn remove_files(&self, id: &str) {
        remove_file(&self.record_path(id));
        remove_file(&self.zip_path(id));
    }
}

/// Returns the position of a running export. It has no record if its user was purged.
fn position_of(records: &[ExportRecord], id: &str) -> Result<usize, UserDataError> {
    let position = records.iter().position(|record| record.id == id);
    position.ok_or(UserDataError::Cancelled)
}

fn total_bytes(records: &[ExportRecord], is_counted: impl Fn(&ExportRecord) -> bool) -> u64 {
    let counted = records.iter().filter(|record| is_counted(record));
    counted.map(|record| record.bytes).sum()
}

/// Removes the user's finished export that is least useful: one without a file, or else the oldest.
fn take_expendable(records: &mut Vec<ExportRecord>, user: &UserId) -> Option<ExportRecord> {
    let (position, _) = records
        .iter()
        .enumerate()
        .filter(|(_, record)| record.user == *user && record.expires_at.is_some())
        .min_by_key(|(_, record)| (record.status == JobStatus::Completed, record.created_at))?;
    Some(records.remove(position))
}

/// Returns the records of the completed exports, and deletes the files of all other exports.
fn load_records(dir: &Path) -> io::Result<Vec<ExportRecord>> {
    let mut stems = BTreeSet::new();
    for entry in fs::read_dir(dir)? {
        stems.insert(entry?.path().with_extension(""));
    }
    let mut records = Vec::new();
    for stem in stems {
        let (record_path, zip_path) = (stem.with_extension("json"), stem.with_extension("zip"));
        let is_complete = |record: &ExportRecord| {
            dir.join(&record.id) == stem
                && fs::metadata(&zip_path).is_ok_and(|file| file.len() == record.bytes)
        };
        let text = fs::read(&record_path).unwrap_or_default();
        match serde_json::from_slice::<ExportRecord>(&text) {
            Ok(record) if is_complete(&record) => records.push(record),
            _ if is_export_name(&stem) => {
                remove_file(&record_path);
                remove_file(&zip_path);
            }
            _ => {}
        }
    }
    Ok(records)
}

/// Returns whether a file is named after an export job. Other files are not the server's to delete.
fn is_export_name(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name.as_encoded_bytes().starts_with(b"UE-"))
}

fn remove_file(path: &Path) {
    if let Err(error) = fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::error!(%error, file = %path.display(), "failed to delete an export");
    }
}
