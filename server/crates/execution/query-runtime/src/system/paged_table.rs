//! Support for system tables of unbounded size. They are read page by page while the statement runs, so they can be
//! queried however large they grow.

use std::sync::Arc;

use kalam_link_core::Value;
use kalam_store::Snapshot;
use kalam_store::system_records::{MetaKey, Space};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;

/// The number of rows per page.
const PAGE_ROWS: usize = 1_000;

/// An iterator over the pages of a table.
pub type Pages = Box<dyn Iterator<Item = Result<Vec<Vec<Value>>, Error>> + Send>;

/// A function that starts reading a table. It is called once for each reference to the table in a statement.
pub type OpenPages = Arc<dyn Fn() -> Pages + Send + Sync>;

/// Returns pages with one row for each record in `space`, in key order.
pub(super) fn of_records<K: MetaKey + 'static, V: Serialize + DeserializeOwned + 'static>(
    space: &'static Space<K, V>,
    snapshot: &Snapshot,
    mut row: impl FnMut(V) -> Vec<Value> + Send + 'static,
) -> Pages {
    let (snapshot, mut cursor) = (snapshot.clone(), Vec::new());
    Box::new(std::iter::from_fn(move || {
        match space.next_page(&snapshot, &mut cursor, PAGE_ROWS) {
            Ok(records) if records.is_empty() => None,
            Ok(records) => Some(Ok(records.into_iter().map(&mut row).collect())),
            Err(error) => Some(Err(error.into())),
        }
    }))
}
