//! What a run leaves behind that does not sync each commit and does not end in order.
//!
//! When the machine dies, such a run loses its last commits, which subscribers may have seen. They must not go on as if
//! these were there (I6), and their sequence numbers must not be given out again. With durability `relaxed` any commit may
//! be lost, with `sync` those that hold only rows of STREAM tables.

use kalam_model::{GroupId, SeqId, TableKind, Timestamp};
use kalam_store::meta::{
    AT_RISK, AtRisk, LAST_SEQ, RESUME_FLOOR, TABLE_FLOORS, TABLES, TableFloors, Whole,
};
use kalam_store::{Batch, Store, Sync};

use crate::error::Error;
use crate::options::Durability;

/// How much later than the last commit that is there a lost one may be: twice the longest window of `relaxed`, and more
/// than a system keeps a log in memory that nobody syncs.
const LOST_MS_MAX: u64 = 120_000;

/// Before anything else of a run. After an unclean end, what the group gives out lies above everything that it gave out
/// before, and nobody goes on from below where something may be missing.
///
/// Whether the machine died or only the process is not known here.
pub(crate) fn begin(store: &Store, durability: Durability, now: Timestamp) -> Result<(), Error> {
    let mut batch = store.batch();
    let before = AT_RISK.get(&batch, &Whole)?.unwrap_or_default();
    if before != AtRisk::Nothing {
        raise_floors(&mut batch, before, now)?;
    }
    let from_now = match durability {
        Durability::Relaxed { .. } => AtRisk::Everything,
        Durability::Sync => AtRisk::Nothing,
    };
    if from_now != before {
        AT_RISK.put(&mut batch, &Whole, &from_now);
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
        tracing::warn!("the last commits before this start may be missing: live queries load anew");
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
    tracing::warn!("the last run did not end in order: live queries of STREAM tables load anew");
    Ok(())
}

/// Above every number that was given out. The time tells, unless the clock has gone back since.
fn above_lost(last_seq: SeqId, now: Timestamp) -> SeqId {
    let now_ms = now.unix_ms();
    if SeqId::at_time(now_ms) > last_seq {
        last_seq.next(now_ms)
    } else {
        last_seq.next(last_seq.unix_ms() + LOST_MS_MAX)
    }
}

/// With the first commit of a run that holds only rows of STREAM tables and is not synced otherwise.
pub(crate) fn mark_streams(batch: &mut Batch) {
    AT_RISK.put(batch, &Whole, &AtRisk::Streams);
}

/// After the last commit of a run that had something at risk: it has reached the disk, or does with this. The second time
/// shows that the first has ended: whatever the log lacks before them was damaged later.
pub(crate) fn end(store: &Store) -> Result<(), kalam_store::Error> {
    for _ in 0..2 {
        let mut batch = store.batch();
        AT_RISK.put(&mut batch, &Whole, &AtRisk::Nothing);
        batch.commit(Sync::Yes)?;
    }
    Ok(())
}
