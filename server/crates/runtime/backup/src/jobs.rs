//! [`Backups`], which runs the backup and restore jobs of a server, one at a time.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use kalam_engine::cluster::{Leader, UserRows};
use kalam_engine::{Engine, Job, JobKind, JobStatus};
use kalam_model::{BackupLocation, BackupSource, StorageKind, TableOptions, Timestamp, UserId};
use kalam_segment::{block_on, file_names, storage_lease};
use kalam_sql::parse::backup::RestoredAccounts;
use kalam_store::cluster_records::Identity;
use kalam_store::cold_tier;
use kalam_store::history::History;
use kalam_store::system_records::{STORAGES, USERS};
use parking_lot::Mutex;
use serde_json::json;

use crate::error::Error;
use crate::listing::ListedBackup;
use crate::log_index::LogIndex;
use crate::manifest::{BackupInfo, iso_8601};
use crate::node_record::NodeRecord;
use crate::prune::Retention;
use crate::repository::Repository;
use crate::restore::{self, OpenBackup, Replaced};
use crate::restore_point::{RestoreBase, RestorePoint, RestoreTarget};
use crate::select_history::{self, HistoryChoice};
use crate::shipping_status::ShippingStatus;
use crate::transfer::Transfer;
use crate::{checkpoint, create, data_directory, private_files, prune};

/// The number of jobs that can run or wait for their turn.
const JOBS_MAX: usize = 16;

/// The backups of a running server. Call [`close`](Self::close) before the process exits.
pub struct Backups {
    pub(crate) engine: Arc<Engine>,
    /// The data directory. `None` if the database is in memory.
    data: Option<PathBuf>,
    /// `None` until the first backup.
    record: Mutex<Option<NodeRecord>>,
    /// The destination of the schedule.
    pub(crate) scheduled_destination: OnceLock<BackupLocation>,
    pub(crate) is_continuous: AtomicBool,
    pub shipping: Arc<ShippingStatus>,
    failures: AtomicU64,
    /// The lock that a job holds while it runs.
    turn: Mutex<()>,
    threads: Mutex<Vec<(Job, JoinHandle<()>)>>,
}

/// A backup or restore job.
pub struct BackupJob {
    pub job: Job,
    /// It is set before the job completes.
    pub outcome: Arc<OnceLock<BackupOutcome>>,
}

/// The result of a backup or restore job.
pub struct BackupOutcome {
    /// The backup that the job has created or restored.
    pub backup: BackupInfo,
    pub warnings: Vec<String>,
}

/// The way in which the lease of a destination is checked.
#[derive(Clone, Copy)]
pub(crate) enum LeaseCheck {
    /// The lease is read again, and the storage is probed.
    Probe,
    /// A lease that is held is trusted.
    Cached,
}

/// A restore whose backup has been found, and whose job has not started.
pub struct PreparedRestore {
    repository: Repository,
    point: RestorePoint,
    parameters: serde_json::Value,
}

impl Backups {
    #[must_use]
    pub fn new(engine: Arc<Engine>, shipping: Arc<ShippingStatus>) -> Self {
        checkpoint::serve(&engine);
        let store = engine.store();
        let data = store.directory().map(private_files::parent);
        Self {
            record: Mutex::new(data.and_then(|data| NodeRecord::load(data, store))),
            data: data.map(Path::to_owned),
            scheduled_destination: OnceLock::new(),
            is_continuous: AtomicBool::new(false),
            shipping,
            failures: AtomicU64::new(0),
            turn: Mutex::new(()),
            threads: Mutex::default(),
            engine: Arc::clone(&engine),
        }
    }

    /// Starts a backup that never expires. Blocks briefly.
    pub fn start_backup(self: &Arc<Self>, destination: BackupLocation) -> Result<BackupJob, Error> {
        self.destination(&destination)?;
        if let BackupLocation::Storage(id) = &destination {
            cold_tier::storage(&self.engine.snapshot(), id)?.reset_circuit_breakers();
        }
        self.start_backup_job(destination, None)
    }

    /// Finds the backup that a restore reads. It changes nothing, so the caller may stop waiting for it. Blocks.
    pub fn prepare_restore(&self, source: &BackupSource) -> Result<PreparedRestore, Error> {
        data_directory::check_replaceable(self.data()?)?;
        // On a new server, the own history's newest backup is that of an empty database.
        if source.id.is_none() {
            let repository = self.source(&source.location)?;
            select_history::require_one_database(&repository, &repository.complete_backups()?)?;
        }
        let (repository, point) = self.find(source)?;
        let parameters = json!({
            "source": source.location.to_string(),
            "backup_id": point.manifest.info.id,
            "time": iso_8601(point.time),
        });
        Ok(PreparedRestore {
            repository,
            point,
            parameters,
        })
    }

    /// Starts a job that stages a restore for the next start.
    pub fn start_restore(
        self: &Arc<Self>,
        prepared: PreparedRestore,
        accounts: RestoredAccounts,
    ) -> Result<BackupJob, Error> {
        let PreparedRestore {
            repository,
            point,
            parameters,
        } = prepared;
        self.spawn(JobKind::Restore, parameters, move |backups, job| {
            let transfer = Transfer::of_job(job, backups.engine.store());
            let replaced = Replaced {
                history: backups.history()?,
                store: backups.engine.store(),
            };
            let restored = restore::stage(
                &repository,
                &point,
                accounts,
                Some(&replaced),
                backups.data()?,
                &transfer,
            )?;
            tracing::warn!(
                backup = restored.backup.id,
                dropped_storages = ?restored.dropped_storages,
                warnings = ?restored.warnings,
                "a restore is staged, and replaces all data at the next start"
            );
            job.update(|info| {
                (info.files, info.bytes) = (restored.backup.files, restored.backup.bytes)
            });
            let (backup, warnings) = (restored.backup, restored.warnings);
            Ok(BackupOutcome { backup, warnings })
        })
    }

    /// Copies a backup's database and the segments of one user into a temporary directory, and opens the copy. Stops
    /// once `job` is cancelled. Blocks.
    pub(crate) fn open_for_user(
        &self,
        source: &BackupSource,
        user: &UserId,
        job: &Job,
    ) -> Result<OpenBackup, Error> {
        let (repository, point) = self.find(source)?;
        job.update(|info| info.parameters["time"] = iso_8601(point.time).into());
        let transfer = Transfer::of_job(job, self.engine.store());
        restore::open_for_user(&repository, &point, user, self.data()?, &transfer)
    }

    /// Returns the backups in a location, newest first. Blocks.
    pub fn list(&self, location: &BackupLocation) -> Result<Vec<ListedBackup>, Error> {
        let repository = self.source(location)?;
        let mut backups = repository.backups()?;
        LogIndex::read(&repository)?.add_log_ends(backups.iter_mut().filter_map(|backup| {
            match backup {
                ListedBackup::Complete(info) => Some(&mut **info),
                ListedBackup::Incomplete { .. } | ListedBackup::Damaged { .. } => None,
            }
        }))?;
        Ok(backups)
    }

    /// Fails if this node's settings do not allow a split cluster.
    pub fn check_split(&self) -> Result<(), Error> {
        if self.is_continuous.load(Ordering::Relaxed) {
            return Err(Error::SplitCluster);
        }
        Ok(())
    }

    /// Returns the destination of the schedule, or else that of this node's last backup.
    #[must_use]
    pub fn default_location(&self) -> Option<BackupLocation> {
        let scheduled = self.scheduled_destination.get().cloned();
        scheduled.or_else(|| self.record.lock().as_ref()?.last_destination.clone())
    }

    /// Returns the time of the state in the last backup that this node has completed.
    #[must_use]
    pub fn last_success(&self) -> Option<Timestamp> {
        self.record.lock().as_ref()?.last_success
    }

    /// Returns the number of backups that have failed since startup.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    /// Stops the jobs, and waits for their threads. Close the engine first, which ends their requests to buckets. Blocks.
    pub fn close(&self) {
        let threads = std::mem::take(&mut *self.threads.lock());
        for (job, _) in &threads {
            job.fail(&kalam_engine::Error::ShuttingDown);
        }
        for (_, thread) in threads {
            let _ = thread.join();
        }
    }

    /// Starts a backup. If `keep` is set, the backup is a scheduled one, and the older scheduled backups expire.
    pub(crate) fn start_backup_job(
        self: &Arc<Self>,
        destination: BackupLocation,
        keep: Option<Retention>,
    ) -> Result<BackupJob, Error> {
        let parameters =
            json!({"destination": destination.to_string(), "scheduled": keep.is_some()});
        self.spawn(JobKind::Backup, parameters, move |backups, job| {
            let outcome = backups.back_up(&destination, keep, job);
            if outcome.is_err() && !job.is_finished() {
                backups.failures.fetch_add(1, Ordering::Relaxed);
            }
            let warnings = Vec::new();
            outcome.map(|backup| BackupOutcome { backup, warnings })
        })
    }

    /// Returns the id of this node's cluster, or that of the single node.
    pub(crate) fn owner(&self) -> Result<String, Error> {
        match Identity::read(&self.engine.snapshot())? {
            Some(identity) => Ok(identity.cluster.to_string()),
            None => self.node_id(),
        }
    }

    /// Returns the database's history. Only a database that was opened without `open_history` has none.
    pub(crate) fn history(&self) -> Result<History, Error> {
        let stored = History::read(&self.engine.snapshot())?;
        stored.map_or_else(|| self.owner().map(History::first), Ok)
    }

    /// Returns the leader of this node's cluster, if there is one.
    pub(crate) fn leader(&self) -> Option<Leader> {
        self.engine.cluster()?.leader()
    }

    /// Returns whether this node is a single node, or believes that it leads its cluster.
    pub(crate) fn leads(&self) -> bool {
        self.engine.cluster().is_none_or(|cluster| {
            let leader = cluster.leader();
            leader.is_some_and(|leader| leader.member == cluster.member())
        })
    }

    /// Returns whether this node leads, and has every acknowledged write. Blocks.
    pub(crate) fn confirms_leadership(&self) -> bool {
        self.engine.cluster().is_none_or(|cluster| {
            let catch_up = || block_on(cluster.catch_up_with(UserRows::All, Duration::ZERO));
            self.leads() && catch_up().is_ok() && self.leads()
        })
    }

    /// Opens a destination, and takes the lease of a storage, so that a copy of this database cannot write to the original's.
    pub(crate) fn writable_destination(
        &self,
        location: &BackupLocation,
        check: LeaseCheck,
    ) -> Result<Repository, Error> {
        let repository = self.destination(location)?;
        let BackupLocation::Storage(id) = location else {
            return Ok(repository);
        };
        // The lease belongs to the thread that flushes, which must not wait for a silent bucket. This thread does.
        block_on(cold_tier::storage(&self.engine.snapshot(), id)?.get(storage_lease::FILE))?;
        let cold = self.engine.cold();
        let failure = match check {
            LeaseCheck::Probe => block_on(cold.probe(id.clone()))?.error,
            LeaseCheck::Cached => match block_on(cold.require_lease(id)) {
                Err(kalam_engine::Error::Store(kalam_store::Error::Files(error))) => Some(error),
                other => other.map(|()| None)?,
            },
        };
        match failure {
            // After a crash, the server waits for its own lease. That protects segments, whereas backups replace no file.
            None
            | Some(kalam_segment::Error::NoLease {
                reason: storage_lease::UNEXPIRED,
                ..
            }) => Ok(repository),
            Some(error) => Err(error.into()),
        }
    }

    /// Opens the repository to which backups are written. It need not exist yet.
    pub(crate) fn destination(&self, location: &BackupLocation) -> Result<Repository, Error> {
        match location {
            BackupLocation::Directory(path) => {
                data_directory::check_destination(Path::new(path), self.data()?)?;
                Ok(Repository::in_directory(PathBuf::from(path)))
            }
            BackupLocation::Storage(id) => self.in_storage(id),
        }
    }

    fn find(&self, source: &BackupSource) -> Result<(Repository, RestorePoint), Error> {
        let repository = self.source(&source.location)?;
        let history = self.history()?;
        let own = RestoreBase::History(HistoryChoice::Own(&history));
        let base = source.id.as_deref().map_or(own, RestoreBase::Backup);
        let target = RestoreTarget::of(base, source.time);
        if matches!(target, RestoreTarget::LastCommit) {
            self.shipping.wait_for_shipment();
        }
        let find = || repository.restore_point(base, target);
        let point = match find() {
            // The log ends at its last commit. The next one, such as the mistake that is being undone, may be waiting.
            Err(Error::TimeNotCovered { .. }) if self.shipping.wait_for_shipment() => find()?,
            other => other?,
        };
        Ok((repository, point))
    }

    fn source(&self, location: &BackupLocation) -> Result<Repository, Error> {
        match location {
            BackupLocation::Directory(path) => {
                data_directory::check_absolute(Path::new(path))?;
                Repository::find_in_directory(Path::new(path))
            }
            BackupLocation::Storage(id) => self.in_storage(id),
        }
    }

    fn in_storage(&self, id: &str) -> Result<Repository, Error> {
        if id == TableOptions::LOCAL_STORAGE {
            return Err(Error::Location {
                location: id.to_owned(),
                reason: "this storage is inside the data directory, and would be lost together with the data",
            });
        }
        let snapshot = self.engine.snapshot();
        match STORAGES.get(&snapshot, id)? {
            Some(def) if def.kind == StorageKind::Filesystem => {
                let root = Path::new(&def.base).join(file_names::BACKUPS);
                data_directory::check_destination(&root, self.data()?)?;
                Ok(Repository::in_directory(root))
            }
            _ => {
                let storage = cold_tier::storage(&snapshot, id)?;
                Ok(Repository::in_bucket(storage, format!("storage `{id}`")))
            }
        }
    }

    fn back_up(
        &self,
        destination: &BackupLocation,
        keep: Option<Retention>,
        job: &Job,
    ) -> Result<BackupInfo, Error> {
        let repository = self.writable_destination(destination, LeaseCheck::Probe)?;
        let store = self.engine.store();
        let info = self.describe_new_backup(create::next_id(&repository)?, keep)?;
        job.update(|job| job.parameters["backup_id"] = info.id.as_str().into());
        let (node, transfer) = (info.node.clone(), Transfer::of_job(job, store));
        let manifest = create::copy_files(&repository, info, &self.engine, self.data()?, &transfer)
            .inspect_err(|_| warn_if_failed(prune::remove_unused(&repository, &node)))?;
        // After a failure, the manifest may still reach a bucket, so its parts stay until the next backup.
        create::commit(&repository, &manifest)?;

        let info = manifest.info;
        self.record_success(destination, info.created_at)?;
        self.shipping.record_backup(&info);
        if let Some(keep) = keep {
            warn_if_failed(prune::expire(&repository, &info, keep));
        }
        warn_if_failed(prune::remove_unused(&repository, &node));
        job.update(|job| (job.files, job.bytes) = (info.copied_files, info.copied_bytes));
        tracing::info!(backup = info.id, %destination, info.copied_bytes, "created a backup");
        Ok(info)
    }

    fn describe_new_backup(
        &self,
        id: String,
        keep: Option<Retention>,
    ) -> Result<BackupInfo, Error> {
        Ok(BackupInfo {
            id,
            database_id: self.database_id()?,
            history: Some(self.history()?),
            lapse_ms: keep.map(|keep| keep.lapse_ms),
            owner: self.owner()?,
            node: self.node_id()?,
            server_version: env!("CARGO_PKG_VERSION").to_owned(),
            is_scheduled: keep.is_some(),
            // A manual backup never expires, so it would keep the log for ever.
            timeline: keep.and_then(|_| self.shipping.timeline()),
            ..BackupInfo::default()
        })
    }

    fn database_id(&self) -> Result<String, Error> {
        // Root's account is created once, replicated, and never dropped.
        let root = UserId::new(kalam_engine::users::ROOT).expect("the name is valid");
        let root = USERS.get(&self.engine.snapshot(), &root)?;
        Ok(format!("{:x}", root.map_or(0, |root| root.created_at.0)))
    }

    fn node_id(&self) -> Result<String, Error> {
        let mut record = self.record.lock();
        if let Some(record) = &*record {
            return Ok(record.id.clone());
        }
        let created = record.insert(NodeRecord::new(self.engine.store())?);
        created.save(self.data()?);
        Ok(created.id.clone())
    }

    fn record_success(&self, destination: &BackupLocation, at: Timestamp) -> Result<(), Error> {
        let changed = self.record.lock().as_mut().map(|record| {
            record.last_success = Some(at);
            record.last_destination = Some(destination.clone());
            record.clone()
        });
        if let Some(record) = changed {
            record.save(self.data()?);
        }
        Ok(())
    }

    fn data(&self) -> Result<&Path, Error> {
        self.data.as_deref().ok_or(Error::InMemory)
    }

    /// Creates a job, and a thread that does its `work` after the earlier jobs.
    fn spawn(
        self: &Arc<Self>,
        kind: JobKind,
        parameters: serde_json::Value,
        work: impl FnOnce(&Self, &Job) -> Result<BackupOutcome, Error> + Send + 'static,
    ) -> Result<BackupJob, Error> {
        let mut threads = self.threads.lock();
        threads.retain(|(_, thread)| !thread.is_finished());
        if threads.len() >= JOBS_MAX {
            return Err(kalam_engine::Error::TooManyJobs.into());
        }
        let job = self.engine.cold().jobs().add(kind, parameters)?;
        let outcome = Arc::new(OnceLock::new());
        let (backups, own_job, result) = (Arc::clone(self), job.clone(), Arc::clone(&outcome));
        let thread = std::thread::Builder::new()
            .name("kalam-backup".to_owned())
            .spawn(move || backups.run(&own_job, &result, work))
            .map_err(kalam_engine::Error::Thread)
            .inspect_err(|error| job.fail(error))?;
        threads.push((job.clone(), thread));
        Ok(BackupJob { job, outcome })
    }

    fn run(
        &self,
        job: &Job,
        result: &OnceLock<BackupOutcome>,
        work: impl FnOnce(&Self, &Job) -> Result<BackupOutcome, Error>,
    ) {
        let _turn = self.turn.lock();
        let started = (JobStatus::Running, Some(Timestamp::now()));
        if !job.update(|info| (info.status, info.started_at) = started) {
            return;
        }
        let outcome = catch_unwind(AssertUnwindSafe(|| work(self, job)));
        match outcome.unwrap_or_else(|_| Err(kalam_engine::Error::JobPanicked.into())) {
            Ok(outcome) => {
                result.get_or_init(|| outcome);
                // A restore that was reported as cancelled or failed must not replace the data at the next start.
                if !job.finish(JobStatus::Completed, None) && job.info().kind == JobKind::Restore {
                    match self.data().and_then(data_directory::discard_staged) {
                        Ok(()) => tracing::warn!("the staged restore was cancelled"),
                        Err(error) => tracing::error!(%error, "cannot cancel the staged restore"),
                    }
                }
            }
            Err(error) => {
                if job.finish(JobStatus::Failed, Some((error.code(), error.to_string()))) {
                    tracing::error!(job = job.info().id, %error, "a backup or restore failed");
                }
            }
        }
    }
}

/// Logs a failure to prune. The backup itself is unaffected, and the next one prunes again.
fn warn_if_failed(pruned: Result<(), Error>) {
    if let Err(error) = pruned {
        tracing::warn!(%error, "cannot delete the files of old or incomplete backups");
    }
}
