//! The parts that rewrites and staged indexes share: a scan of all slices in chunks, and the proposal of staged commands.

use std::sync::Arc;

use kalam_model::{
    ApplyResult, Command, GroupId, Row, Scope, SeqId, SeqRange, StageCommand, Timestamp,
};
use kalam_segment::block_on;
use kalam_state::concurrency::join;
use kalam_state::{Error, Table};
use kalam_store::list_slices::{SliceLister, SlicesWith};
use kalam_store::{Direction, Layouts, Slice, SliceReader, Snapshot};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::engine::{Engine, PrivateState};

/// The size of a chunk, and of a staged command. Other writes wait while that command is applied.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// Consecutive rows of one slice, in ascending order of their sequence numbers. It is never empty.
pub struct RowChunk {
    pub scope: Scope,
    pub rows: Vec<(SeqId, Row)>,
}

/// A running scan of the hot and cold rows of every slice, in one snapshot. Dropping it stops its thread.
pub struct RowChunks {
    receiver: mpsc::Receiver<RowChunk>,
    /// `None` after the last chunk.
    reading: Option<JoinHandle<Result<(), Error>>>,
}

impl RowChunks {
    /// Starts a scan that decodes the columns at these ascending positions. The other values are NULL.
    pub fn start(snapshot: Snapshot, table: &Table, columns: Arc<[usize]>) -> Self {
        let ((sender, receiver), layouts) = (mpsc::channel(1), Arc::clone(&table.layouts));
        let read = move || send_chunks(&snapshot, &layouts, &columns, &sender);
        Self {
            receiver,
            reading: Some(tokio::task::spawn_blocking(read)),
        }
    }

    /// Returns the next chunk, or `None` after the last one.
    pub async fn next_chunk(&mut self) -> Result<Option<RowChunk>, Error> {
        let chunk = self.receiver.recv().await;
        if let Some(reading) = self.reading.take_if(|_| chunk.is_none()) {
            join(reading).await?;
        }
        Ok(chunk)
    }
}

/// The rows or index entries of the next staged command.
pub(crate) struct SliceBuffer<T> {
    slices: Vec<(Scope, Vec<T>)>,
    bytes: usize,
}

impl<T> SliceBuffer<T> {
    /// The approximate size of an item's sequence number and framing.
    const ITEM_BYTES: usize = 32;

    pub const fn new() -> Self {
        Self {
            slices: Vec::new(),
            bytes: 0,
        }
    }

    pub fn push(&mut self, scope: &Scope, item: T, bytes: usize) {
        self.bytes += Self::ITEM_BYTES + bytes;
        match self.slices.last_mut() {
            Some((last, items)) if last == scope => items.push(item),
            _ => self.slices.push((scope.clone(), vec![item])),
        }
    }

    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn take(&mut self) -> Vec<(Scope, Vec<T>)> {
        std::mem::replace(self, Self::new()).slices
    }
}

impl Engine {
    /// Proposes a command that stores about `bytes` of staged data. The private snapshot lacks that data until its next refresh.
    pub(crate) async fn stage(
        &self,
        command: StageCommand,
        bytes: usize,
    ) -> Result<ApplyResult, Error> {
        let transaction = self.transaction()?;
        let (node, lock) = (transaction.node(), transaction.lock());
        let _permit = node
            .state
            .disk
            .admit(node.store(), node.cluster(), bytes)
            .await?;
        node.propose(GroupId::LOCAL, Command::Stage { lock, command })
            .await
    }

    /// Returns the state of the schema transaction that this engine belongs to.
    pub(crate) fn transaction(&self) -> Result<&Arc<PrivateState>, Error> {
        self.private().ok_or(Error::SchemaLockLost)
    }
}

/// Sends all rows, unless the receiver is dropped first.
fn send_chunks(
    snapshot: &Snapshot,
    layouts: &Arc<Layouts>,
    columns: &Arc<[usize]>,
    sender: &mpsc::Sender<RowChunk>,
) -> Result<(), Error> {
    let table = layouts.current().number;
    let mut lister = SliceLister::new(table, SlicesWith::Keys);
    loop {
        let page = lister.next_page(snapshot)?;
        if page.is_empty() {
            return Ok(());
        }
        for found in page {
            let slice = Slice::new(table, &found.scope);
            let reader = SliceReader::new(snapshot, layouts, slice, Timestamp::now());
            let reader = reader.of_columns(Arc::clone(columns));
            let mut scan = reader.rows(SeqRange::ALL, Direction::Forward)?;
            let mut next = block_on(scan.next())?;
            while next.is_some() {
                let (mut rows, mut bytes) = (Vec::new(), 0);
                while let Some((seq, row)) = next.take_if(|_| bytes < CHUNK_BYTES) {
                    bytes += size_of_val(&row.0[..]) + row.encoded_bytes();
                    rows.push((seq, row));
                    next = block_on(scan.next())?;
                }
                let scope = found.scope.clone();
                if sender.blocking_send(RowChunk { scope, rows }).is_err() {
                    return Ok(());
                }
            }
        }
    }
}
