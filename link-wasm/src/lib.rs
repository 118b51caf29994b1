//! WebAssembly bindings of the client core, for browsers, Node and other JavaScript runtimes.
//!
//! [`Link`] connects a [`Session`](kalam_link_core::session::Session) to a JavaScript [`Host`]. Only strings and
//! numbers cross that boundary. Rows cross in batches as the JSON that the server sent, and only the host parses them.
//!
//! This crate makes no protocol decisions, and the host provides sockets, timers, `fetch` and credentials. For Rust web
//! apps, the `browser` feature and module provide those too.

#[cfg(all(feature = "browser", target_arch = "wasm32"))]
pub mod browser;
mod driver;
mod events;
#[cfg(all(feature = "offline", target_arch = "wasm32"))]
mod indexed_db;
mod requests;
mod row_positions;
mod statements;

pub use driver::{Host, Link};
#[cfg(all(feature = "offline", target_arch = "wasm32"))]
pub use indexed_db::{IndexedDbStorage, Tabs};
pub use requests::{
    Failover, Login, TokenMachine, TokenNeed, TokenStep, WriteQueue, is_idempotent_write,
    is_ordered, is_repeatable, refresh_at_ms, resend_delay, retry_delay, websocket_url,
};
pub use statements::{enclosable, renumbered, with_namespace};

#[cfg(all(feature = "small-allocator", target_arch = "wasm32"))]
#[global_allocator]
static ALLOCATOR: rlsf::GlobalTlsf = rlsf::GlobalTlsf::new();
