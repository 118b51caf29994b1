//! The SQL behind the meta-commands that list database objects.

use kalam_link::{Client, SqlResponse};

pub const USERS: &str = "SELECT user_id, username, role, email, created_at, locked_until FROM system.users \
    WHERE deleted_at IS NULL ORDER BY username";
pub const JOBS: &str = "SELECT job_id, job_type, status, message, progress, created_at, finished_at \
    FROM system.jobs ORDER BY created_at DESC";
pub const LIVE_QUERIES: &str = "SELECT live_id, user_id, namespace_id, table_name, status, query, changes, \
    created_at FROM system.live ORDER BY created_at";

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
