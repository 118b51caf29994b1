//! Creates and fills the tables for the HTTP scenarios.

use serde_json::{Value as Json, json};

use crate::Failure;
use crate::http_client::Client;
use crate::row_marker::TEXT;

/// Number of rows per request in a bulk load.
const LOAD_ROWS: u64 = 1_000;

/// Selects the latest [`PAGE`](crate::peer::PAGE) messages of a conversation.
pub const PAGE_OF_CHAT: &str =
    "SELECT * FROM bench.chat WHERE conversation_id = $1 ORDER BY id DESC LIMIT 50";

/// Returns an INSERT statement for `rows` messages.
pub fn insert_of(table: &str, rows: u64) -> String {
    let values = values(rows, 4);
    format!("INSERT INTO {table} (id, conversation_id, author, body) {values}")
}

/// Returns a `VALUES` clause with one parameter per value.
pub fn values(rows: u64, columns: u64) -> String {
    let row = |row| {
        let cells = (1..=columns).map(|column| format!("${}", row * columns + column));
        format!("({})", cells.collect::<Vec<_>>().join(", "))
    };
    format!(
        "VALUES {}",
        (0..rows).map(row).collect::<Vec<_>>().join(", ")
    )
}

pub async fn create_tables(root: &mut Client) -> Result<(), Failure> {
    root.sql("CREATE NAMESPACE bench", json!(null)).await?;
    for (table, key) in [
        ("messages", "id"),
        ("big", "id"),
        ("ten", "id"),
        ("chat", "conversation_id, id"),
    ] {
        let sql = format!(
            "CREATE TABLE bench.{table} (id BIGINT, conversation_id BIGINT, author TEXT, body TEXT,
             created_at TIMESTAMP DEFAULT NOW(), PRIMARY KEY ({key})) WITH (TYPE='USER')"
        );
        root.sql(&sql, json!(null)).await?;
    }
    Ok(())
}

/// Returns the values of the n-th row.
pub fn message(n: u64) -> [Json; 4] {
    message_in(n, 100)
}

/// Returns the values of the n-th row, for a given number of conversations.
pub fn message_in(n: u64, conversations: u64) -> [Json; 4] {
    [
        n.to_string().into(),
        (n % conversations).to_string().into(),
        format!("author-{}", n % 50).into(),
        TEXT.into(),
    ]
}

/// Fills an empty table with rows numbered from 0.
pub async fn load_rows(
    root: &mut Client,
    table: &str,
    rows: u64,
    message: impl Fn(u64) -> [Json; 4],
) -> Result<(), Failure> {
    let many = insert_of(table, LOAD_ROWS);
    for start in (0..rows).step_by(usize::try_from(LOAD_ROWS)?) {
        let end = rows.min(start + LOAD_ROWS);
        let cells: Vec<Json> = (start..end).flat_map(&message).collect();
        if end - start == LOAD_ROWS {
            root.sql(&many, cells.into()).await?;
        } else {
            root.sql(&insert_of(table, end - start), cells.into())
                .await?;
        }
    }
    Ok(())
}

/// Checks that a table has the expected number of rows.
pub async fn check_rows(root: &mut Client, table: &str, rows: u64) -> Result<(), Failure> {
    let sql = format!("SELECT count(*) FROM {table}");
    let response = root.sql(&sql, json!([])).await?;
    let found = &response["results"][0]["rows"][0][0];
    if *found == json!(rows.to_string()) {
        Ok(())
    } else {
        Err(format!("{table} has {found} rows instead of {rows}").into())
    }
}
