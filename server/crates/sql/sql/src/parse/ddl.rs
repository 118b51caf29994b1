//! Parses DDL for namespaces, tables and views.
//!
//! The parser is hand-written because sqlparser accepts hundreds of DDL clauses that would each have to be rejected,
//! and does not know KalamDB's own.

mod alter_table;
mod column;
mod comment;
mod create_table;
mod create_table_from;
mod create_view;
mod drop_relation;
mod namespace;
mod owner;
mod sequence;
mod unknown_object;

pub use alter_table::TYPE_CHANGE_HINT;
pub(crate) use alter_table::alter_table;
pub(super) use column::{default, once};
pub(crate) use comment::comment;
pub use create_table::check_options;
pub(crate) use create_table::create_table;
pub(crate) use create_view::create_view;
pub(crate) use drop_relation::{drop_table, drop_view};
pub(crate) use namespace::{alter_namespace, create_namespace, drop_namespace};
pub(crate) use owner::owner_change;
pub(crate) use sequence::{alter_sequence, create_sequence};
pub(crate) use unknown_object::unknown_object;

/// The maximum number of columns in a table.
pub const COLUMNS_MAX: usize = 1_000;
