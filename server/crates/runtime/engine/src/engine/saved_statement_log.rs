//! Keeps the log of failed and slow operations across restarts. It is a file of JSON lines outside RocksDB, so that it needs
//! no quorum, stays out of backups, and is erased by one rewrite.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;

use kalam_model::UserId;
use kalam_state::statement_log::{LogEntry, StatementLog, Unsaved};
use kalam_store::Store;

use crate::engine::Engine;

const FILE: &str = "statement-log.jsonl";
const PARTIAL_FILE: &str = "statement-log.partial";

pub(super) fn load(store: &Store, log: &StatementLog) {
    let Some(directory) = store.directory() else {
        return;
    };
    let _ = fs::remove_file(directory.join(PARTIAL_FILE));
    match fs::read(directory.join(FILE)) {
        Ok(bytes) => {
            let lines = bytes.split(|byte| *byte == b'\n');
            let entries = lines.filter_map(|line| serde_json::from_slice::<LogEntry>(line).ok());
            entries.for_each(|entry| log.push(entry));
            // A crash can leave a partial line, which a purge would not find.
            log.request_rewrite();
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => {
            tracing::warn!(%error, "the log of failed statements cannot be read");
            log.request_rewrite();
        }
    }
}

impl Engine {
    /// Returns this node's log of failed and slow operations.
    #[inline]
    #[must_use]
    pub fn statement_log(&self) -> &StatementLog {
        &self.state.statement_log
    }

    /// Returns the entries of that log, oldest first. Blocks.
    #[must_use]
    pub fn logged_statements(&self) -> Vec<Arc<LogEntry>> {
        let _checking = self.statement_log().maintenance.lock();
        self.erase_purged_entries();
        self.statement_log().all()
    }

    /// Saves the changes to the log, and returns the number of bytes written. Blocks.
    pub(crate) fn save_statement_log(&self) -> usize {
        let log = self.statement_log();
        let _saving = log.maintenance.lock();
        self.erase_purged_entries();
        let unsaved = log.take_unsaved();
        match self.store.directory() {
            Some(directory) if unsaved.is_rewrite || !unsaved.entries.is_empty() => {
                write(&directory.join(FILE), &unsaved).unwrap_or_else(|error| {
                    tracing::warn!(%error, "the log of failed statements cannot be saved");
                    let _ = fs::remove_file(directory.join(PARTIAL_FILE));
                    log.request_rewrite();
                    usize::MAX
                })
            }
            _ => 0,
        }
    }

    fn erase_purged_entries(&self) {
        // An account that cannot be read may be purged.
        let is_kept = |id: &UserId| {
            (self.users.get(id))
                .is_ok_and(|account| account.is_none_or(|user| user.purged_at.is_none()))
        };
        let mut purged = self.statement_log().take_unchecked_users();
        purged.retain(|id| !is_kept(id));
        if !purged.is_empty() {
            self.statement_log().erase(|id| purged.contains(id));
        }
    }
}

fn write(path: &Path, unsaved: &Unsaved) -> io::Result<usize> {
    let mut lines = Vec::new();
    for entry in &unsaved.entries {
        serde_json::to_writer(&mut lines, &**entry)?;
        lines.push(b'\n');
    }
    if unsaved.is_rewrite {
        let partial = path.with_file_name(PARTIAL_FILE);
        let mut file = File::create(&partial)?;
        file.write_all(&lines)?;
        file.sync_all()?;
        fs::rename(partial, path)?;
    } else {
        let mut file = File::options().create(true).append(true).open(path)?;
        file.write_all(&lines)?;
    }
    Ok(lines.len())
}
