//! The WebSocket transport at `/v1/ws`, which drives the engine's live query connections.
//!
//! ```text
//! upgrade ─ PendingSocket ─> http::serve ─ TcpStream ─> Socket ── Reader ──> Conn ──> Outbox
//!                                                         └── BackgroundTasks: logins, loads, statements
//! ```
//!
//! The engine's `Conn` interprets messages. This module only converts between bytes and messages. Each socket has one
//! task, and all of its output goes through its outbox. An idle socket holds no buffers.

mod background_tasks;
mod frames;
mod gzip;
mod outbox;
mod query_result;
mod socket;
pub(crate) mod upgrade;

use std::sync::Arc;

use kalam_engine::Engine;
use kalam_engine::live::ConnOptions;

use crate::auth::Auth;
use crate::config::{Config, Origins};
use crate::http::Reach;
use crate::metrics::Metrics;
use crate::shutdown::Lifecycle;
use crate::statement_runner::Statements;

use background_tasks::Turns;
pub(crate) use upgrade::Opening;

/// The state that all sockets of a server share.
pub(crate) struct Sockets {
    engine: Arc<Engine>,
    auth: Arc<Auth>,
    statements: Statements,
    metrics: Arc<Metrics>,
    lifecycle: Lifecycle,
    loads: Arc<Turns>,
    options: Arc<ConnOptions>,
    message_bytes_max: usize,
    unauthenticated_bytes_max: usize,
    origins: Origins,
    reach: Reach,
}

/// The components that sockets depend on.
pub(crate) struct Parts {
    pub engine: Arc<Engine>,
    pub auth: Arc<Auth>,
    pub statements: Statements,
    pub metrics: Arc<Metrics>,
    pub lifecycle: Lifecycle,
    pub reach: Reach,
}

impl Sockets {
    pub(crate) fn new(parts: Parts, config: &Config) -> Self {
        Self {
            engine: parts.engine,
            auth: parts.auth,
            statements: parts.statements,
            metrics: parts.metrics,
            lifecycle: parts.lifecycle,
            loads: Arc::new(Turns::new()),
            options: Arc::new(options(config, parts.reach)),
            message_bytes_max: config.websocket.message_bytes_max,
            unauthenticated_bytes_max: config.websocket.unauthenticated_bytes_max,
            origins: config.security.allowed_origins.clone(),
            reach: parts.reach,
        }
    }
}

fn options(config: &Config, reach: Reach) -> ConnOptions {
    let settings = &config.websocket;
    let limited = reach == Reach::Network && settings.messages_per_second > 0;
    ConnOptions {
        auth_timeout_ms: settings.auth_timeout_ms,
        subscriptions_max: settings.subscriptions_max,
        messages_per_second: limited.then_some(settings.messages_per_second),
        ping_after_ms: settings.ping_after_ms,
        ping_timeout_ms: settings.ping_timeout_ms,
        load_timeout_ms: settings.load_timeout_ms,
        ..ConnOptions::default()
    }
}
