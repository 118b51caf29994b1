//! Works on the files of RocksDB's write-ahead log without RocksDB: detects damage (I12), and preallocates space.

pub mod inspect;
pub mod preallocation;
pub mod record_checksums;
pub mod sync_marker;
