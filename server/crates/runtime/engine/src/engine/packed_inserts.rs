//! Recognises large inserts into STREAM tables, whose rows are packed, and limits their total rate.

use std::time::Duration;

use kalam_model::{Mutation, TableKind, TableWrite, WriteCommand};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Engine;

/// The number of rows from which a write is packed. Smaller writes gain little.
const ROWS_MIN: u64 = 16;

/// The time that each row is charged. A millisecond has only 4,096 sequence numbers (I1), and drafts skip some. Faster
/// writes would move the sequence numbers ahead of the clock, and their rows would expire late.
const ROW_TIME: Duration = Duration::from_nanos(300);

/// The time by which a burst of rows may run ahead of the clock.
const LEAD_MAX: Duration = Duration::from_secs(1);

/// A leaky bucket for the rows of bulk appends.
#[derive(Default)]
pub(super) struct AppendPacer {
    /// The time at which the rows so far are paid for.
    busy_until: Mutex<Option<Instant>>,
}

impl AppendPacer {
    /// Charges a write, and returns how long it must wait.
    fn charge(&self, rows: u64, now: Instant) -> Duration {
        let mut busy_until = self.busy_until.lock();
        let start = busy_until.map_or(now, |until| until.max(now));
        *busy_until = Some(start + ROW_TIME * u32::try_from(rows).unwrap_or(u32::MAX));
        (start - now).saturating_sub(LEAD_MAX)
    }
}

impl Engine {
    /// Returns whether a write only adds many rows to STREAM tables, which are then stored in packs.
    pub(super) fn is_bulk_append(&self, command: &WriteCommand) -> bool {
        if command.row_count() < ROWS_MIN {
            return false;
        }
        let catalog = self.catalog();
        let appends = |write: &TableWrite| {
            let def = catalog.table_by_number(write.table).map(|table| &table.def);
            // Presence rows are deleted one by one.
            def.is_some_and(|def| {
                def.kind == TableKind::Stream && !def.options.deletes_on_disconnect
            }) && write.mutations.iter().all(Mutation::is_insert)
        };
        command.writes.iter().all(appends)
    }

    /// Waits until a bulk append of this many rows may be proposed.
    pub(super) async fn pace_append(&self, rows: u64) {
        let delay = self.append_pacer.charge(rows, Instant::now());
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i1_only_rows_beyond_a_lead_of_one_second_wait() {
        let (pacer, now) = (AppendPacer::default(), Instant::now());
        let delay_ms = |now| pacer.charge(1_000_000, now).as_millis();
        assert_eq!([now; 6].map(delay_ms), [0, 0, 0, 0, 200, 500]);
        assert_eq!(delay_ms(now + Duration::from_secs(60)), 0);
    }
}
