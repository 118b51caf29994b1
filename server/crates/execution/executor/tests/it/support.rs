//! Helpers shared by the integration tests.

pub mod database;
pub mod random;
pub mod requests;
