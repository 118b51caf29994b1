//! Moves the counters of serial columns past the imported values, so that the next INSERT gets an unused number.

use indicatif::ProgressBar;
use kalam_link::core::quote;
use kalam_link::{Client, Json};

use crate::import_export::error::Error;
use crate::import_export::print_warnings::Notices;
use crate::import_export::target_table::query_rows;

/// Advances the serial columns among `filled`. A caller who may not alter the table gets a warning instead.
pub async fn advance_serials(
    client: &Client,
    table: &str,
    filled: &[String],
    bar: &ProgressBar,
) -> Result<(), Error> {
    for row in query_rows(client, &format!("DESCRIBE {table}"), &[]).await? {
        let [Json::String(name), _, _, _, Json::String(default), ..] = row.as_slice() else {
            continue;
        };
        if !default.eq_ignore_ascii_case("nextval()") || !filled.contains(name) {
            continue;
        }
        let column = quote::identifier(name);
        let sql = format!("SELECT CAST(max({column}) AS TEXT) FROM {table} WHERE {column} > 0");
        let Some(Json::String(used)) = query_rows(client, &sql, &[]).await?.concat().pop() else {
            continue;
        };
        let sql = format!("ALTER TABLE {table} ALTER COLUMN {column} RESTART AFTER {used}");
        match client.query(sql.as_str(), &[]).await {
            Ok(_) => {}
            Err(error) if error.code() == Some("PERMISSION_DENIED") => Notices::new(bar.clone()).warn(format_args!(
                "the counter of `{name}` was not advanced ({error}), so an INSERT may get an imported number; have an administrator run: {sql}"
            )),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
