//! Determines the history of a single node at its start: the first one, a new one after a restore, or a fork in a copied directory.

use std::path::Path;

use kalam_model::Timestamp;
use kalam_store::cluster_records::Identity;
use kalam_store::cold_tier::storage_owner::DirectoryId;
use kalam_store::history::{self, History};
use kalam_store::{LastSeqs, Store};

use crate::error::Error;
use crate::node_record::NodeRecord;

/// Records the history of the database in `data`. Call it before the engine starts. A cluster member is left as it is, because a
/// copy of its directory cannot start.
pub fn open_history(store: &Store, data: &Path) -> Result<(), Error> {
    let snapshot = store.snapshot();
    if Identity::read(&snapshot)?.is_some() {
        return Ok(());
    }
    let record = NodeRecord::read(data);
    let (stored, directory) = match (History::read(&snapshot)?, &record) {
        (Some(stored), _) => (stored, history::directory(&snapshot)?),
        // The backups of an older release have the node's id in place of a history.
        (None, Some(record)) => (History::first(record.id.clone()), Some(record.directory)),
        (None, None) => (History::first(history::new_id()?), None),
    };
    let current = DirectoryId::of(store)?;
    let is_copy = directory.is_some_and(|directory| !directory.matches(current));
    let has_begun = directory.is_some() && stored.began_at != Timestamp::default();
    if stored.parent().is_some() && !has_begun {
        // The restored directory may have been copied before its first start, so the id is drawn here.
        let mut begun = History {
            id: history::new_id()?,
            began_at: Timestamp::now(),
            ..stored
        };
        // A copy of a staged restore replaces nothing.
        for predecessor in &mut begun.predecessors {
            predecessor.is_replaced &= !is_copy;
        }
        tracing::info!(
            history = begun.id,
            "this database is restored or copied, and starts a new history"
        );
        begun.write(store)?;
    } else if is_copy {
        let last_change = LastSeqs::read(&snapshot)?.highest().unix_ms();
        let last_backup = record.and_then(|record| record.last_success);
        let at = Timestamp::from_unix_ms(last_change).max(last_backup.unwrap_or_default());
        stored.fork(store, at, None)?;
        open_history(store, data)?;
    } else if history::directory(&snapshot)?.is_none() {
        stored.write(store)?;
    }
    Ok(())
}
