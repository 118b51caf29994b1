//! The KalamDB server: configuration, authentication, HTTP and WebSocket, and the wiring of the lower-level crates.

pub mod args;
mod auth;
pub mod config;
mod error;
mod http;
mod local_discovery;
pub mod logging;
mod metrics;
mod node;
mod open_file_limit;
mod secrets;
pub mod shutdown;
mod statement_runner;
mod ui;
mod ws;

pub use error::Error;
pub use local_discovery::DiscoveryFile;
pub use node::{FirstPassword, Node, recover};
