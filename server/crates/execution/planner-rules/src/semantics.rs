//! Gives SQL the meaning that it has in PostgreSQL where DataFusion deliberately differs, and adds KalamDB's own types
//! and functions.
//!
//! [`syntax`] rewrites the syntax tree before planning. [`type_resolution`] assigns types once the parameters are
//! bound. [`checked_arithmetic`] then replaces operators and casts with functions, which [`functions`] and the other
//! modules implement. The module comments say what DataFusion would do instead.

mod canonical_floats;
pub(crate) mod cast_types;
pub(crate) mod checked_arithmetic;
mod declared_arrays;
pub(crate) mod enum_order;
mod float_casts;
pub(crate) mod function_names;
pub(crate) mod functions;
mod implicit_casts;
mod interval_comparison;
mod json_concat;
mod numeric_casts;
mod overloads;
mod scope_operators;
pub(crate) mod short_circuit;
mod sort_keys;
pub(crate) mod subquery_order;
pub(crate) mod syntax;
pub(crate) mod table_functions;
mod text_casts;
pub(crate) mod tsvector;
pub(crate) mod type_resolution;
pub(crate) mod untyped_casts;
pub(crate) mod uuid_embedding_literals;
mod uuid_json_casts;
