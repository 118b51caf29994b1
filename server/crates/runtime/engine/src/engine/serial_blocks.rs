//! Hands out the numbers of serial columns from blocks that this node has reserved.
//!
//! A reservation is a command, so no number is used twice, whichever node crashes. The unused rest of a block is lost
//! when the node stops. A schema transaction uses the same blocks, except for a counter that it has created or restarted.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use kalam_model::{
    ApplyResult, ColumnDef, ColumnId, DataType, MetaCommand, Rejection, TableDef, TableNumber,
    Timestamp,
};
use kalam_state::{Error, unexpected};
use parking_lot::Mutex;

use super::Engine;

/// The least number of values in a reservation.
const BLOCK_NUMBERS: u64 = 1_000;

/// The maximum number of attempts to advance a counter while its table is altered concurrently.
const ATTEMPTS_MAX: u32 = 8;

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

impl Block {
    fn skip_to(&mut self, next: u64) {
        self.numbers.start = self.numbers.start.max(next);
    }
}

impl Engine {
    /// Returns the next `count` numbers of a serial column in ascending order.
    pub(crate) async fn next_serials(
        &self,
        table: &TableDef,
        column: &ColumnDef,
        count: usize,
    ) -> Result<Vec<u64>, Error> {
        let owner = self.counter_owner(table, column.id);
        let block = owner.serial_block(table.number, column.id);
        let mut block = block.lock().await;
        let start = table.serial_start(column.id);
        let restart_version = start.restart_version;
        if block.restart_version < restart_version {
            *block = Block {
                restart_version,
                numbers: Range::default(),
            };
        }
        if block.restart_version == restart_version {
            block.skip_to(start.next);
        }
        let mut numbers = Vec::from_iter(block.numbers.by_ref().take(count));
        let missing = count - numbers.len();
        if missing > 0 {
            let reserved = match column.data_type {
                // The blocks that 33 restarts lose would use up all numbers.
                DataType::SmallInt => missing as u64,
                // The commit would lose the rest of the block.
                _ if owner.is_private() => missing as u64,
                _ => BLOCK_NUMBERS.max(missing as u64),
            };
            block.numbers = owner.reserve_serials(table, column.id, reserved).await?;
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

    /// Makes a serial column continue above `used` on every node. Unlike a RESTART, this never repeats a number. In a
    /// cluster, it can create a new version of the table.
    pub async fn advance_serial(
        &self,
        table: TableNumber,
        column: ColumnId,
        used: u64,
    ) -> Result<(), Error> {
        for _ in 0..ATTEMPTS_MAX {
            let current = self
                .catalog()
                .table_by_number(table)
                .cloned()
                .ok_or(Error::Conflict)?;
            match self
                .skip_serials(&current.def, column, used.saturating_add(1))
                .await
            {
                Err(Error::Conflict) => {}
                outcome => return outcome,
            }
        }
        Err(Error::Conflict)
    }

    async fn skip_serials(
        &self,
        table: &TableDef,
        column: ColumnId,
        next: u64,
    ) -> Result<(), Error> {
        let mut start = table.serial_start(column);
        if next <= start.next {
            return Ok(());
        }
        let owner = self.counter_owner(table, column);
        let block = owner.serial_block(table.number, column);
        let mut block = block.lock().await;
        block.skip_to(next);
        let unreserved = owner.reserve_serials(table, column, 0).await?.start;
        if unreserved < next {
            owner
                .reserve_serials(table, column, next - unreserved)
                .await?;
        }
        if owner.cluster().is_none() {
            return Ok(());
        }
        // Other nodes skip the numbers of their blocks below the start. The restart version stays, and so does the counter.
        start.next = next;
        let mut def = table.clone();
        def.options.serial_restarts.insert(column, start);
        def.schema_version += 1;
        def.updated_at = Timestamp::now();
        self.alter_table(def).await.map(drop)
    }

    /// Returns the engine that reserves a column's numbers. Other sessions draw from a committed counter even while its table
    /// is locked, so the reservations of a schema transaction must take effect immediately.
    fn counter_owner(&self, table: &TableDef, column: ColumnId) -> &Self {
        let Some(private) = &self.private else {
            return self;
        };
        let version_in = |def: &TableDef| {
            let is_serial = def.column(column)?.is_serial();
            is_serial.then(|| def.serial_start(column).restart_version)
        };
        match private.node().catalog().table_by_number(table.number) {
            Some(committed) if version_in(&committed.def) == version_in(table) => private.node(),
            _ => self,
        }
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
        column: ColumnId,
        count: u64,
    ) -> Result<Range<u64>, Error> {
        let reserve = MetaCommand::ReserveSerials {
            table: table.number,
            column,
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
