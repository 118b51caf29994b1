//! Exposes rows that are not stored in a table to DataFusion: system tables, and the results of earlier writes.

use std::fmt;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::catalog::TableProvider;
use datafusion::catalog::streaming::StreamingTable;
use datafusion::common::DataFusionError;
use datafusion::datasource::MemTable;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use futures::stream;
use kalam_model::Field;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::arrow_conversion;
use kalam_query_runtime::system::{OpenPages, SystemRows};

pub(crate) fn of_batches(
    schema: &SchemaRef,
    batches: &[RecordBatch],
) -> Result<Arc<dyn TableProvider>, Error> {
    let table = MemTable::try_new(Arc::clone(schema), vec![batches.to_vec()]);
    Ok(Arc::new(table.map_err(Error::library)?))
}

pub(crate) fn of_system_rows(
    fields: Vec<Field>,
    rows: SystemRows,
) -> Result<Arc<dyn TableProvider>, Error> {
    let open = match rows {
        SystemRows::Pages(open) => open,
        SystemRows::All(rows) => {
            let (schema, batch) = arrow_conversion::batch_of(&fields, &rows)?;
            return of_batches(&schema, &[batch]);
        }
    };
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
