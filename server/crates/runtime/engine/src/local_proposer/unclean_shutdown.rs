//! Detects an unclean shutdown that may have lost commits which were not yet fsynced.
//!
//! Subscribers may have seen the lost commits. They must not resume as if those commits existed (I6), and the lost
//! sequence numbers must not be assigned again. With durability `relaxed`, any commit can be lost. With `sync`, only
//! commits that contain nothing but STREAM rows can be lost.

use kalam_model::{GroupId, SeqId, TableKind, Timestamp};
use kalam_state::{Durability, Error};
use kalam_store::system_records::{
    AT_RISK, AtRisk, EmptyKey, LAST_SEQ, RESUME_FLOOR, TABLE_FLOORS, TABLES, TableFloors,
};
use kalam_store::{Batch, Store, Sync};

/// The maximum time between the last surviving commit and a lost one. It is twice the longest `relaxed` window, and
/// longer than an operating system keeps unsynced data in memory.
const LOST_MS_MAX: u64 = 120_000;

/// Runs first at startup. After an unclean shutdown, it raises the last seq above any that may have been lost, and
/// raises the resume floors so that no client resumes across the loss. It then records which commits are at risk from
/// now on.
///
/// A process crash cannot be distinguished from a power failure here, so both are treated alike.
pub(crate) fn check_at_startup(
    store: &Store,
    durability: Durability,
    now: Timestamp,
) -> Result<(), Error> {
    let mut batch = store.batch();
    let before = AT_RISK.get(&batch, &EmptyKey)?.unwrap_or_default();
    if before != AtRisk::Nothing {
        raise_floors(&mut batch, before, now)?;
    }
    let from_now = match durability {
        Durability::Relaxed { .. } => AtRisk::Everything,
        Durability::Sync => AtRisk::Nothing,
    };
    if from_now != before {
        AT_RISK.put(&mut batch, &EmptyKey, &from_now);
    }
    if !batch.is_empty() {
        batch.commit(Sync::Yes)?;
    }
    Ok(())
}

fn raise_floors(batch: &mut Batch, lost: AtRisk, now: Timestamp) -> Result<(), Error> {
    let last_seq = LAST_SEQ.get(batch, &GroupId::LOCAL)?.unwrap_or_default();
    let floor = above_lost(last_seq, now);
    LAST_SEQ.put(batch, &GroupId::LOCAL, &floor);
    if lost == AtRisk::Everything {
        RESUME_FLOOR.put(batch, &GroupId::LOCAL, &floor);
        tracing::warn!(
            "after a restore or an unclean shutdown, the last commits may be missing, so live queries will resync"
        );
        return Ok(());
    }
    for table in TABLES.all(batch)? {
        if table.kind == TableKind::Stream {
            let key = (GroupId::LOCAL, table.number);
            let floors = TableFloors {
                tombstones: floor,
                ..TABLE_FLOORS.get(batch, &key)?.unwrap_or_default()
            };
            TABLE_FLOORS.put(batch, &key, &floors);
        }
    }
    tracing::warn!("unclean shutdown: live queries on STREAM tables will resync");
    Ok(())
}

/// Returns a seq above all that were ever assigned. The current time gives one, unless the clock has been set back.
fn above_lost(last_seq: SeqId, now: Timestamp) -> SeqId {
    let now_ms = now.unix_ms();
    if SeqId::at_time(now_ms) > last_seq {
        last_seq.next(now_ms)
    } else {
        last_seq.next(last_seq.unix_ms() + LOST_MS_MAX)
    }
}

/// Records that STREAM rows are at risk. Call it for the first commit after startup that contains only temporary rows and
/// would not otherwise be fsynced.
pub(crate) fn mark_streams(batch: &mut Batch) {
    AT_RISK.put(batch, &EmptyKey, &AtRisk::Streams);
}

/// Stores the current marker again, which shows whether the database accepts commits. Returns whether STREAM rows are
/// marked as at risk.
pub(crate) fn rewrite_marker(store: &Store) -> Result<bool, kalam_store::Error> {
    let mut batch = store.batch();
    let at_risk = AT_RISK.get(&batch, &EmptyKey)?.unwrap_or_default();
    AT_RISK.put(&mut batch, &EmptyKey, &at_risk);
    batch.commit(Sync::Yes)?;
    Ok(at_risk == AtRisk::Streams)
}

/// Records a clean shutdown after unsynced commits, which this also makes durable. The record is written twice: the
/// second write proves that the first fsync completed, so anything missing from the log before them is later
/// corruption.
pub(crate) fn record_clean_shutdown(store: &Store) -> Result<(), kalam_store::Error> {
    for _ in 0..2 {
        let mut batch = store.batch();
        AT_RISK.put(&mut batch, &EmptyKey, &AtRisk::Nothing);
        batch.commit(Sync::Yes)?;
    }
    Ok(())
}
