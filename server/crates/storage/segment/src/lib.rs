//! The files of the cold tier: writing and reading segments, and the directories and buckets that store them.
//!
//! `kalam-store` tracks which segments exist and which of their rows are live. The futures of this crate need no
//! runtime, because requests to buckets are spawned on the runtime in [`FileOptions`].

pub mod address_guard;
pub mod arrow_types;
pub mod arrow_values;
mod block_on;
mod cache;
mod credentials;
mod error;
pub mod file_names;
mod footer;
pub mod manifest;
mod page;
mod read;
mod replicas;
mod storage;
pub mod storage_lease;
mod storage_registry;
pub mod uploaded_file;
mod validate_storage;
mod write;

pub use block_on::{block_in_place_on, block_on, block_on_all, yield_now};
pub use error::Error;
pub use footer::{ColumnBounds, NullPresence, RowRun};
pub use read::{Reader, SelectedRows, is_present, read_in_parts, read_stored, restore, verify};
pub use replicas::Replicas;
pub use storage::{FileWriter, Probe, Storage, Warning};
pub use storage_registry::{FileOptions, StorageRegistry};
pub use write::{EncodedSegment, Writer, file_field};
