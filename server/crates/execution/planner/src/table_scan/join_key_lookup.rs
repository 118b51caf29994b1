//! Uses the small side of a join to select the rows that the other side reads: only those whose join column matches one
//! of the small side's values.
//!
//! The small side is read a second time to collect those values. DataFusion still performs the join, and would return
//! the same result from a full scan.

use std::fmt;
use std::sync::Arc;

use arrow::compute::cast;
use datafusion::common::Result;
use futures::future::BoxFuture;
use kalam_link_core::Value;
use kalam_model::{AllowedValues, Restriction};
use kalam_planner_rules::BATCH_ROWS;
use kalam_store::arrow_types::arrow_type;
use kalam_store::arrow_values::value_reader;
use kalam_store::{AccessMethod, CandidateRows, Direction, IndexSelector, LISTED_ROWS_MAX};
use tokio::sync::OnceCell;

use super::{Scan, external};

/// The maximum number of rows on the small side.
const ROWS_MAX: usize = 4_096;

/// The maximum memory for the small side's values.
const BYTES_MAX: usize = 1 << 20;

/// The cost of one lookup, measured in scanned rows.
const ROWS_PER_LOOKUP: usize = 8;

/// The small side of a join, attached to the scan of the large side.
pub(super) struct JoinKeyLookup {
    source: Arc<Scan>,
    /// The position of the join column in the output of `source`.
    source_column: usize,
    /// The estimated number of rows that `source` returns.
    rows: usize,
    /// The position of the join column in the large side's table.
    column: usize,
    via: AccessMethod,
    candidates: OnceCell<Option<CandidateRows>>,
}

impl Scan {
    /// Returns this scan with a key lookup from `source`, or `None` if that would save no work. Both columns are
    /// positions in the output of their scan.
    pub(super) fn with_join_lookup(
        &self,
        column: usize,
        source: &Arc<Self>,
        source_column: usize,
    ) -> Result<Option<Self>> {
        let column = self.request.columns[column];
        let restrictions = self.restricted(column, vec![Value::Null]);
        let via = self
            .index_selector(&restrictions)
            .serving(column)
            .map_err(external)?;
        let Some(via) = via.filter(|_| self.join_lookup.is_none()) else {
            return Ok(None);
        };
        let Some(rows) = source.row_count_up_to(ROWS_MAX)? else {
            return Ok(None);
        };
        if self.row_count_up_to(rows * ROWS_PER_LOOKUP)?.is_some() {
            return Ok(None);
        }
        let lookup = JoinKeyLookup {
            source: Arc::clone(source),
            source_column,
            rows,
            column,
            via,
            candidates: OnceCell::new(),
        };
        Ok(Some(Self {
            join_lookup: Some(Arc::new(lookup)),
            ..self.clone()
        }))
    }

    pub(super) fn row_count_up_to(&self, rows_max: usize) -> Result<Option<usize>> {
        let rows = match (&self.join_lookup, &self.candidates) {
            (Some(lookup), _) => Some(lookup.rows),
            (None, Some(listed)) => Some(listed.seqs.len()),
            (None, None) => self.reader.count_rows_up_to(rows_max).map_err(external)?,
        };
        Ok(rows.filter(|rows| *rows <= rows_max))
    }

    fn restricted(&self, column: usize, values: Vec<Value>) -> Vec<Restriction> {
        self.restrictions
            .iter()
            .cloned()
            .chain([Restriction {
                column,
                allowed: AllowedValues::OneOf(values),
            }])
            .collect()
    }

    fn index_selector<'a>(&'a self, restrictions: &'a [Restriction]) -> IndexSelector<'a> {
        IndexSelector {
            reader: &self.reader,
            indexes: &self.table.indexes,
            restrictions,
        }
    }
}

impl JoinKeyLookup {
    /// Returns the rows of `scan` that may have a match, or `None` if there turn out to be too many.
    pub fn candidates<'a>(
        &'a self,
        scan: &'a Scan,
    ) -> BoxFuture<'a, Result<Option<&'a CandidateRows>>> {
        let list = move || async move {
            let Some(values) = self.values(scan).await? else {
                return Ok(None);
            };
            let restrictions = scan.restricted(self.column, values);
            let selector = scan.index_selector(&restrictions);
            selector
                .list_visible(LISTED_ROWS_MAX)
                .await
                .map_err(external)
        };
        Box::pin(async move { Ok(self.candidates.get_or_try_init(list).await?.as_ref()) })
    }

    async fn values(&self, scan: &Scan) -> Result<Option<Vec<Value>>> {
        let data_type = scan.table.def.columns[self.column].data_type;
        let mut batches = self
            .source
            .open(self.source.range, Direction::Forward)
            .await?;
        let (mut values, mut bytes) = (Vec::new(), 0);
        while let Some(columns) = batches
            .next(BATCH_ROWS, usize::MAX)
            .await
            .map_err(external)?
        {
            if let Some(array) = columns.arrays.get(self.source_column) {
                // A value that the column cannot hold, such as an out-of-range number, cannot match and is skipped.
                let array = cast(array, &arrow_type(data_type))?;
                let read = value_reader(data_type, &array);
                let found = (0..array.len())
                    .filter(|row| array.is_valid(*row))
                    .filter_map(|row| read(row).ok());
                values.extend(found.inspect(|value| bytes += value.heap_bytes()));
            }
            if values.len() > ROWS_MAX || bytes > BYTES_MAX {
                return Ok(None);
            }
            kalam_segment::yield_now().await;
        }
        Ok(Some(values))
    }
}

impl fmt::Display for JoinKeyLookup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.via {
            AccessMethod::Index(_) | AccessMethod::AnyOf(_) => write!(f, "{}", self.via)?,
            AccessMethod::Keys(_) | AccessMethod::KeyRange => f.write_str("keys")?,
        }
        write!(
            f,
            " for {}.{}",
            self.source.table.def.id,
            self.source.schema.field(self.source_column).name()
        )
    }
}
