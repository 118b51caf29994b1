//! Completes the format version of a database that `--recover` has rebuilt. The store cannot do that alone, because it
//! cannot compile the expressions in a table's definition.

use kalam_store::{Store, Sync, system_records};

/// Raises the storage format to the version that the functions in the recovered tables' definitions need.
pub fn raise_recovered_format(store: &Store) -> Result<(), kalam_store::Error> {
    let versions = system_records::TABLE_HISTORY.all(&store.snapshot())?;
    let mut batch = store.batch();
    batch.use_features(versions.iter().flat_map(kalam_sql::table_features))?;
    batch.commit(Sync::Yes)
}
