//! The WebAssembly modules of the npm package, which wasm-pack builds: `kalam-link`, and with a feature `kalam-link/offline`.
//!
//! This is a separate crate because Cargo skips link-time optimisation for a crate that is also a Rust library.

#[cfg(target_arch = "wasm32")]
pub use kalam_link_wasm::*;
