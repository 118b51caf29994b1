//! The WebSocket transport at `/v1/ws`, which drives the engine's live query connections.
//!
//! ```text
//! upgrade ─ PendingSocket ─> http::serve ─ ClientStream ─> Socket ── Reader ──> Conn ──> SendQueue
//!                                                            ├── Transactions: sessions and their queued statements
//!                                                            └── BackgroundTasks: logins, loads, statements
//! ```
//!
//! The engine's `Conn` interprets messages. This module only converts between bytes and messages. Each socket has one
//! task, and all of its output goes through its send queue. An idle socket holds no buffers.

mod background_tasks;
mod frames;
mod query_result;
mod send_queue;
mod socket;
mod transactions;
pub(crate) mod upgrade;

use std::sync::Arc;
use std::time::Duration;

use kalam_engine::Engine;
use kalam_engine::live::{ConnOptions, QueueLimits};
use kalam_serving::auth::Auth;
use kalam_serving::config::{Config, Origins, Scheme};
use kalam_serving::metrics::Metrics;
use kalam_serving::shutdown::Lifecycle;
use kalam_serving::statement_runner::StatementRunner;

use crate::http::Exposure;
use background_tasks::LoadLimiter;
pub(crate) use socket::relay::serve_relayed;
pub(crate) use upgrade::PendingSocket;

/// The state that all sockets of a server share.
#[derive(Clone)]
pub(crate) struct SocketContext {
    engine: Arc<Engine>,
    auth: Arc<Auth>,
    statements: StatementRunner,
    metrics: Arc<Metrics>,
    lifecycle: Lifecycle,
    loads: Arc<LoadLimiter>,
    options: Arc<ConnOptions>,
    message_bytes_max: usize,
    /// The time after which an incomplete message must give its memory to waiting requests.
    message_timeout: Duration,
    unauthenticated_bytes_max: usize,
    origins: Origins,
    exposure: Exposure,
    scheme: Scheme,
}

/// The components that sockets depend on.
pub(crate) struct SocketDependencies {
    pub engine: Arc<Engine>,
    pub auth: Arc<Auth>,
    pub statements: StatementRunner,
    pub metrics: Arc<Metrics>,
    pub lifecycle: Lifecycle,
    pub exposure: Exposure,
}

impl SocketContext {
    pub(crate) fn new(parts: SocketDependencies, config: &Config) -> Self {
        Self {
            loads: Arc::new(LoadLimiter::new(
                &parts.engine,
                parts.statements.executor.request_memory(),
            )),
            engine: parts.engine,
            auth: parts.auth,
            statements: parts.statements,
            metrics: parts.metrics,
            lifecycle: parts.lifecycle,
            options: Arc::new(options(config, parts.exposure)),
            message_bytes_max: config.websocket.message_bytes_max,
            message_timeout: Duration::from_millis(config.server.body_timeout_ms),
            unauthenticated_bytes_max: config.websocket.unauthenticated_bytes_max,
            origins: config.security.allowed_origins.clone(),
            exposure: parts.exposure,
            scheme: config.scheme(),
        }
    }

    /// Returns the context for the external sockets of a loopback listener. It shares the server-wide limits.
    pub(crate) fn for_network(&self, statements: StatementRunner, config: &Config) -> Self {
        Self {
            statements,
            options: Arc::new(options(config, Exposure::Network)),
            exposure: Exposure::Network,
            ..self.clone()
        }
    }
}

fn options(config: &Config, exposure: Exposure) -> ConnOptions {
    let settings = &config.websocket;
    let limited = exposure == Exposure::Network && settings.messages_per_second > 0;
    ConnOptions {
        auth_timeout_ms: settings.auth_timeout_ms,
        subscriptions_max: settings.subscriptions_max,
        messages_per_second: limited.then_some(settings.messages_per_second),
        ping_after_ms: settings.ping_after_ms,
        ping_timeout_ms: settings.ping_timeout_ms,
        load_timeout_ms: settings.load_timeout_ms,
        queue_limits: QueueLimits {
            large_bytes: settings.large_changes_bytes,
            ..QueueLimits::default()
        },
        ..ConnOptions::default()
    }
}
