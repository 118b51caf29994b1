//! Support for system tables of unbounded size. They are read page by page while the statement runs, so they can be
//! queried however large they grow.

use std::fmt;
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::catalog::TableProvider;
use datafusion::catalog::streaming::StreamingTable;
use datafusion::common::DataFusionError;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use futures::stream;
use kalam_link_core::Value;
use kalam_model::Field;
use kalam_store::Snapshot;
use kalam_store::system_records::{MetaKey, Space};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::output::arrow_conversion;

/// The number of rows per page.
const PAGE_ROWS: usize = 1_000;

/// An iterator over the pages of a table.
pub(super) type Pages = Box<dyn Iterator<Item = Result<Vec<Vec<Value>>, Error>> + Send>;

/// A function that starts reading a table. It is called once for each reference to the table in a statement.
pub(super) type OpenPages = Arc<dyn Fn() -> Pages + Send + Sync>;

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

/// Returns a DataFusion table provider that streams the pages.
pub(super) fn table(fields: Vec<Field>, open: OpenPages) -> Result<Arc<dyn TableProvider>, Error> {
    let (schema, _) = arrow_conversion::batch_of(&fields, &[])?;
    let partition = Partition {
        schema: Arc::clone(&schema),
        fields,
        open,
    };
    let table = StreamingTable::try_new(schema, vec![Arc::new(partition)]);
    Ok(Arc::new(table.map_err(Error::library)?))
}

/// The single partition of a paged table.
struct Partition {
    schema: SchemaRef,
    fields: Vec<Field>,
    open: OpenPages,
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Partition")
            .field("fields", &self.fields)
            .finish_non_exhaustive()
    }
}

impl PartitionStream for Partition {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let fields = self.fields.clone();
        let batches = (self.open)().map(move |page| {
            let batch = page.and_then(|rows| arrow_conversion::batch_of(&fields, &rows));
            batch
                .map(|(_, batch)| batch)
                .map_err(|error| DataFusionError::External(Box::new(error)))
        });
        let schema = Arc::clone(&self.schema);
        Box::pin(RecordBatchStreamAdapter::new(schema, stream::iter(batches)))
    }
}
