//! Fences: the offsets that a dropped consumer group may have received.
//!
//! A re-created topic or group delivers these offsets again, so a late acknowledgement could refer to either delivery.
//! A fence is stored by name and outlives the topic.

use kalam_model::topic::GroupName;
use kalam_model::{SeqId, TableId};
use serde::{Deserialize, Serialize};

use crate::db::Reader;
use crate::error::Error;
use crate::system_records::Space;
use crate::write_batch::Batch;

const FENCES: Space<(TableId, GroupName), Fence> = Space::new(39, "consumer group fence");

/// Only the newest fences are kept, so that groups with random names do not accumulate.
const FENCES_MAX: usize = 4_096;

/// The end of the offsets that dropped groups with this topic name and group name may have received.
#[derive(Serialize, Deserialize)]
struct Fence {
    topic: TableId,
    group: GroupName,
    end: u64,
    /// The sequence number at which the fence was raised, which orders fences by age.
    seq: SeqId,
}

/// Returns the offset below which dropped groups with these names may have received messages, or 0 if there was no such
/// group.
pub fn end(reader: &impl Reader, topic: &TableId, group: &GroupName) -> Result<u64, Error> {
    let fence = FENCES.get(reader, &(topic.clone(), group.clone()))?;
    Ok(fence.map_or(0, |fence| fence.end))
}

/// Records that groups are being dropped, each with the end of the offsets that it may have received.
pub fn raise(
    batch: &mut Batch,
    topic: &TableId,
    ends: Vec<(GroupName, u64)>,
    seq: SeqId,
) -> Result<(), Error> {
    if ends.is_empty() {
        return Ok(());
    }
    let mut earlier = FENCES.all(batch)?;
    earlier.sort_by_key(|fence| fence.seq);
    let excess = earlier.len().saturating_sub(FENCES_MAX);
    for fence in earlier.into_iter().take(excess) {
        FENCES.delete(batch, &(fence.topic, fence.group));
    }
    for (group, new_end) in ends {
        let fence = Fence {
            end: end(batch, topic, &group)?.max(new_end),
            topic: topic.clone(),
            group: group.clone(),
            seq,
        };
        FENCES.put(batch, &(topic.clone(), group), &fence);
    }
    Ok(())
}
