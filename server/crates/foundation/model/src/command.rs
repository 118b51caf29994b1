//! Commands, which are the input of the state machine, and the results of applying them.
//!
//! Timestamps, ids and defaults are evaluated before a command is created, so that applying it is deterministic (I2).

mod assign_to_groups;
mod omitted_prefixes;
mod result;

use std::collections::BTreeSet;

use kalam_link_core::{SeqId, UserId};
use kalam_search::AnalyzerVersion;
use serde::{Deserialize, Serialize};

pub use omitted_prefixes::OmittedPrefixes;
pub use result::{ApplyResult, Rejection, WriteOutcome};

use crate::all_users_job::{AllUsersCommand, JobStep};
use crate::api_key::ApiKey;
use crate::audit_log::AuditRecord;
use crate::connector::{ConnectorCommand, SourceStep};
use crate::definition_change::DefinitionChange;
use crate::encoded_rows::EncodedRows;
use crate::index::IndexOrigin;
use crate::index::{IndexDef, IndexEntry, IndexNumber};
use crate::member::MemberCommand;
use crate::object_name::{Namespace, TableId};
use crate::outbox::Relay;
use crate::presence::PresenceCommand;
use crate::refresh_token::RefreshFamily;
use crate::replication_group::Slot;
use crate::row::{Row, RowKey};
use crate::saved_query::{QueryList, SavedQuery};
use crate::schema_transaction::{LockCommand, LockId, SchemaCommit};
use crate::segment::{FileRecordChange, PendingSegment, RowSizes, Segment, SliceDirectory};
use crate::seq_range::SeqRange;
use crate::slice_scope::Scope;
use crate::stage_command::StageCommand;
use crate::storage_definition::StorageDef;
use crate::table::{ColumnId, TableDef, TableNumber};
use crate::table_replacement::TableReplacement;
use crate::timestamp::Timestamp;
use crate::topic::{Author, TopicCommand, TopicDef, TopicNumber};
use crate::transaction_read::Read;
use crate::upload::UploadCommand;
use crate::user::UserRecord;
use crate::versioned_msgpack::{self, RecordError};
use crate::view::ViewDef;
use crate::writer_record::WriterStep;

/// An operation that one group orders and applies atomically. It goes to [the meta group](Self::is_meta) or to a data group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Inserts, updates and deletes rows.
    Write(WriteCommand),
    /// Stores the group's copy of a table's schema, against which writes are checked. Idempotent.
    PutSchema { table: TableDef },
    /// Removes the group's copy of the schema and all rows of the table. Idempotent.
    DropTable { table: TableNumber },
    /// Removes a user's data from all tables. It is sent to every data group. Idempotent.
    PurgeUser { user: UserId },
    /// Removes the tombstones whose sequence number is less than `below`.
    PurgeTombstones {
        table: TableNumber,
        below: SeqId,
        /// The scopes that have such tombstones. The proposer finds them, so that the writer thread does not have to.
        /// Commands from the first release list no scopes and remove nothing.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        scopes: Vec<Scope>,
    },
    /// Removes the rows of a STREAM table whose sequence number is less than `below`, in whole time buckets.
    ExpireStream { table: TableNumber, below: SeqId },
    /// Deletes the stored responses of idempotent requests that are older than `before`, and the expired jobs of EXECUTE
    /// FOR ALL USERS.
    PurgeRequests { before: Timestamp },
    /// Deletes the requests in a slot that were made by or on behalf of purged users.
    PurgeRequestsOfUsers { slot: Slot, users: BTreeSet<UserId> },
    /// Starts a segment. It will contain the hot and cold rows in `seqs` that are live when this command is applied.
    BeginSegment {
        folder: SliceDirectory,
        seqs: SeqRange,
    },
    /// Completes a pending segment, which replaces all hot rows and segments in its range. `segment` is `None` if the
    /// range had no live rows.
    AddSegment {
        begun: PendingSegment,
        segment: Option<Box<Segment>>,
        /// The sizes of the segment's rows, if they have owners.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        row_sizes: Vec<RowSizes>,
    },
    /// Cancels the slice's pending segment. Idempotent.
    AbandonSegment { table: TableNumber, scope: Scope },
    /// Deletes the segment records of these slices of a dropped table. Idempotent.
    ForgetSegments {
        table: TableNumber,
        scopes: Vec<Scope>,
    },
    /// Records the progress of a cluster's leader on the files in buckets, so that the next leader can continue.
    ChangeFileRecords { changes: Vec<FileRecordChange> },
    /// Sets the indexes that writes to the table maintain, and deletes the entries of all other indexes. Idempotent.
    PutIndexes {
        table: TableNumber,
        indexes: Vec<IndexDef>,
    },
    /// Adds the index entries that refer to live row versions, and removes the other listed entries. Idempotent.
    SettleEntries {
        table: TableNumber,
        index: IndexNumber,
        slices: Vec<(Scope, Vec<IndexEntry>)>,
    },
    /// Records that the slice's indexes no longer contain stale entries left by writes up to `until`.
    EndSweep {
        table: TableNumber,
        scope: Scope,
        until: SeqId,
    },
    /// Records that the slice's rows up to `last` have their deferred full-text entries.
    EndDeferredIndexing {
        table: TableNumber,
        scope: Scope,
        last: SeqId,
    },
    /// Changes the messages or consumer groups of a topic. Rejected as stale if the topic was dropped.
    Topic {
        topic: TopicNumber,
        command: TopicCommand,
    },
    /// Inserts or deletes the presence rows of a cluster's sockets.
    Presence(PresenceCommand),
    /// Changes the catalog, users or settings.
    Meta(MetaCommand),
    /// Changes a job of EXECUTE FOR ALL USERS.
    AllUsers {
        job: String,
        command: AllUsersCommand,
    },
    /// Changes the records of uploads.
    Upload(UploadCommand),
    /// Applies records from another Raft group.
    Relay(Relay),
    /// Changes a sink or a source.
    Connector(ConnectorCommand),
    /// Deletes the [`ExpiringAnswer`]s that expired before `before`.
    ExpireAnswers { before: Timestamp },
    /// Applies an [auditable](Self::is_auditable) command, and stores its audit record unless the command is rejected.
    Audited {
        record: Box<AuditRecord>,
        command: Box<Self>,
    },
    /// Makes a group reject new data of a purged user, and queues the purge of their owned rows.
    MarkPurged { user: UserId },
    /// Records that no shared table or segment has rows that these users have owned.
    FinishPurges {
        users: Vec<UserId>,
        /// The users of whom only blocked rows are left. Their purges stay pending, but every node erases the files that had
        /// their other rows.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        blocked: Vec<UserId>,
    },
    /// Replaces the full-text markers of the slice's rows up to `last` with postings.
    IndexMarkedRows {
        table: TableNumber,
        scope: Scope,
        last: SeqId,
    },
    /// Changes the schema lock.
    SchemaLock { lock: LockId, command: LockCommand },
    /// Commits a schema transaction. One rejected command rejects all of them, and the lock then stays held.
    Transaction(Box<SchemaCommit>),
    /// Stores data for the schema transaction that holds this lock.
    Stage { lock: LockId, command: StageCommand },
}

impl Command {
    /// Returns whether the command goes to the meta group rather than a data group.
    #[must_use]
    pub fn is_meta(&self) -> bool {
        matches!(
            self.without_audit(),
            Self::Meta(_) | Self::SchemaLock { .. } | Self::Transaction(_)
        )
    }

    /// Returns whether the command changes a definition, and so must wait for the schema lock.
    #[must_use]
    pub fn changes_definitions(&self) -> bool {
        match self.without_audit() {
            Self::Meta(command) => command.changes_definitions(),
            Self::Connector(_) => true,
            _ => false,
        }
    }

    /// Returns the command inside [`Audited`](Self::Audited), or else the command itself.
    #[must_use]
    pub fn without_audit(&self) -> &Self {
        match self {
            Self::Audited { command, .. } => command,
            other => other,
        }
    }

    /// Returns whether the command can carry an audit record. Only the main group applies such a command, because it has the
    /// audit log.
    #[must_use]
    pub const fn is_auditable(&self) -> bool {
        match self {
            Self::Meta(
                MetaCommand::Audit { .. }
                | MetaCommand::RotateRefresh { .. }
                | MetaCommand::Member(MemberCommand::Mark { .. }),
            ) => false,
            Self::Meta(_)
            | Self::AllUsers { .. }
            | Self::Connector(_)
            | Self::Topic {
                command: TopicCommand::Clear,
                ..
            } => true,
            _ => false,
        }
    }

    /// Replaces the time from which the command's rows get their sequence numbers. A cluster uses the leader's clock.
    pub fn set_write_time(&mut self, at: Timestamp) {
        match self {
            Self::Write(write) | Self::Presence(PresenceCommand::Write { write, .. }) => {
                write.time = at;
            }
            Self::Presence(PresenceCommand::End { time, .. })
            | Self::Stage {
                command: StageCommand::Rows { time, .. },
                ..
            } => *time = at,
            Self::Transaction(commit) => commit.time = at,
            _ => {}
        }
    }

    /// Encodes the command in the versioned form that a log stores (I11).
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        versioned_msgpack::encode(self)
    }

    /// Decodes the output of [`encode`](Self::encode).
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        versioned_msgpack::decode(bytes)
    }
}

/// A set of row writes that is applied atomically (I3). `time` supplies the clock part of their sequence numbers (I1).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WriteCommand {
    pub time: Timestamp,
    pub writes: Vec<TableWrite>,
    pub request: Option<RequestRecord>,
    /// The newest sequence number in the snapshot that `reads` come from. Zero if there are no reads.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub as_of: SeqId,
    /// The reads of a transaction. The command is stale if one of them is.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reads: Vec<Read>,
    /// Set if the write is part of EXECUTE FOR ALL USERS. If the job has finished, or is done with the user, nothing is
    /// written and the result is `Done`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job_step: Option<Box<JobStep>>,
    /// Set if the write comes from a Kafka source. If the source has changed or has moved on, nothing is written and the
    /// result is `Done`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_step: Option<Box<SourceStep>>,
    /// Whether consecutive new STREAM rows share a stored value. The proposer decides.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub packs_rows: bool,
    /// Set if a client has numbered the write, which then also has a `request`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writer_step: Option<Box<WriterStep>>,
    /// Whether an update that extends a value is stored as an append. The proposer decides, as for `packs_rows`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub detects_appends: bool,
    /// The updates whose rows are incomplete until [`OmittedPrefixes::restore`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub omitted: Vec<OmittedPrefixes>,
    /// Whether the write only moves values out of an agent's journal, so that no quota may reject it. Only the proposer reads it.
    #[serde(skip)]
    pub is_quota_exempt: bool,
}

fn is_zero(seq: &SeqId) -> bool {
    *seq == SeqId::ZERO
}

impl WriteCommand {
    /// The estimated encoded size of an empty command.
    pub const FRAME_BYTES: usize = 44;

    /// Returns the number of sequence numbers that the mutations use.
    #[must_use]
    pub fn row_count(&self) -> u64 {
        self.writes.iter().map(TableWrite::row_count).sum()
    }

    /// Estimates the encoded size, erring slightly high, without encoding. Used to enforce the limit on command size.
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        let writes = self.writes.iter().map(TableWrite::encoded_bytes);
        let request = self
            .request
            .as_ref()
            .map_or(0, RequestRecord::encoded_bytes);
        let reads = self.reads.iter().map(Read::encoded_bytes);
        let step = self.job_step.as_ref().map_or(0, |step| {
            const STEP_FRAME_BYTES: usize = 40;
            STEP_FRAME_BYTES + step.job.len() + step.user.as_str().len()
        });
        let source = self
            .source_step
            .as_ref()
            .map_or(0, |_| SourceStep::ENCODED_BYTES_MAX);
        let flag = usize::from(self.packs_rows) * ("packs_rows".len() + 2)
            + usize::from(self.detects_appends) * ("detects_appends".len() + 2);
        let writer = self.writer_step.as_deref().map(WriterStep::encoded_bytes);
        let omitted = self.omitted.iter().map(OmittedPrefixes::encoded_bytes);
        Self::FRAME_BYTES
            + writes
                .chain(reads)
                .chain(writer)
                .chain(omitted)
                .sum::<usize>()
            + request
            + step
            + source
            + flag
    }

    /// Returns the part of the encoded size that is spent on the old rows and keys of cold row versions.
    #[must_use]
    pub fn cold_bytes(&self) -> usize {
        let mutations = self.writes.iter().flat_map(|write| &write.mutations);
        mutations.map(Mutation::cold_bytes).sum()
    }
}

// Each FRAME_BYTES is the fixed overhead of a struct: field names, MessagePack type markers, and numbers at their
// maximum length. It excludes strings and rows.

impl TableWrite {
    /// Returns the number of sequence numbers that the mutations use.
    #[must_use]
    #[inline]
    pub fn row_count(&self) -> u64 {
        match self.encoded_rows() {
            Some(rows) => rows.count(),
            None => self.mutations.len() as u64,
        }
    }

    /// Returns the rows of a bulk insert.
    #[must_use]
    #[inline]
    pub fn encoded_rows(&self) -> Option<&EncodedRows> {
        match &self.mutations[..] {
            [Mutation::InsertEncoded { rows }] => Some(rows),
            _ => None,
        }
    }

    /// Estimates the encoded size, erring slightly high.
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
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
    /// The encoded size of an insert without its row.
    pub const INSERT_BYTES: usize = 13;
    /// The encoded size of an update without its rows.
    pub const UPDATE_BYTES: usize = 35;
    /// The encoded size of a delete without its old row and key.
    pub const DELETE_BYTES: usize = 31;

    #[must_use]
    #[inline]
    pub const fn is_insert(&self) -> bool {
        matches!(self, Self::Insert { .. } | Self::InsertEncoded { .. })
    }

    /// Returns whether the mutation stores a row.
    #[must_use]
    #[inline]
    pub const fn adds_rows(&self) -> bool {
        !matches!(self, Self::Delete { .. } | Self::Truncate)
    }

    fn encoded_bytes(&self) -> usize {
        const BUFFER_FRAME_BYTES: usize = 26;
        self.cold_bytes()
            + match self {
                Self::Insert { row } => Self::INSERT_BYTES + row.encoded_bytes(),
                Self::Update { row, .. } => Self::UPDATE_BYTES + row.encoded_bytes(),
                Self::Delete { .. } | Self::Truncate => Self::DELETE_BYTES,
                Self::InsertEncoded { rows } => BUFFER_FRAME_BYTES + rows.bytes(),
            }
    }

    fn cold_bytes(&self) -> usize {
        const KEY_FRAME_BYTES: usize = 7;
        let (old, key) = match self {
            Self::Insert { .. } | Self::InsertEncoded { .. } | Self::Truncate => return 0,
            Self::Update { old, .. } => (old, None),
            Self::Delete { old, key, .. } => (old, key.as_ref()),
        };
        old.as_ref().map_or(0, Row::encoded_bytes)
            + key.map_or(0, |key| KEY_FRAME_BYTES + key.0.len())
    }
}

impl RequestRecord {
    /// Returns the part of the encoded size that is spent on responses.
    #[must_use]
    pub fn response_bytes(&self) -> usize {
        const FRAME_BYTES: usize = 40;
        let expiring = self.expiring.as_ref();
        self.answer.len() + expiring.map_or(0, |expiring| FRAME_BYTES + expiring.answer.len())
    }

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
            + self.response_bytes()
            + users.sum::<usize>()
    }
}

/// Writes to one slice of one table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TableWrite {
    pub table: TableNumber,
    /// The schema version that the rows follow. The command is rejected if the group has a different version.
    pub schema_version: u32,
    pub scope: Scope,
    /// True if mutations of cold row versions omit the old rows, because there are too many. Subscribers then catch up
    /// from storage (I6). If false, such a mutation without its old row is stale: the version was flushed after it was
    /// read.
    #[serde(default)]
    pub omits_old_rows: bool,
    pub mutations: Vec<Mutation>,
    /// The users who made the mutations. Empty unless the table is a topic source. A write without authors is stale if
    /// the table has become a topic source in the meantime.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub authors: Vec<Author>,
}

/// An insert, update or delete of one row, or the removal of all rows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Mutation {
    /// Inserts a row. Rejected if a live row has the same key, except in STREAM tables, where keys need not be unique.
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
    /// Removes all rows of the slice without reading them. It leaves no tombstones and produces no topic messages, so it
    /// is stale if a topic captures the table's deletes.
    Truncate,
    /// Works like one `Insert` for each row. It must be the only mutation of its write.
    InsertEncoded { rows: EncodedRows },
}

/// The idempotency record of a write. A second command with the same user and request id is not applied, and gets the
/// stored response of the first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRecord {
    /// The slot in which the record is stored, which is the slot of the write.
    pub slot: Slot,
    pub user: UserId,
    pub id: String,
    /// A hash of the statement text, parameters and namespace. Reusing the id with a different hash is rejected.
    pub hash: u64,
    /// The data that the executor needs to repeat its response, in the executor's own encoding.
    pub answer: Vec<u8>,
    /// The users that `user` impersonated. The response can contain their rows, so purging one of them deletes the
    /// record.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on_behalf_of: Vec<UserId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiring: Option<Box<ExpiringAnswer>>,
}

/// A stored response with STREAM rows. Until they expire, it takes precedence over the response without them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiringAnswer {
    pub until: Timestamp,
    pub answer: Vec<u8>,
}

/// A change to the catalog, users or settings.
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
    /// Rejected if the namespace still contains tables, views, routines or topics.
    DropNamespace {
        name: Namespace,
    },
    /// `apply` assigns `table.number` and ignores the value in the command.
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
    /// `apply` assigns `index.number` and ignores the value in the command.
    CreateIndex {
        index: IndexDef,
    },
    /// Marks an index as ready once every row has an entry, so that queries may use it.
    FinishIndex {
        table: TableNumber,
        index: IndexNumber,
    },
    /// Empties a full-text index, so that it is built again with another analyzer version.
    RebuildIndex {
        table: TableNumber,
        index: IndexNumber,
        version: AnalyzerVersion,
    },
    /// Builds an index again, because a recovered user group may lack some of its entries.
    RefillIndex {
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
    /// Creates or changes a topic. Rejected unless the stored revision is `topic.revision - 1`. A missing topic counts
    /// as revision 0, and `apply` then assigns `topic.number`.
    PutTopic {
        topic: Box<TopicDef>,
    },
    DropTopic {
        id: TableId,
        number: TopicNumber,
    },
    /// Creates or changes a storage. Rejected unless the stored revision is `storage.revision - 1`. A missing storage
    /// counts as revision 0.
    PutStorage {
        storage: Box<StorageDef>,
    },
    /// Rejected while a table uses the storage.
    DropStorage {
        id: String,
    },
    /// Rejected if another account, even a deleted one, has the same name or the same OIDC subject.
    CreateUser {
        user: UserRecord,
    },
    /// Rejected if the stored revision is not `user.revision - 1`, or if another account has the same OIDC subject.
    PutUser {
        user: UserRecord,
    },
    /// Marks a deleted account as purged, which cannot be undone, and erases its email address and credentials.
    /// Rejected unless the stored revision is `revision`.
    PurgeUser {
        id: UserId,
        revision: u32,
        at: Timestamp,
    },
    /// Rejected if the name is taken, the limit on keys is reached, or the account's version has changed.
    CreateApiKey {
        key: ApiKey,
    },
    DropApiKey {
        id: String,
    },
    /// Records when accounts were last used. Does not change their revisions.
    PutLastSeen {
        users: Vec<(UserId, Timestamp)>,
    },
    PutRefreshFamily {
        family: RefreshFamily,
    },
    /// Advances a refresh token family from generation `from` to `from + 1`. If the family is at another generation, or
    /// the account has changed since the login, the family is revoked and the command is rejected. A command with
    /// the `retry_key` of the last rotation is a retry: it succeeds again, or is stale if a later rotation has followed.
    RotateRefresh {
        id: String,
        from: u32,
        expires_at: Timestamp,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        retry_key: Option<String>,
        /// Whether `from` may be newer than the family, which happens after a restore.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        accepts_newer: bool,
    },
    /// Revokes a refresh token family on logout. Idempotent.
    RevokeRefresh {
        id: String,
    },
    /// Removes those of the listed refresh token families that expired before `ended_before`.
    PurgeRefreshFamilies {
        ids: Vec<String>,
        ended_before: Timestamp,
    },
    Audit {
        record: AuditRecord,
    },
    /// Removes the audit records that are older than `before`.
    PurgeAudit {
        before: Timestamp,
    },
    /// Persists a time after which snowflake ids continue following a restart.
    RaiseSnowflakeWatermark {
        until: Timestamp,
    },
    PutSetting {
        name: String,
        value: String,
    },
    /// Stores a query. It replaces a saved query with the same name, or a history entry with the same text.
    SaveQuery {
        user: UserId,
        list: QueryList,
        query: SavedQuery,
    },
    /// Removes the named query, or the whole list if `name` is `None`.
    ForgetQueries {
        user: UserId,
        list: QueryList,
        name: Option<String>,
    },
    /// Changes the members of a cluster.
    Member(MemberCommand),
    /// Reserves the next `count` numbers of a serial column, or as many as still fit its type.
    ReserveSerials {
        table: TableNumber,
        column: ColumnId,
        count: u64,
    },
    /// Stores the next version of a table under a new name, and replaces the views that read the table. Stale unless
    /// `views` has the stored and the new definition of each such view.
    RenameTable {
        table: TableDef,
        views: Vec<(ViewDef, ViewDef)>,
    },
    /// Creates a table together with the ready indexes of its constraints. `apply` assigns all numbers.
    CreateTableWithIndexes {
        table: TableDef,
        indexes: Vec<IndexDef>,
    },
    /// Changes routines and tables atomically.
    ChangeDefinitions(Box<DefinitionChange>),
    /// Works like `PurgeUser`, and first drops the account if it is active. Stale if it is purged.
    DropAndPurgeUser {
        id: UserId,
        at: Timestamp,
    },
    ReplaceTable(Box<TableReplacement>),
    /// Changes the properties of an index that do not affect its entries.
    AlterIndex {
        table: TableNumber,
        index: IndexNumber,
        name: String,
        origin: IndexOrigin,
    },
}

impl MetaCommand {
    const fn changes_definitions(&self) -> bool {
        match self {
            Self::CreateNamespace { .. }
            | Self::SetNamespaceDescription { .. }
            | Self::DropNamespace { .. }
            | Self::CreateTable { .. }
            | Self::CreateTableWithIndexes { .. }
            | Self::AlterTable { .. }
            | Self::RenameTable { .. }
            | Self::ReplaceTable(_)
            | Self::DropTable { .. }
            | Self::ChangeDefinitions(_)
            | Self::CreateIndex { .. }
            | Self::FinishIndex { .. }
            | Self::RebuildIndex { .. }
            | Self::RefillIndex { .. }
            | Self::AlterIndex { .. }
            | Self::DropIndex { .. }
            | Self::PutView { .. }
            | Self::DropView { .. }
            | Self::PutTopic { .. }
            | Self::DropTopic { .. }
            | Self::DropStorage { .. }
            | Self::Member(MemberCommand::Split { .. }) => true,
            Self::PutStorage { .. }
            | Self::CreateUser { .. }
            | Self::PutUser { .. }
            | Self::PurgeUser { .. }
            | Self::DropAndPurgeUser { .. }
            | Self::CreateApiKey { .. }
            | Self::DropApiKey { .. }
            | Self::PutLastSeen { .. }
            | Self::PutRefreshFamily { .. }
            | Self::RotateRefresh { .. }
            | Self::RevokeRefresh { .. }
            | Self::PurgeRefreshFamilies { .. }
            | Self::Audit { .. }
            | Self::PurgeAudit { .. }
            | Self::RaiseSnowflakeWatermark { .. }
            | Self::PutSetting { .. }
            | Self::SaveQuery { .. }
            | Self::ForgetQueries { .. }
            | Self::Member(_)
            | Self::ReserveSerials { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests;
