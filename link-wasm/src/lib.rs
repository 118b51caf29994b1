//! The client core in a browser, in Node, or wherever else there is JavaScript.
//!
//! [`Link`] joins a [`Session`](kalam_link_core::session::Session) to a host: an object of JavaScript that opens
//! sockets and knows the time. What crosses between them is text and numbers. Rows cross as the JSON that they came
//! as, many at once, and the host parses them once; no row is taken apart into values here.
//!
//! Decides nothing about the protocol. Leaves to the host what has no part in it: sockets, timers, fetch, credentials.
//! Programs in Rust get those too, with the feature and the module `browser`.

mod auth;
#[cfg(all(feature = "browser", target_arch = "wasm32"))]
pub mod browser;
mod driver;
mod events;
mod row_positions;
mod statements;

pub use auth::{refresh_at_ms, websocket_url};
pub use driver::{Host, Link};
pub use statements::{enclosable, renumbered, with_namespace};
