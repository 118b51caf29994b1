//! The remote groups of one snapshot. Each is pinned at its first read, and stays pinned as long as the snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use kalam_model::{
    GroupId, GroupLayout, IndexDef, RaftGroup, Scope, Slot, TableDef, TableNumber, slot_of,
};
use serde::de::DeserializeOwned;

use super::{Page, RemoteRead, RemoteSnapshot, RemoteSource};
use crate::db::Family;
use crate::error::Error;
use crate::replicated_keys::key_owner;
use crate::system_records::{self, INDEX_COPIES, SCHEMAS};
use crate::{Outbox, Snapshot, key_encoding};

/// The user groups that a node currently reads from other nodes.
#[derive(Clone)]
pub(crate) struct RemoteGroups {
    pub source: Arc<dyn RemoteSource>,
    pub layout: GroupLayout,
    pub groups: BTreeSet<RaftGroup>,
}

/// The part of a snapshot that is on other nodes.
pub(crate) struct RemoteView {
    pub remote: Arc<RemoteGroups>,
    local: Snapshot,
    pins: Mutex<BTreeMap<RaftGroup, Arc<Pin>>>,
}

/// One group's snapshot on another node.
struct Pin {
    read: RemoteSnapshot,
    /// The numbers of the tables and indexes that were altered or dropped between the local snapshot and this one. The
    /// reader's catalog does not describe their keys.
    changed: BTreeSet<u32>,
}

impl RemoteView {
    pub fn new(remote: Arc<RemoteGroups>, local: Snapshot) -> Self {
        Self {
            remote,
            local,
            pins: Mutex::default(),
        }
    }

    /// Returns whether a remote group may own the key.
    pub fn may_own(&self, family: Family, key: &[u8]) -> bool {
        key_owner::of_key(self.remote.layout, family, key)
            .is_none_or(|group| self.remote.groups.contains(&group))
    }

    pub fn owns(&self, family: Family, key: &[u8], value: &[u8]) -> Result<bool, Error> {
        Ok(self.remote.groups.contains(&key_owner::of_record(
            self.remote.layout,
            family,
            key,
            value,
        )?))
    }

    /// Returns the remote groups that may own keys in a range.
    pub fn groups_in(&self, family: Family, range: &Range<&[u8]>) -> Vec<RaftGroup> {
        match key_owner::of_range(self.remote.layout, family, range) {
            None => self.remote.groups.iter().copied().collect(),
            Some(group)
                if self.remote.groups.contains(&group)
                    && !self.is_in_shared_stream(family, range) =>
            {
                vec![group]
            }
            Some(_) => Vec::new(),
        }
    }

    /// Returns those of the keys that remote groups have, with their values.
    pub fn get(
        &self,
        family: Family,
        keys: &[impl AsRef<[u8]>],
    ) -> Result<BTreeMap<Bytes, Bytes>, Error> {
        let mut found = BTreeMap::new();
        for &group in &self.remote.groups {
            let is_wanted = |key: &&[u8]| {
                key_owner::of_key(self.remote.layout, family, key)
                    .is_none_or(|owner| owner == group)
                    && !found.contains_key(*key)
            };
            let keys = Vec::from_iter(
                keys.iter()
                    .map(AsRef::as_ref)
                    .filter(is_wanted)
                    .map(Bytes::copy_from_slice),
            );
            if !keys.is_empty() {
                found.extend(self.read(group, RemoteRead::Get { family, keys })?.entries);
            }
        }
        Ok(found)
    }

    pub fn read(&self, group: RaftGroup, request: RemoteRead) -> Result<Page, Error> {
        let pin = self.pin(group)?;
        let has_changed = |family: Family, key: &Bytes| {
            key_owner::relation_of(family, key).is_some_and(|number| pin.changed.contains(&number))
        };
        let is_outdated = match &request {
            RemoteRead::Get { family, keys } => keys.iter().any(|key| has_changed(*family, key)),
            RemoteRead::Scan { family, range, .. } => has_changed(*family, &range.start),
            RemoteRead::NextPart => false,
        };
        if is_outdated {
            return Err(Error::Remote(
                "their table was altered concurrently".to_owned(),
            ));
        }
        (pin.read)(request).map_err(Error::Remote)
    }

    pub fn next_part(&self, group: RaftGroup) -> Result<Option<Bytes>, Error> {
        Ok(self
            .read(group, RemoteRead::NextPart)?
            .entries
            .pop()
            .map(|(_, part)| part))
    }

    pub fn pin_all(&self) -> Result<(), Error> {
        self.remote
            .groups
            .iter()
            .try_for_each(|group| self.pin(*group).map(drop))
    }

    fn pin(&self, group: RaftGroup) -> Result<Arc<Pin>, Error> {
        let pins = || self.pins.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pin) = pins().get(&group) {
            return Ok(Arc::clone(pin));
        }
        let known = Outbox::read(&self.local, RaftGroup::MAIN)?.end();
        let (read, received) = self
            .remote
            .source
            .pin(group, known)
            .map_err(Error::Remote)?;
        let changed = if received > known {
            self.changed_relations(group, &read)?
        } else {
            BTreeSet::new()
        };
        // If several threads have pinned the group, all use the first snapshot.
        Ok(Arc::clone(
            pins()
                .entry(group)
                .or_insert_with(|| Arc::new(Pin { read, changed })),
        ))
    }

    /// Compares a group's copies of the definitions with those in the local snapshot.
    fn changed_relations(
        &self,
        group: RaftGroup,
        read: &RemoteSnapshot,
    ) -> Result<BTreeSet<u32>, Error> {
        let versions = |tables: Vec<TableDef>, indexes: Vec<IndexDef>| {
            let tables = tables.iter().map(|def| (def.number.0, def.schema_version));
            BTreeMap::from_iter(tables.chain(indexes.iter().map(|def| (def.number.0, 0))))
        };
        let mut known = SCHEMAS.under(&self.local, &GroupId::LOCAL)?;
        known.retain(|def| !def.has_one_scope());
        let known = versions(known, INDEX_COPIES.under(&self.local, &GroupId::LOCAL)?);
        let current = versions(
            records(read, &SCHEMAS.key(&group.data()))?,
            records(read, &INDEX_COPIES.key(&group.data()))?,
        );
        Ok(known
            .into_iter()
            .filter(|(number, version)| current.get(number) != Some(version))
            .map(|(number, _)| number)
            .collect())
    }

    /// The scope of a STREAM table follows the time bucket, so the bounds of a range do not show whether it is shared.
    fn is_in_shared_stream(&self, family: Family, range: &Range<&[u8]>) -> bool {
        let is_shared = |(slot, table): (Slot, TableNumber)| {
            slot == slot_of(table, &Scope::Shared)
                && *range.end <= *key_encoding::prefix_end(&key_encoding::table_prefix(slot, table))
                && SCHEMAS
                    .under(&self.local, &(GroupId::LOCAL, table))
                    .is_ok_and(|versions| versions.iter().any(TableDef::has_one_scope))
        };
        family == Family::Stream && key_encoding::slot_and_table(range.start).is_ok_and(is_shared)
    }
}

/// Returns the system records whose keys have a prefix.
fn records<T: DeserializeOwned>(read: &RemoteSnapshot, prefix: &[u8]) -> Result<Vec<T>, Error> {
    let Range { start, end } = key_encoding::prefix_range(prefix);
    let scan = RemoteRead::Scan {
        family: Family::Meta,
        range: start.into()..end.into(),
        is_reverse: false,
        bytes_max: usize::MAX,
    };
    let page = read(scan).map_err(Error::Remote)?;
    page.entries
        .iter()
        .map(|(_, value)| system_records::decode("definition", value))
        .collect()
}
