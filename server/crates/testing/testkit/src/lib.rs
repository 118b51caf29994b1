//! Support for the tests of all crates. It depends on no other KalamDB crate, so it adds nothing to their build time.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod cluster;
mod form;
mod process;

pub use cluster::{CLUSTER_SECRET, member_settings, unused_address};
pub use form::{by_form, is_long, short_or_long};
pub use process::{Log, Process, isolate, server_binary};
