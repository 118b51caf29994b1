//! Reads the names and signatures of database objects, for the shell and the commands.

pub mod name_pattern;
pub mod routines;

use kalam_link::{Client, Json, SqlResponse};

pub fn cell(row: &[Json], index: usize) -> &str {
    row.get(index).and_then(Json::as_str).unwrap_or_default()
}

/// Returns the strings in one column of the first result.
#[must_use]
pub fn names(response: &SqlResponse, column: usize) -> Vec<String> {
    let rows = response
        .results
        .first()
        .and_then(|result| result.rows.as_deref());
    let cells = rows
        .unwrap_or_default()
        .iter()
        .filter_map(|row| row.get(column)?.as_str());
    cells.map(str::to_owned).collect()
}

/// Returns the name that system tables have for a namespace. `public` can be an alias, which only the server can resolve.
pub async fn real_namespace(client: &Client, name: &str) -> Result<String, kalam_link::Error> {
    let mut real = None;
    if name == "public" {
        real = names(&client.query("SHOW TABLES IN public", &[]).await?, 0).pop();
    }
    Ok(real.unwrap_or_else(|| name.to_owned()))
}
