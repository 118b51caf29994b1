//! Starts and stops a server. This is the only module that knows every component and wires them together.

mod database;
mod member;
mod recover_single;

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use kalam_backup::ScheduleWorkers;
use kalam_connectors::Supervisor;
use kalam_engine::{Catalog, DiskMonitor, Engine, SocketMonitor, supervise};
use kalam_executor::{Executor, ExportOptions, Limits, RingBuffer, ServerFacts, SettingRow};
use kalam_model::Timestamp;
use kalam_planner::DataFusionPlanner;
use kalam_raft::Host;
use kalam_serving::statement_runner::StatementRunner;
use kalam_store::worker::{Worker, Workers};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

pub use database::recover;
pub use recover_single::{IfDamaged, recover_single};

use crate::cluster_contact;
use crate::error::Error;
use crate::file_monitors::FileMonitors;
use crate::http::serve::Server;
use crate::http::{self, Exposure};
use crate::secret_files;
use kalam_serving::accounts::Accounts;
use kalam_serving::auth::Auth;
use kalam_serving::auth::jwt::TokenSigner;
use kalam_serving::auth::oidc::Providers;
use kalam_serving::auth::rate_limit::RateLimit;
use kalam_serving::client_stream::Listener;
use kalam_serving::config::{Config, ProviderList};
use kalam_serving::metrics::{Metrics, Sampler, system_info};
use kalam_serving::shutdown::Lifecycle;
use kalam_serving::tls::{CertificateSource, Tls};

/// How often caches and histograms are cleaned up and the load is sampled.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(5);

/// How often the accounts' `last_seen` times are persisted. A crash can lose the updates of one interval.
const LAST_SEEN_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// How long a stopping cluster member waits for the `last_seen` times to be stored. It may be the last node that is up.
const LAST_SEEN_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long a stopping server waits for its last commits to reach the backup destination.
const SHIPPING_WAIT_MAX: Duration = Duration::from_secs(5);

/// How long a stopped server waits for its aborted tasks, which keep the database open until the runtime drops them.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(10);

/// A running server. Call [`stop`](Self::stop) to shut it down; dropping it leaves its tasks running.
pub struct Node {
    address: SocketAddr,
    postgres_address: Option<SocketAddr>,
    first_password: Option<FirstPassword>,
    engine: Arc<Engine>,
    /// The replication of a cluster member.
    host: Option<Arc<Host>>,
    socket_monitor: Option<SocketMonitor>,
    executor: Executor,
    backup_scheduler: Option<ScheduleWorkers>,
    file_monitors: FileMonitors,
    disk_monitor: DiskMonitor,
    server: Server,
    periodic_tasks: [JoinHandle<()>; 4],
    job_runners: [JoinHandle<()>; 2],
    connectors: Supervisor,
    /// Evaluates the catalog conditions of DO blocks for the executor, which has only a weak reference.
    _postgres_context: Arc<kalam_postgres::Context>,
}

/// The root password that was generated at the first start.
pub struct FirstPassword {
    pub password: String,
    /// The file in which the password is stored.
    pub path: PathBuf,
}

impl Node {
    /// Opens the data directory and starts listening. The server is serving requests when this returns. A
    /// cluster member first waits until it has caught up with its cluster.
    pub async fn start(config: Config) -> Result<Self, Error> {
        Self::start_with(config, Router::new()).await
    }

    /// Starts a server as [`start`](Self::start) does, with extra routes behind the same middleware. Tests use it to
    /// check panic handling.
    pub async fn start_with(config: Config, extra: Router) -> Result<Self, Error> {
        config.check()?;
        check_staging_settings(&config)?;
        let started_at = Timestamp::now();
        // Bind first, so that a second server on the same port exits before it touches any data.
        let tls = Tls::start(CertificateSource::for_http(&config), &config)?;
        let (tcp, local) = bind(&config.listen_address()).await?;
        let listener = Listener { tcp, tls };
        let postgres = bind_postgres(&config).await?;
        let exposure = exposure_of(local, &config);

        let (engine, host, first_password) = if config.is_cluster_member() {
            let member = Box::pin(member::open(&config, &listener, local)).await?;
            (member.engine, Some(member.host), member.first_password)
        } else {
            (open_single_node(&config).await?, None, None)
        };
        match Self::serve(
            &config,
            extra,
            Arc::clone(&engine),
            (listener, postgres),
            (local, exposure),
            started_at,
        )
        .await
        {
            Ok(node) => Ok(Self {
                host,
                first_password: first_password.or(node.first_password),
                ..node
            }),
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
        (listener, postgres): (Listener, Option<kalam_postgres::Listener>),
        (address, exposure): (SocketAddr, Exposure),
        started_at: Timestamp,
    ) -> Result<Self, Error> {
        clear_spill_dir(config)?;
        let first_password = first_start(&engine, config).await?;
        if engine.cluster().is_none() {
            engine.expire_presence_rows().await.map_err(Error::Engine)?;
        }
        let providers = Providers::new(&config.oidc).map_err(Error::ProviderClient)?;
        let auth = Auth::new(Arc::clone(&engine), tokens(config)?, providers, config);
        let auth = Arc::new(auth);
        let rate = NonZeroU32::new(config.limits.statements_per_second)
            .map(RateLimit::new)
            .map(Arc::new);
        let metrics = Arc::new(Metrics::default());
        let lifecycle = Lifecycle::default();
        let facts = server_facts(config, address, started_at);
        let sampler = Sampler::new(
            facts.metrics.clone(),
            config.data.dir.join(database::DATABASE_DIR),
        );
        let limits = limits(config);
        let planner = DataFusionPlanner::new(&limits);
        let executor = Executor::new(Arc::clone(&engine), limits, facts, planner);
        let accounts = Accounts::new(Arc::clone(&auth), executor.clone(), config)?;
        let periodic_tasks =
            start_periodic_tasks(sampler, &engine, &auth, &accounts, rate.clone(), &metrics);
        let exports = executor.open_exports(export_options(config));
        let file_monitors = FileMonitors::start(&engine, Arc::clone(&exports), &metrics)?;
        metrics.include_backups(executor.backups());
        let backup_scheduler = start_backup_scheduler(config, &executor)?;
        let parts = http::RouteDependencies {
            executor: executor.clone(),
            exports,
            engine: Arc::clone(&engine),
            auth,
            accounts,
            rate: rate.clone(),
            metrics: Arc::clone(&metrics),
            lifecycle: lifecycle.clone(),
            exposure,
            tls: listener.tls.clone(),
        };
        let postgres_address = postgres.as_ref().map(|listener| listener.address);
        let is_exposed = |address| exposure_of(address, config) == Exposure::Network;
        let postgres_rate = rate.filter(|_| postgres_address.is_some_and(is_exposed));
        // A node without the listener can still be the leader, which keeps the advisory locks.
        let context = postgres_context(&parts, postgres_rate, config);
        let socket_monitor = SocketMonitor::start(&engine);
        engine.ledgers().set_limits(config.account_limits());
        engine.ledgers().set_memory_max(config.live_memory_bytes());
        let disk_monitor = DiskMonitor::start(&engine);
        let job_runners = [
            executor.spawn_all_users_runner(),
            executor.spawn_purge_runner(),
        ];
        let dispatcher = http::dispatcher(parts, config, extra);
        let server = Server::start(listener, dispatcher, &config.server, lifecycle, metrics);
        if let Some(listener) = postgres {
            listener.start(Arc::clone(&context), server.admission());
        }
        tracing::info!(%address, version = env!("CARGO_PKG_VERSION"), "started");
        Ok(Self {
            address,
            postgres_address,
            first_password,
            engine,
            host: None,
            socket_monitor,
            connectors: executor.start_connectors(),
            executor,
            backup_scheduler,
            file_monitors,
            disk_monitor,
            server,
            periodic_tasks,
            job_runners,
            _postgres_context: context,
        })
    }

    /// Returns the address that the server listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the address of the PostgreSQL listener, if it is turned on.
    pub fn postgres_address(&self) -> Option<SocketAddr> {
        self.postgres_address
    }

    /// Returns the registry of the background workers.
    #[must_use]
    pub fn workers(&self) -> &Workers {
        self.engine.store().workers()
    }

    /// Returns the current definitions of all tables and views.
    #[must_use]
    pub fn catalog(&self) -> Arc<Catalog> {
        self.engine.catalog()
    }

    /// Returns the root password if this start generated it. Later calls return `None`.
    pub fn take_first_password(&mut self) -> Option<FirstPassword> {
        self.first_password.take()
    }

    /// Waits until a cluster member must stop, because its storage has failed or it was removed from the cluster. On a
    /// single node it never returns.
    pub async fn failure(&self) -> Error {
        match &self.host {
            Some(host) => host.failure().await.into(),
            None => std::future::pending().await,
        }
    }

    /// Shuts down gracefully: lets requests in flight finish, then syncs and closes the database.
    pub async fn stop(self) {
        let closed = self.engine.store().closed();
        Box::pin(self.stop_components()).await;
        if tokio::time::timeout(CLOSE_WAIT_MAX, closed).await.is_err() {
            tracing::warn!("a background task is still using the database");
        }
    }

    async fn stop_components(self) {
        let workers = self.backup_scheduler;
        let (scheduler, shipping) = workers.map(|own| (own.schedule, own.shipping)).unzip();
        scheduler.iter().for_each(|worker| worker.signal().stop());
        self.connectors.stop().await;
        hand_over_leadership(&self.engine).await;
        self.engine.stop_waiting_for_messages();
        self.server.stop().await;
        if let Some(monitor) = self.socket_monitor {
            monitor.stop().await;
        }
        for task in self.periodic_tasks.into_iter().chain(self.job_runners) {
            task.abort();
            let _ = task.await;
        }
        if self.host.is_some() {
            let _ = tokio::time::timeout(LAST_SEEN_WAIT_MAX, store_last_seen(&self.engine)).await;
        } else {
            store_last_seen(&self.engine).await;
        }
        self.file_monitors.stop().await;
        if let Some(shipping) = shipping.flatten() {
            let closing = tokio::task::spawn_blocking(move || shipping.close());
            let _ = tokio::time::timeout(SHIPPING_WAIT_MAX, closing).await;
        }
        // Closing the engine cancels the compaction that the monitor may be waiting for.
        tokio::join!(self.disk_monitor.stop(), close(self.engine));
        self.executor.join_jobs().await;
        let backups = Arc::clone(self.executor.backups());
        let stopping = tokio::task::spawn_blocking(move || {
            backups.close();
            scheduler.iter().for_each(Worker::close);
        });
        let _ = stopping.await;
    }
}

/// Fails if a staging copy has a setting with which it could accept production's credentials, or reach its users or servers.
fn check_staging_settings(config: &Config) -> Result<(), Error> {
    let path = config.data.dir.join(kalam_backup::STAGING_COPY);
    let settings = [
        ("`root.password`", config.root.password.is_some()),
        ("`jwt.secret`", config.jwt.secret.is_some()),
        ("`storage.key`", config.storage.key.is_some()),
        ("`mail.smtp_url`", config.mail.smtp_url.is_some()),
        (
            "`oidc.providers`",
            config.oidc.providers != ProviderList::default(),
        ),
        ("`[backup]`", config.backup_schedule().is_some()),
        ("`[cluster]`", config.is_cluster_member()),
    ];
    let used = settings.into_iter().filter(|(_, is_set)| *is_set);
    let settings = Vec::from_iter(used.map(|(name, _)| name)).join(", ");
    if settings.is_empty() || !path.exists() {
        return Ok(());
    }
    Err(Error::StagingSettings { settings, path })
}

async fn bind(address: &str) -> Result<(TcpListener, SocketAddr), Error> {
    let failed = |source| Error::Listen {
        address: address.to_owned(),
        source,
    };
    let tcp = TcpListener::bind(address).await.map_err(failed)?;
    let local = tcp.local_addr().map_err(failed)?;
    Ok((tcp, local))
}

/// Returns `None` if the PostgreSQL listener is turned off.
async fn bind_postgres(config: &Config) -> Result<Option<kalam_postgres::Listener>, Error> {
    if config.postgres.listen.is_empty() {
        return Ok(None);
    }
    let tls = Tls::start(CertificateSource::for_postgres(config), config)?;
    let (tcp, address) = bind(&config.postgres.listen).await?;
    let listener = kalam_postgres::Listener::new(tcp, address, tls, config)?;
    Ok(Some(listener))
}

fn postgres_context(
    parts: &http::RouteDependencies,
    rate: Option<Arc<RateLimit>>,
    config: &Config,
) -> Arc<kalam_postgres::Context> {
    let runner = StatementRunner {
        executor: parts.executor.clone(),
        rate,
        metrics: Arc::clone(&parts.metrics),
    };
    let (auth, lifecycle) = (Arc::clone(&parts.auth), parts.lifecycle.clone());
    let context = kalam_postgres::Context::new(&parts.engine, auth, runner, lifecycle, config);
    let queries = Arc::downgrade(&context);
    parts.executor.set_catalog_queries(queries);
    context
}

fn exposure_of(address: SocketAddr, config: &Config) -> Exposure {
    if address.ip().is_loopback() && !config.server.behind_proxy {
        Exposure::Loopback
    } else {
        Exposure::Network
    }
}

fn start_backup_scheduler(
    config: &Config,
    executor: &Executor,
) -> Result<Option<ScheduleWorkers>, Error> {
    config
        .backup_schedule()
        .map(|schedule| schedule.start(Arc::clone(executor.backups())))
        .transpose()
        .map_err(Error::Backup)
}

async fn open_single_node(config: &Config) -> Result<Arc<Engine>, Error> {
    let config = config.clone();
    blocking(move || {
        let store = database::with_storages(&config, database::open_database(&config)?)?;
        database::open_engine(&config, store)
    })
    .await
}

/// Transfers the leadership if this node has it, so that the cluster need not wait for an election.
async fn hand_over_leadership(engine: &Engine) {
    let Some(cluster) = engine.cluster() else {
        return;
    };
    cluster.hand_over_user_groups().await;
    if cluster
        .leader()
        .is_some_and(|leader| leader.member == cluster.member())
        && let Err(error) = cluster.transfer_leadership(None).await
    {
        tracing::info!(%error, "stopping as the leader");
    }
}

/// Gives root its first password, and creates the account if necessary. A generated password is written to its file first,
/// so that a crash in between cannot leave an account with an unknown password.
async fn first_start(engine: &Engine, config: &Config) -> Result<Option<FirstPassword>, Error> {
    if engine.users().can_root_sign_in().map_err(Error::Engine)? {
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

fn export_options(config: &Config) -> ExportOptions {
    ExportOptions {
        dir: config.data.dir.join("exports"),
        keep_seconds: config.exports.keep_seconds,
        user_bytes_max: config.exports.user_bytes_max,
        bytes_max: config.exports.bytes_max,
    }
}

fn spill_dir(config: &Config) -> PathBuf {
    config.data.dir.join(&config.data.spill_dir)
}

/// Deletes the spill files of an earlier process. The database must be open, which proves that the process has exited.
fn clear_spill_dir(config: &Config) -> Result<(), Error> {
    let path = spill_dir(config);
    kalam_executor::clear_spill_directory(&path)
        .map_err(|source| Error::SpillDirectory { path, source })
}

fn limits(config: &Config) -> Limits {
    Limits {
        statement_timeout_ms: config.limits.statement_timeout_ms,
        result_rows_max: config.limits.result_rows_max,
        result_bytes_max: config.limits.result_bytes_max,
        query_memory_bytes: config.limits.query_memory_bytes,
        request_memory_bytes: config.limits.request_memory_bytes,
        spill_dir: Some(spill_dir(config)),
        spill_bytes_max: config.limits.spill_bytes_max,
        slow_query_ms: config.log.slow_query_ms,
        unsent_answers_bytes: config.limits.unsent_answers_bytes,
        writers_per_hour: config.limits.writers_per_hour,
        command_bytes_max: config.limits.command_bytes_max,
        sql_bytes_max: config.limits.sql_bytes_max,
        statement_cache_bytes: config.limits.statement_cache_bytes,
        plan_cache_bytes: config.limits.plan_cache_bytes,
        result_cache_bytes: config.limits.result_cache_bytes,
        result_cache_rows_min: Limits::default().result_cache_rows_min,
        direct_rows_max: config.limits.direct_rows_max,
        transaction_timeout_ms: config.limits.transaction_timeout_ms,
        transaction_memory_bytes: config.limits.transaction_memory_bytes,
        transaction_memory_per_user_bytes: config.limits.transaction_memory_per_user_bytes,
    }
}

/// Collects the server information that system tables such as `system.settings` show. The entries' secrets are already
/// redacted.
fn server_facts(config: &Config, address: SocketAddr, started_at: Timestamp) -> ServerFacts {
    let row = |entry: kalam_serving::config::Entry| SettingRow {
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
        url: format!("{}://{address}", config.scheme()),
        hostname: system_info::hostname(),
        machine_memory_bytes: system_info::machine_memory_bytes(),
        settings: config.entries().into_iter().map(row).collect(),
        log: crate::logging::RECENT.clone(),
        metrics: RingBuffer::default(),
        mail: Arc::default(),
        shipping: Arc::default(),
    }
}

fn start_periodic_tasks(
    sampler: Sampler,
    engine: &Arc<Engine>,
    auth: &Arc<Auth>,
    accounts: &Arc<Accounts>,
    rate: Option<Arc<RateLimit>>,
    metrics: &Arc<Metrics>,
) -> [JoinHandle<()>; 4] {
    let workers = engine.store().workers();
    let (engine, auth) = (Arc::clone(engine), Arc::clone(auth));
    let shared = (Arc::clone(&engine), Arc::clone(&auth), Arc::clone(metrics));
    let housekeeping = move || {
        let (engine, auth, metrics) = shared.clone();
        run_housekeeping(sampler.clone(), engine, auth, rate.clone(), metrics)
    };
    let key_refresh = move || Arc::clone(&auth).refresh_provider_keys();
    let contact = move || cluster_contact::watch(Arc::clone(&engine));
    let accounts = Arc::clone(accounts);
    [
        supervise(workers, "accounts", move || Arc::clone(&accounts).run()),
        supervise(workers, "housekeeping", housekeeping),
        supervise(workers, "oidc-keys", key_refresh),
        supervise(workers, "cluster-contact", contact),
    ]
    .map(tokio::spawn)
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
        auth.evict_expired(Timestamp::now());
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
