//! The WebAssembly module of the npm package `kalam-link`, which wasm-pack builds.
//!
//! This is a separate crate because Cargo skips link-time optimisation for a crate that is also a Rust library.

#[cfg(target_arch = "wasm32")]
pub use kalam_link_wasm::*;
