//! Puts small batches together: up to the usual number of rows, and up to a bound of bytes.
//!
//! DataFusion's operators do so by rows alone.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::BatchCoalescer;
use datafusion::common::Result;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::stream::{self, Fuse};
use futures::{StreamExt as _, TryStreamExt as _};

use super::value_sizes::batch_bytes;
use crate::limits::VALUES_BYTES_MAX;

/// The same rows in batches of `rows` rows, or of fewer if these are large.
pub(super) fn gathered(input: SendableRecordBatchStream, rows: usize) -> SendableRecordBatchStream {
    let schema = input.schema();
    let gathering = Gathering {
        input: input.fuse(),
        batches: BatchCoalescer::new(Arc::clone(&schema), rows)
            .with_biggest_coalesce_batch_size(Some(rows / 2)),
        bytes: 0,
    };
    let batches = stream::try_unfold(gathering, |mut gathering: Gathering| async move {
        let next = gathering.next().await;
        next.map(|batch| batch.map(|batch| (batch, gathering)))
    });
    Box::pin(RecordBatchStreamAdapter::new(schema, batches))
}

struct Gathering {
    input: Fuse<SendableRecordBatchStream>,
    batches: BatchCoalescer,
    /// Of the rows that wait for others, or more.
    bytes: usize,
}

impl Gathering {
    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            if let Some(batch) = self.batches.next_completed_batch() {
                return Ok(Some(batch));
            }
            let Some(batch) = self.input.try_next().await? else {
                self.batches.finish_buffered_batch()?;
                return Ok(self.batches.next_completed_batch());
            };
            let bytes = batch_bytes(&batch);
            if self.bytes + bytes > VALUES_BYTES_MAX {
                self.batches.finish_buffered_batch()?;
                self.bytes = 0;
            }
            self.bytes += bytes;
            self.batches.push_batch(batch)?;
            if self.batches.get_buffered_rows() == 0 {
                self.bytes = 0;
            }
        }
    }
}
