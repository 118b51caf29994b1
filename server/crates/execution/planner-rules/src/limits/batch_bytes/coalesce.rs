//! Coalesces small batches, up to both the target row count and a limit in bytes.
//!
//! DataFusion's operators coalesce by row count alone.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::BatchCoalescer;
use datafusion::common::Result;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::stream::{self, Fuse};
use futures::{StreamExt as _, TryStreamExt as _};

use super::value_sizes::batch_bytes;
use crate::limits::memory::batch_bytes_max;

/// Coalesces `input` into batches of `rows` rows, or of fewer rows if the rows are large.
pub(super) fn coalesce_batches(
    input: SendableRecordBatchStream,
    rows: usize,
) -> SendableRecordBatchStream {
    let schema = input.schema();
    let coalescer = Coalescer {
        input: input.fuse(),
        batches: BatchCoalescer::new(Arc::clone(&schema), rows)
            .with_biggest_coalesce_batch_size(Some(rows / 2)),
        bytes: 0,
    };
    let batches = stream::try_unfold(coalescer, |mut coalescer: Coalescer| async move {
        let next = coalescer.next().await;
        next.map(|batch| batch.map(|batch| (batch, coalescer)))
    });
    Box::pin(RecordBatchStreamAdapter::new(schema, batches))
}

/// The state of a coalescing stream.
struct Coalescer {
    input: Fuse<SendableRecordBatchStream>,
    batches: BatchCoalescer,
    /// An upper bound on the size of the buffered rows.
    bytes: usize,
}

impl Coalescer {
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
            if self.bytes + bytes > batch_bytes_max() {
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
