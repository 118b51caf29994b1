//! The benchmark scenarios, grouped by subject.

pub mod binaries;
pub mod bulk_writes;
pub mod live;
pub mod reads;
pub mod single_inserts;
pub mod startup;
pub mod stream_tables;
