//! Groups and slots. Every slice hashes to a slot, and every slot belongs to the data group that orders its commands.

use std::ops::Range;

use kalam_link_core::UserId;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash64;

use crate::slice_scope::Scope;
use crate::table::TableNumber;

/// The number of slots. It can never change, because every row's key starts with its slot.
pub const SLOTS: u16 = 1_024;

/// A hash partition of the key space, less than [`SLOTS`]. A slot belongs to exactly one data group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Slot(pub u16);

impl Slot {
    /// An extra slot that holds no rows. A cluster uses it for the request records that belong to no user's slice, so
    /// that they are always in the group of the shared slices.
    pub const SHARED_REQUESTS: Self = Self(SLOTS);

    /// Returns the slot of a user's slices, which is the same in every table.
    #[must_use]
    pub fn of_user(user: &UserId) -> Self {
        Self::of_bytes(user.as_str().as_bytes())
    }

    fn of_bytes(bytes: &[u8]) -> Self {
        let hash = XxHash64::oneshot(0, bytes);
        Self(
            u16::try_from(hash % u64::from(SLOTS)).expect("a remainder by 1,024 fits into 16 bits"),
        )
    }
}

/// The id of a group, which is a unit of data with its own order of commands. A single node has the meta group and one
/// data group that owns every slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum GroupId {
    /// The group for the catalog, users and settings.
    Meta,
    /// A group for the rows in a contiguous range of slots.
    Data(u16),
}

impl GroupId {
    /// The data group of a single node.
    pub const LOCAL: Self = Self::Data(0);
}

/// The number of a Raft group. The *main group* has one log for the meta group and data group 0. Each *user group* has the
/// log of the data group with its number.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct RaftGroup(pub u16);

impl RaftGroup {
    pub const MAIN: Self = Self(0);

    #[must_use]
    pub const fn is_main(self) -> bool {
        self.0 == 0
    }

    #[must_use]
    pub const fn data(self) -> GroupId {
        GroupId::Data(self.0)
    }
}

/// The assignment of slices to Raft groups. The main group owns all slices until the cluster is split, and only the shared
/// slices afterwards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GroupLayout {
    /// Zero, or a power of two up to `USER_GROUPS_MAX`.
    user_groups: u16,
}

impl GroupLayout {
    pub const USER_GROUPS_MAX: u16 = 128;

    /// Returns `None` unless `user_groups` is a power of two up to [`USER_GROUPS_MAX`](Self::USER_GROUPS_MAX).
    #[must_use]
    pub fn split_into(user_groups: u16) -> Option<Self> {
        (user_groups.is_power_of_two() && user_groups <= Self::USER_GROUPS_MAX)
            .then_some(Self { user_groups })
    }

    #[must_use]
    pub const fn is_split(self) -> bool {
        self.user_groups > 0
    }

    /// Returns the main group and then the user groups.
    pub fn groups(self) -> impl ExactSizeIterator<Item = RaftGroup> {
        (0..=self.user_groups).map(RaftGroup)
    }

    pub fn user_groups(self) -> impl ExactSizeIterator<Item = RaftGroup> {
        self.groups().skip(1)
    }

    #[must_use]
    pub fn group_of(self, scope: &Scope) -> RaftGroup {
        match scope {
            Scope::User(user) if self.is_split() => self.group_of_user(user),
            _ => RaftGroup::MAIN,
        }
    }

    pub fn group_of_user(self, user: &UserId) -> RaftGroup {
        self.group_of_slot(Slot::of_user(user))
    }

    /// Returns the group that owns the users' slices and the request records in a slot.
    #[must_use]
    pub const fn group_of_slot(self, slot: Slot) -> RaftGroup {
        if self.is_split() && slot.0 < SLOTS {
            RaftGroup(1 + slot.0 / (SLOTS / self.user_groups))
        } else {
            RaftGroup::MAIN
        }
    }

    /// Returns the slots that [`group_of_slot`](Self::group_of_slot) assigns to a group.
    #[must_use]
    pub const fn slots_of(self, group: RaftGroup) -> Range<u16> {
        match SLOTS.checked_div(self.user_groups) {
            None => 0..SLOTS + 1,
            Some(_) if group.is_main() => SLOTS..SLOTS + 1,
            Some(width) => (group.0 - 1) * width..group.0 * width,
        }
    }
}

/// Returns the slot of a slice: a hash of the user name, or of the table number for a shared slice. The hash function,
/// XXH64 with seed 0, is part of the storage format.
#[must_use]
pub fn slot_of(table: TableNumber, scope: &Scope) -> Slot {
    match scope {
        Scope::Shared => Slot::of_bytes(&table.0.to_be_bytes()),
        Scope::User(user) => Slot::of_user(user),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kalam_link_core::UserId;

    #[test]
    fn i11_slots_of_known_scopes_never_change() {
        let user = |name: &str| slot_of(TableNumber(7), &Scope::User(UserId::new(name).unwrap())).0;
        let shared = |number| slot_of(TableNumber(number), &Scope::Shared).0;
        assert_eq!(
            [user("alice"), user("bob"), shared(1), shared(2)],
            SLOTS_OF_FIRST_RELEASE
        );
        assert_eq!(
            user("alice"),
            slot_of(TableNumber(8), &Scope::User(UserId::new("alice").unwrap())).0
        );
    }

    const SLOTS_OF_FIRST_RELEASE: [u16; 4] = [73, 59, 405, 712];
}
