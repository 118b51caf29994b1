//! Operations on SQL values: the scalar function library, casts, coercion, comparisons, arrays, decimal arithmetic and the JSON operators.
//!
//! Row expressions and the planner both call this crate, so they return the same results. It parses no statements and
//! does no I/O. `kalam-sql` shares its error type, and re-exports the parts that other crates use.

pub mod arithmetic;
pub mod array;
pub mod array_literal;
pub mod array_operation;
pub mod bytea;
pub mod cast;
pub mod coerce;
pub mod compare;
pub mod decimal_arithmetic;
pub mod error;
pub mod float_range;
pub mod json_operators;
pub mod library;
pub mod like;
pub mod result_types;
pub mod routine_results;
pub mod scan_budget;

/// The maximum size in bytes of a string that one operation may produce.
pub const TEXT_BYTES_MAX: usize = 64 << 20;

/// The highest allowed parameter number, which also limits the elements of array literals.
pub const PARAMETERS_MAX: usize = 65_535;
