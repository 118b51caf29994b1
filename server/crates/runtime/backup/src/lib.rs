//! Backups of the whole database: creating, listing, verifying and restoring them. `docs/operations/backups.md` describes
//! the format. This crate also exports and restores the rows of one user.
//!
//! Work on a backup blocks. A running server uses [`Backups`], which runs the work as jobs. The commands `restore` and
//! `verify` use a [`Repository`] directly. The modules are layers, listed from top to bottom. A module may use only the
//! modules below it, and a test checks the code against this table.
//!
//! | Module | Purpose |
//! |---|---|
//! | `user_restore` | Restores one user's rows from a backup. |
//! | `exports` | Writes, expires and serves the files of EXPORT USER DATA. |
//! | `schedule` | Starts backups at a fixed interval. |
//! | `shipping` | Ships commits to the commit log. |
//! | `check_log` | Checks that the destination keeps the shipped files, and finds gaps. |
//! | `jobs` | `Backups`: the backup and restore jobs of a running server. |
//! | `shipping_status` | The progress of shipping. |
//! | `create` | Copies a checkpoint and its segments into a repository. |
//! | `checkpoint` | Takes a checkpoint in which the Raft groups agree on their relayed records. |
//! | `restore` | Builds a data directory from a backup. |
//! | `verify` | Checks the files of backups against their checksums. |
//! | `prune` | Deletes expired backups, and the files that no backup uses. |
//! | `purged_users` | Finds the users that were purged after a restored state. |
//! | `restore_point` | Chooses the backup and the log files for a time. |
//! | `select_history` | Chooses the history that a restore reads. |
//! | `merge_logs` | Merges small log files. |
//! | `log_index` | Lists the log files, and follows them from a backup. |
//! | `commit_log` | The files that hold the commits between backups. |
//! | `open_history` | Determines the history of a single node at its start. |
//! | `node_record` | The file in which a node keeps its id and its last backup. |
//! | `data_directory` | The layout of a data directory, and the crash-safe swap that installs a restore. |
//! | `revocations` | Keeps later purges and revocations in effect after a restore. |
//! | `listing` | Finds the backups in a repository. |
//! | `repository` | The directory or bucket that holds backups. |
//! | `manifest` | The description of one backup. |
//! | `transfer` | Parallel copying, with progress and cancellation. |
//! | `private_files` | File operations that keep files private to their owner. |
//! | `user_data_error` | The error type of exports and per-user restores. |
//! | `error` | The error type of backups. |

mod check_log;
mod checkpoint;
mod commit_log;
mod create;
mod data_directory;
mod error;
mod exports;
mod jobs;
mod listing;
mod log_index;
mod manifest;
mod merge_logs;
mod node_record;
mod open_history;
mod private_files;
mod prune;
mod purged_users;
mod repository;
mod restore;
mod restore_point;
mod revocations;
mod schedule;
mod select_history;
mod shipping;
mod shipping_status;
mod transfer;
mod user_data_error;
mod user_restore;
mod verify;

pub use data_directory::{
    DATABASE_DIR, JWT_SECRET, STAGING_COPY, STORAGE_DIR, STORAGE_KEY, check_destination,
    finish_restore,
};
pub use error::Error;
pub use exports::{Download, ExportFilter, ExportOptions, ExportRecord, Exports};
pub use jobs::{BackupJob, BackupOutcome, Backups, PreparedRestore};
pub use kalam_sql::parse::backup::RestoredAccounts;
pub use listing::ListedBackup;
pub use manifest::{BackupInfo, iso_8601};
pub use open_history::open_history;
pub use repository::Repository;
pub use restore::{Restored, restore_into_empty};
pub use restore_point::{RestoreBase, RestoreTarget};
pub use revocations::apply_revocations;
pub use schedule::{Schedule, ScheduleWorkers};
pub use select_history::HistoryChoice;
pub use shipping_status::ShippingStatus;
pub use user_data_error::UserDataError;
pub use user_restore::{UserRestore, UserRestores};
pub use verify::{Verified, verify};
