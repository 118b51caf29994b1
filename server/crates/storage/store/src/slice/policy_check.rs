//! Checks rows against a [`PolicyFilter`] in each form that a reader encounters: as a key, as stored bytes and as Arrow
//! arrays (I16). A key is enough only if the filter reads no other column.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray};
use kalam_model::{PolicyFilter, RowKey, Value};

use crate::arrow_values::stored_values;
use crate::error::Error;
use crate::row_layout::Layouts;
use crate::{key_encoding, row_codec};

/// A policy filter with the layouts needed to decode its table's rows. Cheap to clone.
#[derive(Clone)]
pub(crate) struct PolicyCheck {
    pub filter: Arc<PolicyFilter>,
    layouts: Arc<Layouts>,
    /// Whether the filter reads only primary key columns.
    pub is_key_only: bool,
}

impl PolicyCheck {
    pub fn new(filter: Arc<PolicyFilter>, layouts: &Arc<Layouts>) -> Self {
        let is_key = |column: &usize| layouts.key_indexes().contains(column);
        Self {
            is_key_only: filter.columns().iter().all(is_key),
            filter,
            layouts: Arc::clone(layouts),
        }
    }

    /// Checks a key. The filter must be key-only.
    pub fn allows_key(&self, key: &RowKey) -> Result<bool, Error> {
        let values = key_encoding::decode_key(key, &self.layouts.key_types())?;
        let mut row = self.empty_row();
        for (column, value) in self.layouts.key_indexes().iter().zip(values) {
            row[*column] = value;
        }
        Ok(self.filter.allows(&row)?)
    }

    pub fn allows_stored(&self, bytes: &[u8]) -> Result<bool, Error> {
        let row = row_codec::decode_partly(&self.layouts, bytes, self.filter.columns())?;
        Ok(self.filter.allows(&row.0)?)
    }

    /// Returns a mask of the allowed rows. `arrays` holds the filter's columns for `rows` rows.
    pub fn allowed_mask(&self, arrays: &[ArrayRef], rows: usize) -> Result<BooleanArray, Error> {
        let table = self.layouts.current();
        let mut columns = Vec::with_capacity(arrays.len());
        for (&column, array) in self.filter.columns().iter().zip(arrays) {
            columns.push((
                column,
                stored_values(table.columns[column].data_type, array),
            ));
        }
        let (mut row, mut allowed) = (self.empty_row(), Vec::with_capacity(rows));
        for _ in 0..rows {
            for (column, values) in &mut columns {
                row[*column] = values.next().unwrap_or(Ok(Value::Null))?;
            }
            allowed.push(self.filter.allows(&row)?);
        }
        Ok(allowed.into())
    }

    fn empty_row(&self) -> Vec<Value> {
        vec![Value::Null; self.layouts.current().columns.len()]
    }
}
