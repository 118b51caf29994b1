//! The Arrow form of query results: the types of their columns, and the arrays for their values.
//!
//! A result differs from a segment in two ways. An array is a list instead of JSON, and a computed column can have any
//! Arrow type.

mod lists;
mod values;
mod wire_types;

pub use lists::{collect_lists, list_field, planned_column, planned_field};
pub use values::collect_values;
pub use wire_types::{
    declared_type, hidden_type, is_time_span, wire_type, wire_type_of, with_hidden_type,
};
