//! Resolves table and view names with the permissions of the caller.

pub mod query_sources;
pub mod table_lookup;
pub mod table_references;
pub mod visibility;
