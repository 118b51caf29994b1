//! Applies the reservation of numbers for a serial column.

use kalam_model::{ApplyResult, ColumnId, Rejection, TableNumber};
use kalam_store::Batch;
use kalam_store::system_records::SERIAL_COUNTERS;

use super::{Applier, ApplyError};

impl Applier {
    pub(super) fn reserve_serials(
        &self,
        batch: &mut Batch,
        table: TableNumber,
        column: ColumnId,
        count: u64,
    ) -> Result<ApplyResult, ApplyError> {
        let found = self.catalog.table_by_number(table);
        let def = &found.ok_or(Rejection::NoSuchTable { table })?.def;
        let max = def
            .position_of(column)
            .and_then(|position| def.columns[position].serial_max())
            .ok_or(Rejection::SchemaChanged { table })?;
        let (key, start) = ((table, column.0), def.serial_start(column));
        let mut counter = SERIAL_COUNTERS
            .get(batch, &key)?
            .filter(|stored| stored.restart_version == start.restart_version)
            .unwrap_or(start);
        let first = counter.next;
        counter.next = first.saturating_add(count).min(max + 1).max(first);
        SERIAL_COUNTERS.put(batch, &key, &counter);
        Ok(ApplyResult::Serials(first..counter.next))
    }
}
