//! Detects damage to RocksDB's write-ahead log, by reading its files without RocksDB (I12).

pub mod inspect;
pub mod record_checksums;
pub mod sync_marker;
