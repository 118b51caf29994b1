//! The simulated disk: an in-memory database, and the undo records of the commits that were not synced.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use kalam_model::{RaftGroup, UserId};
use kalam_store::raft_records::RaftKey;
use kalam_store::{Family, RawWrite, Store, Sync, replicated_keys};
use parking_lot::Mutex;
use serde::de::IgnoredAny;

use super::{random, report, tables};

/// The owner of a replicated key. All slices belong to one user.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Group(RaftGroup),
    /// The slices that belong to this group after a split.
    SlicesOf(RaftGroup),
}

/// The key of the record that a split cluster has.
const LAYOUT_KEY: [u8; 1] = [129];

/// Returns the owner of a key that all replicas must agree on. It follows `docs/internals/storage.md`, and not the store's code.
fn owner(family: Family, key: &[u8]) -> Option<Owner> {
    match (family, key) {
        (Family::Raft, &[high, low, 1 | 5])
        | (
            Family::Meta,
            &[130, high, low, ..] | &[11 | 12 | 14 | 15 | 26 | 31, 1, high, low, ..],
        ) => Some(Owner::Group(RaftGroup(u16::from_be_bytes([high, low])))),
        _ if !replicated_keys::contains(family, key) => None,
        (Family::Meta, [space, ..]) if ![17, 18, 19, 22, 27, 181].contains(space) => {
            Some(Owner::Group(RaftGroup::MAIN))
        }
        _ => {
            let is_named = |user: &&UserId| {
                key.windows(user.as_str().len())
                    .any(|part| part == user.as_str().as_bytes())
            };
            let user = tables::USER_PER_GROUP
                .iter()
                .find(is_named)
                .cloned()
                .unwrap_or_else(tables::user);
            Some(Owner::SlicesOf(tables::layout().group_of_user(&user)))
        }
    }
}

/// The disk of one host.
pub struct Disk {
    pub store: Store,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    contents: BTreeMap<(Family, Vec<u8>), Vec<u8>>,
    /// The XOR of the hashes of each owner's keys and values.
    checksums: BTreeMap<Owner, u64>,
    commits: u64,
    /// The number of each commit that was not synced, and the writes that undo it.
    unsynced: VecDeque<(u64, Vec<RawWrite>)>,
}

impl Disk {
    pub fn new(store: Store) -> Self {
        let state = Mutex::default();
        Self { store, state }
    }

    /// Commits without an fsync.
    pub fn commit(&self, writes: Vec<RawWrite>) {
        let mut state = self.state.lock();
        let undo = state.write(&self.store, writes);
        state.commits += 1;
        let number = state.commits;
        state.unsynced.push_back((number, undo));
    }

    pub fn last_commit(&self) -> u64 {
        self.state.lock().commits
    }

    pub fn sync_up_to(&self, commit: u64) {
        self.state
            .lock()
            .unsynced
            .retain(|(number, _)| *number > commit);
    }

    /// Keeps the synced commits and a random prefix of the others.
    pub fn lose_power(&self) {
        let mut state = self.state.lock();
        let kept_max = if random::one_in(2) {
            0
        } else {
            state.unsynced.len()
        };
        let kept = random::below(kept_max as u64 + 1) as usize;
        for (_, undo) in std::mem::take(&mut state.unsynced)
            .into_iter()
            .skip(kept)
            .rev()
        {
            report::count("commit lost in a power cut");
            state.write(&self.store, undo);
        }
    }

    pub fn wipe(&self) {
        let mut state = self.state.lock();
        let to_delete = |(family, key)| RawWrite {
            family,
            key,
            value: None,
        };
        let deletes = Vec::from_iter(state.contents.keys().cloned().map(to_delete));
        state.write(&self.store, deletes);
        *state = State::default();
        self.store.unfreeze();
    }

    /// Changes stored values in place, and fsyncs the disk.
    pub fn rewrite(&self, change: impl Fn(Family, &mut [u8])) {
        let mut state = self.state.lock();
        let changed = state.contents.iter().filter_map(|((family, key), old)| {
            let mut value = old.clone();
            change(*family, &mut value);
            (value != *old).then(|| RawWrite {
                family: *family,
                key: key.clone(),
                value: Some(value),
            })
        });
        let writes = Vec::from_iter(changed);
        state.write(&self.store, writes);
        state.unsynced.clear();
    }

    /// Returns whether any group has the key.
    pub fn has(&self, key: RaftKey) -> bool {
        let state = self.state.lock();
        tables::layout().groups().any(|group| {
            state
                .contents
                .contains_key(&(Family::Raft, key.of(group).encode()))
        })
    }

    /// Returns a group's applied index, and the checksum of its keys.
    pub fn applied(&self, group: RaftGroup) -> Option<(u64, u64)> {
        let state = self.state.lock();
        let record = state
            .contents
            .get(&(Family::Raft, RaftKey::Applied.of(group).encode()))?;
        let ((_term, _leader, index), _): ((u64, u64, u64), IgnoredAny) =
            rmp_serde::from_slice(&record[1..]).unwrap();
        let is_split = state
            .contents
            .contains_key(&(Family::Meta, LAYOUT_KEY.to_vec()));
        let slices = tables::layout()
            .user_groups()
            .filter(|other| !is_split || *other == group);
        let owners = slices.map(Owner::SlicesOf).chain([Owner::Group(group)]);
        let checksums = owners.filter_map(|owner| state.checksums.get(&owner));
        Some((index, checksums.fold(0, |all, checksum| all ^ checksum)))
    }
}

impl State {
    /// Commits the writes, and returns those that undo them.
    fn write(&mut self, store: &Store, writes: Vec<RawWrite>) -> Vec<RawWrite> {
        let (mut batch, mut undo) = (store.batch(), Vec::new());
        for write in writes {
            let (family, key) = (write.family, write.key.clone());
            let previous = match &write.value {
                Some(value) => self.contents.insert((family, key.clone()), value.clone()),
                None => self.contents.remove(&(family, key.clone())),
            };
            if let Some(owner) = owner(family, &key) {
                for value in previous.iter().chain(&write.value) {
                    let mut hasher = DefaultHasher::new();
                    (family, &key, value).hash(&mut hasher);
                    *self.checksums.entry(owner).or_default() ^= hasher.finish();
                }
            }
            batch.add_raw_write(write);
            undo.push(RawWrite {
                family,
                key,
                value: previous,
            });
        }
        batch.commit(Sync::No).unwrap();
        undo
    }
}
