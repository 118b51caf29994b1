//! Parsed statements and their compiled forms, which are cached across requests.

pub mod direct_plan;
pub mod dml_plan;
pub mod on_conflict;
pub mod primary_key_filter;
pub mod row_projection;
pub mod statement_cache;
pub mod target_cache;
