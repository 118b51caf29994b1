//! The parts of the server that the HTTP listener and the PostgreSQL listener share.
//!
//! The modules are layers, listed from top to bottom. A module may import only the modules below it.
//!
//! | Module | Purpose |
//! |---|---|
//! | `accounts` | Lets users sign up and manage their own accounts, and sends their mail. |
//! | `statement_runner` | Calls the executor, with rate limiting and metrics. |
//! | `admission` | Limits the number of connections. |
//! | `client_stream` | Reads and writes a connection, with or without TLS. |
//! | `tls` | Performs handshakes and reloads certificates. |
//! | `auth` | Verifies passwords, tokens and API keys, and issues tokens. |
//! | `response` | Defines the error that rejects a request, and its JSON formats. |
//! | `config` | Declares and loads the settings. |
//! | `metrics` | Records and renders the Prometheus metrics. |
//! | `shutdown` | Signals the phases of a graceful shutdown. |

// Proving that a future is `Send` descends through every layer, down to the requests to a bucket.
#![recursion_limit = "256"]

pub mod accounts;
pub mod admission;
pub mod auth;
pub mod client_stream;
pub mod config;
pub mod metrics;
pub mod response;
pub mod shutdown;
pub mod statement_runner;
pub mod tls;
