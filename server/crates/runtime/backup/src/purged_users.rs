//! Finds the users that were purged after a restored state, in the lists of manifests and log files. Those lists remain readable
//! if the newest state is damaged.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use kalam_model::{Timestamp, UserId};
use kalam_store::Snapshot;
use kalam_store::system_records::{EmptyKey, USERS};

use crate::error::Error;
use crate::log_index::LogIndex;
use crate::repository::Repository;
use crate::restore_point::RestorePoint;

/// Returns the users that a database has purged since a time.
pub(crate) fn since(snapshot: &Snapshot, time: Timestamp) -> Result<Vec<UserId>, Error> {
    let mut purged = Vec::new();
    USERS.visit(snapshot, &EmptyKey, |user| {
        if user.purged_at >= Some(time) {
            purged.push(user.id);
        }
        ControlFlow::Continue(())
    })?;
    Ok(purged)
}

/// Returns the users in `restored` that are among `purged`, or that the history's later backups or log files list as purged.
pub(crate) fn after(
    repository: &Repository,
    point: &RestorePoint,
    restored: &Snapshot,
    mut purged: BTreeSet<UserId>,
) -> Result<BTreeSet<UserId>, Error> {
    let history = point.manifest.info.history_id();
    let backups = repository.complete_backups()?;
    if let Some(newest) = backups.iter().find(|info| info.history_id() == history)
        && let Some(manifest) = repository.read_manifest(&newest.id)?
    {
        purged.extend(manifest.purged_users);
    }
    for entry in LogIndex::read(repository)?.entries.values().flatten() {
        if !entry.has_purges || entry.name.until <= point.time {
            continue;
        }
        match repository.read_log(entry) {
            Ok(log) if log.summary.history.as_deref() == Some(history) => {
                purged.extend(log.summary.purged_users);
            }
            Ok(_) => {}
            // The damage may be the reason why an earlier time is restored.
            Err(error @ Error::Damaged { .. }) => {
                tracing::warn!(%error, "the list of later purges may be incomplete");
            }
            Err(error) => return Err(error),
        }
    }
    let mut existing = BTreeSet::new();
    for user in purged {
        if (USERS.get(restored, &user)?).is_some_and(|account| account.purged_at.is_none()) {
            existing.insert(user);
        }
    }
    Ok(existing)
}
