//! Parsed statements and their compiled forms, which are cached across requests.

pub(crate) mod direct_plan;
pub(crate) mod dml_plan;
pub(crate) mod on_conflict;
pub(crate) mod primary_key_filter;
pub(crate) mod row_projection;
pub(crate) mod statement_cache;
pub(crate) mod target_cache;
