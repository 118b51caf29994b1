//! The input and output types of a scan. Columns are identified by their position in the table's current definition.
//! The position after the last column stands for `_seq`.

use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, BooleanArray};
use arrow::compute::prep_null_mask_filter;
use kalam_model::{Row, SeqId, TableDef, Value};
use kalam_segment::ColumnBounds;

use crate::arrow_values::stored_values;
use crate::cold_tier::read_segment::seqs_of;
use crate::error::Error;

/// The projection and filter of a scan.
pub struct ScanRequest {
    pub columns: Vec<usize>,

    pub filter: Option<ScanFilter>,
}

/// An error from a filter. The store returns it unchanged as [`Error::Filter`].
pub type FilterError = Box<dyn std::error::Error + Send + Sync>;

type BatchPredicate = dyn Fn(ColumnBatch) -> Result<BooleanArray, FilterError> + Send + Sync;
type BoundsPredicate = dyn Fn(&PruningBounds) -> Result<Vec<bool>, FilterError> + Send + Sync;

/// A scan's filter, given as two closures because the store cannot evaluate expressions.
#[derive(Clone)]
pub struct ScanFilter {
    /// The columns that the closures receive, in this order.
    pub columns: Vec<usize>,
    /// Evaluates the filter. It sees only live rows.
    pub passes: Arc<BatchPredicate>,
    /// Returns false for each set of rows whose statistics rule out a match. `None` if statistics cannot help with this
    /// filter.
    pub may_pass: Option<Arc<BoundsPredicate>>,
}

/// Column statistics for several sets of rows, such as segments or pages, available without reading the rows.
pub struct PruningBounds {
    pub sets: usize,
    pub columns: Vec<Option<ColumnBounds>>,
}

/// A batch of rows in columnar form. An empty batch may have no arrays.
#[derive(Default)]
pub struct ColumnBatch {
    pub arrays: Vec<ArrayRef>,
    pub rows: usize,
}

impl ScanRequest {
    /// Requests all rows, with all columns and `_seq`.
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

impl ScanFilter {
    /// Evaluates the filter. A NULL result counts as false.
    pub fn passing(&self, columns: ColumnBatch) -> Result<BooleanArray, Error> {
        let passed = (self.passes)(columns).map_err(Error::Filter)?;
        Ok(if passed.null_count() > 0 {
            prep_null_mask_filter(&passed)
        } else {
            passed
        })
    }
}

impl ColumnBatch {
    pub(super) fn counted(rows: usize) -> Self {
        Self {
            arrays: Vec::new(),
            rows,
        }
    }

    /// Converts the batch to rows. The last requested column must be `_seq`. Columns that were not requested are NULL.
    pub(super) fn into_rows(
        self,
        table: &TableDef,
        request: &ScanRequest,
    ) -> Result<Vec<(SeqId, Row)>, Error> {
        let Some((seqs, arrays)) = self.arrays.split_last() else {
            return Ok(Vec::new());
        };
        let mut rows: Vec<_> = seqs_of(seqs)
            .map(|seq| (seq, Row(vec![Value::Null; table.columns.len()])))
            .collect();
        for (&column, array) in request.columns.iter().zip(arrays) {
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
