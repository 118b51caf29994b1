//! Runs the jobs of RESTORE USER … FROM, which make one user's rows of USER tables equal to those in a backup.
//!
//! `table_pair` matches a table with its version in the backup. `check_rows` and `check_references` read all of the
//! user's rows in the backup before anything changes. `write_differences` then changes the rows that differ, with
//! ordinary write commands that `plan_command` and `related_rows` put together. `select_tables` applies the TABLES clause,
//! and `count_differences` replaces the writes in a dry run.

mod check_references;
mod check_rows;
mod count_differences;
mod owned_rows;
mod plan_command;
mod related_rows;
mod restored_files;
mod select_tables;
mod serial_counters;
mod table_lineage;
mod table_pair;
mod write_differences;

use std::sync::Arc;

use kalam_engine::{Engine, Job, JobKind, JobStatus, JobSummary, ReadView};
use kalam_model::{BackupSource, Scope, TableId, TableNumber, Timestamp, UserId};
use kalam_sql::parse::user_data::RestoreMode;
use kalam_store::system_records::USERS;
use kalam_store::{Slice, Snapshot, raft_groups};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

use self::plan_command::RowCounts;
use self::select_tables::{Selection, SkippedTable};
use self::serial_counters::UsedSerial;
use self::table_pair::TablePair;
use self::write_differences::DifferenceWriter;
use crate::jobs::Backups;
use crate::user_data_error::UserDataError;

/// The queue of a node's restores. They run one at a time, because each needs disk space for a copy of its backup.
pub struct UserRestores {
    turn: Arc<Semaphore>,
}

/// One restore of a user's rows.
pub struct UserRestore {
    pub engine: Arc<Engine>,
    pub backups: Arc<Backups>,
    pub user: UserId,
    pub source: BackupSource,
    /// The tables to restore. If the list is empty, all USER tables are restored.
    pub tables: Vec<TableId>,
    pub mode: RestoreMode,
}

impl Default for UserRestores {
    fn default() -> Self {
        Self {
            turn: Arc::new(Semaphore::new(1)),
        }
    }
}

impl UserRestores {
    /// Queues a restore, and returns its job.
    pub fn start(&self, restore: UserRestore, tasks: &TaskTracker) -> Result<Job, UserDataError> {
        let jobs = restore.engine.cold().jobs();
        jobs.check_capacity()?;
        let parameters = json!({
            "user": restore.user,
            "source": restore.source.location.to_string(),
            "tables": Vec::from_iter(restore.tables.iter().map(ToString::to_string)),
            "dry_run": restore.mode == RestoreMode::DryRun,
        });
        let job = jobs.add(JobKind::Restore, parameters)?;
        tasks.spawn(run_in_turn(restore, job.clone(), Arc::clone(&self.turn)));
        Ok(job)
    }
}

async fn run_in_turn(restore: UserRestore, job: Job, turn: Arc<Semaphore>) {
    let _turn = turn.acquire_owned().await;
    let running = job.clone();
    let outcome = tokio::task::spawn_blocking(move || restore.run(&running)).await;
    match outcome.unwrap_or_else(|_| Err(kalam_engine::Error::JobPanicked.into())) {
        Ok(()) => job.finish(JobStatus::Completed, None),
        Err(error) => job.finish(JobStatus::Failed, Some(error.for_job())),
    };
}

impl UserRestore {
    /// Blocks until the rows are restored.
    fn run(&self, job: &Job) -> Result<(), UserDataError> {
        let start = ReadView::now(&self.engine);
        // A group on another node is pinned by its first read.
        let slice = Slice::new(TableNumber(0), &Scope::User(self.user.clone()));
        raft_groups::last_seq(&start.snapshot, &slice)?;
        let is_started = job.update(|info| {
            (info.status, info.started_at) = (JobStatus::Running, Some(Timestamp::now()));
        });
        if !is_started {
            return Err(UserDataError::Cancelled);
        }
        let backup = self.backups.open_for_user(&self.source, &self.user, job)?;
        job.update(|info| info.parameters["backup_id"] = backup.id().into());
        let snapshot = backup.store().snapshot();
        self.restore_from(&snapshot, &start, job)
    }

    fn restore_from(
        &self,
        backup: &Snapshot,
        start: &ReadView,
        job: &Job,
    ) -> Result<(), UserDataError> {
        // Without this check, a backup from before the account existed would delete all of its rows.
        let account = USERS.get(backup, &self.user)?;
        if account.is_none_or(|account| account.purged_at.is_some()) {
            let user = self.user.clone();
            return Err(UserDataError::NotInBackup { user });
        }
        let (pairs, mut skipped) =
            table_pair::match_tables(&self.engine, backup, start, &self.user)?;
        skipped.extend(owned_rows::changed_tables(
            &ReadView::now(&self.engine),
            backup,
            &self.user,
        )?);
        if self.mode == RestoreMode::Write && self.needs_selection(&skipped) {
            let tables = Vec::from_iter(skipped.iter().map(ToString::to_string)).join(", ");
            return Err(UserDataError::Incomplete { tables });
        }
        let Selection {
            pairs,
            skipped,
            omitted,
        } = select_tables::select(pairs, skipped, &self.tables)?;
        let mut warnings = Vec::new();
        for pair in &pairs {
            let table = &pair.table.def.id;
            warnings.extend(pair.warning()?.map(|text| format!("{table} ({text})")));
        }
        let pairs = related_rows::sort_parents_first(pairs, &self.engine.catalog());
        let (mut total_rows, mut serials) = (0_u64, Vec::new());
        for pair in &pairs {
            let mut used = UsedSerial::of_table(pair, backup)?;
            total_rows += check_rows::check(pair, &self.engine.snapshot(), &mut used, job)?;
            serials.extend(used);
        }
        check_references::check(
            &pairs,
            &omitted,
            &ReadView::now(&self.engine),
            &self.user,
            job,
        )?;
        if self.mode == RestoreMode::DryRun {
            return self.count_differences(&pairs, &skipped, &warnings, job);
        }
        let report = |counts: &RowCounts, compared_rows: u64| {
            job.update(|info| {
                info.progress = compared_rows as f64 / total_rows.max(1) as f64;
                info.summary = Some(summary(counts, &skipped, &warnings));
            });
        };
        report(&RowCounts::default(), 0);
        let restored = DifferenceWriter::new(&self.engine, &pairs, job, &report).restore();
        // This can alter the tables, so it follows the writes. A failed restore may also have written rows.
        let advanced = serials
            .iter()
            .try_for_each(|serial| serial.advance(&self.engine));
        restored.and(advanced)
    }

    /// Returns whether the restore would skip a table that the statement has not left out.
    fn needs_selection(&self, skipped: &[SkippedTable]) -> bool {
        self.tables.is_empty() && !skipped.is_empty()
    }

    /// Stores the summary that the restore would have, with the additional list `tables`.
    fn count_differences(
        &self,
        pairs: &[TablePair],
        skipped: &[SkippedTable],
        warnings: &[String],
        job: &Job,
    ) -> Result<(), UserDataError> {
        let (mut total, mut tables) = (RowCounts::default(), Vec::new());
        for pair in pairs {
            let counts = count_differences::count(&self.engine, pair, job)?;
            total.add(counts);
            tables.push(json!({
                "table_name": pair.table.def.id.to_string(),
                "inserted": counts.inserted,
                "updated": counts.updated,
                "deleted": counts.deleted,
                "warning": pair.warning()?,
            }));
        }
        let entry = |one: &SkippedTable| json!({"table_name": one.table.to_string(), "skipped": one.reason});
        tables.extend(skipped.iter().map(entry));
        tables.sort_by(|a, b| a["table_name"].as_str().cmp(&b["table_name"].as_str()));
        let mut summary = summary(&total, skipped, warnings);
        summary.result["tables"] = tables.into();
        let outcome = if self.needs_selection(skipped) {
            "nothing was written; a restore needs TABLES, and with all other tables would report "
        } else {
            "nothing was written; a restore would report "
        };
        summary.message.insert_str(0, outcome);
        job.update(|info| info.summary = Some(summary));
        Ok(())
    }
}

fn summary(counts: &RowCounts, skipped: &[SkippedTable], warnings: &[String]) -> JobSummary {
    let skipped = Vec::from_iter(skipped.iter().map(ToString::to_string));
    let RowCounts {
        inserted,
        updated,
        deleted,
    } = *counts;
    let mut message = format!("{inserted} row(s) inserted, {updated} updated, {deleted} deleted");
    if !skipped.is_empty() {
        message += &format!("; skipped {}", skipped.join(", "));
    }
    if !warnings.is_empty() {
        message += &format!("; check {}", warnings.join(", "));
    }
    JobSummary {
        result: json!({"inserted": inserted, "updated": updated, "deleted": deleted, "skipped_tables": skipped, "warnings": warnings}),
        message,
    }
}
