//! Hands out the numbers of serial columns from blocks that this node has reserved.
//!
//! A reservation is a command, so no number is used twice, whichever node crashes. The unused rest of a block is lost
//! when the node stops.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use kalam_model::{
    ApplyResult, ColumnDef, ColumnId, DataType, MetaCommand, Rejection, TableDef, TableNumber,
};
use parking_lot::Mutex;

use super::Engine;
use crate::error::Error;
use crate::propose::unexpected;

/// The least number of values in a reservation.
const BLOCK_NUMBERS: u64 = 1_000;

/// The blocks of this node, by table and column.
#[derive(Default)]
pub(super) struct SerialBlocks(Mutex<BTreeMap<(TableNumber, ColumnId), SharedBlock>>);

/// The lock is held during a reservation, so that one command serves all waiting statements.
type SharedBlock = Arc<tokio::sync::Mutex<Block>>;

/// The unused numbers of a reservation.
#[derive(Default)]
struct Block {
    restart_version: u32,
    numbers: Range<u64>,
}

impl Engine {
    /// Returns the next `count` numbers of a serial column in ascending order.
    pub async fn next_serials(
        &self,
        table: &TableDef,
        column: &ColumnDef,
        count: usize,
    ) -> Result<Vec<u64>, Error> {
        let block = self.serial_block(table.number, column.id);
        let mut block = block.lock().await;
        let restart_version = table.serial_start(column.id).restart_version;
        if block.restart_version < restart_version {
            *block = Block {
                restart_version,
                numbers: Range::default(),
            };
        }
        let mut numbers = Vec::from_iter(block.numbers.by_ref().take(count));
        let missing = count - numbers.len();
        if missing > 0 {
            block.numbers = self.reserve_serials(table, column, missing as u64).await?;
            numbers.extend(block.numbers.by_ref().take(missing));
        }
        if numbers.len() < count {
            return Err(Error::SerialExhausted {
                column: column.name.clone(),
                data_type: column.data_type,
            });
        }
        Ok(numbers)
    }

    fn serial_block(&self, table: TableNumber, column: ColumnId) -> SharedBlock {
        let mut blocks = self.serial_blocks.0.lock();
        if let Some(block) = blocks.get(&(table, column)) {
            return Arc::clone(block);
        }
        let catalog = self.catalog();
        blocks.retain(|(table, _), _| catalog.table_by_number(*table).is_some());
        Arc::clone(blocks.entry((table, column)).or_default())
    }

    async fn reserve_serials(
        &self,
        table: &TableDef,
        column: &ColumnDef,
        needed: u64,
    ) -> Result<Range<u64>, Error> {
        let count = match column.data_type {
            // The blocks that 33 restarts lose would use up all numbers.
            DataType::SmallInt => needed,
            _ => needed.max(BLOCK_NUMBERS),
        };
        let reserve = MetaCommand::ReserveSerials {
            table: table.number,
            column: column.id,
            count,
        };
        match self.meta(reserve).await {
            Ok(ApplyResult::Serials(numbers)) => Ok(numbers),
            Ok(ApplyResult::Rejected(Rejection::NoSuchTable { .. })) => {
                Err(Error::TableNotFound(table.id.clone()))
            }
            Ok(ApplyResult::Rejected(Rejection::SchemaChanged { .. })) => Err(Error::Conflict),
            Ok(other) => Err(unexpected(other)),
            // No row has been sent yet, so the statement is known to have had no effect.
            Err(Error::OutcomeUnknown) => Err(Error::NoLeader),
            Err(error) => Err(error),
        }
    }
}
