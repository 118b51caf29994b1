//! Validates the `backup` settings, and converts them to a schedule.

use std::path::Path;
use std::time::Duration;

use kalam_backup::Schedule;
use kalam_model::{BackupLocation, TableOptions};

use super::{Config, ConfigError, reject_if};

impl Config {
    /// Returns the schedule of backups, or `None` if there is no destination.
    pub fn backup_schedule(&self) -> Option<Schedule> {
        let settings = &self.backup;
        let destination = match (settings.directory.as_str(), settings.storage.as_str()) {
            ("", "") => return None,
            ("", storage) => BackupLocation::Storage(storage.to_ascii_lowercase()),
            (directory, _) => BackupLocation::Directory(directory.to_owned()),
        };
        Some(Schedule {
            destination,
            interval: Duration::from_secs(settings.interval_seconds),
            keep: settings.keep,
            is_continuous: settings.continuous,
            shipping_interval: Duration::from_millis(settings.shipping_interval_ms),
        })
    }

    pub(super) fn check_backup(&self) -> Result<(), ConfigError> {
        let settings = &self.backup;
        reject_if(
            settings.interval_seconds == 0,
            "backup.interval_seconds",
            "must be at least 1",
        )?;
        reject_if(
            !(1..=30_000).contains(&settings.shipping_interval_ms),
            "backup.shipping_interval_ms",
            "must be between 1 and 30000",
        )?;
        reject_if(settings.keep == 0, "backup.keep", "must be at least 1")?;
        reject_if(
            settings
                .storage
                .eq_ignore_ascii_case(TableOptions::LOCAL_STORAGE),
            "backup.storage",
            "must not be `local`, which is inside the data directory",
        )?;
        reject_if(
            settings.continuous && self.backup_schedule().is_none(),
            "backup.continuous",
            "needs backup.directory or backup.storage",
        )?;
        reject_if(
            settings.continuous && self.cluster.initial_groups > 0,
            "backup.continuous",
            "cannot be combined with cluster.initial_groups, because no node of a split cluster has all commits",
        )?;
        if settings.directory.is_empty() {
            return Ok(());
        }
        reject_if(
            !settings.storage.is_empty(),
            "backup.storage",
            "cannot be combined with backup.directory",
        )?;
        let checked =
            kalam_backup::check_destination(Path::new(&settings.directory), &self.data.dir);
        checked.map_err(|error| ConfigError::Value {
            name: "backup.directory".to_owned(),
            reason: error.to_string(),
        })
    }
}
