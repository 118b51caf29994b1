//! Bulk import and export: `kalam import`, `kalam export` and `\copy`.
//!
//! An import has four stages. `reader` splits the input into values, `format_inference` determines how each column is
//! formatted, `convert` turns the values into statement parameters, and `insert_batches` sends them. An export writes
//! through `file_writer`.

mod ambiguity;
mod array_columns;
mod arrow_batches;
mod column_mapping;
mod column_names;
mod conventions;
mod convert;
pub mod copy_command;
mod csv;
mod error;
pub mod export;
mod file_format;
mod file_options;
mod file_writer;
mod format_inference;
mod formula_escape;
pub mod import;
mod input_options;
mod insert_batches;
mod line_reader;
mod ordered_rows;
mod print_warnings;
mod progress_tracker;
mod reader;
mod report;
mod row_error;
mod row_source;
mod schema_inference;
mod state_file;
mod target_columns;
pub(crate) mod target_table;
mod value_encoding;

pub use conventions::word_for;
pub use copy_command::copy;
pub use file_options::Location;
pub use file_writer::{ExportTarget, IfExists, is_written_atomically};
pub use progress_tracker::bar;
pub use report::Completion;
pub use target_table::table_name;
