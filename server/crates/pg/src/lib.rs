//! The PostgreSQL wire protocol without I/O: messages, value formats, session settings, COPY data and SQLSTATE codes.

mod backend;
mod column_names;
pub mod command;
pub mod copy;
pub mod error;
pub mod frontend;
pub mod parameters;
pub mod rewrite;
pub mod rows;
pub mod settings;
pub mod types;
mod values;

pub use backend::{Output, Severity};
pub use column_names::ColumnNames;
pub use error::Error;
pub use pgwire::messages;
pub use postgres_types::{Kind, Oid, Type};
pub use values::Formats;
pub use values::time::format as format_time;

#[cfg(test)]
mod tests;
