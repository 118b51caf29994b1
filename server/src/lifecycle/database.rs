//! Opens and repairs the database in the data directory.

use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) use kalam_backup::DATABASE_DIR;
use kalam_backup::STORAGE_DIR;
use kalam_engine::{Durability, Engine, EngineOptions};
use kalam_model::Timestamp;
use kalam_segment::FileOptions;
use kalam_store::cold_tier::rebuild_database as segments;
use kalam_store::{Store, StoreOptions};

use crate::error::Error;
use crate::secret_files;
use kalam_serving::config::{Config, DurabilitySetting};

const USER_QUOTA_BYTES: u64 = 10_000_000_000;
const SIGN_UP_QUOTA_BYTES: u64 = 100_000_000;

/// The least number of default quotas that fit on the disk. With its retained data and unowned rows, an account takes up to six.
const QUOTAS_PER_DISK: u64 = 16;

pub(super) fn engine_options(config: &Config, store: &Store) -> EngineOptions {
    let disk_bytes = store.disk_space().map_or(u64::MAX, |disk| disk.total_bytes);
    let quota = |setting: Option<u64>, default_bytes: u64| {
        let bytes = setting.unwrap_or(default_bytes.min(disk_bytes / QUOTAS_PER_DISK));
        (bytes > 0).then_some(bytes)
    };
    EngineOptions {
        durability: match config.durability {
            DurabilitySetting::Sync => Durability::Sync,
            DurabilitySetting::Relaxed { window_ms } => Durability::Relaxed { window_ms },
        },
        node: config.node.number,
        request_retention_hours: config.retention.request_hours,
        audit_retention_days: config.retention.audit_days,
        user_retention_days: config.retention.user_days,
        keep_replaced_hours: config.storage.keep_replaced_hours,
        upload_bytes_max: config.files.bytes_max,
        concurrent_hashes: config.concurrent_hashes(),
        cached_accounts: config.cached_accounts(),
        sign_up_quota_bytes: quota(config.accounts.quota_bytes, SIGN_UP_QUOTA_BYTES),
        guest_quota_bytes: Some(config.accounts.guest_quota_bytes).filter(|bytes| *bytes > 0),
        user_quota_bytes: quota(config.storage.user_quota_bytes, USER_QUOTA_BYTES),
    }
}

/// Installs a staged restore, and opens RocksDB. The store can read segments only after [`with_storages`].
pub(super) fn open_database(config: &Config) -> Result<Store, Error> {
    let (database, local) = prepare_data_dir(config)?;
    kalam_backup::finish_restore(&config.data.dir)?;
    let opened = if segments::is_database_lost(&database, &local)? {
        Err(kalam_store::Error::DatabaseLost { path: local })
    } else {
        Store::open(&database, &store_options(config))
    };
    let store = opened.map_err(|error| match damage(&error) {
        Some(damage) if is_member(config) => Error::MemberDamaged { damage },
        _ => error.into(),
    })?;
    if let Some(bytes) = config.storage.reserve_bytes {
        store.set_reserve(bytes);
    }
    store.raise_format()?;
    Ok(store)
}

/// Starts the engine of a single node. Blocks.
pub(super) fn open_engine(config: &Config, store: Store) -> Result<Arc<Engine>, Error> {
    kalam_backup::open_history(&store, &config.data.dir)?;
    let options = engine_options(config, &store);
    let engine = Engine::open(store, options).map_err(Error::Engine)?;
    kalam_backup::apply_revocations(&engine, &config.data.dir)?;
    Ok(engine)
}

/// Describes an error from which a single node can continue with `--recover`.
fn damage(error: &kalam_store::Error) -> Option<String> {
    use kalam_store::Error::{CorruptLog, DatabaseLost, MissingLog, ShortLog};
    match error {
        CorruptLog { path, offset } => Some(format!(
            "the write-ahead log {} is corrupt at byte {offset}",
            path.display()
        )),
        MissingLog { path } | ShortLog { path } => Some(format!(
            "{} is missing part of the write-ahead log",
            path.display()
        )),
        DatabaseLost { path } => Some(format!(
            "{} contains segments, but the database next to it is missing",
            path.display()
        )),
        _ => None,
    }
}

/// Returns whether the settings or the data directory are a cluster member's.
fn is_member(config: &Config) -> bool {
    let database = config.data.dir.join(DATABASE_DIR);
    config.is_cluster_member() || Store::may_belong_to_member(&database, &store_options(config))
}

/// Configures the cold tier's storages. This generates the storage key if there is none.
pub(super) fn with_storages(config: &Config, store: Store) -> Result<Store, Error> {
    let (_, local) = prepare_data_dir(config)?;
    Ok(store.with_files(FileOptions {
        local: Some(local),
        cache_bytes: config.storage.segment_cache_bytes,
        runtime: Some(tokio::runtime::Handle::current()),
        bucket_timeout_ms: config.storage.bucket_timeout_ms,
        secret: secret_files::secret(
            config.storage.key.as_ref(),
            &config.data.dir,
            secret_files::STORAGE_KEY,
        )?,
        machine_credentials: config.storage.machine_credentials,
        ..FileOptions::default()
    }))
}

/// Creates the data directory, and returns the paths of the database and of the `local` storage.
pub(super) fn prepare_data_dir(config: &Config) -> Result<(PathBuf, PathBuf), Error> {
    let data = &config.data.dir;
    create_private_dir(data)?;
    let absolute = std::path::absolute(data).map_err(|source| Error::DataDirectory {
        path: data.clone(),
        source,
    })?;
    Ok((data.join(DATABASE_DIR), absolute.join(STORAGE_DIR)))
}

fn store_options(config: &Config) -> StoreOptions {
    StoreOptions {
        block_cache_bytes: config.storage.block_cache_bytes,
        row_cache_bytes: config.storage.row_cache_bytes,
        vector_cache_bytes: config.storage.vector_cache_bytes,
        write_buffer_bytes: config.storage.write_buffer_bytes,
        has_raft_log: config.is_cluster_member(),
        ..StoreOptions::default()
    }
}

/// Repairs the data directory so that the server can start.
///
/// If the write-ahead log is damaged, the writes after the damage are discarded. If the database is missing, it is
/// rebuilt from its segments. Live queries resync afterwards.
///
/// # Errors
///
/// Returns the same data directory errors as [`Node::start`](super::Node::start), and an error for a cluster member.
pub fn recover(config: &Config) -> Result<(), Error> {
    if is_member(config) {
        return Err(Error::MemberRecovery);
    }
    repair(config)
}

pub(super) fn repair(config: &Config) -> Result<(), Error> {
    let (database, local) = prepare_data_dir(config)?;
    kalam_backup::finish_restore(&config.data.dir)?;
    if segments::is_database_lost(&database, &local)? {
        let segments::RecoveryReport { tables, rows } = segments::rebuild(
            &database,
            &local,
            kalam_engine::users::ROOT,
            Timestamp::now(),
        )?;
        tracing::warn!(
            tables,
            rows,
            "--recover: the database was rebuilt from segments; rows that were not flushed are lost, and accounts are locked"
        );
    } else {
        drop(Store::recover(&database, &store_options(config))?);
        tracing::warn!(
            "--recover: if the write-ahead log was damaged, the writes after the damage were discarded"
        );
    }
    Ok(())
}

/// Creates a directory that only its owner can access, because it holds every user's rows.
fn create_private_dir(path: &Path) -> Result<(), Error> {
    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(path).map_err(|source| Error::DataDirectory {
        path: path.to_owned(),
        source,
    })
}
