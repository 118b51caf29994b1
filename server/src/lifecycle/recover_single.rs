//! `--recover-single`, which turns the data directory of a cluster member into a single node's.

use kalam_model::Timestamp;
use kalam_raft::{Host, Recovered};
use kalam_segment::{FileOptions, block_on, file_names};
use kalam_serving::config::Config;
use kalam_store::history::History;
use kalam_store::{LastSeqs, Store, cold_tier};

use super::database::{DATABASE_DIR, open_database, prepare_data_dir, repair};
use crate::error::Error;

/// The choice of what happens if the database is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfDamaged {
    Fail,
    /// Discard the damaged writes, as [`recover`](super::recover) does.
    Repair,
}

/// Turns the data directory into a single node's, with every write that it holds. The `cluster` settings are ignored.
/// Idempotent.
///
/// # Errors
///
/// Returns the same data directory errors as [`Node::start`](super::Node::start), and an error if the directory has no
/// data.
pub fn recover_single(config: &Config, if_damaged: IfDamaged) -> Result<(), Error> {
    let mut config = config.clone();
    config.cluster = Config::default().cluster;
    if !config.data.dir.join(DATABASE_DIR).exists() {
        return Err(Error::NoDatabase {
            path: config.data.dir,
        });
    }
    if if_damaged == IfDamaged::Repair {
        repair(&config)?;
    }
    let store = open_database(&config)?;
    let history = History::read(&store.snapshot())?;
    let recovered = block_on(Host::recover_single(&store))?;
    // The other nodes may have writes that this one lacks, and may even continue.
    if let Some(history) = history.filter(|_| recovered.is_some()) {
        let last_change = LastSeqs::read(&store.snapshot())?.highest().unix_ms();
        history.fork(&store, Timestamp::from_unix_ms(last_change), None)?;
    }
    match recovered {
        Some(Recovered {
            member,
            last_term,
            last_index,
        }) => tracing::warn!(
            node = member.0,
            last_term,
            last_index,
            "--recover-single: the data directory has left its cluster; writes that only other nodes had are lost"
        ),
        None => tracing::info!("--recover-single: the data directory is a single node's already"),
    }
    warn_about_missing_files(&config, store)
}

fn warn_about_missing_files(config: &Config, store: Store) -> Result<(), Error> {
    let (_, local) = prepare_data_dir(config)?;
    let store = store.with_files(FileOptions {
        local: Some(local),
        ..FileOptions::default()
    });
    for segment in block_on(cold_tier::missing_files(&store.snapshot()))? {
        tracing::warn!(
            storage = segment.place.storage,
            file = file_names::path(&segment.place, segment.name),
            rows = segment.rows,
            "--recover-single: a segment file is missing; copy it from another node or a backup, or delete its rows with STORAGE DISCARD"
        );
    }
    Ok(())
}
