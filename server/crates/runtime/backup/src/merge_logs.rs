//! Merges the small log files of the timeline that is being shipped, so that a day of log needs few requests to read.
//!
//! Sixty shipments are merged into one file. Those files are merged again once they span an hour or are large enough.

use crate::commit_log::{HOUR_MICROS, LOG, LogEntry, LogFile, LogName};
use crate::error::Error;
use crate::manifest::BackupInfo;
use crate::repository::{PART_BYTES, Repository};
use crate::transfer::in_parallel_requests;

/// The number of files that are merged at a time.
const FILES_PER_MERGE: usize = 60;

/// The files of one timeline that can still be merged.
#[derive(Default)]
pub(crate) struct LogMerger {
    /// Consecutive files. The last `unmerged` of them are single shipments.
    recent: Vec<LogEntry>,
    unmerged: usize,
    /// The sources of the last merge. They stay until the next one, because a concurrent listing can miss the merged file.
    superseded: Vec<LogEntry>,
}

impl LogMerger {
    /// Leaves the files before a backup unmerged, because pruning may delete them.
    pub fn skip_before(&mut self, backup: &BackupInfo) {
        self.recent.retain(|log| log.name.follows(backup));
        self.unmerged = self.unmerged.min(self.recent.len());
    }

    /// Adds the file that was shipped last, and runs the merges that are due. After a failure, the earlier files stay as they are.
    pub fn add(&mut self, repository: &Repository, log: LogEntry) -> Result<(), Error> {
        let bytes: u64 = (self.recent.iter().chain([&log]))
            .flat_map(|log| log.bytes)
            .sum();
        let span = (self.recent.first()).map_or(0, |first| log.name.until.0 - first.name.until.0);
        let merged = self.recent.len() - self.unmerged;
        let is_full = bytes > PART_BYTES || span > HOUR_MICROS || merged == FILES_PER_MERGE;
        let mut recent = std::mem::take(&mut self.recent);
        let mut unmerged = std::mem::take(&mut self.unmerged);
        if is_full {
            if recent.len() > 1 {
                self.merge(repository, recent)?;
            }
            (recent, unmerged) = (Vec::new(), 0);
        } else if unmerged == FILES_PER_MERGE {
            let sources = recent.split_off(merged);
            recent.push(self.merge(repository, sources)?);
            unmerged = 0;
        }
        recent.push(log);
        (self.recent, self.unmerged) = (recent, unmerged + 1);
        Ok(())
    }

    fn merge(
        &mut self,
        repository: &Repository,
        sources: Vec<LogEntry>,
    ) -> Result<LogEntry, Error> {
        let superseded = Vec::from_iter(self.superseded.iter().map(|log| log.path().1));
        repository.remove_all(LOG, &superseded)?;
        self.superseded.clear();

        let mut merged = LogFile::default();
        for log in in_parallel_requests(&sources, |source| repository.read_exact_log(source))? {
            merged.append(log.ok_or_else(|| Error::Damaged {
                file: repository.describe(LOG, &sources[0].name.timeline),
                problem: "lacks a log file",
            })?);
        }
        let entry = merged.entry(LogName {
            after: sources[0].name.after,
            ..sources[sources.len() - 1].name.clone()
        });
        repository.write_log(&entry, merged)?;
        self.superseded = sources;
        Ok(entry)
    }
}

#[cfg(test)]
mod tests {
    use kalam_model::Timestamp;

    use super::*;
    use crate::log_index::LogIndex;

    const TIMELINE: &str = "20270101T000000000Z-000000";

    /// Ships files whose sizes and distances in seconds `next` returns. Each has one commit, which repeats its number.
    /// Checks that the chain from each of several backups has every later commit, and returns the number of stored files.
    fn check(shipments: u64, mut next: impl FnMut() -> (usize, i64)) -> usize {
        let dir = tempfile::tempdir().unwrap();
        let repository = Repository::in_directory(dir.path().to_owned());
        repository.create_directory(LOG).unwrap();
        let (mut merger, mut until, mut shipped) = (LogMerger::default(), 0, Vec::new());
        for last in 1..=shipments {
            let (repeats, seconds) = next();
            until += seconds * 1_000_000;
            let log = LogFile {
                commits: last.to_be_bytes().repeat(repeats),
                ..LogFile::default()
            };
            let entry = log.entry(LogName {
                timeline: TIMELINE.to_owned(),
                until: Timestamp(until),
                after: last - 1,
                last,
            });
            repository.write_log(&entry, log).unwrap();
            merger.add(&repository, entry.clone()).unwrap();
            shipped.push(entry);
        }
        let numbers = |log: &LogEntry| {
            let commits = repository.read_log(log).unwrap().commits;
            let mut numbers = Vec::from_iter(
                commits
                    .as_chunks()
                    .0
                    .iter()
                    .copied()
                    .map(u64::from_be_bytes),
            );
            numbers.dedup();
            numbers
        };
        let index = LogIndex::read(&repository).unwrap();
        for base in shipped.iter().step_by(53) {
            let backup = BackupInfo {
                timeline: Some(TIMELINE.to_owned()),
                rocksdb_sequence: Some(base.name.last),
                created_at: base.name.until,
                ..BackupInfo::default()
            };
            let chain = index.chain(&backup, None).unwrap();
            assert_eq!((chain.is_broken, chain.end), (false, Timestamp(until)));
            let commits = chain.logs.iter().flat_map(numbers);
            assert!(
                commits
                    .filter(|number| *number > base.name.last)
                    .eq(base.name.last + 1..=shipments)
            );
            assert!(
                numbers(base).contains(&base.name.last),
                "an old listing stays readable"
            );
        }
        repository.list(LOG).unwrap().len()
    }

    #[test]
    fn small_files_are_merged() {
        // Two hours, the sources of the last merge, and the files of the current hour.
        assert!(check(300, || (1, 30)) <= 2 + 2 * FILES_PER_MERGE);
    }

    #[test]
    fn merging_loses_no_commit() {
        for mut seed in 1..4_u64 {
            check(200, || {
                seed = twox_hash::XxHash64::oneshot(seed, b"");
                let repeats = if seed % 41 == 0 { 200_000 } else { 1 };
                (repeats, if seed % 97 == 0 { 4_000 } else { 1 })
            });
        }
    }
}
