//! The replicated vocabulary: what is ordered, and what applying it produced.
//!
//! Times, ids and defaults are fixed before a command is made, so that applying it is deterministic (I2).

use std::collections::BTreeSet;

use kalam_link_core::{SeqId, UserId};
use serde::{Deserialize, Serialize};

use crate::api_key::ApiKey;
use crate::group::Slot;
use crate::index::{IndexDef, IndexEntry, IndexNumber};
use crate::name::{Namespace, TableId};
use crate::record::{self, RecordError};
use crate::row::{Row, RowKey};
use crate::saved_query::{QueryList, SavedQuery};
use crate::scope::Scope;
use crate::segment::{Begun, Segment, SliceFolder};
use crate::seq_range::SeqRange;
use crate::storage::StorageDef;
use crate::table::{TableDef, TableNumber};
use crate::timestamp::Timestamp;
use crate::topic::{Author, TopicCommand, TopicDef, TopicNumber, TopicRejection};
use crate::user::{AuditRecord, RefreshFamily, UserRecord};
use crate::view::ViewDef;

/// What one group orders. `time` gives the sequence numbers their clock (I1).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// To a data group.
    Write(WriteCommand),
    /// To a data group: the schema by which its writes are checked. Idempotent.
    PutSchema { table: TableDef },
    /// To a data group: forget the schema and remove every row. Idempotent.
    DropTable { table: TableNumber },
    /// To every data group: remove what a user has, in all tables. Idempotent.
    PurgeUser { user: UserId },
    /// To a data group: remove tombstones with a sequence number below the cut.
    PurgeTombstones {
        table: TableNumber,
        below: SeqId,
        /// Those that have such tombstones: finding them is not the writer's work. Commands of the first release name
        /// none, and remove nothing.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        scopes: Vec<Scope>,
    },
    /// To a data group: remove rows of a STREAM table with a sequence number below the cut, by whole time buckets.
    ExpireStream { table: TableNumber, below: SeqId },
    /// To a data group: forget the answers of requests older than this.
    PurgeRequests { before: Timestamp },
    /// Deletes the requests in a slot that were made by or on behalf of purged users.
    PurgeRequestsOfUsers { slot: Slot, users: BTreeSet<UserId> },
    /// To a data group: the rows that live in this range at this position, hot or cold, are to become one segment.
    BeginSegment { folder: SliceFolder, seqs: SeqRange },
    /// To a data group: the segment that was begun takes the place of all that was in its range. `None` if no row lived
    /// there.
    AddSegment {
        begun: Begun,
        segment: Option<Box<Segment>>,
    },
    /// To a data group: the segment that was begun in the slice will not be added. Idempotent.
    AbandonSegment { table: TableNumber, scope: Scope },
    /// To a data group: forget the segments of these slices of a dropped table. Idempotent.
    ForgetSegments {
        table: TableNumber,
        scopes: Vec<Scope>,
    },
    /// To a data group: the indexes that writes to the table keep. The entries of all others go. Idempotent.
    PutIndexes {
        table: TableNumber,
        indexes: Vec<IndexDef>,
    },
    /// To a data group: add those of the entries whose versions live, and remove the others. Idempotent.
    SettleEntries {
        table: TableNumber,
        index: IndexNumber,
        slices: Vec<(Scope, Vec<IndexEntry>)>,
    },
    /// To a data group: the indexes of the slice have no entry that writes up to `until` left behind.
    EndSweep {
        table: TableNumber,
        scope: Scope,
        until: SeqId,
    },
    /// To a data group: about the messages and groups of a topic. Rejected as stale if the topic was dropped.
    Topic {
        topic: TopicNumber,
        command: TopicCommand,
    },
    /// To the meta group.
    Meta(MetaCommand),
}

impl Command {
    /// Whether the meta group orders it; the others go to data groups.
    #[must_use]
    pub const fn is_meta(&self) -> bool {
        matches!(self, Self::Meta(_))
    }

    /// The command as a log keeps it (I11).
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        record::encode(self)
    }

    /// The command that [`encode`](Self::encode) was given.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        record::decode(bytes)
    }
}

/// Writes to rows: all of them happen or none (I3).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WriteCommand {
    pub time: Timestamp,
    pub writes: Vec<TableWrite>,
    pub request: Option<RequestRecord>,
}

impl WriteCommand {
    /// The size of the encoded form or a little more, without encoding. For the limit on commands.
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        const FRAME_BYTES: usize = 44;
        let writes = self.writes.iter().map(TableWrite::encoded_bytes);
        let request = self
            .request
            .as_ref()
            .map_or(0, RequestRecord::encoded_bytes);
        FRAME_BYTES + writes.sum::<usize>() + request
    }

    /// The part of that which is there only because rows are cold.
    #[must_use]
    pub fn cold_bytes(&self) -> usize {
        let mutations = self.writes.iter().flat_map(|write| &write.mutations);
        mutations.map(Mutation::cold_bytes).sum()
    }
}

// Each FRAME_BYTES has the names of the fields, the marks, and numbers at their longest: what does not depend on texts
// and rows.

impl TableWrite {
    fn encoded_bytes(&self) -> usize {
        const FRAME_BYTES: usize = 87;
        let user = match &self.scope {
            Scope::Shared => 0,
            Scope::User(user) => user.as_str().len(),
        };
        let mutations = self.mutations.iter().map(Mutation::encoded_bytes);
        let authors = self.authors.iter().map(|author| {
            const AUTHOR_FRAME_BYTES: usize = 36;
            AUTHOR_FRAME_BYTES + author.user.as_ref().map_or(0, |user| user.as_str().len())
        });
        FRAME_BYTES + user + mutations.chain(authors).sum::<usize>()
    }
}

impl Mutation {
    fn encoded_bytes(&self) -> usize {
        self.cold_bytes()
            + match self {
                Self::Insert { row } => 13 + row.encoded_bytes(),
                Self::Update { row, .. } => 35 + row.encoded_bytes(),
                Self::Delete { .. } => 31,
            }
    }

    fn cold_bytes(&self) -> usize {
        const KEY_FRAME_BYTES: usize = 7;
        let (old, key) = match self {
            Self::Insert { .. } => return 0,
            Self::Update { old, .. } => (old, None),
            Self::Delete { old, key, .. } => (old, key.as_ref()),
        };
        old.as_ref().map_or(0, Row::encoded_bytes)
            + key.map_or(0, |key| KEY_FRAME_BYTES + key.0.len())
    }
}

impl RequestRecord {
    fn encoded_bytes(&self) -> usize {
        const FRAME_BYTES: usize = 52;
        const USER_FRAME_BYTES: usize = 20;
        let users = self
            .on_behalf_of
            .iter()
            .map(|user| USER_FRAME_BYTES + user.as_str().len());
        FRAME_BYTES
            + self.user.as_str().len()
            + self.id.len()
            + self.answer.len()
            + users.sum::<usize>()
    }
}

/// Writes to one slice of one table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TableWrite {
    pub table: TableNumber,
    /// The schema by which the rows are laid out; another version in the group rejects the command.
    pub schema_version: u32,
    pub scope: Scope,
    /// Whether cold versions come without their old rows, because those are too many. Subscribers then read on from
    /// storage (I6). Else such a mutation is stale: its version went cold after it was read.
    #[serde(default)]
    pub omits_old_rows: bool,
    pub mutations: Vec<Mutation>,
    /// Empty unless the table is a source of a topic. A write without them to a table that has become one is stale.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub authors: Vec<Author>,
}

/// One change to one row.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Mutation {
    /// Rejected if a live row has the same key. Appends in STREAM tables, whose key is not enforced.
    Insert { row: Row },
    /// Replaces the version `old_seq`; the key stays the same. `old` is the whole old row if that version is cold.
    Update {
        old_seq: SeqId,
        old: Option<Row>,
        row: Row,
    },
    /// Removes the version `old_seq`. `old` is the whole old row and `key` its key if that version is cold.
    Delete {
        old_seq: SeqId,
        old: Option<Row>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<RowKey>,
    },
}

/// Makes a write repeatable: a second command with the same user and id is not applied but answered with the first
/// answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRecord {
    /// Where the record is kept: the slot of the write.
    pub slot: Slot,
    pub user: UserId,
    pub id: String,
    /// Hash of statement text, parameters and namespace: the same id with another hash is refused.
    pub hash: u64,
    /// What the executor needs to answer again, in its own form.
    pub answer: Vec<u8>,
    /// The users that `user` impersonated. The answer can hold their rows, so their purge deletes the record.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on_behalf_of: Vec<UserId>,
}

/// Changes to catalog, users and settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum MetaCommand {
    CreateNamespace {
        name: Namespace,
        at: Timestamp,
    },
    SetNamespaceDescription {
        name: Namespace,
        description: Option<String>,
    },
    /// Rejected if the namespace has tables, views or topics left.
    DropNamespace {
        name: Namespace,
    },
    /// `table.number` is given out by apply; what is sent is ignored.
    CreateTable {
        table: TableDef,
    },
    /// Rejected unless the stored version is `table.schema_version - 1`.
    AlterTable {
        table: TableDef,
    },
    DropTable {
        id: TableId,
        number: TableNumber,
    },
    /// `index.number` is given out by apply; what is sent is ignored.
    CreateIndex {
        index: IndexDef,
    },
    /// Every row has its entry: queries may read the index.
    FinishIndex {
        table: TableNumber,
        index: IndexNumber,
    },
    DropIndex {
        table: TableNumber,
        index: IndexNumber,
    },
    PutView {
        view: ViewDef,
        replace: bool,
    },
    DropView {
        id: TableId,
    },
    /// Rejected unless the stored revision is `topic.revision - 1`, or there is none and that is 0: then apply gives out
    /// `topic.number`.
    PutTopic {
        topic: Box<TopicDef>,
    },
    DropTopic {
        id: TableId,
        number: TopicNumber,
    },
    /// Rejected unless the stored revision is `storage.revision - 1`, or there is none and that is 0.
    PutStorage {
        storage: Box<StorageDef>,
    },
    /// Rejected while a table names it.
    DropStorage {
        id: String,
    },
    /// Rejected if the name or the subject at a provider is taken, also by a deleted account.
    CreateUser {
        user: UserRecord,
    },
    /// Rejected unless the stored revision is `user.revision - 1`, and if another account has its subject.
    PutUser {
        user: UserRecord,
    },
    /// Marks a deleted account as purged, which cannot be undone, and forgets its email address and how it signed in.
    /// Rejected unless the stored revision is `revision`.
    PurgeUser {
        id: UserId,
        revision: u32,
        at: Timestamp,
    },
    /// Rejected if the name is taken, there are too many keys, or the account has another version.
    CreateApiKey {
        key: ApiKey,
    },
    DropApiKey {
        id: String,
    },
    /// When accounts were used last. Leaves their revision alone.
    PutLastSeen {
        users: Vec<(UserId, Timestamp)>,
    },
    PutRefreshFamily {
        family: RefreshFamily,
    },
    /// Takes generation `from` to `from + 1`. Of another generation, revokes the family and is rejected. So it is if
    /// the account has changed since the login.
    RotateRefresh {
        id: String,
        from: u32,
        expires_at: Timestamp,
    },
    /// Logout. Idempotent.
    RevokeRefresh {
        id: String,
    },
    /// Removes those of the refresh families that ended before.
    PurgeRefreshFamilies {
        ids: Vec<String>,
        ended_before: Timestamp,
    },
    Audit {
        record: AuditRecord,
    },
    /// Removes audit records older than this.
    PurgeAudit {
        before: Timestamp,
    },
    /// After a restart, snowflake ids continue after this time.
    RaiseSnowflakeWatermark {
        until: Timestamp,
    },
    PutSetting {
        name: String,
        value: String,
    },
    /// Replaces a query of the same name; in the history, one of the same text.
    SaveQuery {
        user: UserId,
        list: QueryList,
        query: SavedQuery,
    },
    /// Removes one query, or without a name all of the list.
    ForgetQueries {
        user: UserId,
        list: QueryList,
        name: Option<String>,
    },
}

/// What applying a command produced.
#[derive(Clone, Debug, PartialEq)]
pub enum Applied {
    Written(WriteOutcome),
    /// The request id was seen before: nothing was written. `answer` is what the first command carried.
    Replayed {
        outcome: WriteOutcome,
        answer: Vec<u8>,
    },
    /// A table as it stands now: the answer of CREATE and ALTER.
    Table(TableDef),
    /// The indexes that a table has after a change of them, oldest first.
    Indexes {
        table: TableNumber,
        indexes: Vec<IndexDef>,
    },
    /// A topic as it stands now.
    Topic(Box<TopicDef>),
    /// The answer of `BeginSegment`.
    Begun(Begun),
    Done,
    /// A removal did as much as one command may: the same command goes on with it.
    Unfinished,
    /// Nothing was written.
    Rejected(Rejection),
}

/// Sequence numbers of a write. They are consecutive, one for each mutation in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteOutcome {
    /// Zero if nothing was to be written.
    pub first_seq: SeqId,
    pub last_seq: SeqId,
    pub rows: u64,
}

/// Why a command was not applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// A live row has this key. `mutation` counts through all writes of the command.
    DuplicateKey { table: TableNumber, mutation: u64 },
    /// The key of a row is too long. `mutation` counts as above.
    KeyTooLong { table: TableNumber, mutation: u64 },
    /// Two live rows would have the same values in a unique index. `mutation` counts as above.
    DuplicateValues { index: String, mutation: u64 },
    /// The indexed values of a row are too long. `mutation` counts as above.
    ValuesTooLong { index: String, mutation: u64 },
    /// A replaced version is no longer live (I10), or a segment does not fit among the others. Read again and retry.
    Stale,
    /// The table has another schema version. Read the catalog again and retry.
    SchemaChanged { table: TableNumber },
    /// The table was dropped.
    NoSuchTable { table: TableNumber },
    /// The request id was used for another statement.
    RequestMismatch,
    /// A name is taken.
    Exists { name: String },
    /// A named thing is missing.
    Missing { name: String },
    /// The namespace is not empty.
    NamespaceNotEmpty { name: String },
    /// A policy of that table needs the table, column or index as it is.
    NeededByPolicy { policy: String, table: TableId },
    /// A rule or limit of topics is in the way.
    Topic(TopicRejection),
    /// A list of queries, or that of API keys, has no room.
    ListFull,
    /// A refresh token was used twice or its account has changed; its family is revoked.
    RefreshReused,
    /// A row does not have the form of its table, or a key column is null: a defect of whoever made the command.
    Malformed { table: TableNumber },
}

#[cfg(test)]
mod tests;
