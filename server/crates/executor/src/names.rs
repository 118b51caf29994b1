//! Resolves table and view names with the permissions of the caller.

pub(crate) mod query_sources;
pub(crate) mod table_lookup;
pub(crate) mod visibility;
