//! Lists the files of the commit log, and follows them from a backup.
//!
//! Older releases merged no files, and kept them in one directory for each hour. Those directories are listed only on demand.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kalam_model::Timestamp;

use crate::commit_log::{HOUR_MICROS, LOG, LOG_SUFFIX, LogEntry, LogName};
use crate::error::Error;
use crate::manifest::{self, BackupInfo};
use crate::repository::Repository;

/// The suffix of the empty file next to an hour's directory. A bucket lists no directories.
pub(crate) const HOUR_SUFFIX: &str = ".hour";

/// One listing of a repository's log.
pub(crate) struct LogIndex<'a> {
    repository: &'a Repository,
    /// The files of each timeline. A merged file precedes the files that it contains.
    pub entries: BTreeMap<String, Vec<LogEntry>>,
    pub hours: BTreeSet<LogHour>,
}

/// The directory in which an older release has put the log files that end in one hour.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogHour {
    pub timeline: String,
    /// The number of hours since the Unix epoch.
    number: i64,
}

/// The log files after a backup, in order, up to the first one that is missing.
pub(crate) struct LogChain {
    pub logs: Vec<LogEntry>,
    /// The last time that can be restored.
    pub end: Timestamp,
    /// Whether a file is missing, and later ones exist.
    pub is_broken: bool,
}

impl<'a> LogIndex<'a> {
    pub fn read(repository: &'a Repository) -> Result<Self, Error> {
        let (mut entries, mut hours) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
        for name in repository.list(LOG)? {
            match LogEntry::parse(&name) {
                Some(log) => entries
                    .entry(log.name.timeline.clone())
                    .or_default()
                    .push(log),
                None => hours.extend(LogHour::parse(&name)),
            }
        }
        for logs in entries.values_mut() {
            logs.sort_by_key(|log| (log.name.after, Reverse(log.name.until)));
        }
        Ok(Self {
            repository,
            entries,
            hours,
        })
    }

    /// Returns the log files from a backup up to a time, or to the end of its timeline.
    pub fn chain(&self, backup: &BackupInfo, until: Option<Timestamp>) -> Result<LogChain, Error> {
        let timeline = backup.timeline.as_deref().unwrap_or_default();
        if let Some(logs) = self.entries.get(timeline) {
            return Ok(LogChain::follow(logs, backup, until));
        }
        // The checkpoint precedes `created_at`, so its next commits can be in the hour before.
        let first_end = backup.created_at.minus_ms(3_600_000);
        let mut logs = Vec::<LogEntry>::new();
        for hour in self
            .hours_of(timeline)
            .filter(|hour| hour.end() > first_end)
        {
            logs.extend(self.logs_in(hour)?);
            if (logs.last().zip(until)).is_some_and(|(last, until)| last.name.until >= until) {
                break;
            }
        }
        Ok(LogChain::follow(&logs, backup, until))
    }

    pub fn timelines(&self) -> BTreeSet<&String> {
        let older = self.hours.iter().map(|hour| &hour.timeline);
        self.entries.keys().chain(older).collect()
    }

    /// Returns the newest file of a timeline.
    pub fn last_log(&self, timeline: &str) -> Result<Option<LogEntry>, Error> {
        if let Some(logs) = self.entries.get(timeline) {
            return Ok(logs.iter().max_by_key(|log| log.name.until).cloned());
        }
        for hour in self.hours_of(timeline).rev() {
            if let Some(last) = self.logs_in(hour)?.pop_last() {
                return Ok(Some(last));
            }
        }
        Ok(None)
    }

    /// Sets `restorable_until` in the backups that have a timeline. The newest backup must come first.
    pub fn add_log_ends<'b>(
        &self,
        backups: impl Iterator<Item = &'b mut BackupInfo>,
    ) -> Result<(), Error> {
        let mut later_timelines = BTreeSet::<(String, String)>::new();
        for info in backups {
            let Some(timeline) = info.timeline.clone() else {
                continue;
            };
            let end = if self.entries.contains_key(&timeline) {
                self.chain(info, None)?.end
            } else {
                let last = self.last_log(&timeline)?;
                last.map_or(info.created_at, |last| last.name.until.max(info.created_at))
            };
            // After the clock was set back, two timelines have the same times. They mean the later one.
            let later_starts = (later_timelines.iter())
                .filter(|(history, other)| history == info.history_id() && *other != timeline)
                .filter_map(|(_, other)| manifest::time_of(other));
            let end = later_starts.fold(end, Timestamp::min);
            info.restorable_until = Some(end).filter(|end| *end >= info.created_at);
            later_timelines.insert((info.history_id().to_owned(), timeline));
        }
        Ok(())
    }

    fn hours_of(&self, timeline: &str) -> impl DoubleEndedIterator<Item = &LogHour> {
        (self.hours.iter()).filter(move |hour| hour.timeline == timeline)
    }

    fn logs_in(&self, hour: &LogHour) -> Result<BTreeSet<LogEntry>, Error> {
        let parse = |file: &String| {
            Some(LogEntry {
                name: LogName::parse(&hour.timeline, file.strip_suffix(LOG_SUFFIX)?)?,
                bytes: None,
                has_purges: false,
                is_final: false,
            })
        };
        let files = self.repository.list(&hour.directory())?;
        Ok(files.iter().filter_map(parse).collect())
    }
}

impl LogChain {
    fn follow(logs: &[LogEntry], backup: &BackupInfo, until: Option<Timestamp>) -> Self {
        let mut chain = Self {
            logs: Vec::new(),
            end: backup.created_at,
            is_broken: false,
        };
        let mut reached = backup.rocksdb_sequence.unwrap_or(0);
        for log in logs.iter().filter(|log| log.name.follows(backup)) {
            let previous = chain.logs.last();
            if previous.is_some_and(|merged| merged.name.contains(&log.name)) && !log.is_final {
                continue;
            }
            if log.name.after > reached {
                chain.is_broken = true;
                break;
            }
            reached = reached.max(log.name.last);
            chain.end = chain.end.max(log.name.until);
            chain.logs.push(log.clone());
            if until.is_some_and(|until| log.name.until >= until) {
                break;
            }
        }
        chain
    }
}

impl LogHour {
    /// Parses the name of an hour's directory, or of the file next to it.
    fn parse(name: &str) -> Option<Self> {
        let (timeline, rest) = manifest::split_id(name.strip_suffix(HOUR_SUFFIX).unwrap_or(name))?;
        Some(Self {
            timeline: timeline.to_owned(),
            number: rest.strip_prefix('-')?.parse().ok()?,
        })
    }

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
