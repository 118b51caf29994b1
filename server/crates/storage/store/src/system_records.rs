//! Typed system records: the catalog, users, settings, counters and each group's own state.
//!
//! A [`Space`] holds one kind of record, encoded with [`versioned_msgpack`]. Spaces 30 to 36 are defined in
//! [`topic`](crate::topic), and spaces 50 to 54 in [`cluster_records`](crate::cluster_records). A space is replicated
//! in a cluster unless [`replicated_keys`](crate::replicated_keys) lists it as belonging to the node.

use std::marker::PhantomData;
use std::ops::ControlFlow;

use kalam_link_core::{SeqId, UserId};
use kalam_model::{
    ApiKey, AuditRecord, FileTask, GroupId, IndexDef, IndexNumber, LeaseTokens, Namespace,
    NamespaceDef, PendingSegment, QueryList, RaftGroup, RecordError, RefreshFamily, ReplacedFile,
    RoutineDef, SavedQuery, Scope, Segment, SeqRange, SerialCounter, SliceDirectory, StorageDef,
    StorageLocation, TableDef, TableId, TableNumber, Timestamp, UserRecord, ViewDef,
    versioned_msgpack,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cold_tier::storage_owner::DirectoryId;
use crate::db::{Family, Reader};
use crate::error::Error;
use crate::key_encoding::{self, Slice};
use crate::write_batch::Batch;

pub(crate) const FORMAT: Space<EmptyKey, u32> = Space::new(1, "format version");

/// Namespaces by name.
pub const NAMESPACES: Space<Namespace, NamespaceDef> = Space::new(2, "namespace");
/// The current definition of each table, by name.
pub const TABLES: Space<TableId, TableDef> = Space::new(3, "table");
/// Every version of every existing table, ordered by table and version.
pub const TABLE_HISTORY: Space<(TableNumber, u32), TableDef> = Space::new(4, "table version");
/// Views by name.
pub const VIEWS: Space<TableId, ViewDef> = Space::new(5, "view");
/// Functions and procedures by name.
pub const ROUTINES: Space<TableId, RoutineDef> = Space::new(139, "routine");
/// Accounts by name, including deleted ones.
pub const USERS: Space<UserId, UserRecord> = Space::new(6, "user");
/// OIDC accounts by issuer and subject, including deleted ones.
pub const SUBJECTS: Space<(String, String), UserId> = Space::new(37, "subject");
/// Accounts by verified email address, including deleted ones until they are purged.
pub const EMAILS: Space<str, UserId> = Space::new(145, "verified address");
/// API keys by id.
pub const API_KEYS: Space<str, ApiKey> = Space::new(38, "API key");
/// Refresh token families by id.
pub const REFRESH_FAMILIES: Space<str, RefreshFamily> = Space::new(7, "refresh family");
/// The audit log in time order. Written by [`append_audit`].
pub const AUDIT: Space<(Timestamp, u64), AuditRecord> = Space::new(8, "audit record");
/// Settings by name.
pub const SETTINGS: Space<str, (String, String)> = Space::new(9, "setting");
/// Counters by name. Each holds the next number to assign.
pub const COUNTERS: Space<str, u64> = Space::new(10, "counter");
/// Each group's copies of table schemas, in every version.
pub const SCHEMAS: Space<(GroupId, TableNumber, u32), TableDef> = Space::new(11, "schema copy");
/// The last sequence number that each group assigned (I1).
pub const LAST_SEQ: Space<GroupId, SeqId> = Space::new(12, "last sequence number");
/// The commits that a machine crash could lose during the current run. A graceful shutdown resets it to `Nothing`.
pub const AT_RISK: Space<EmptyKey, AtRisk> = Space::new(13, "at-risk marker");
/// The resume floor of each group. Changes below it are no longer known, so a subscriber that resumes there must resync
/// (I6).
pub const RESUME_FLOOR: Space<GroupId, SeqId> = Space::new(14, "resume floor");
/// The resume floors of each table in a group.
pub const TABLE_FLOORS: Space<(GroupId, TableNumber), TableFloors> =
    Space::new(15, "resume floors of a table");
/// The resume floor of each slice that has been truncated: the sequence number of its last TRUNCATE.
pub const TRUNCATIONS: Space<(TableNumber, Slice), SeqId> = Space::new(93, "truncation");

/// The ranges of sequence numbers that each group skipped, newest last (I6).
pub const GAPS: Space<GroupId, Vec<Gap>> = Space::new(16, "gaps");

/// The segments of each slice, keyed by the sequence number of their last row.
pub(crate) const SEGMENTS: Space<(Slice, SeqId), Segment> = Space::new(17, "segment");
/// Dead rows, which were updated or deleted after their segment was started. Keyed by segment name and row sequence
/// number.
pub(crate) const DEAD: Space<(Slice, SeqId, SeqId), DeadRow> = Space::new(18, "dead row");
/// The pending segment of each slice.
pub const PENDING_SEGMENTS: Space<Slice, PendingSegment> = Space::new(19, "pending segment");
/// Queued file tasks, each with the sequence number at which it was requested. A task that is requested again while it
/// runs gets a new key, so it stays queued.
pub const FILE_TASKS: Space<(FileTask, SeqId), (FileTask, SeqId)> = Space::new(20, "file task");
/// Storages by id.
pub const STORAGES: Space<str, StorageDef> = Space::new(21, "storage");
/// The slice that owns each storage directory, from its first segment until it is empty.
pub const DIRECTORIES: Space<StorageLocation, SliceDirectory> = Space::new(22, "directory");
/// Replaced files that await deletion, oldest first.
pub const REPLACED: Space<(Timestamp, SeqId), ReplacedFile> = Space::new(23, "replaced file");
/// The tokens that this database last wrote to each storage's lease.
pub const LEASES: Space<str, LeaseTokens> = Space::new(24, "lease");
/// The data directory that may take the lease of each storage.
pub(crate) const STORAGE_OWNERS: Space<str, DirectoryId> = Space::new(48, "storage owner");
/// Indexes by table.
pub const INDEXES: Space<(TableNumber, IndexNumber), IndexDef> = Space::new(25, "index");
/// Each group's copies of index definitions.
pub const INDEX_COPIES: Space<(GroupId, TableNumber, IndexNumber), IndexDef> =
    Space::new(26, "index copy");
/// The slices whose indexes may contain stale entries.
pub const SWEEPS: Space<Slice, Sweep> = Space::new(27, "sweep");
/// The slices whose full-text indexes may contain [markers](crate::index::markers).
pub const MARKED_SLICES: Space<Slice, MarkedSlice> = Space::new(181, "marked slice");
/// Saved queries and history, by account, list and name.
pub const QUERIES: Space<(UserId, QueryList, String), SavedQuery> = Space::new(28, "saved query");
/// The sequence number of the last change to a user's memberships, by membership table and user. The empty name stands
/// for all users.
pub const MEMBER_CHANGES: Space<(TableNumber, String), SeqId> = Space::new(29, "membership change");
/// The sequence number of the last change to the rows that a nested subquery may look up, by membership table and the
/// hash of a `LookupKey`.
pub const LOOKUP_CHANGES: Space<(TableNumber, u64), SeqId> = Space::new(118, "lookup change");
/// The last sequence number at the time of each account's latest role change.
pub const ROLE_CHANGES: Space<UserId, SeqId> = Space::new(41, "role change");
/// The counters of serial columns, by table and column id.
pub const SERIAL_COUNTERS: Space<(TableNumber, u32), SerialCounter> =
    Space::new(117, "serial counter");

/// The entry in [`COUNTERS`] for the next table or index number.
pub const TABLE_COUNTER: &str = "table";
/// The entry in [`COUNTERS`] for the next audit record number.
pub(crate) const AUDIT_COUNTER: &str = "audit";
/// The entry in [`COUNTERS`] for the snowflake watermark, in Unix milliseconds. New ids continue after it.
pub const SNOWFLAKE_COUNTER: &str = "snowflake_ms";
/// The entry in [`COUNTERS`] for the time up to which purged accounts are erased from the files, in Unix milliseconds.
pub const ERASURE_COUNTER: &str = "erased_ms";
/// The entry in [`COUNTERS`] for a recent time by which a single node has expired data, in Unix milliseconds.
pub const EXPIRY_CLOCK_COUNTER: &str = "expiry_clock_ms";

/// The commits that a run acknowledges before they are synced, and that a machine crash can therefore lose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AtRisk {
    #[default]
    Nothing,
    /// Rows of STREAM tables.
    Streams,
    Everything,
    /// The results of applying Raft log entries. A cluster member applies the lost entries again, so nothing is lost.
    Applied,
}

/// A range of sequence numbers that were never assigned. Both bounds are exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub after: SeqId,
    pub before: SeqId,
}

/// The resume floors of a table. A subscriber cannot resume from a sequence number below either of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableFloors {
    /// Tombstones below this sequence number were purged.
    pub tombstones: SeqId,
    /// The sequence number at which the table got its current schema.
    pub schema: SeqId,
}

/// A pending cleanup of stale index entries. Writes up to `until` updated or deleted cold rows without knowing their
/// old values, and so could not remove their entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sweep {
    pub table: TableNumber,
    pub scope: Scope,
    pub until: SeqId,
    /// The rows that may lack their full-text entries, which must be added first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deferred: Option<SeqRange>,
}

/// A slice with markers. The record lets the indexer find them, and saves other slices' searches a seek.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkedSlice {
    pub table: TableNumber,
    pub scope: Scope,
    /// An upper bound on the total weight of the markers. It is too high after an index was dropped.
    pub weight: u32,
}

/// The value of a dead row record. It is empty because the key holds all the information, and a struct so that fields
/// can be added.
#[derive(Serialize, Deserialize)]
pub(crate) struct DeadRow {}

/// A typed key space in the `meta` column family, holding all records of one kind.
pub struct Space<K: ?Sized, V> {
    tag: u8,
    group: RaftGroup,
    /// The name of the record kind, for error messages.
    what: &'static str,
    types: PhantomData<fn(&K) -> V>,
}

impl<K: MetaKey + ?Sized, V: Serialize + DeserializeOwned> Space<K, V> {
    pub(crate) const fn new(tag: u8, what: &'static str) -> Self {
        Self {
            tag,
            group: RaftGroup::MAIN,
            what,
            types: PhantomData,
        }
    }

    /// Returns a Raft group's own instance of the space. The main group's instance is the space itself.
    pub(crate) const fn in_group(self, group: RaftGroup) -> Self {
        Self { group, ..self }
    }

    pub fn get(&self, reader: &impl Reader, key: &K) -> Result<Option<V>, Error> {
        let record = reader.get(Family::Meta, &self.key(key))?;
        record.map(|bytes| decode(self.what, &bytes)).transpose()
    }

    pub fn put(&self, batch: &mut Batch, key: &K, value: &V) {
        batch.put(
            Family::Meta,
            self.key(key),
            versioned_msgpack::encode(value),
        );
    }

    pub fn delete(&self, batch: &mut Batch, key: &K) {
        batch.delete(Family::Meta, self.key(key));
    }

    /// Returns every record, in key order.
    pub fn all(&self, reader: &impl Reader) -> Result<Vec<V>, Error> {
        self.under(reader, &EmptyKey)
    }

    /// Returns the records whose keys start with `first`, in key order.
    pub fn under(&self, reader: &impl Reader, first: &impl PrefixOf<K>) -> Result<Vec<V>, Error> {
        let mut found = Vec::new();
        self.visit(reader, first, |value| {
            found.push(value);
            ControlFlow::Continue(())
        })?;
        Ok(found)
    }

    /// Returns up to `limit` records in key order, starting after the key `after`, or from the beginning.
    pub fn page(
        &self,
        reader: &impl Reader,
        after: Option<&K>,
        limit: usize,
    ) -> Result<Vec<V>, Error> {
        let mut cursor = after.map(|after| self.key(after)).unwrap_or_default();
        self.next_page(reader, &mut cursor, limit)
    }

    /// Returns the next `limit` records in key order, and advances `cursor`. Start with an empty cursor.
    pub fn next_page(
        &self,
        reader: &impl Reader,
        cursor: &mut Vec<u8>,
        limit: usize,
    ) -> Result<Vec<V>, Error> {
        self.next_page_under(reader, &EmptyKey, cursor, limit)
    }

    /// Works like [`next_page`](Self::next_page), for the records whose keys start with `first`.
    pub(crate) fn next_page_under(
        &self,
        reader: &impl Reader,
        first: &impl PrefixOf<K>,
        cursor: &mut Vec<u8>,
        limit: usize,
    ) -> Result<Vec<V>, Error> {
        let all = key_encoding::prefix_range(&self.key(first));
        let from = match cursor.as_slice() {
            [] => all.start,
            // The smallest key above a key is that key followed by a zero byte.
            last => key_encoding::joined(last, &[0]),
        };
        let mut found = Vec::new();
        reader.scan(Family::Meta, &from..&all.end, &mut |key, bytes| {
            if found.len() == limit {
                return Ok(ControlFlow::Break(()));
            }
            found.push(decode(self.what, bytes)?);
            cursor.clear();
            cursor.extend_from_slice(key);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(found)
    }

    /// Visits the records whose keys start with `first`, in key order, until the visitor breaks.
    pub fn visit(
        &self,
        reader: &impl Reader,
        first: &impl PrefixOf<K>,
        mut visit: impl FnMut(V) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let range = key_encoding::prefix_range(&self.key(first));
        reader.scan(Family::Meta, &range.start..&range.end, &mut |_, bytes| {
            Ok(visit(decode(self.what, bytes)?))
        })
    }

    /// Deletes the records whose keys start with `first`.
    pub fn delete_under(&self, batch: &mut Batch, first: &impl PrefixOf<K>) -> Result<(), Error> {
        let mut keys = Vec::new();
        let range = key_encoding::prefix_range(&self.key(first));
        batch.scan(Family::Meta, &range.start..&range.end, &mut |key, _| {
            keys.push(key.to_vec());
            Ok(ControlFlow::Continue(()))
        })?;
        for key in keys {
            batch.delete(Family::Meta, key);
        }
        Ok(())
    }

    /// Returns the first byte of the keys in the main group's instance.
    pub(crate) const fn tag(&self) -> u8 {
        self.tag
    }

    pub(crate) fn key(&self, key: &(impl MetaKey + ?Sized)) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(32);
        if !self.group.is_main() {
            bytes.extend(user_group_prefix(self.group));
        }
        bytes.push(self.tag);
        key.push_to(&mut bytes);
        bytes
    }
}

/// The first byte of the keys in a user group's instance of a space.
pub(crate) const USER_GROUP_TAG: u8 = 130;

/// Returns the bytes that precede the tag in a user group's instance of a space.
pub(crate) const fn user_group_prefix(group: RaftGroup) -> [u8; 3] {
    let [high, low] = group.0.to_be_bytes();
    [USER_GROUP_TAG, high, low]
}

/// Returns the cursor from which the pages of [`USERS`] start with the first name that is at least `name`.
#[must_use]
pub fn users_cursor(name: &str) -> Vec<u8> {
    let mut cursor = USERS.key(name);
    // Without the last byte of its terminator, a key sorts between itself and the keys of all smaller names.
    cursor.pop();
    cursor
}

/// Appends a record to the audit log.
pub fn append_audit(batch: &mut Batch, record: &AuditRecord) -> Result<(), Error> {
    let number = next_number(batch, AUDIT_COUNTER)?;
    AUDIT.put(batch, &(record.at, number), record);
    Ok(())
}

/// Returns the next number of a counter and increments it. Counters start at 1.
pub fn next_number(batch: &mut Batch, counter: &str) -> Result<u64, Error> {
    let number = COUNTERS.get(batch, counter)?.unwrap_or(1);
    COUNTERS.put(batch, counter, &(number + 1));
    Ok(number)
}

/// Removes audit records older than `before`.
pub fn purge_audit(batch: &mut Batch, before: Timestamp) -> Result<(), Error> {
    let old = AUDIT.key(&EmptyKey)..AUDIT.key(&(before, 0_u64));
    batch.delete_used_range(Family::Meta, old)
}

/// Removes those of the listed refresh token families that expired before `before`.
pub fn purge_refresh_families(
    batch: &mut Batch,
    ids: &[String],
    before: Timestamp,
) -> Result<(), Error> {
    for id in ids {
        let family = REFRESH_FAMILIES.get(batch, id)?;
        if family.is_some_and(|family| family.expires_at < before) {
            REFRESH_FAMILIES.delete(batch, id);
        }
    }
    Ok(())
}

pub(crate) fn format_version(reader: &impl Reader) -> Result<Option<u32>, Error> {
    FORMAT.get(reader, &EmptyKey)
}

pub(crate) fn put_format_version(batch: &mut Batch, version: u32) {
    FORMAT.put(batch, &EmptyKey, &version);
}

pub(crate) fn decode<V: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<V, Error> {
    versioned_msgpack::decode(bytes).map_err(|error| match error {
        RecordError::Version => Error::corrupt(what, "unknown version"),
        RecordError::Content(_) => Error::corrupt(what, "unexpected record contents"),
    })
}

/// A record key that encodes to bytes which sort in key order.
pub trait MetaKey {
    fn push_to(&self, bytes: &mut Vec<u8>);
}

/// A type whose encoding is a prefix of the key type `K`.
pub trait PrefixOf<K: ?Sized>: MetaKey {}

/// The empty key. It is a prefix of every key, and the key of a space that has a single record.
pub struct EmptyKey;

impl MetaKey for EmptyKey {
    fn push_to(&self, _: &mut Vec<u8>) {}
}

impl<K: ?Sized> PrefixOf<K> for EmptyKey {}

impl MetaKey for str {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        key_encoding::push_text(bytes, self.as_bytes());
    }
}

impl MetaKey for Namespace {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        self.as_str().push_to(bytes);
    }
}

impl MetaKey for TableId {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        self.namespace.push_to(bytes);
        self.name.push_to(bytes);
    }
}

impl PrefixOf<TableId> for Namespace {}

impl MetaKey for UserId {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        self.as_str().push_to(bytes);
    }
}

impl MetaKey for String {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        self.as_str().push_to(bytes);
    }
}

impl MetaKey for QueryList {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        bytes.push(match self {
            Self::Saved => 0,
            Self::History => 1,
        });
    }
}

impl PrefixOf<(UserId, QueryList, String)> for UserId {}
impl PrefixOf<(UserId, QueryList, String)> for (&UserId, QueryList) {}

impl MetaKey for u32 {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.to_be_bytes());
    }
}

impl MetaKey for u64 {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.to_be_bytes());
    }
}

impl MetaKey for TableNumber {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        self.0.push_to(bytes);
    }
}

impl PrefixOf<(TableNumber, u32)> for TableNumber {}
impl PrefixOf<(TableNumber, u64)> for TableNumber {}
impl PrefixOf<(TableNumber, String)> for TableNumber {}
impl PrefixOf<(TableNumber, Slice)> for TableNumber {}

impl MetaKey for IndexNumber {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        self.0.push_to(bytes);
    }
}

impl PrefixOf<(TableNumber, IndexNumber)> for TableNumber {}
impl PrefixOf<(GroupId, TableNumber, IndexNumber)> for GroupId {}
impl PrefixOf<(GroupId, TableNumber, IndexNumber)> for (GroupId, TableNumber) {}

impl MetaKey for Timestamp {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        key_encoding::flip_64(self.0).push_to(bytes);
    }
}

impl MetaKey for GroupId {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Meta => bytes.push(0),
            Self::Data(number) => {
                bytes.push(1);
                bytes.extend_from_slice(&number.to_be_bytes());
            }
        }
    }
}

impl PrefixOf<(GroupId, TableNumber, u32)> for GroupId {}
impl PrefixOf<(GroupId, TableNumber, u32)> for (GroupId, TableNumber) {}

impl MetaKey for SeqId {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        self.0.push_to(bytes);
    }
}

impl MetaKey for Slice {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(self.prefix());
    }
}

impl MetaKey for StorageLocation {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        (self.storage.as_str(), self.folder.as_str()).push_to(bytes);
    }
}

impl MetaKey for FileTask {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::DroppedTable(table) => (0_u32, table).push_to(bytes),
            Self::Folder(directory) => {
                (FileTasksOf(&Slice::of(directory)), &directory.place).push_to(bytes)
            }
            Self::AlteredTable(table) => (1_u32, table).push_to(bytes),
            Self::PurgedUser(user) => (3_u32, user).push_to(bytes),
            Self::RecheckFolder(directory) => (4_u32, &directory.place).push_to(bytes),
            Self::OrphanedUploads {
                table, scope: None, ..
            } => (5_u32, table).push_to(bytes),
            Self::OrphanedUploads {
                table,
                scope: Some(scope),
                ..
            } => (6_u32, Slice::new(*table, scope)).push_to(bytes),
            Self::Upload(place) => (7_u32, place.id.0).push_to(bytes),
            Self::AbandonedUpload(place) => (8_u32, place.id.0).push_to(bytes),
        }
    }
}

/// The key prefix of the file tasks for one slice's directories.
pub struct FileTasksOf<'a>(pub &'a Slice);

impl MetaKey for FileTasksOf<'_> {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        (2_u32, self.0).push_to(bytes);
    }
}

impl PrefixOf<(FileTask, SeqId)> for FileTasksOf<'_> {}

/// A storage id is a prefix of the locations in that storage.
impl PrefixOf<StorageLocation> for &str {}

impl<T: MetaKey + ?Sized> MetaKey for &T {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        (**self).push_to(bytes);
    }
}

impl<A: MetaKey, B: MetaKey> MetaKey for (A, B) {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        self.0.push_to(bytes);
        self.1.push_to(bytes);
    }
}

impl<A: MetaKey, B: MetaKey, C: MetaKey> MetaKey for (A, B, C) {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        self.0.push_to(bytes);
        self.1.push_to(bytes);
        self.2.push_to(bytes);
    }
}

#[cfg(test)]
mod tests;
