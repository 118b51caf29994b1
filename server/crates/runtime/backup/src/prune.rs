//! Deletes expired backups, and the parts and log files that no backup uses.
//!
//! Several servers can write to one repository without a lock. A backup writes its [`Marker`] before it reads a manifest
//! or writes a part, and removes the marker after it has written its own manifest. Pruning lists the parts, then the
//! markers, then the manifests. Unless it finds a marker, it therefore sees every manifest that uses a listed part.

use std::collections::{BTreeMap, BTreeSet};

use kalam_model::Timestamp;
use kalam_store::Sync;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::commit_log::{LOG, LogName};
use crate::error::Error;
use crate::log_index::{HOUR_SUFFIX, LogHour, LogIndex};
use crate::manifest::{self, BackupInfo};
use crate::private_files::UNFINISHED;
use crate::repository::{FILES, MANIFEST_SUFFIX, MANIFESTS, MARKER_SUFFIX, Repository};
use crate::select_history;

/// How often a running backup rewrites its marker.
const RENEWAL_MS: u64 = 60_000;

/// The age at which the marker of another node counts as abandoned.
const ABANDONED_MS: u64 = 3_600_000;

/// The file that announces a running backup. It need not be durable, because a crash also ends the backup.
pub(crate) struct Marker<'a> {
    repository: &'a Repository,
    name: String,
    contents: Mutex<MarkerContents>,
}

/// The stored form of a marker.
#[derive(Serialize, Deserialize)]
struct MarkerContents {
    node: String,
    renewed_at: Timestamp,
}

impl<'a> Marker<'a> {
    pub fn create(repository: &'a Repository, id: &str, node: &str) -> Result<Self, Error> {
        let contents = MarkerContents {
            node: node.to_owned(),
            renewed_at: Timestamp::now(),
        };
        let name = format!("{id}{MARKER_SUFFIX}");
        repository.write_file(MANIFESTS, &name, contents.encode(), Sync::No)?;
        Ok(Self {
            repository,
            name,
            contents: Mutex::new(contents),
        })
    }

    /// Rewrites the marker if that is due.
    pub fn renew(&self) -> Result<(), Error> {
        let (mut contents, now) = (self.contents.lock(), Timestamp::now());
        if now < contents.renewed_at.plus_ms(RENEWAL_MS) {
            return Ok(());
        }
        self.check_present()?;
        contents.renewed_at = now;
        self.repository
            .write_file(MANIFESTS, &self.name, contents.encode(), Sync::No)
    }

    /// Fails if another node has removed the marker, and may have removed the backup's parts.
    pub fn check_present(&self) -> Result<(), Error> {
        let stored = self.repository.read_file(MANIFESTS, &self.name)?;
        stored.map(drop).ok_or(Error::Abandoned)
    }
}

impl MarkerContents {
    fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a marker is plain data")
    }
}

/// The scheduled backups that are kept: the newest `count`, and all that are younger than `period_ms`.
#[derive(Clone, Copy)]
pub(crate) struct Retention {
    pub count: usize,
    pub period_ms: u64,
    /// The time without a newer backup after which a restore assumes that this history has stopped.
    pub lapse_ms: u64,
}

/// Deletes the manifests of the scheduled backups that are not kept. Those are the backups of the history that has just created
/// `newest`, and of the histories that it has replaced. Any other history may belong to a server that is only switched off.
pub(crate) fn expire(
    repository: &Repository,
    newest: &BackupInfo,
    keep: Retention,
) -> Result<(), Error> {
    let (mut all, now) = (repository.complete_backups()?, Timestamp::now());
    all.retain(|info| info.database_id == newest.database_id);
    let is_own = |id: &str| id == newest.history_id();
    if !all.iter().all(|info| is_own(info.history_id())) {
        LogIndex::read(repository)?.add_log_ends(all.iter_mut())?;
    }
    let mut expiring = select_history::by_history(&all);
    expiring.retain(|id, backups| is_own(id) || backups.is_replaced_by(newest));
    let backups =
        (all.iter()).filter(|info| info.is_scheduled && expiring.contains_key(info.history_id()));
    let is_old =
        |info: &&BackupInfo| now.unix_ms().abs_diff(info.created_at.unix_ms()) >= keep.period_ms;
    for expired in backups.skip(keep.count).filter(is_old) {
        tracing::info!(backup = expired.id, "deleting an expired backup");
        repository.remove(MANIFESTS, &format!("{}{MANIFEST_SUFFIX}", expired.id))?;
    }
    Ok(())
}

/// Deletes the parts that no manifest lists, and the markers of finished and abandoned backups. While another node is
/// writing a backup, the parts are left to that node. `node` must have no backup running.
pub(crate) fn remove_unused(repository: &Repository, node: &str) -> Result<(), Error> {
    let started = Timestamp::now();
    let mut unused = BTreeSet::from_iter(repository.list(FILES)?);
    if remove_markers(repository, node)? > 0 {
        return Ok(());
    }
    let mut logs = LogRetention {
        oldest_backups: BTreeMap::new(),
        abandoned_before: started.minus_ms(ABANDONED_MS),
    };
    for id in repository.ids()?.with_manifest {
        let Some(manifest) = repository.read_manifest(&id)? else {
            continue;
        };
        for part in manifest.parts() {
            unused.remove(&part.file);
        }
        if let Some(timeline) = manifest.info.timeline.clone() {
            logs.oldest_backups.entry(timeline).or_insert(manifest.info);
        }
    }
    unused.retain(|name| match LogName::of_part(name) {
        Some(log) => logs.is_unused(&log),
        None => manifest::split_id(name).is_some(),
    });
    let mut unused_logs = repository.list(LOG)?;
    unused_logs
        .retain(|name| LogName::parse_with_timeline(name).is_some_and(|log| logs.is_unused(&log)));
    let hours = LogIndex::read(repository)?.hours;
    if !unused.is_empty() || !unused_logs.is_empty() || !hours.is_empty() {
        // Otherwise a crash could bring back a deleted manifest without its files.
        repository.sync_directory(MANIFESTS)?;
    }
    repository.remove_all(FILES, &Vec::from_iter(unused))?;
    repository.remove_all(LOG, &unused_logs)?;
    hours
        .iter()
        .try_for_each(|hour| logs.prune(repository, hour))
}

/// The rule for the log files that no restore can use.
struct LogRetention {
    /// The oldest backup of each timeline.
    oldest_backups: BTreeMap<String, BackupInfo>,
    /// A timeline without a backup may get one at any moment. It needs no earlier file, even if the clocks differ.
    abandoned_before: Timestamp,
}

impl LogRetention {
    fn is_unused(&self, log: &LogName) -> bool {
        match self.oldest_backups.get(&log.timeline) {
            Some(backup) => !log.follows(backup),
            // A wrong clock may have dated the file in the future.
            None => {
                log.until < self.abandoned_before
                    || log.until > self.abandoned_before.plus_ms(2 * ABANDONED_MS)
            }
        }
    }

    fn prune(&self, repository: &Repository, hour: &LogHour) -> Result<(), Error> {
        let oldest = self.oldest_backups.get(&hour.timeline);
        if hour.start() > oldest.map_or(self.abandoned_before, |backup| backup.created_at) {
            return Ok(());
        }
        let directory = hour.directory();
        let is_unused = |name: &String| {
            LogName::parse(&hour.timeline, name).is_some_and(|log| self.is_unused(&log))
        };
        let names = repository.list(&directory)?;
        let (unused, kept): (Vec<_>, Vec<_>) = names.into_iter().partition(is_unused);
        repository.remove_all(&directory, &unused)?;
        if kept.is_empty() && hour.end() < self.abandoned_before {
            repository.remove_directory(&directory)?;
            repository.remove(LOG, &(hour.name() + HOUR_SUFFIX))?;
        }
        Ok(())
    }
}

/// Removes the markers and unfinished manifests of the backups that are not running. Returns the number of running
/// backups.
fn remove_markers(repository: &Repository, node: &str) -> Result<usize, Error> {
    let mut running = 0;
    for id in repository.ids()?.with_marker {
        let name = format!("{id}{MARKER_SUFFIX}");
        let stored = repository.read_file(MANIFESTS, &name)?;
        let contents = stored.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let is_running = contents.is_some_and(|contents: MarkerContents| {
            contents.node != node && Timestamp::now() < contents.renewed_at.plus_ms(ABANDONED_MS)
        });
        if is_running {
            running += 1;
        } else {
            repository.remove(MANIFESTS, &format!("{id}{MANIFEST_SUFFIX}{UNFINISHED}"))?;
            repository.remove(MANIFESTS, &name)?;
        }
    }
    Ok(running)
}
