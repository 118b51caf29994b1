//! A sans-I/O implementation of the KalamDB protocol. Applications should use the `kalam-link` crate instead.
//!
//! This crate defines everything that clients and the server must agree on: values, HTTP and WebSocket messages, error
//! codes and statement splitting. It also contains the client's state machine, [`session::Session`].
//!
//! The crate never opens a socket, reads a clock or generates a random number (I9). The same code therefore runs in the
//! server, in native clients and, as WebAssembly, in browsers.

pub mod auth;
mod bytes_encoding;
pub mod cell;
pub mod codec;
pub mod decimal;
pub mod diagnostics;
pub mod error;
pub mod file;
pub mod http;
pub mod ids;
pub mod json;
mod json_text;
pub mod live_rows;
pub mod message;
pub mod offline;
#[doc(hidden)]
pub mod parents_first;
#[doc(hidden)]
pub mod quote;
mod random;
pub mod retry;
pub mod session;
pub mod statements;
mod subscription;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod time;
pub mod value;

pub use bytes_encoding::BytesEncoding;
pub use cell::{CellError, append_cell};
pub use decimal::{Decimal, DecimalError};
pub use error::{ErrorCode, ServerError};
pub use ids::{Role, SeqId, SubscriptionId, UserId};
pub use json_text::JsonText;
pub use value::{DataType, Field, Value};

#[cfg(all(test, target_arch = "wasm32"))]
wasm_bindgen_test::wasm_bindgen_test_configure!(run_in_browser);
