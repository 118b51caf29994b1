//! Keeps a node's counts of deleted files and unowned rows across restarts. They are not replicated, so they are stored in a file
//! instead of the database. A failure is only logged, because the counts must not keep a full disk from being cleaned up.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use kalam_state::usage_cache::retained::{Count, RetainedCache};
use kalam_store::Store;

use crate::engine::Engine;

const FILE: &str = "account-totals.json";

pub(in crate::engine) fn load(store: &Store, retained: &RetainedCache) {
    let Some(path) = store.directory().map(|directory| directory.join(FILE)) else {
        return;
    };
    match read(&path) {
        Ok(counts) => retained.restore(counts),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(%error, "the accounts' saved totals cannot be read"),
    }
}

impl Engine {
    /// Saves the counts if they have changed. Blocks.
    pub(crate) fn save_counts(&self) {
        if let Some(counts) = self.state.usage.retained.changed_counts()
            && let Some(directory) = self.store.directory()
            && let Err(error) = write(&directory.join(FILE), &counts)
        {
            tracing::warn!(%error, "the accounts' totals cannot be saved");
        }
    }
}

fn read(path: &Path) -> io::Result<Vec<Count>> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}

fn write(path: &Path, counts: &[Count]) -> io::Result<()> {
    let partial = path.with_extension("partial");
    let mut file = File::create(&partial)?;
    file.write_all(&serde_json::to_vec(counts)?)?;
    file.sync_all()?;
    fs::rename(partial, path)
}
