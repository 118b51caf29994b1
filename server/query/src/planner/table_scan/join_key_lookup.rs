//! The small side of a join tells a scan which rows to read: those that have one of its values in the joined column.
//!
//! The small side is read once more for that. The join itself stays DataFusion's and would give the same with all rows.

use std::fmt;
use std::sync::Arc;

use arrow::compute::cast;
use datafusion::common::Result;
use futures::future::BoxFuture;
use kalam_dialect::BATCH_ROWS;
use kalam_link_core::Value;
use kalam_model::{Allowed, Restriction};
use kalam_store::arrow_types::arrow_type;
use kalam_store::arrow_values::cell_reader;
use kalam_store::{Direction, Finder, LISTED_ROWS_MAX, Listed, Via};
use tokio::sync::OnceCell;

use super::{Scan, external};

/// Rows of a side that counts as small.
const ROWS_MAX: usize = 4_096;

/// Memory of its values.
const BYTES_MAX: usize = 1 << 20;

/// To look a value up costs as much as to scan so many rows.
const ROWS_PER_LOOKUP: usize = 8;

/// The small side, as the scan of the other one holds it.
pub(super) struct Partner {
    source: Arc<Scan>,
    /// Among the columns that `source` gives.
    source_column: usize,
    /// How many rows `source` gives, about.
    rows: usize,
    /// The joined column in the table of the scan.
    column: usize,
    via: Via,
    listed: OnceCell<Option<Listed>>,
}

impl Scan {
    /// This scan with a partner; `None` if that would not spare it anything. Columns are among those that the scans give.
    pub(super) fn joined(
        &self,
        column: usize,
        source: &Arc<Self>,
        source_column: usize,
    ) -> Result<Option<Self>> {
        let column = self.wanted.columns[column];
        let restrictions = self.restricted(column, vec![Value::Null]);
        let via = self
            .finder(&restrictions)
            .serving(column)
            .map_err(external)?;
        let Some(via) = via.filter(|_| self.partner.is_none()) else {
            return Ok(None);
        };
        let Some(rows) = source.few_rows(ROWS_MAX)? else {
            return Ok(None);
        };
        if self.few_rows(rows * ROWS_PER_LOOKUP)?.is_some() {
            return Ok(None);
        }
        let partner = Partner {
            source: Arc::clone(source),
            source_column,
            rows,
            column,
            via,
            listed: OnceCell::new(),
        };
        Ok(Some(Self {
            partner: Some(Arc::new(partner)),
            ..self.clone()
        }))
    }

    fn few_rows(&self, rows_max: usize) -> Result<Option<usize>> {
        let rows = match (&self.partner, &self.listed) {
            (Some(partner), _) => Some(partner.rows),
            (None, Some(listed)) => Some(listed.seqs.len()),
            (None, None) => self.reader.few_rows(rows_max).map_err(external)?,
        };
        Ok(rows.filter(|rows| *rows <= rows_max))
    }

    fn restricted(&self, column: usize, values: Vec<Value>) -> Vec<Restriction> {
        self.restrictions
            .iter()
            .cloned()
            .chain([Restriction {
                column,
                allowed: Allowed::OneOf(values),
            }])
            .collect()
    }

    fn finder<'a>(&'a self, restrictions: &'a [Restriction]) -> Finder<'a> {
        Finder {
            reader: &self.reader,
            indexes: &self.table.indexes,
            restrictions,
        }
    }
}

impl Partner {
    /// The rows of `scan` that may have a partner; `None` if they turn out too many.
    pub fn listed<'a>(&'a self, scan: &'a Scan) -> BoxFuture<'a, Result<Option<&'a Listed>>> {
        let list = move || async move {
            let Some(values) = self.values(scan).await? else {
                return Ok(None);
            };
            scan.finder(&scan.restricted(self.column, values))
                .list(LISTED_ROWS_MAX)
                .map_err(external)
        };
        Box::pin(async move { Ok(self.listed.get_or_try_init(list).await?.as_ref()) })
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
                // What is no value of the column, such as a number beyond its type, equals none of its values.
                let array = cast(array, &arrow_type(data_type))?;
                let read = cell_reader(data_type, &array);
                let found = (0..array.len())
                    .filter(|row| array.is_valid(*row))
                    .filter_map(|row| read(row).ok());
                values.extend(found.inspect(|value| bytes += value.heap_bytes()));
            }
            if values.len() > ROWS_MAX || bytes > BYTES_MAX {
                return Ok(None);
            }
            kalam_segment::give_way().await;
        }
        Ok(Some(values))
    }
}

impl fmt::Display for Partner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.via {
            Via::Index(_) => write!(f, "{}", self.via)?,
            Via::Keys(_) | Via::KeyRange => f.write_str("keys")?,
        }
        write!(
            f,
            " for {}.{}",
            self.source.table.def.id,
            self.source.schema.field(self.source_column).name()
        )
    }
}
