//! Startup checks that keep a live query client from resuming after changes that this database does not have (I6).
//!
//! That can happen in two ways: the data directory was restored or re-created ([`seq_gaps`]), or a crash lost commits
//! that were not yet fsynced ([`unclean_shutdown`]).

pub(crate) mod seq_gaps;
pub(crate) mod unclean_shutdown;
