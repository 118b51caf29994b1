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

/// The consumer of a query's rows, which determines the type of computed decimals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultConsumer {
    /// A client. Decimals that are computed only from literals and integers are returned as DOUBLE, which is a number
    /// in JSON.
    Client,
    /// An INSERT or UPDATE, which receives every digit.
    Statement,
}
