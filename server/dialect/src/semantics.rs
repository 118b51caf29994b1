//! PostgreSQL semantics.

mod canonical_floats;
pub(crate) mod cast_types;
pub(crate) mod checked_arithmetic;
pub(crate) mod functions;
mod interval_comparison;
mod json_concat;
mod numeric_casts;
pub(crate) mod syntax;
pub(crate) mod table_functions;
pub(crate) mod type_resolution;
pub(crate) mod uuid_embedding_literals;
mod uuid_json_casts;
