//! The server as its users see it.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod auth;
mod cold;
mod config;
mod crash;
mod docs;
mod erasure;
mod examples;
mod harness;
mod http;
mod indexes;
mod isolation;
mod malformed_input;
mod scale;
mod schema_changes;
mod sql_coverage;
mod sql_logic;
mod text_generator;
mod topics;
mod ws;

/// Where `Cargo.toml` of the server is. Asked at run time: a test that was compiled in another clone of the repository
/// must not read that clone's files.
fn package_folder() -> std::path::PathBuf {
    std::env::var_os("CARGO_MANIFEST_DIR").unwrap().into()
}
