//! Numbers that this database has never given out.
//!
//! Sequence numbers carry the time. A client that comes from another copy of the data folder, newer than the one that was
//! restored or made anew, therefore resumes from a number that the first write afterwards passes: nothing would show that
//! it has rows which are not here. So each start leaves out the numbers of the time before it, and remembers that (I6).

use kalam_link_core::SeqId;
use kalam_model::{GroupId, Timestamp};
use kalam_store::meta::{GAPS, Gap, LAST_SEQ};
use kalam_store::{Reader, Store, Sync};

/// Starts that are remembered.
const GAPS_MAX: usize = 256;

/// Leaves out the numbers up to `now`. With a clock that is behind there are none.
pub(crate) fn leave_out(store: &Store, now: Timestamp) -> Result<(), kalam_store::Error> {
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

/// Whether the number was left out.
pub(crate) fn is_left_out(reader: &impl Reader, seq: SeqId) -> Result<bool, kalam_store::Error> {
    let gaps = GAPS.get(reader, &GroupId::LOCAL)?.unwrap_or_default();
    Ok(gaps.iter().any(|gap| gap.after < seq && seq < gap.before))
}
