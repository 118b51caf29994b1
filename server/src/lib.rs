//! The KalamDB server: configuration, authentication, HTTP and WebSocket, and the wiring of the lower-level crates.

// Proving that a handler's future is `Send` descends through every layer, down to the requests to a bucket.
#![recursion_limit = "256"]

pub mod args;
mod auth;
pub mod backup_commands;
mod cluster_contact;
pub mod config;
mod error;
mod file_monitors;
mod http;
mod lifecycle;
mod local_discovery;
pub mod logging;
mod metrics;
mod open_file_limit;
mod postgres;
mod secret_files;
pub mod shutdown;
mod statement_runner;
mod tls;
mod ui;
mod ws;

pub use error::Error;
pub use lifecycle::{FirstPassword, IfDamaged, Node, recover, recover_single};
pub use local_discovery::DiscoveryFile;
pub use tls::{CertificateError, check_certificate};
