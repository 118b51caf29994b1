//! Chooses the backup and the log files from which a restore builds the state at a time.

use std::collections::BTreeSet;

use kalam_model::{SeqId, Timestamp};

use crate::commit_log::{LOG, LogEntry};
use crate::error::Error;
use crate::listing::ListedBackup;
use crate::log_index::{LogChain, LogIndex};
use crate::manifest::{BackupInfo, Manifest, iso_8601};
use crate::repository::Repository;
use crate::select_history::{self, HistoryChoice};

/// The state that a restore is asked for.
#[derive(Clone, Copy, Debug)]
pub enum RestoreTarget {
    /// The state of a backup.
    Backup,
    Time(Timestamp),
    /// The last commit that the log has after a backup.
    LastCommit,
}

/// The backups from which a restore may start.
#[derive(Clone, Copy, Debug)]
pub enum RestoreBase<'a> {
    Backup(&'a str),
    History(HistoryChoice<'a>),
}

/// The files that contain the state of the database at one time.
pub(crate) struct RestorePoint {
    pub manifest: Manifest,
    /// The log files after the backup, in order and without a gap.
    pub logs: Vec<LogEntry>,
    pub time: Timestamp,
}

impl RestoreTarget {
    /// Returns the newest state, unless a time or a backup is named.
    #[must_use]
    pub const fn of(base: RestoreBase<'_>, time: Option<Timestamp>) -> Self {
        match (time, base) {
            (Some(time), _) => Self::Time(time),
            (None, RestoreBase::Backup(_)) => Self::Backup,
            (None, RestoreBase::History(_)) => Self::LastCommit,
        }
    }
}

impl Repository {
    /// Finds the files for a target.
    pub(crate) fn restore_point(
        &self,
        base: RestoreBase<'_>,
        target: RestoreTarget,
    ) -> Result<RestorePoint, Error> {
        let index = LogIndex::read(self)?;
        let backups = self.candidates(&index, base, target)?;
        let (backup, logs, time) = match target {
            RestoreTarget::Backup => (&backups[0], Vec::new(), backups[0].created_at),
            RestoreTarget::Time(time) => {
                let backup = self.backup_before(&backups, time)?;
                (
                    backup,
                    self.whole_chain(&index, backup, Some(time))?.logs,
                    time,
                )
            }
            RestoreTarget::LastCommit => {
                let (backup, chain) = self.last_commit(&index, &backups)?;
                (backup, chain.logs, chain.end)
            }
        };
        let mut manifest = self.require_manifest(&backup.id)?;
        if matches!(target, RestoreTarget::Backup) {
            manifest.info.restorable_until = backup.restorable_until;
        }
        Ok(RestorePoint {
            manifest,
            logs,
            time,
        })
    }

    /// Returns the log files from a backup up to a time, or to the end of its timeline. Fails if one is missing.
    pub(crate) fn whole_chain(
        &self,
        index: &LogIndex<'_>,
        backup: &BackupInfo,
        until: Option<Timestamp>,
    ) -> Result<LogChain, Error> {
        let chain = index.chain(backup, until)?;
        if until.map_or(!chain.is_broken, |until| until <= chain.end) {
            return Ok(chain);
        }
        let timeline = self.describe(LOG, backup.timeline.as_deref().unwrap_or_default());
        Err(Error::BrokenLog {
            log: format!("{timeline} after {}", iso_8601(chain.end)),
            option: restore_options(backup, &chain),
        })
    }

    /// Returns the backup and the log that reach the last commit of a history. `backups` are that history's, newest first.
    /// Fails if the log has later changes to rows, which cannot be applied.
    pub(crate) fn last_commit<'a>(
        &self,
        index: &LogIndex<'_>,
        backups: &'a [BackupInfo],
    ) -> Result<(&'a BackupInfo, LogChain), Error> {
        // A manual backup has no log, so the log of an older backup can reach further.
        let reaches_further =
            |info: &&BackupInfo| info.restorable_until > Some(backups[0].created_at);
        let continued = backups.iter().find(|info| info.timeline.is_some());
        let mut backup = continued.filter(reaches_further).unwrap_or(&backups[0]);
        let mut chain = self.whole_chain(index, backup, None)?;
        for timeline in index.timelines() {
            let last = index.last_log(timeline)?;
            let Some(last) = last.filter(|last| last.name.until > chain.end) else {
                continue;
            };
            let base = (backups.iter()).find(|info| info.timeline.as_ref() == Some(timeline));
            let summary = self.read_log(&last)?.summary;
            let is_ahead = match summary.history {
                // Times cannot decide this, because the clock may have been wrong.
                Some(history) => {
                    history == backup.history_id()
                        && summary.last_seq > Some(self.last_seq(backup, &chain)?)
                }
                None => !self.has_backup_of(timeline)?,
            };
            match base {
                _ if !is_ahead => {}
                Some(base) => (backup, chain) = (base, self.whole_chain(index, base, None)?),
                None => {
                    return Err(Error::LogWithoutBackup {
                        log: self.describe(LOG, timeline),
                        until: iso_8601(last.name.until),
                        option: restore_options(backup, &chain),
                    });
                }
            }
        }
        Ok((backup, chain))
    }

    /// Returns the backups that a restore may start from, newest first. There is at least one.
    fn candidates(
        &self,
        index: &LogIndex<'_>,
        base: RestoreBase<'_>,
        target: RestoreTarget,
    ) -> Result<Vec<BackupInfo>, Error> {
        let (listed, choice) = match base {
            RestoreBase::Backup(id) => {
                let info = Box::new(self.require_manifest(id)?.info);
                (
                    vec![ListedBackup::Complete(info)],
                    HistoryChoice::Unambiguous,
                )
            }
            RestoreBase::History(choice) => (self.backups()?, choice),
        };
        let mut backups = Vec::from_iter(listed.iter().filter_map(ListedBackup::info).cloned());
        if backups.is_empty() {
            return Err(self.no_complete_backup()?);
        }
        index.add_log_ends(backups.iter_mut())?;
        let time = match target {
            RestoreTarget::Time(time) => Some(time),
            RestoreTarget::Backup | RestoreTarget::LastCommit => None,
        };
        let history = select_history::select(self, &backups, choice, time)?;
        if let (Some(time), HistoryChoice::Own(own)) = (time, choice) {
            let is_own = |id: &str| {
                id == history || id == own.id || own.predecessors.iter().any(|one| one.id == id)
            };
            backups.retain(|info| is_own(info.history_id()));
            // The error lists the periods of all these histories.
            self.backup_before(&backups, time)?;
        }
        backups.retain(|info| info.history_id() == history);
        // A damaged manifest may be the history's newest. Restoring an older backup must be a deliberate choice.
        for newer in listed
            .iter()
            .take_while(|one| time.is_none() && one.id() != backups[0].id)
        {
            if let ListedBackup::Damaged { id } = newer {
                self.require_manifest(id)?;
            }
        }
        Ok(backups)
    }

    /// Returns the newest backup from which the log reaches a time.
    fn backup_before<'a>(
        &self,
        backups: &'a [BackupInfo],
        time: Timestamp,
    ) -> Result<&'a BackupInfo, Error> {
        let covers =
            |info: &&BackupInfo| info.created_at <= time && Some(time) <= info.restorable_until;
        let backup = backups.iter().find(covers);
        backup.ok_or_else(|| Error::TimeNotCovered {
            time: iso_8601(time),
            repository: self.to_string(),
            covered: describe_ranges(backups),
        })
    }

    /// Returns the sequence number of the last change to a row in a backup and its log.
    fn last_seq(&self, backup: &BackupInfo, chain: &LogChain) -> Result<SeqId, Error> {
        let last = chain.logs.last().map(|last| self.read_log(last));
        let logged = last.transpose()?.and_then(|log| log.summary.last_seq);
        Ok(backup.last_seq.max(logged.unwrap_or_default()))
    }

    fn has_backup_of(&self, timeline: &String) -> Result<bool, Error> {
        let backups = self.complete_backups()?;
        Ok((backups.iter()).any(|info| info.timeline.as_ref() == Some(timeline)))
    }
}

/// Returns the options of the restore command for the end of a chain.
fn restore_options(backup: &BackupInfo, chain: &LogChain) -> String {
    let (id, end) = (&backup.id, iso_8601(chain.end));
    match backup.timeline {
        Some(_) => format!("--backup {id} --time {end}"),
        None => format!("--backup {id}"),
    }
}

/// Lists the periods that the backups cover. The newest backup comes first.
fn describe_ranges(backups: &[BackupInfo]) -> String {
    let mut seen = BTreeSet::new();
    let oldest = (backups.iter().rev()).filter(|info| seen.insert(info.restorable_until));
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
