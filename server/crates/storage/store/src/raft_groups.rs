//! Finds the Raft group that owns a slice, and reads the state that each group keeps for its own slices.

use std::collections::BTreeSet;
use std::ops::Range;

use kalam_model::{
    GroupId, GroupLayout, Placement, RaftGroup, Scope, SeqId, TableNumber, TableReplacement,
};

use crate::cluster_records::MEMBERS;
use crate::raft_records::RaftKey;
use crate::system_records::{EmptyKey, LAST_SEQ, SCHEMAS, Space, TRUNCATIONS};
use crate::{Batch, Error, Family, Outbox, Reader, Slice, key_encoding};

/// The layout of a cluster that has been split.
pub const LAYOUT: Space<EmptyKey, GroupLayout> = Space::new(129, "group layout");

const PLACEMENTS: Space<GroupId, Placement> = Space::new(136, "placement");

/// Returns a user group's copy of the ids of the storages that are buckets.
#[must_use]
pub const fn buckets(group: RaftGroup) -> Space<EmptyKey, BTreeSet<String>> {
    Space::new(134, "bucket ids").in_group(group)
}

pub fn layout(reader: &impl Reader) -> Result<GroupLayout, Error> {
    if !reader.may_be_split() {
        return Ok(GroupLayout::default());
    }
    Ok(LAYOUT.get(reader, &EmptyKey)?.unwrap_or_default())
}

/// Returns the placement of each user group, in the order of the groups.
pub fn placements(reader: &impl Reader) -> Result<Vec<Placement>, Error> {
    let members = MEMBERS.all(reader)?;
    let placement_of = |group: RaftGroup| {
        Ok(PLACEMENTS
            .get(reader, &group.data())?
            .unwrap_or_else(|| Placement::after_split(group, &members)))
    };
    layout(reader)?.user_groups().map(placement_of).collect()
}

pub fn put_placement(batch: &mut Batch, placement: &Placement) {
    PLACEMENTS.put(batch, &placement.group.data(), placement);
}

/// Deletes the layout and the placements, which makes the main group the owner of all slices.
pub fn delete_layout(batch: &mut Batch) -> Result<(), Error> {
    LAYOUT.delete(batch, &EmptyKey);
    PLACEMENTS.delete_under(batch, &EmptyKey)
}

/// Returns whether a scope belongs to a user group whose data the reader does not have.
pub fn is_stored_elsewhere(reader: &impl Reader, scope: &Scope) -> Result<bool, Error> {
    let group = layout(reader)?.group_of(scope);
    Ok(!group.is_main() && LAST_SEQ.get(reader, &group.data())?.is_none())
}

/// Returns whether the replica of a user group may lack rows that a rewrite has copied to this table.
pub fn lacks_rewritten_rows(
    reader: &impl Reader,
    group: GroupId,
    table: TableNumber,
) -> Result<bool, Error> {
    if group == GroupId::LOCAL {
        return Ok(false);
    }
    let [from, to] = [TableReplacement::FILLED_VERSION, u32::MAX]
        .map(|version| SCHEMAS.key(&(group, table, version)));
    Ok(reader.first(Family::Meta, &from..&to)?.is_none())
}

/// Returns the data group that owns a slice.
pub fn owner(reader: &impl Reader, slice: &Slice) -> Result<GroupId, Error> {
    if slice.is_shared() {
        return Ok(GroupId::LOCAL);
    }
    Ok(layout(reader)?.group_of_slot(slice.slot()).data())
}

/// Returns the last sequence number of the group that owns a slice.
pub fn last_seq(reader: &impl Reader, slice: &Slice) -> Result<SeqId, Error> {
    Ok(LAST_SEQ
        .get(reader, &owner(reader, slice)?)?
        .unwrap_or_default())
}

/// Returns whether this node's replicas of user groups have applied every record in the main group's outbox, except for `lost` ones.
pub fn are_up_to_date(reader: &impl Reader, lost: &BTreeSet<RaftGroup>) -> Result<bool, Error> {
    let end = Outbox::read(reader, RaftGroup::MAIN)?.end();
    for group in layout(reader)?.user_groups() {
        let is_behind = match LAST_SEQ.get(reader, &group.data())? {
            Some(_) => Outbox::read(reader, group)?.received_from(RaftGroup::MAIN) < end,
            // A node that has missed the split still has the group's rows from before it.
            None => RaftKey::Generation.of(group).get(reader)?.is_none(),
        };
        if is_behind && !lost.contains(&group) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Deletes the resume floors of a dropped table's slices in these slots.
pub fn delete_truncations(
    batch: &mut Batch,
    table: TableNumber,
    slots: Range<u16>,
) -> Result<(), Error> {
    batch.clear(
        Family::Meta,
        key_encoding::slot_range(&TRUNCATIONS.key(&table), &slots),
    )
}

/// The last sequence number of every group in one snapshot. Sequence numbers of different groups are not comparable (I1).
#[derive(Clone, Debug, Default)]
pub struct LastSeqs {
    layout: GroupLayout,
    main: SeqId,
    user_groups: Vec<SeqId>,
}

impl LastSeqs {
    pub fn read(reader: &impl Reader) -> Result<Self, Error> {
        Self::read_selected(reader, layout(reader)?, |_| true)
    }

    /// Reads only the groups that own these scopes, because the others may be on other nodes.
    pub fn read_for<'a>(
        reader: &impl Reader,
        scopes: impl IntoIterator<Item = &'a Scope>,
    ) -> Result<Self, Error> {
        let layout = layout(reader)?;
        let groups = BTreeSet::from_iter(scopes.into_iter().map(|scope| layout.group_of(scope)));
        Self::read_selected(reader, layout, |group| groups.contains(&group))
    }

    fn read_selected(
        reader: &impl Reader,
        layout: GroupLayout,
        is_selected: impl Fn(RaftGroup) -> bool,
    ) -> Result<Self, Error> {
        let read = |group: RaftGroup| {
            if !is_selected(group) {
                return Ok(SeqId::ZERO);
            }
            LAST_SEQ
                .get(reader, &group.data())
                .map(Option::unwrap_or_default)
        };
        Ok(Self {
            layout,
            main: read(RaftGroup::MAIN)?,
            user_groups: layout.user_groups().map(read).collect::<Result<_, _>>()?,
        })
    }

    /// Returns the sequence number that is at least that of every change to the scope's slices.
    #[must_use]
    pub fn of(&self, scope: &Scope) -> SeqId {
        let index = usize::from(self.layout.group_of(scope).0).checked_sub(1);
        index.map_or(self.main, |index| self.user_groups[index])
    }

    #[must_use]
    pub fn highest(&self) -> SeqId {
        self.user_groups.iter().copied().fold(self.main, SeqId::max)
    }
}
