//! The remote groups of one snapshot. Each is pinned at its first read or in advance, and stays pinned as long as the snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures::future::join_all;
use kalam_model::{
    GroupId, GroupLayout, IndexDef, RaftGroup, Scope, Slot, TableDef, TableNumber, slot_of,
};
use kalam_segment::block_in_place_on;
use serde::de::DeserializeOwned;

use super::read_cache::{ReadCache, read_ahead, short_range_of};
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
    /// A failure is kept too, because a later attempt would pin a later state.
    pins: Mutex<BTreeMap<RaftGroup, Result<Arc<Pin>, String>>>,
}

/// One group's snapshot on another node.
struct Pin {
    read: RemoteSnapshot,
    /// The numbers of the tables and indexes that were altered or dropped between the local snapshot and this one. The
    /// reader's catalog does not describe their keys.
    changed: BTreeSet<u32>,
    cache: Mutex<ReadCache>,
    /// The number of short reads so far.
    short_reads: AtomicUsize,
}

/// The number of short reads after which a snapshot reads ahead. Most statements need no more.
const SHORT_READS_BEFORE_READ_AHEAD: usize = 8;

impl Pin {
    fn read(&self, request: RemoteRead) -> Result<Page, String> {
        let Some((family, range)) = short_range_of(&request).filter(|_| {
            self.short_reads.fetch_add(1, Ordering::Relaxed) >= SHORT_READS_BEFORE_READ_AHEAD
        }) else {
            return block_in_place_on((self.read)(request));
        };
        if let Some(page) = lock(&self.cache).get(family, &range) {
            return Ok(page);
        }
        let (scan, scanned) = read_ahead(family, &range);
        let page = block_in_place_on((self.read)(scan))?;
        let mut cache = lock(&self.cache);
        cache.insert(family, scanned, page);
        // Only an empty range stays unknown.
        Ok(cache.get(family, &range).unwrap_or_default())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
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
            RemoteRead::NextPart | RemoteRead::Usage(_) => false,
        };
        if is_outdated {
            return Err(Error::Remote(
                "their table was altered concurrently".to_owned(),
            ));
        }
        pin.read(request).map_err(Error::Remote)
    }

    pub fn next_part(&self, group: RaftGroup) -> Result<Option<Bytes>, Error> {
        Ok(self
            .read(group, RemoteRead::NextPart)?
            .entries
            .pop()
            .map(|(_, part)| part))
    }

    /// Pins those of the groups that are remote, concurrently. Returns the first failure.
    pub fn pin_all(&self, is_wanted: impl Fn(RaftGroup) -> bool) -> Result<(), Error> {
        let groups = self
            .remote
            .groups
            .iter()
            .copied()
            .filter(|group| is_wanted(*group));
        let pins = join_all(groups.map(|group| self.fetch_pin(group)));
        block_in_place_on(pins)
            .into_iter()
            .try_for_each(|pin| pin.map(drop))
    }

    fn pin(&self, group: RaftGroup) -> Result<Arc<Pin>, Error> {
        let known = lock(&self.pins).get(&group).cloned();
        known.map_or_else(
            || block_in_place_on(self.fetch_pin(group)),
            |pin| pin.map_err(Error::Remote),
        )
    }

    async fn fetch_pin(&self, group: RaftGroup) -> Result<Arc<Pin>, Error> {
        let known = Outbox::read(&self.local, RaftGroup::MAIN)?.end();
        let pin = match self.remote.source.pin(group, known).await {
            Err(reason) => Err(reason),
            Ok((read, received)) => Ok(Arc::new(Pin {
                changed: if received > known {
                    self.changed_relations(group, &read).await?
                } else {
                    BTreeSet::new()
                },
                read,
                cache: Mutex::default(),
                short_reads: AtomicUsize::new(0),
            })),
        };
        // If several threads have pinned the group, all use the first snapshot.
        lock(&self.pins)
            .entry(group)
            .or_insert(pin)
            .clone()
            .map_err(Error::Remote)
    }

    /// Compares a group's copies of the definitions with those in the local snapshot.
    async fn changed_relations(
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
            records(read, &SCHEMAS.key(&group.data())).await?,
            records(read, &INDEX_COPIES.key(&group.data())).await?,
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
async fn records<T: DeserializeOwned>(
    read: &RemoteSnapshot,
    prefix: &[u8],
) -> Result<Vec<T>, Error> {
    let Range { start, end } = key_encoding::prefix_range(prefix);
    let scan = RemoteRead::Scan {
        family: Family::Meta,
        range: start.into()..end.into(),
        is_reverse: false,
        bytes_max: usize::MAX,
    };
    let page = read(scan).await.map_err(Error::Remote)?;
    page.entries
        .iter()
        .map(|(_, value)| system_records::decode("definition", value))
        .collect()
}
