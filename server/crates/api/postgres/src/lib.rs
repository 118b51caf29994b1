//! Serves clients that use the PostgreSQL wire protocol.
//!
//! The modules are layers, listed from top to bottom. A module may import only the modules below it.
//!
//! | Module | Purpose |
//! |---|---|
//! | `listener` | Accepts connections and runs their statements. No other module does I/O. |
//! | `catalog` | Interprets queries on `pg_catalog` and `information_schema`. |
//! | `protocol` | Defines messages, value formats, session settings, COPY data and SQLSTATE codes. |

// Proving that a future is `Send` descends through every layer, down to the requests to a bucket.
#![recursion_limit = "256"]

mod catalog;
mod listener;
mod protocol;

pub use listener::{Context, Listener};
