//! The files of the cold tier: how a segment is written and read, and the folders and buckets in which it lies.
//!
//! Which segments there are, and which of their rows live, is the store's knowledge. Futures of this crate need no
//! runtime: requests to buckets are tasks of the one that [`FileOptions`] names.

mod block_on;
mod cache;
mod credentials;
mod error;
mod footer;
pub mod lease;
pub mod manifest;
pub mod names;
mod read;
mod storage;
mod storage_registry;
mod validate_storage;
mod write;

pub use block_on::{give_way, wait, wait_all};
pub use error::Error;
pub use footer::{ColumnBounds, Nulls, Run};
pub use read::{Picked, Reader, verify};
pub use storage::{Probe, Storage, Warning};
pub use storage_registry::{FileOptions, Files};
pub use write::{Writer, Written, file_field};
