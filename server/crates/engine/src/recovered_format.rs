//! Completes the format version of a database that `--recover` has rebuilt. The store cannot do that alone, because it
//! cannot compile the expressions in a table's definition.

use kalam_store::{Store, Sync, system_records};

/// Raises the storage format to the version that the functions in the recovered tables' definitions need.
pub fn raise_recovered_format(store: &Store) -> Result<(), kalam_store::Error> {
    let versions = system_records::TABLE_HISTORY.all(&store.snapshot())?;
    let mut batch = store.batch();
    if versions.iter().any(kalam_sql::table_needs_level_18) {
        batch.use_format(21)?;
    } else if versions.iter().any(kalam_sql::table_needs_level_17) {
        batch.use_format(20)?;
    } else if versions.iter().any(kalam_sql::table_needs_revised_rules) {
        batch.use_format(14)?;
    } else if versions.iter().any(kalam_sql::table_calls_text_search) {
        batch.use_format(10)?;
    } else if versions.iter().any(kalam_sql::table_is_extended) {
        batch.use_format(8)?;
    } else {
        return Ok(());
    }
    batch.commit(Sync::Yes)
}
