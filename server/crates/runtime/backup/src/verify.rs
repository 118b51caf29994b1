//! Checks every file of one backup, or of all backups in a repository, against its checksum. That includes the commit log.

use std::collections::{BTreeMap, BTreeSet};

use kalam_store::record_checksums;

use crate::commit_log::LogEntry;
use crate::error::{Error, at};
use crate::log_index::LogIndex;
use crate::manifest::{BackupInfo, Manifest, Part};
use crate::repository::Repository;
use crate::select_history;
use crate::transfer::in_parallel;

/// The outcome of verifying one backup.
#[derive(Debug)]
pub enum Verified {
    Intact(Box<BackupInfo>),
    /// Each problem names a file.
    Damaged {
        id: String,
        problems: Vec<String>,
    },
    /// The backup is being written, or was interrupted.
    Incomplete {
        id: String,
    },
}

/// Verifies the backup `id`, or all backups, oldest first. A part that several backups share is read once.
///
/// # Errors
///
/// Fails if the repository cannot be read, or has no such finished backup. Damage is reported in the result.
pub fn verify(repository: &Repository, id: Option<&str>) -> Result<Vec<Verified>, Error> {
    let all = repository.ids()?;
    let ids = match id {
        Some(id) => BTreeSet::from([id.to_owned()]),
        None if all.with_manifest.is_empty() => return Err(repository.no_complete_backup()?),
        None => &all.with_manifest | &all.with_marker,
    };
    let (is_only_one, mut checked, mut outcomes) = (ids.len() == 1, BTreeMap::new(), Vec::new());
    let (index, mut checked_logs) = (LogIndex::read(repository)?, BTreeMap::new());
    let mut last_commits = match id {
        Some(_) => BTreeMap::new(),
        None => verify_last_commits(repository, &index)?,
    };
    for id in ids {
        let verified = repository.require_manifest(&id).and_then(|manifest| {
            let mut problems =
                verify_commit_log(repository, &index, &manifest.info, &mut checked_logs)?;
            problems.extend(last_commits.remove(&id));
            verify_parts(repository, manifest, problems, &mut checked)
        });
        outcomes.push(match verified {
            Ok(outcome) => outcome,
            // The backup has expired or was cancelled since the listing.
            Err(Error::BackupNotFound { .. }) if !is_only_one => continue,
            Err(Error::Incomplete { .. }) if !is_only_one => Verified::Incomplete { id },
            Err(error) => {
                let problems = vec![problem_of(error)?];
                Verified::Damaged { id, problems }
            }
        });
    }
    Ok(outcomes)
}

/// Verifies the parts of one backup. `checked` has the parts that were already read, each with its problem.
fn verify_parts(
    repository: &Repository,
    manifest: Manifest,
    mut problems: Vec<String>,
    checked: &mut BTreeMap<Part, Option<String>>,
) -> Result<Verified, Error> {
    let unchecked = manifest.parts().filter(|part| !checked.contains_key(*part));
    let unchecked = Vec::from_iter(unchecked.cloned());
    let found = in_parallel(&unchecked, |part| {
        repository.read_part(part).err().map(problem_of).transpose()
    })?;
    checked.extend(unchecked.into_iter().zip(found));
    problems.extend(manifest.parts().filter_map(|part| checked[part].clone()));
    if problems.is_empty() && manifest.info.rocksdb_sequence.is_none() {
        problems.extend(
            verify_logs(repository, &manifest)
                .err()
                .map(problem_of)
                .transpose()?,
        );
    }
    Ok(if problems.is_empty() {
        Verified::Intact(Box::new(manifest.info))
    } else {
        let id = manifest.info.id;
        // The parts of a backup that has expired in the meantime are missing, but that is not damage.
        repository.require_manifest(&id)?;
        Verified::Damaged { id, problems }
    })
}

/// Returns the problem of each history whose last commit cannot be restored, by the id of the history's newest backup.
fn verify_last_commits(
    repository: &Repository,
    index: &LogIndex<'_>,
) -> Result<BTreeMap<String, String>, Error> {
    let (mut all, mut problems) = (repository.complete_backups()?, BTreeMap::new());
    index.add_log_ends(all.iter_mut())?;
    for history in select_history::by_history(&all).into_keys() {
        let backups = Vec::from_iter(
            all.iter()
                .filter(|info| info.history_id() == history)
                .cloned(),
        );
        if let Err(error) = repository.last_commit(index, &backups) {
            problems.insert(backups[0].id.clone(), problem_of(error)?);
        }
    }
    Ok(problems)
}

/// Returns the problems of the log files after a backup, and of their parts. `checked` has the files that were already read.
fn verify_commit_log(
    repository: &Repository,
    index: &LogIndex<'_>,
    backup: &BackupInfo,
    checked: &mut BTreeMap<LogEntry, Option<String>>,
) -> Result<Vec<String>, Error> {
    let logs = match repository.whole_chain(index, backup, None) {
        Ok(chain) => chain.logs,
        Err(error) => return Ok(vec![problem_of(error)?]),
    };
    let unchecked = logs.iter().filter(|name| !checked.contains_key(*name));
    let unchecked = Vec::from_iter(unchecked.cloned());
    let read = |name: &LogEntry| {
        let files = repository.read_log(name)?.summary.files_after(backup);
        let mut parts = files.flat_map(|file| file.parts);
        parts.try_for_each(|part| repository.read_part(&part).map(drop))
    };
    let found = in_parallel(&unchecked, |name| {
        read(name).err().map(problem_of).transpose()
    })?;
    checked.extend(unchecked.into_iter().zip(found));
    Ok(logs
        .iter()
        .filter_map(|name| checked[name].clone())
        .collect())
}

/// Fails if RocksDB's logs were already corrupt when they were copied.
fn verify_logs(repository: &Repository, manifest: &Manifest) -> Result<(), Error> {
    for file in manifest
        .files
        .iter()
        .filter(|file| record_checksums::is_log(&file.name))
    {
        let mut bytes = Vec::new();
        for part in &file.parts {
            bytes.extend_from_slice(&repository.read_part(part)?);
        }
        let corrupt = record_checksums::find_corrupt(bytes.as_slice());
        if corrupt.map_err(at(file.name.as_ref()))?.is_some() {
            return Err(Error::Damaged {
                file: format!("{} of backup {}", file.name, manifest.info.id),
                problem: "was corrupt when it was copied",
            });
        }
    }
    Ok(())
}

/// Describes the damage that an error reports, and returns any other error.
fn problem_of(error: Error) -> Result<String, Error> {
    match error {
        Error::Damaged { file, problem } => Ok(format!("{file} {problem}")),
        Error::LogWithoutBackup { .. } | Error::BrokenLog { .. } => Ok(error.to_string()),
        other => Err(other),
    }
}
