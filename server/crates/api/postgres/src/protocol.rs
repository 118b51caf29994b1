//! The PostgreSQL wire protocol without I/O: messages, value formats, session settings, COPY data and SQLSTATE codes.

mod backend;
mod column_names;
pub(crate) mod command;
pub(crate) mod copy;
pub(crate) mod error;
pub(crate) mod frontend;
pub(crate) mod parameters;
pub(crate) mod rewrite;
pub(crate) mod row_encoder;
pub(crate) mod rows;
pub(crate) mod settings;
pub(crate) mod template;
pub(crate) mod time_zone;
pub(crate) mod types;
pub(crate) mod values;

pub(crate) use backend::{Output, Severity};
pub(crate) use column_names::ColumnNames;
pub(crate) use error::Error;
pub(crate) use pgwire::messages;
pub(crate) use postgres_types::{Kind, Oid, Type};
pub(crate) use values::Formats;

#[cfg(test)]
mod tests;
