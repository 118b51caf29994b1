//! The benchmark scenarios, grouped by subject.

pub mod bulk_writes;
pub mod cli_startup_and_size;
pub mod cluster;
pub mod connectors;
pub mod day_in_the_life;
pub mod live;
pub mod reads;
pub mod single_inserts;
pub mod startup;
pub mod stream_tables;
pub mod streamed_answer;
pub mod transfers;
