//! Records the ranges of sequence numbers that this database has never assigned (I6).
//!
//! Sequence numbers are derived from the time. After a data directory is restored or re-created, a client may resume
//! from a number that the previous, newer copy assigned. The first write here would pass that number, and nothing would
//! show that the client has rows which this database lacks. Each start therefore skips the numbers of its downtime and
//! records the gap.

use kalam_link_core::SeqId;
use kalam_model::{GroupId, Timestamp};
use kalam_store::system_records::{GAPS, Gap, LAST_SEQ};
use kalam_store::{Reader, Store, Sync};

/// The number of gaps that are kept, at one per start.
const GAPS_MAX: usize = 256;

/// Skips the sequence numbers up to `now` and records the gap. There is no gap if the clock is behind the last seq.
pub fn record_gap(store: &Store, now: Timestamp) -> Result<(), kalam_store::Error> {
    let mut batch = store.batch();
    let last = LAST_SEQ.get(&batch, &GroupId::LOCAL)?.unwrap_or_default();
    let first = last.next(now.unix_ms());
    if first.0 - last.0 <= 1 {
        return Ok(());
    }
    let mut gaps = GAPS.get(&batch, &GroupId::LOCAL)?.unwrap_or_default();
    gaps.drain(..(gaps.len() + 1).saturating_sub(GAPS_MAX));
    gaps.push(Gap {
        after: last,
        before: first,
    });
    GAPS.put(&mut batch, &GroupId::LOCAL, &gaps);
    LAST_SEQ.put(&mut batch, &GroupId::LOCAL, &first);
    batch.commit(Sync::Yes)
}

/// Returns whether `seq` lies in a recorded gap.
pub(crate) fn is_in_gap(reader: &impl Reader, seq: SeqId) -> Result<bool, kalam_store::Error> {
    let gaps = GAPS.get(reader, &GroupId::LOCAL)?.unwrap_or_default();
    Ok(gaps.iter().any(|gap| gap.after < seq && seq < gap.before))
}
