//! Copies the hot and cold rows of every slice to the staging table. A slice's rows keep their order.

use std::cell::RefCell;
use std::sync::Arc;

use futures::future::try_join_all;
use kalam_model::{
    ApplyResult, Mutation, Rejection, Row, Scope, TableWrite, Timestamp, WriteCommand,
};
use kalam_state::Error;
use kalam_state::concurrency::run_blocking;
use kalam_store::AllSlicesSearch;
use tokio::sync::mpsc;

use super::TableRewrite;
use crate::read_view::ReadView;

/// The size of a batch. Other writes wait while it is applied.
const BATCH_BYTES: usize = 256 << 10;
/// The number of slices in a batch, whose commands share an fsync.
const BATCH_SLICES: usize = 256;

/// Rows of distinct slices, which can be written concurrently.
#[derive(Default)]
struct RowBatch {
    slices: Vec<(Scope, Vec<Row>)>,
    bytes: usize,
}

impl RowBatch {
    /// Adds a row. If it does not fit, it starts a new batch, and the full one is returned.
    fn push(&mut self, scope: &Scope, row: Row) -> Option<Self> {
        let bytes = Mutation::INSERT_BYTES + row.encoded_bytes();
        let is_full = self.bytes + bytes > BATCH_BYTES || self.slices.len() == BATCH_SLICES;
        let full = is_full.then(|| std::mem::take(self));
        self.bytes += bytes;
        match self.slices.last_mut() {
            Some((last, rows)) if last == scope => rows.push(row),
            _ => self.slices.push((scope.clone(), vec![row])),
        }
        full
    }
}

impl TableRewrite {
    /// Writes the result of `convert` for each row of the original table. Returns the rejection that has stopped it, if any.
    pub async fn copy_rows<E: From<Error>>(
        &self,
        convert: impl Fn(Row) -> Result<Row, E>,
    ) -> Result<Option<Rejection>, E> {
        let search = AllSlicesSearch {
            snapshot: ReadView::now(&self.engine).snapshot,
            layouts: Arc::clone(&self.old.layouts),
            columns: (0..self.old.def.columns.len()).collect(),
            now: Timestamp::now(),
        };
        let (sender, mut receiver) = mpsc::channel::<RowBatch>(1);
        let reading = run_blocking(move || read_batches(&search, &sender));
        let writing = async move {
            // A conversion can make rows much larger, so they are batched again.
            let mut converted = RowBatch::default();
            while let Some(batch) = receiver.recv().await {
                for (scope, rows) in batch.slices {
                    for row in rows {
                        if let Some(full) = converted.push(&scope, convert(row)?)
                            && let Some(rejection) = self.write(full).await?
                        {
                            return Ok(Some(rejection));
                        }
                    }
                }
            }
            Ok::<_, E>(self.write(converted).await?)
        };
        let (read, written) = tokio::join!(reading, writing);
        read?;
        written
    }

    async fn write(&self, batch: RowBatch) -> Result<Option<Rejection>, Error> {
        let writes = (batch.slices.into_iter())
            .map(|(scope, rows)| self.engine.write(self.command(scope, rows)));
        let mut results = try_join_all(writes).await?.into_iter();
        Ok(results.find_map(|result| match result {
            ApplyResult::Rejected(Rejection::UserPurged { .. }) => None,
            ApplyResult::Rejected(rejection) => Some(rejection),
            _ => None,
        }))
    }

    fn command(&self, scope: Scope, rows: Vec<Row>) -> WriteCommand {
        let (table, schema_version) = (self.staging.def.number, self.staging.def.schema_version);
        WriteCommand {
            time: Timestamp::now(),
            writes: vec![TableWrite {
                table,
                schema_version,
                scope,
                omits_old_rows: false,
                mutations: rows
                    .into_iter()
                    .map(|row| Mutation::Insert { row })
                    .collect(),
                authors: Vec::new(),
            }],
            ..WriteCommand::default()
        }
    }
}

/// Sends all rows, unless the receiver is dropped first.
fn read_batches(search: &AllSlicesSearch, sender: &mpsc::Sender<RowBatch>) -> Result<(), Error> {
    let pending = RefCell::new(RowBatch::default());
    search.finds(|scope, row| {
        let full = pending
            .borrow_mut()
            .push(scope.unwrap_or(&Scope::Shared), row.clone());
        Ok(full.is_some_and(|batch| sender.blocking_send(batch).is_err()))
    })?;
    let _ = sender.blocking_send(pending.into_inner());
    Ok(())
}
