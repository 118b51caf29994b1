//! Divides time into the windows in which the rows of a table with RETENTION_SECONDS expire. No new segment spans two
//! unexpired windows, so an expired segment is dropped without being rewritten.

use kalam_model::{SeqId, SeqRange, TableOptions};

use super::SECOND_MS;

const WINDOWS_PER_PERIOD: u64 = 16;

/// Returns the window that contains `seq`. A table without retention has a single window.
pub(crate) fn containing(table: &TableOptions, seq: SeqId) -> SeqRange {
    let Some(period_ms) = period_ms(table) else {
        return SeqRange::ALL;
    };
    let width_ms = (period_ms / WINDOWS_PER_PERIOD).max(SECOND_MS);
    let start_ms = seq.unix_ms() - seq.unix_ms() % width_ms;
    let next = SeqId::at_time(start_ms + width_ms);
    SeqRange::new(SeqId::at_time(start_ms), SeqId(next.0 - 1))
}

/// Returns the start of the oldest window that has not expired, which is zero without retention.
pub(crate) fn cutoff(table: &TableOptions, now_ms: u64) -> SeqId {
    period_ms(table).map_or(SeqId::ZERO, |period_ms| {
        containing(table, SeqId::at_time(now_ms.saturating_sub(period_ms))).first
    })
}

pub(crate) fn period_ms(table: &TableOptions) -> Option<u64> {
    Some(u64::from(table.retention_seconds?) * SECOND_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_kept_for_the_period_and_at_most_one_more_window() {
        for (seconds, window_ms) in [(1, 1_000), (3_600, 225_000), (300_000_000, 18_750_000_000)] {
            let table = TableOptions {
                retention_seconds: Some(seconds),
                ..TableOptions::default()
            };
            for written_ms in [1_799_999_999_999, 1_800_000_000_000, 1_800_000_000_001] {
                let (seq, due_ms) = (
                    SeqId::at_time(written_ms),
                    written_ms + period_ms(&table).unwrap(),
                );
                assert!(containing(&table, seq).contains(seq));
                assert!(cutoff(&table, written_ms) <= seq && cutoff(&table, due_ms) <= seq);
                assert!(cutoff(&table, due_ms + window_ms) > containing(&table, seq).last);
            }
        }
    }
}
