//! Checks periodically that the destination still has what this node has shipped, and finds the periods that cannot be restored.
//!
//! A successful write proves little: the directory may have been replaced, or someone may have deleted files.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kalam_model::BackupLocation;
use kalam_store::worker::Signal;

use crate::error::Error;
use crate::jobs::Backups;
use crate::log_index::LogIndex;
use crate::manifest::{self, BackupInfo, Manifest};
use crate::repository::{FILES, Repository};
use crate::shipping_status::{BackupGap, ShippedLog};

/// The time between two checks. A bucket charges for each listing.
const DIRECTORY_INTERVAL: Duration = Duration::from_secs(3);
const BUCKET_INTERVAL: Duration = Duration::from_secs(30);

/// The number of files in one page of a bucket's listing. The checks of the backups' files list one page per interval on average.
const FILES_PER_INTERVAL: usize = 1_000;

/// The time for which a missing directory counts as an outage, as of an unmounted disk. Afterwards it is created again.
const ABSENCE_MAX: Duration = Duration::from_secs(30);

/// The time that the first backup after a graceful restart may take to begin, without being reported as a gap.
const RESTART_MS_MAX: u64 = 60_000;

/// The state that is kept between checks.
#[derive(Default)]
struct Checker {
    /// The manifests that were read, by id, except those of `damaged`. They never change.
    backups: BTreeMap<String, BackupInfo>,
    /// The ids of the backups that lack a file.
    damaged: BTreeSet<String>,
    /// The number of checks before the next one that lists the backups' files.
    checks_until_listing: usize,
    /// The deleted and damaged backups whose timelines have no other one. The periods that they covered are gaps.
    lost: Vec<BackupInfo>,
    absent_since: Option<Instant>,
}

/// Runs the checks until `signal` is stopped.
pub(crate) fn run(backups: &Backups, destination: &BackupLocation, signal: &Signal) {
    let (mut checker, mut pause) = (Checker::default(), DIRECTORY_INTERVAL);
    while signal.sleep(pause) {
        let Some(shipped) = backups.shipping.shipped() else {
            pause = DIRECTORY_INTERVAL;
            continue;
        };
        let began = Instant::now();
        let checked = backups.destination(destination).and_then(|repository| {
            if repository.is_bucket() {
                pause = BUCKET_INTERVAL;
            }
            checker.check(backups, &repository, &shipped)
        });
        if let Err(error) = checked {
            tracing::debug!(%error, "cannot check the backup destination");
        }
        // A very long listing must not run all the time.
        signal.sleep((began.elapsed() * 4).min(BUCKET_INTERVAL));
    }
}

impl Checker {
    fn check(
        &mut self,
        backups: &Backups,
        repository: &Repository,
        shipped: &ShippedLog,
    ) -> Result<(), Error> {
        match repository.check_present() {
            Ok(()) => self.absent_since = None,
            Err(_)
                if self.absent_since.get_or_insert_with(Instant::now).elapsed() > ABSENCE_MAX => {}
            Err(error) => return Err(error),
        }
        // A log file expires after its backup, so the log is listed first.
        let index = LogIndex::read(repository)?;
        self.read_manifests(repository)?;
        let (base, status) = (&shipped.backup, &backups.shipping);
        match self.checks_until_listing.checked_sub(1) {
            Some(remaining) => self.checks_until_listing = remaining,
            None => self.find_damaged(repository, base)?,
        }
        let chain = index.chain(base, None)?;
        if !self.backups.contains_key(&base.id) {
            if status.record_broken(&base.id, base.created_at) {
                self.lost.push(base.clone());
            }
        } else if chain.is_broken || chain.end < shipped.until {
            status.record_broken(&base.id, chain.end);
        }
        self.lost.retain(|lost| {
            let is_recent = base.created_at < lost.created_at.plus_ms(lost.lapse_ms.unwrap_or(0));
            is_recent
                && self
                    .backups
                    .values()
                    .all(|info| info.timeline != lost.timeline)
        });
        status.record_gaps(self.gaps(&index, base.history_id())?);
        Ok(())
    }

    fn read_manifests(&mut self, repository: &Repository) -> Result<(), Error> {
        let ids = repository.ids()?.with_manifest;
        self.backups.retain(|id, _| ids.contains(id));
        self.damaged.retain(|id| ids.contains(id));
        for id in ids {
            if self.backups.contains_key(&id) || self.damaged.contains(&id) {
                continue;
            }
            match repository.read_manifest(&id) {
                Ok(Some(manifest)) => drop(self.backups.insert(id, manifest.info)),
                Ok(None) | Err(Error::Damaged { .. } | Error::NewerVersion { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Treats the newest backup as lost if it lacks a file, and then also the earlier ones that do, because backups share files.
    fn find_damaged(&mut self, repository: &Repository, base: &BackupInfo) -> Result<(), Error> {
        let present = BTreeSet::from_iter(repository.list(FILES)?);
        self.checks_until_listing = present.len() / FILES_PER_INTERVAL;
        let is_damaged = |id: &str| {
            // The backup may have expired since the listing, or its directory may have been away.
            let checked = repository.read_manifest(id).and_then(|manifest| {
                let parts = manifest.iter().flat_map(Manifest::parts);
                let mut missing = parts.filter(|part| !present.contains(&part.file));
                missing.try_for_each(|part| repository.read_part(part).map(drop))
            });
            matches!(checked, Err(Error::Damaged { .. }))
        };
        if !self.backups.contains_key(&base.id) || !is_damaged(&base.id) {
            return Ok(());
        }
        for (id, info) in self.backups.extract_if(.., |id, _| is_damaged(id)) {
            tracing::warn!(backup = id, "a backup has lost a file");
            self.lost.extend((id != base.id).then_some(info));
            self.damaged.insert(id);
        }
        Ok(())
    }

    /// Returns the periods between the history's backups that their logs do not cover, except for graceful downtime.
    fn gaps(&self, index: &LogIndex<'_>, history: &str) -> Result<Vec<BackupGap>, Error> {
        let is_continued = |info: &&BackupInfo| {
            info.timeline.is_some() && info.history.as_ref().is_some_and(|own| own.id == history)
        };
        let mut backups =
            Vec::from_iter(self.backups.values().chain(&self.lost).filter(is_continued));
        backups.sort_by_key(|info| &info.id);
        let mut gaps = Vec::new();
        for (earlier, later) in backups.iter().zip(backups.iter().skip(1)) {
            let (chain, until) = (index.chain(earlier, None)?, later.created_at);
            let restart = later.timeline.as_deref().and_then(manifest::time_of);
            let from = if !self.backups.contains_key(&earlier.id) {
                Some(earlier.created_at)
            } else if earlier.timeline == later.timeline {
                chain.is_broken.then_some(chain.end)
            } else if chain.logs.last().is_some_and(|last| last.is_final) {
                restart.filter(|restart| restart.plus_ms(RESTART_MS_MAX) < until)
            } else {
                Some(chain.end)
            };
            gaps.extend(
                from.filter(|from| *from < until)
                    .map(|from| BackupGap { from, until }),
            );
        }
        gaps.dedup_by(|later: &mut BackupGap, earlier| {
            let is_adjacent = later.from == earlier.until;
            if is_adjacent {
                earlier.until = later.until;
            }
            is_adjacent
        });
        Ok(gaps)
    }
}
