//! Compares full-text and vector search with naive implementations, with tables that have no index, and with tables that
//! lack the hidden rows.

mod full_text;
mod limits;
mod vectors;

use kalam_model::Caller;
use serde_json::Value as Json;

use crate::support::database::Db;

/// Conditions that show alice the rooms 1 and 2. The first needs only the primary key, and the second the whole row.
const POLICIES: [&str; 2] = ["room IN (1, 2)", "room_copy IN (1, 2)"];

/// Returns the rows of a query, which must be the same with and without direct reads.
async fn rows(dbs: &[Db; 2], caller: &Caller, sql: &str, params: &[Json]) -> Json {
    let rows = dbs[0].rows_with(caller, sql, params).await;
    assert_eq!(
        rows,
        dbs[1].rows_with(caller, sql, params).await,
        "{sql} {params:?}"
    );
    serde_json::from_str(&rows).unwrap()
}

/// Opens a database with two executors, of which the second always uses the planner.
fn open() -> [Db; 2] {
    let db = Db::on_disk();
    let planning = db.with_direct_rows(0);
    [db, planning]
}
