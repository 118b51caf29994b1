//! Moves the counters of serial columns past the restored rows. A counter can be behind them if its table was created
//! again, or if the backup is from another database.

use kalam_engine::Engine;
use kalam_model::{ColumnDef, ColumnId, Row, TableDef, TableNumber, Value};
use kalam_store::Snapshot;
use kalam_store::system_records::SERIAL_COUNTERS;
use tokio::runtime::Handle;

use super::table_pair::TablePair;
use crate::user_data_error::UserDataError;

/// The highest number of a serial column in the restored rows.
pub(super) struct UsedSerial {
    table: TableNumber,
    column: ColumnId,
    position: usize,
    /// The position of the backup's counter. The user chose any value from here on, and such a value must not use up the
    /// numbers of all users.
    saved_next: u64,
    highest: u64,
}

impl UsedSerial {
    /// Returns one for each serial column whose values come from the backup.
    pub fn of_table(pair: &TablePair, backup: &Snapshot) -> Result<Vec<Self>, UserDataError> {
        let mut serials = Vec::new();
        for (position, column) in pair.table.def.columns.iter().enumerate() {
            if let Some(saved) = pair.saved_column(position).filter(|_| column.is_serial()) {
                serials.push(Self {
                    table: pair.number(),
                    column: column.id,
                    position,
                    saved_next: next_number(backup, &pair.saved, saved)?,
                    highest: 0,
                });
            }
        }
        Ok(serials)
    }

    /// Takes account of a row that has the current columns.
    pub fn record(&mut self, row: &Row) {
        let number = match row.0[self.position] {
            Value::SmallInt(number) => i64::from(number),
            Value::Int(number) => i64::from(number),
            Value::BigInt(number) => number,
            _ => return,
        };
        if let Ok(number) = u64::try_from(number)
            && number < self.saved_next
        {
            self.highest = self.highest.max(number);
        }
    }

    /// Makes the counter continue above the recorded rows. Blocks.
    pub fn advance(&self, engine: &Engine) -> Result<(), UserDataError> {
        let advancing = engine.advance_serial(self.table, self.column, self.highest);
        Ok(Handle::current().block_on(advancing)?)
    }
}

/// Returns the position of a column's counter, or the largest number if the column has no counter.
fn next_number(
    backup: &Snapshot,
    table: &TableDef,
    column: &ColumnDef,
) -> Result<u64, UserDataError> {
    if !column.is_serial() {
        return Ok(u64::MAX);
    }
    let stored = SERIAL_COUNTERS.get(backup, &(table.number, column.id.0))?;
    Ok(stored
        .map_or(0, |counter| counter.next)
        .max(table.serial_start(column.id).next))
}
