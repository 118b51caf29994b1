//! Code shared by the `kalam` and `kalam-bench` binaries.
//!
//! This crate must stay small and free of heavy dependencies, because both binaries wait for it to compile.

pub mod bench_args;
pub mod color;
pub mod find_binary;
#[cfg(unix)]
pub mod stop_signal;
pub mod text;
