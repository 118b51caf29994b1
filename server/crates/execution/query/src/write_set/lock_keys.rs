//! Lists the primary keys and unique values of a write set, for row locks.

use kalam_model::{EncodedRows, RowKey, TableKind};
use kalam_store::index::values_of;
use kalam_store::read_log::LockKey;
use kalam_store::row_codec;

use super::{Entry, SliceWrites, WriteSet};
use crate::request::row_locks::LockWait;
use crate::request::statement_env::StatementEnv;

impl WriteSet {
    /// Adds the keys of the new rows, which stay locked while their transaction is open.
    pub fn list_inserted_keys(&self, keys: &mut Vec<LockKey>) {
        for writes in &self.slices {
            writes.list_keys(keys, |entry| entry.base.is_none());
        }
    }

    /// Returns the keys that a commit locks, so that it does not overtake a transaction that holds one of them.
    pub fn keys_for_commit(&self, env: &StatementEnv<'_>) -> Vec<LockKey> {
        let mut keys = Vec::new();
        if env.meta.lock_wait != LockWait::Never {
            for writes in &self.slices {
                if env.state.row_locks.is_used_for(writes.slice.table()) {
                    writes.list_keys(&mut keys, |_| true);
                }
            }
        }
        keys
    }
}

impl SliceWrites {
    fn list_keys(&self, keys: &mut Vec<LockKey>, is_selected: fn(&Entry) -> bool) {
        let table = &self.table;
        if table.def.kind == TableKind::Stream {
            return;
        }
        let encoded = self.encoded.iter().flat_map(EncodedRows::iter);
        let decoded = Vec::from_iter(encoded.take(LockKey::PER_STATEMENT_MAX).map(|bytes| Entry {
            key: None,
            base: None,
            row: row_codec::decode(&table.layouts, bytes).ok(),
            conditional: false,
        }));
        for entry in (self.entries.iter().chain(&decoded)).filter(|entry| is_selected(entry)) {
            if keys.len() >= LockKey::PER_STATEMENT_MAX {
                return;
            }
            let of_row = || table.layouts.key_of(entry.row.as_ref()?);
            let key = entry.key.clone().or_else(of_row);
            keys.extend(key.map(|key| LockKey::new(&self.slice, None, &key)));
            let Some(row) = &entry.row else { continue };
            let indexes = table.indexes.iter();
            for index in indexes.filter(|index| index.is_unique && index.fits(&table.def)) {
                let values = values_of(index, &table.def, row);
                if values.is_exclusive {
                    let key = RowKey(values.bytes);
                    keys.push(LockKey::new(&self.slice, Some(index.number), &key));
                }
            }
        }
    }
}
