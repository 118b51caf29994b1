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
            while let Some(batch) = receiver.recv().await {
                let mut writes = Vec::with_capacity(batch.slices.len());
                for (scope, rows) in batch.slices {
                    let mutations = rows
                        .into_iter()
                        .map(|row| convert(row).map(|row| Mutation::Insert { row }));
                    writes.push(
                        self.engine
                            .write(self.command(scope, mutations.collect::<Result<_, _>>()?)),
                    );
                }
                for result in try_join_all(writes).await? {
                    match result {
                        ApplyResult::Rejected(Rejection::UserPurged { .. }) => {}
                        ApplyResult::Rejected(rejection) => return Ok(Some(rejection)),
                        _ => {}
                    }
                }
            }
            Ok::<_, E>(None)
        };
        let (read, written) = tokio::join!(reading, writing);
        read?;
        written
    }

    fn command(&self, scope: Scope, mutations: Vec<Mutation>) -> WriteCommand {
        let (table, schema_version) = (self.staging.def.number, self.staging.def.schema_version);
        WriteCommand {
            time: Timestamp::now(),
            writes: vec![TableWrite {
                table,
                schema_version,
                scope,
                omits_old_rows: false,
                mutations,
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
        let (mut batch, bytes) = (
            pending.borrow_mut(),
            Mutation::INSERT_BYTES + row.encoded_bytes(),
        );
        let is_full = batch.bytes + bytes > BATCH_BYTES || batch.slices.len() == BATCH_SLICES;
        if is_full && sender.blocking_send(std::mem::take(&mut *batch)).is_err() {
            return Ok(true);
        }
        batch.bytes += bytes;
        match (batch.slices.last_mut(), scope.unwrap_or(&Scope::Shared)) {
            (Some((last, rows)), scope) if last == scope => rows.push(row.clone()),
            (_, scope) => batch.slices.push((scope.clone(), vec![row.clone()])),
        }
        Ok(false)
    })?;
    let _ = sender.blocking_send(pending.into_inner());
    Ok(())
}
