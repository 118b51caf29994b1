//! Checks rows against a [`PolicyFilter`] in each form that a reader encounters: as a key, as stored bytes and as Arrow
//! arrays (I16). Read policies refer only to primary key columns, so a key is enough.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray};
use kalam_model::{Permit, RowKey, Value};

use crate::arrow_values::stored_values;
use crate::error::Error;
use crate::layout::Layouts;
use crate::{key, row_codec};

/// A policy filter with the layouts needed to decode its table's rows. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Permitted {
    pub permit: Arc<Permit>,
    pub layouts: Arc<Layouts>,
}

impl Permitted {
    pub fn admits_key(&self, key: &RowKey) -> Result<bool, Error> {
        let values = key::decode_key(key, &self.layouts.key_types())?;
        let mut row = self.empty_row();
        for (column, value) in self.layouts.key_indexes().iter().zip(values) {
            row[*column] = value;
        }
        Ok(self.permit.admits(&row))
    }

    pub fn admits_stored(&self, bytes: &[u8]) -> Result<bool, Error> {
        let row = row_codec::decode_partly(&self.layouts, bytes, self.permit.columns())?;
        Ok(self.permit.admits(&row.0))
    }

    /// Returns a mask of the allowed rows. `arrays` holds the filter's columns for `rows` rows.
    pub fn admitted(&self, arrays: &[ArrayRef], rows: usize) -> Result<BooleanArray, Error> {
        let table = self.layouts.current();
        let mut columns = Vec::with_capacity(arrays.len());
        for (&column, array) in self.permit.columns().iter().zip(arrays) {
            columns.push((
                column,
                stored_values(table.columns[column].data_type, array),
            ));
        }
        let (mut row, mut admitted) = (self.empty_row(), Vec::with_capacity(rows));
        for _ in 0..rows {
            for (column, values) in &mut columns {
                row[*column] = values.next().unwrap_or(Ok(Value::Null))?;
            }
            admitted.push(self.permit.admits(&row));
        }
        Ok(admitted.into())
    }

    fn empty_row(&self) -> Vec<Value> {
        vec![Value::Null; self.layouts.current().columns.len()]
    }
}
