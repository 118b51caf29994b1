//! The KalamDB server: the HTTP and WebSocket listener, and the wiring of the lower-level crates.

// Proving that a handler's future is `Send` descends through every layer, down to the requests to a bucket.
#![recursion_limit = "256"]

pub mod args;
pub mod backup_commands;
mod cluster_contact;
mod error;
mod file_monitors;
mod http;
mod lifecycle;
mod local_discovery;
pub mod logging;
mod open_file_limit;
mod secret_files;
mod ui;
mod ws;

pub use error::Error;
pub use kalam_serving::config;
pub use lifecycle::{FirstPassword, IfDamaged, Node, recover, recover_single};
pub use local_discovery::DiscoveryFile;
pub use secret_files::make_rows_private;
