//! The listener for PostgreSQL clients. Every statement except a catalog query goes to the same executor as an HTTP
//! request.
//!
//! ```text
//! Listener ─> startup ─> Connection ─> Statement + values = Portal ─> executor or catalog ─> Rows
//!                            └── Client: the socket, and the events that interrupt a statement
//! ```
//!
//! Each connection is one task. An idle connection holds no buffers.

mod advisory_locks;
mod cancellation;
mod catalog;
mod client;
mod connection;
mod rows;
mod setval;
mod startup;
mod statement;
mod transport;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicI32;
use std::time::Duration;

use kalam_engine::Engine;
use kalam_serving::admission::{ACCEPT_PAUSE, Admission, set_tcp_options};
use kalam_serving::auth::Auth;
use kalam_serving::config::{Config, ConfigError, LimitsConfig};
use kalam_serving::shutdown::Lifecycle;
use kalam_serving::statement_runner::StatementRunner;
use kalam_serving::tls::Tls;
use quick_cache::sync::Cache;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};

use crate::protocol::error::sqlstate;
use crate::protocol::{Error, Output, Severity};
use advisory_locks::AdvisoryLocks;
use cancellation::CancelKeys;
use catalog::CatalogRunner;
use startup::StartupOptions;
use statement::{StatementCache, TemplateStatus};

/// The idle time after which TCP probes a client. The protocol has no ping, and a vanished client would keep its locks.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);

/// The number of templates whose status is remembered.
const TEMPLATES_MAX: usize = 4_096;

/// The bound port of `postgres.listen`.
pub struct Listener {
    pub address: SocketAddr,
    tcp: TcpListener,
    options: Arc<StartupOptions>,
}

/// The state that all PostgreSQL connections share.
pub struct Context {
    engine: Arc<Engine>,
    auth: Arc<Auth>,
    runner: StatementRunner,
    lifecycle: Lifecycle,
    limits: LimitsConfig,
    /// The time in which the rest of a message must arrive.
    message_timeout: Duration,
    statements: StatementCache,
    /// The recent templates of simple queries, by a hash of their cache key and the catalog's version.
    templates: Cache<u64, TemplateStatus>,
    cancel_keys: Arc<CancelKeys>,
    catalog: CatalogRunner,
    locks: Arc<AdvisoryLocks>,
    /// The process id of the connection that has most recently completed a request.
    last_active_pid: AtomicI32,
}

impl Context {
    pub fn new(
        engine: &Arc<Engine>,
        auth: Arc<Auth>,
        runner: StatementRunner,
        lifecycle: Lifecycle,
        config: &Config,
    ) -> Arc<Self> {
        Arc::new(Self {
            engine: Arc::clone(engine),
            auth,
            runner,
            lifecycle,
            limits: config.limits.clone(),
            message_timeout: Duration::from_millis(config.server.body_timeout_ms),
            statements: StatementCache::new(config.limits.statement_cache_bytes),
            templates: Cache::new(TEMPLATES_MAX),
            cancel_keys: Arc::default(),
            catalog: CatalogRunner::new(),
            locks: AdvisoryLocks::start(engine),
            last_active_pid: AtomicI32::default(),
        })
    }
}

impl Listener {
    /// Fails if clients would send passwords over the network unencrypted. `tcp` is bound to `address`.
    pub fn new(
        tcp: TcpListener,
        address: SocketAddr,
        tls: Option<Arc<Tls>>,
        config: &Config,
    ) -> Result<Self, ConfigError> {
        let settings = &config.postgres;
        if tls.is_none() && !address.ip().is_loopback() && !settings.allow_plaintext {
            let reason = "clients would send passwords unencrypted: set postgres.tls_cert or postgres.allow_plaintext, or use a loopback address";
            return Err(ConfigError::Value {
                name: "postgres.listen".to_owned(),
                reason: reason.to_owned(),
            });
        }
        let options = StartupOptions {
            requires_tls: tls.is_some() && !settings.allow_plaintext,
            tls,
            timeout: Duration::from_millis(settings.auth_timeout_ms),
        };
        Ok(Self {
            address,
            tcp,
            options: Arc::new(options),
        })
    }

    /// Accepts connections until the server shuts down.
    pub fn start(self, context: Arc<Context>, admission: Admission) {
        tracing::info!(address = %self.address, "listening for PostgreSQL clients");
        admission.tasks.clone().spawn(async move {
            loop {
                let accepted = tokio::select! {
                    accepted = self.tcp.accept() => accepted,
                    () = context.lifecycle.stopping() => return,
                };
                match accepted {
                    Ok((stream, peer)) => self.serve(stream, peer, &context, &admission),
                    Err(error) => {
                        tracing::warn!(%error, "failed to accept a PostgreSQL connection");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                }
            }
        });
    }

    fn serve(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        context: &Arc<Context>,
        admission: &Admission,
    ) {
        let Some(guard) = admission.try_admit() else {
            return reject(stream);
        };
        set_tcp_options(&stream);
        if let Err(error) = SockRef::from(&stream)
            .set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_AFTER))
        {
            tracing::debug!(%error, "failed to turn on TCP keepalive");
        }
        let (context, options, lifecycle) = (
            Arc::clone(context),
            Arc::clone(&self.options),
            context.lifecycle.child(),
        );
        admission.tasks.spawn(async move {
            let _guard = guard;
            let serving = async {
                if let Some(mut connection) =
                    Box::pin(startup::accept(context, &options, stream, peer.ip())).await
                {
                    connection.serve().await;
                }
            };
            tokio::select! {
                biased;
                () = serving => {}
                () = lifecycle.aborted() => {}
            }
        });
    }
}

/// Tells a client that the server is full, without waiting for it.
fn reject(stream: TcpStream) {
    let mut output = Output::default();
    output.report(
        Severity::Fatal,
        Error::new(sqlstate::TOO_MANY_CONNECTIONS, "too many connections"),
    );
    let _ = stream
        .into_std()
        .and_then(|mut stream| std::io::Write::write_all(&mut stream, &output.0));
}

fn query_error(error: kalam_executor::Error) -> Error {
    error.to_server_error().into()
}

fn internal_error(error: impl std::fmt::Display) -> Error {
    tracing::error!(%error, "a PostgreSQL connection failed inside the server");
    Error::new(
        sqlstate::INTERNAL_ERROR,
        "internal error: see the server log",
    )
}
