//! Chooses the backup and the log files from which a restore builds the state at a time.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, SecondsFormat};
use kalam_model::Timestamp;

use crate::commit_log::{LOG, LogHour, LogName};
use crate::error::Error;
use crate::manifest::{BackupInfo, Manifest};
use crate::repository::Repository;

/// The state that a restore is asked for.
#[derive(Clone, Copy, Debug)]
pub enum RestoreTarget {
    /// The state of a backup.
    Backup,
    Time(Timestamp),
    /// The last commit that the log has after a backup.
    LastCommit,
}

/// The files that contain the state of the database at one time.
pub(crate) struct RestorePoint {
    pub manifest: Manifest,
    /// The log files after the backup, in order and without a gap.
    pub logs: Vec<LogName>,
    pub time: Timestamp,
}

impl Repository {
    /// Finds the files for a target. `id` names the backup from which the restore starts.
    pub(crate) fn restore_point(
        &self,
        id: Option<&str>,
        target: RestoreTarget,
    ) -> Result<RestorePoint, Error> {
        let manifest = match target {
            RestoreTarget::Time(time) => self.backup_before(time, id)?,
            RestoreTarget::Backup => {
                let mut manifest = self.choose(id)?;
                self.add_log_ends(std::iter::once(&mut manifest.info))?;
                manifest
            }
            RestoreTarget::LastCommit => self.backup_with_last_commit(id)?,
        };
        let created_at = manifest.info.created_at;
        let (logs, time) = match target {
            RestoreTarget::Backup => (Vec::new(), created_at),
            RestoreTarget::Time(time) => (self.logs_after(&manifest.info, Some(time))?, time),
            RestoreTarget::LastCommit => {
                let logs = self.logs_after(&manifest.info, None)?;
                let time = logs.last().map_or(created_at, |last| last.until);
                (logs, time.max(created_at))
            }
        };
        Ok(RestorePoint {
            manifest,
            logs,
            time,
        })
    }

    /// Sets `restorable_until` in the backups that have a timeline.
    pub(crate) fn add_log_ends<'a>(
        &self,
        backups: impl Iterator<Item = &'a mut BackupInfo>,
    ) -> Result<(), Error> {
        let backups = Vec::from_iter(backups.filter(|info| info.timeline.is_some()));
        if backups.is_empty() {
            return Ok(());
        }
        let mut ends = BTreeMap::<Option<String>, Timestamp>::new();
        for hour in self.log_hours()?.iter().rev() {
            let timeline = Some(hour.timeline.clone());
            if !ends.contains_key(&timeline)
                && backups.iter().any(|info| info.timeline == timeline)
                && let Some(last) = self.logs_in(hour)?.pop_last()
            {
                ends.insert(timeline, last.until);
            }
        }
        for info in backups {
            let end = ends.get(&info.timeline).copied().unwrap_or_default();
            info.restorable_until = Some(end.max(info.created_at));
        }
        Ok(())
    }

    /// Returns the log files from a backup up to a time, or to the end of its timeline. Fails if one is missing.
    pub(crate) fn logs_after(
        &self,
        backup: &BackupInfo,
        until: Option<Timestamp>,
    ) -> Result<Vec<LogName>, Error> {
        let (Some(timeline), Some(mut reached)) = (&backup.timeline, backup.rocksdb_sequence)
        else {
            return Ok(Vec::new());
        };
        let missing_after = |logs: &[LogName]| {
            let time = logs.last().map_or(backup.created_at, |last| last.until);
            Error::Damaged {
                file: format!("{} after {}", self.describe(LOG, timeline), iso_8601(time)),
                problem: "lacks a log file",
            }
        };
        // The checkpoint precedes `created_at`, so its next commits can be in the hour before.
        let first_end = backup.created_at.minus_ms(3_600_000);
        let is_needed = |hour: &&LogHour| hour.timeline == *timeline && hour.end() > first_end;
        let mut logs = Vec::new();
        for hour in self.log_hours()?.iter().filter(is_needed) {
            for log in self.logs_in(hour)? {
                if !log.follows(backup) {
                    continue;
                }
                if log.after > reached {
                    return Err(missing_after(&logs));
                }
                reached = reached.max(log.last);
                let is_last = until.is_some_and(|until| log.until >= until);
                logs.push(log);
                if is_last {
                    return Ok(logs);
                }
            }
        }
        if until.is_some_and(|until| until > backup.created_at) {
            return Err(missing_after(&logs));
        }
        Ok(logs)
    }

    /// Returns the newest backup from which the log reaches a time.
    fn backup_before(&self, time: Timestamp, id: Option<&str>) -> Result<Manifest, Error> {
        let mut backups = match id {
            Some(id) => vec![self.require_manifest(id)?.info],
            None => self.complete_backups()?,
        };
        self.add_log_ends(backups.iter_mut())?;
        let covers =
            |info: &&BackupInfo| info.created_at <= time && Some(time) <= info.restorable_until;
        let databases = BTreeSet::from_iter(backups.iter().map(|info| &info.database_id));
        let owners = BTreeSet::from_iter(backups.iter().filter(covers).map(|info| &info.owner));
        if databases.len() > 1 || owners.len() > 1 {
            return Err(self.several_databases(&backups));
        }
        match backups.iter().find(covers) {
            Some(backup) => self.require_manifest(&backup.id),
            None => Err(Error::TimeNotCovered {
                time: iso_8601(time),
                repository: self.to_string(),
                covered: describe_ranges(&backups),
            }),
        }
    }

    /// Returns the backup `id` or the newest one, unless that is a manual backup and the log of an older one reaches further.
    fn backup_with_last_commit(&self, id: Option<&str>) -> Result<Manifest, Error> {
        let newest = self.choose(id)?;
        if id.is_some() || newest.info.timeline.is_some() {
            return Ok(newest);
        }
        let mut backups = self.complete_backups()?;
        self.add_log_ends(backups.iter_mut())?;
        let reaches_further =
            |info: &&BackupInfo| info.restorable_until > Some(newest.info.created_at);
        match backups.iter().find(reaches_further) {
            Some(backup) => self.require_manifest(&backup.id),
            None => Ok(newest),
        }
    }
}

/// Formats a time as a restore accepts it.
#[must_use]
pub fn iso_8601(time: Timestamp) -> String {
    let time = DateTime::from_timestamp_micros(time.0).unwrap_or_default();
    time.to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

/// Lists the period of each timeline. The newest backup comes first.
fn describe_ranges(backups: &[BackupInfo]) -> String {
    let mut seen = BTreeSet::new();
    let oldest = (backups.iter().rev()).filter(|info| seen.insert(info.timeline.clone()));
    let ranges = Vec::from_iter(oldest.filter_map(|info| {
        let (start, end) = (info.created_at, info.restorable_until?);
        Some(format!("{} to {}", iso_8601(start), iso_8601(end)))
    }));
    if ranges.is_empty() {
        return "only the times of its backups, because they were created without `backup.continuous`"
            .to_owned();
    }
    ranges.join(", and ")
}
