//! Warns about the steps that remove a name which the queued writes of offline clients may still use.

use kalam_link::core::statements::split;

use super::files::Migration;
use super::steps::{Step, tokens};
use crate::script_parser::do_block;

/// Returns a warning if a step renames a table, or renames or drops a column.
pub fn warning(migration: &Migration, step: &Step) -> Option<String> {
    let bodies = match do_block::has_ddl(&step.sql) {
        true => do_block::strings(&step.sql),
        false => Vec::new(),
    };
    let parts = bodies.iter().flat_map(|body| split(body));
    let in_block = parts.map(|part| do_block::split_off_statement(part.text).1);
    let mut statements = in_block.chain([step.sql.as_str()]);
    statements.any(removes_name).then(|| {
        format!(
            "Warning: {} removes the name of a column or table. The server rejects the writes that still use that name, \
             including those that offline clients have queued. Keep the name until all clients have upgraded and synced.",
            migration.place(step)
        )
    })
}

fn removes_name(sql: &str) -> bool {
    let sql = sql.to_ascii_lowercase();
    let words = Vec::from_iter(tokens(&sql));
    words.starts_with(&["alter", "table"])
        && words.windows(2).any(|pair| {
            matches!(pair[0], "rename" | "drop")
                && !matches!(pair[1], "constraint" | "default" | "identity" | "not")
        })
}
