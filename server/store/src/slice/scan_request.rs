//! What a scan asks for, and what it gets. Columns are positions in the table's current definition; the position after the
//! last one is `_seq`.

use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, BooleanArray};
use arrow::compute::prep_null_mask_filter;
use kalam_model::{Row, SeqId, TableDef, Value};
use kalam_segment::ColumnBounds;

use crate::arrow_values::stored_values;
use crate::cold::file::seqs_of;
use crate::error::Error;

/// Which columns of which rows.
pub struct Wanted {
    pub columns: Vec<usize>,

    pub filter: Option<Filter>,
}

/// Handed back unread, as [`Error::Filter`].
pub type FilterError = Box<dyn std::error::Error + Send + Sync>;

type Passes = dyn Fn(Columns) -> Result<BooleanArray, FilterError> + Send + Sync;
type MayPass = dyn Fn(&Bounds) -> Result<Vec<bool>, FilterError> + Send + Sync;

/// A condition as two closures: the store knows no expressions.
pub struct Filter {
    /// What the closures get, in this order.
    pub columns: Vec<usize>,
    /// Sees live rows only.
    pub passes: Box<Passes>,
    /// For each set of rows, false if none can pass. `None` if bounds say nothing about the condition.
    pub may_pass: Option<Box<MayPass>>,
}

/// What is known of some sets of rows, be they segments or pages, without reading them.
pub struct Bounds {
    pub sets: usize,
    pub columns: Vec<Option<ColumnBounds>>,
}

/// Rows, column by column. Without rows there may be no arrays.
#[derive(Default)]
pub struct Columns {
    pub arrays: Vec<ArrayRef>,
    pub rows: usize,
}

impl Wanted {
    /// All rows, with all columns and `_seq`.
    #[must_use]
    pub fn everything(table: &TableDef) -> Arc<Self> {
        Self::of_columns((0..=table.columns.len()).collect())
    }

    #[must_use]
    pub fn of_columns(columns: Vec<usize>) -> Arc<Self> {
        Arc::new(Self {
            columns,

            filter: None,
        })
    }

    pub(super) fn only_counts(&self) -> bool {
        self.columns.is_empty() && self.filter.is_none()
    }
}

impl Filter {
    /// False where the condition is NULL.
    pub(super) fn passing(&self, columns: Columns) -> Result<BooleanArray, Error> {
        let passed = (self.passes)(columns).map_err(Error::Filter)?;
        Ok(if passed.null_count() > 0 {
            prep_null_mask_filter(&passed)
        } else {
            passed
        })
    }
}

impl Columns {
    pub(super) fn counted(rows: usize) -> Self {
        Self {
            arrays: Vec::new(),
            rows,
        }
    }

    /// The last of the `wanted` columns is `_seq`. Those that were not wanted are NULL.
    pub(super) fn into_rows(
        self,
        table: &TableDef,
        wanted: &Wanted,
    ) -> Result<Vec<(SeqId, Row)>, Error> {
        let Some((seqs, arrays)) = self.arrays.split_last() else {
            return Ok(Vec::new());
        };
        let mut rows: Vec<_> = seqs_of(seqs)
            .map(|seq| (seq, Row(vec![Value::Null; table.columns.len()])))
            .collect();
        for (&column, array) in wanted.columns.iter().zip(arrays) {
            for ((_, row), value) in rows
                .iter_mut()
                .zip(stored_values(table.columns[column].data_type, array))
            {
                row.0[column] = value?;
            }
        }
        Ok(rows)
    }
}
