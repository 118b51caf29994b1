//! Starts and stops a server. This is the only module that knows every component and wires them together.

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use kalam_engine::{Durability, Engine, EngineOptions};
use kalam_model::Timestamp;
use kalam_query::{Executor, Limits, RingBuffer, ServerFacts, SettingRow};
use kalam_segment::FileOptions;
use kalam_store::cold_tier::rebuild_database as segments;
use kalam_store::{Store, StoreOptions};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::auth::Auth;
use crate::auth::jwt::TokenSigner;
use crate::auth::oidc::Providers;
use crate::auth::rate_limit::RateLimit;
use crate::config::{Config, DurabilitySetting};
use crate::error::Error;
use crate::http::serve::Server;
use crate::http::{self, Exposure};
use crate::metrics::{Metrics, Sampler};
use crate::secret_files;
use crate::shutdown::Lifecycle;

/// The subdirectory of the data directory that holds RocksDB.
const DATABASE_DIR: &str = "db";

/// The subdirectory of the data directory that holds the `local` storage.
const STORAGE_DIR: &str = "storage";

/// How often caches and histograms are cleaned up and the load is sampled.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(5);

/// How often the accounts' `last_seen` times are persisted. A crash can lose the updates of one interval.
const LAST_SEEN_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// A running server. Call [`stop`](Self::stop) to shut it down; dropping it leaves its tasks running.
pub struct Node {
    address: SocketAddr,
    first_password: Option<FirstPassword>,
    engine: Arc<Engine>,
    server: Server,
    housekeeping: JoinHandle<()>,
    key_refresh: JoinHandle<()>,
}

/// The root password that was generated at the first start.
pub struct FirstPassword {
    pub password: String,
    /// The file in which the password is stored.
    pub path: PathBuf,
}

impl Node {
    /// Opens the data directory and starts listening. The server is serving requests when this returns.
    pub async fn start(config: Config) -> Result<Self, Error> {
        Self::start_with(config, Router::new()).await
    }

    /// Starts a server as [`start`](Self::start) does, with extra routes behind the same middleware. Tests use it to
    /// check panic handling.
    pub async fn start_with(config: Config, extra: Router) -> Result<Self, Error> {
        config.check()?;
        let started_at = Timestamp::now();
        // Bind first, so that a second server on the same port exits before it touches any data.
        let address = config.listen_address();
        let listen = |source| Error::Listen {
            address: address.clone(),
            source,
        };
        let listener = TcpListener::bind(&address).await.map_err(listen)?;
        let local = listener.local_addr().map_err(listen)?;
        let exposure = if local.ip().is_loopback() && !config.server.behind_proxy {
            Exposure::Loopback
        } else {
            Exposure::Network
        };

        let engine = open_engine(&config).await?;
        match Self::serve(
            &config,
            extra,
            Arc::clone(&engine),
            listener,
            (local, exposure),
            started_at,
        )
        .await
        {
            Ok(node) => Ok(node),
            Err(error) => {
                close(engine).await;
                Err(error)
            }
        }
    }

    async fn serve(
        config: &Config,
        extra: Router,
        engine: Arc<Engine>,
        listener: TcpListener,
        (address, exposure): (SocketAddr, Exposure),
        started_at: Timestamp,
    ) -> Result<Self, Error> {
        let first_password = first_start(&engine, config).await?;
        engine.expire_presence_rows().await.map_err(Error::Engine)?;
        let providers = Providers::new(&config.oidc)?;
        let auth = Arc::new(Auth::new(Arc::clone(&engine), tokens(config)?, providers));
        let rate = match exposure {
            Exposure::Loopback => None,
            Exposure::Network => NonZeroU32::new(config.limits.statements_per_second)
                .map(RateLimit::new)
                .map(Arc::new),
        };
        let metrics = Arc::new(Metrics::new());
        let lifecycle = Lifecycle::default();
        let facts = server_facts(config, started_at);
        let housekeeping = tokio::spawn(run_housekeeping(
            Sampler::new(facts.metrics.clone(), config.data.dir.join(DATABASE_DIR)),
            Arc::clone(&engine),
            Arc::clone(&auth),
            rate.clone(),
            Arc::clone(&metrics),
        ));
        let key_refresh = tokio::spawn(Arc::clone(&auth).refresh_provider_keys());
        let parts = http::RouteDependencies {
            executor: Executor::new(Arc::clone(&engine), limits(config), facts),
            engine: Arc::clone(&engine),
            auth,
            rate,
            metrics: Arc::clone(&metrics),
            lifecycle: lifecycle.clone(),
            exposure,
        };
        let dispatcher = http::dispatcher(parts, config, extra);
        let server = Server::start(listener, dispatcher, &config.server, lifecycle, metrics);
        tracing::info!(%address, version = env!("CARGO_PKG_VERSION"), "started");
        Ok(Self {
            address,
            first_password,
            engine,
            server,
            housekeeping,
            key_refresh,
        })
    }

    /// Returns the address that the server listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the root password if this start generated it. Later calls return `None`.
    pub fn take_first_password(&mut self) -> Option<FirstPassword> {
        self.first_password.take()
    }

    /// Shuts down gracefully: lets requests in flight finish, then syncs and closes the database.
    pub async fn stop(self) {
        self.engine.stop_waiting_for_messages();
        self.server.stop().await;
        self.housekeeping.abort();
        let _ = self.housekeeping.await;
        self.key_refresh.abort();
        let _ = self.key_refresh.await;
        store_last_seen(&self.engine).await;
        close(self.engine).await;
    }
}

async fn open_engine(config: &Config) -> Result<Arc<Engine>, Error> {
    let engine_options = EngineOptions {
        durability: match config.durability {
            DurabilitySetting::Sync => Durability::Sync,
            DurabilitySetting::Relaxed { window_ms } => Durability::Relaxed { window_ms },
        },
        node: config.node.number,
        request_retention_hours: config.retention.request_hours,
        audit_retention_days: config.retention.audit_days,
        user_retention_days: config.retention.user_days,
        keep_replaced_hours: config.storage.keep_replaced_hours,
    };
    let config = config.clone();
    blocking(move || Engine::open(open_store(&config)?, engine_options).map_err(Error::Engine))
        .await
}

fn open_store(config: &Config) -> Result<Store, Error> {
    let (database, local) = prepare_data_dir(config)?;
    if segments::is_database_lost(&database, &local)? {
        return Err(kalam_store::Error::DatabaseLost { path: local }.into());
    }
    let store = Store::open(&database, &store_options(config))?;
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
fn prepare_data_dir(config: &Config) -> Result<(PathBuf, PathBuf), Error> {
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
        write_buffer_bytes: config.storage.write_buffer_bytes,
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
/// Returns the same data directory errors as [`Node::start`].
pub fn recover(config: &Config) -> Result<(), Error> {
    let (database, local) = prepare_data_dir(config)?;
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

/// Creates the root account if it does not exist. A generated password is written to its file before the account is
/// created, so that a crash in between cannot leave an account with an unknown password.
async fn first_start(engine: &Engine, config: &Config) -> Result<Option<FirstPassword>, Error> {
    if engine.users().has_root().map_err(Error::Engine)? {
        return Ok(None);
    }
    let (password, first) = match &config.root.password {
        Some(password) => (password.expose().to_owned(), None),
        None => {
            let (password, path) = secret_files::generate_root_password(&config.data.dir)?;
            (password.clone(), Some(FirstPassword { password, path }))
        }
    };
    match engine
        .users()
        .first_start(Some(password), Timestamp::now())
        .await
    {
        Ok(_) => Ok(first),
        Err(error @ kalam_engine::Error::WeakPassword { .. }) => Err(Error::RootPassword(error)),
        Err(error) => Err(Error::Engine(error)),
    }
}

fn tokens(config: &Config) -> Result<TokenSigner, Error> {
    let secret = secret_files::secret(
        config.jwt.secret.as_ref(),
        &config.data.dir,
        secret_files::JWT_SECRET,
    )?;
    Ok(TokenSigner::new(
        &secret,
        config.jwt.access_seconds,
        config.jwt.refresh_seconds,
    ))
}

fn limits(config: &Config) -> Limits {
    Limits {
        statement_timeout_ms: config.limits.statement_timeout_ms,
        result_rows_max: config.limits.result_rows_max,
        result_bytes_max: config.limits.result_bytes_max,
        query_memory_bytes: config.limits.query_memory_bytes,
        unsent_answers_bytes: config.limits.unsent_answers_bytes,
        command_bytes_max: config.limits.command_bytes_max,
        sql_bytes_max: config.limits.sql_bytes_max,
        statement_cache_bytes: config.limits.statement_cache_bytes,
        plan_cache_bytes: config.limits.plan_cache_bytes,
        direct_rows_max: config.limits.direct_rows_max,
    }
}

/// Collects the server information that system tables such as `system.settings` show. The entries' secrets are already
/// redacted.
fn server_facts(config: &Config, started_at: Timestamp) -> ServerFacts {
    let row = |entry: crate::config::Entry| SettingRow {
        name: entry.path.to_owned(),
        value: entry.value.unwrap_or_default(),
        description: entry.description,
        category: if entry.section.is_empty() {
            "general"
        } else {
            entry.section
        }
        .to_owned(),
        origin: entry.origin.to_string(),
    };
    ServerFacts {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        started_at,
        settings: config.entries().into_iter().map(row).collect(),
        log: crate::logging::RECENT.clone(),
        metrics: RingBuffer::default(),
    }
}

/// Runs the periodic housekeeping until the task is aborted.
async fn run_housekeeping(
    mut sampler: Sampler,
    engine: Arc<Engine>,
    auth: Arc<Auth>,
    rate: Option<Arc<RateLimit>>,
    metrics: Arc<Metrics>,
) {
    let mut interval = tokio::time::interval(HOUSEKEEPING_INTERVAL);
    let mut stored_at = Instant::now();
    loop {
        interval.tick().await;
        auth.evict_expired();
        metrics.run_upkeep();
        sampler.sample(&metrics, &engine);
        if let Some(rate) = &rate {
            rate.evict_idle();
        }
        if stored_at.elapsed() >= LAST_SEEN_INTERVAL {
            store_last_seen(&engine).await;
            stored_at = Instant::now();
        }
    }
}

async fn store_last_seen(engine: &Engine) {
    if let Err(error) = engine.store_last_seen().await {
        tracing::warn!(%error, "failed to store the last-seen times of accounts");
    }
}

async fn close(engine: Arc<Engine>) {
    let closing = tokio::task::spawn_blocking(move || engine.close());
    if closing.await.is_err() {
        tracing::error!("closing the database failed");
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}
