//! The server's domain types: tables, rows, scopes, callers and replicated commands. This crate does no I/O.

mod agent_grant;
pub mod all_users_job;
pub mod api_key;
pub mod audit_log;
pub mod backup_location;
pub mod caller;
pub mod clock;
mod column_privileges;
pub mod column_restriction;
pub mod command;
pub mod connector;
pub mod constraint;
pub mod declared_index;
mod declared_type;
mod definition_change;
mod encoded_rows;
mod enum_type;
mod generated_column;
pub mod hidden_key;
pub mod index;
pub mod member;
pub mod name_suggestions;
pub mod object_name;
mod outbox;
pub mod placement;
pub mod policy;
pub mod policy_filter;
pub mod presence;
pub mod refresh_token;
pub mod replication_group;
pub mod routine;
pub mod row;
pub mod row_change;
pub mod saved_query;
mod schema_transaction;
pub mod segment;
pub mod seq_range;
mod serial;
mod server_error;
pub mod slice_scope;
pub mod snowflake_id;
mod sql_version;
pub mod sqlstate;
mod stage_command;
pub mod storage_definition;
pub mod table;
mod table_replacement;
pub mod timestamp;
pub mod topic;
pub mod transaction_read;
mod trigger;
pub mod upload;
pub mod user;
pub mod user_column;
pub mod versioned_msgpack;
mod view;
pub mod writer_record;

pub use agent_grant::{AgentGrant, Verb};
pub use all_users_job::{AllUsersCommand, AllUsersJob, JobError, JobFailure, JobProgress, JobStep};
pub use api_key::{ApiKey, ApiKeyStatus};
pub use audit_log::AuditRecord;
pub use backup_location::{BackupLocation, BackupSource};
pub use caller::{AccessDenied, Action, Caller};
pub use column_privileges::{PrivilegeChange, UpdatableColumns};
pub use column_restriction::{AllowedValues, OrderColumn, Restriction};
pub use command::{
    ApplyResult, Command, ExpiringAnswer, MetaCommand, Mutation, Rejection, RequestRecord,
    TableWrite, WriteCommand, WriteOutcome,
};
pub use constraint::Deferral;
pub use constraint::{
    Constraint, ConstraintKind, ConstraintRule, ConstraintState, ForeignKey, ForeignKeyViolation,
    OnDelete,
};
pub use declared_index::{DeclaredIndex, DeclaredKey, IndexCondition};
pub use declared_type::{ClientField, ColumnType, DeclaredType, Field, HiddenType, TypeSynonym};
pub use definition_change::{DefinitionChange, EnumChange, Rename};
pub use encoded_rows::{EncodedRows, EncodedRowsBuilder};
pub use enum_type::EnumType;
pub use index::{
    IndexColumn, IndexDef, IndexEntry, IndexMethod, IndexNumber, IndexOrigin, IndexState,
    IndexValues,
};
pub use kalam_link_core::file::FileInfo;
pub use kalam_link_core::{DataType, Decimal, ErrorCode, Role, SeqId, UserId, Value};
pub use kalam_search::{Analyzer, AnalyzerVersion};
pub use member::{ClusterDef, ClusterId, Member, MemberCommand, MemberId, MemberState};
pub use object_name::{NameError, Namespace, TableId, check_identifier};
pub use outbox::{OutboxRecord, Relay};
pub use placement::{Generation, Placement, PlacementChange};
pub use policy::{
    Condition, Conjunction, MemberLookup, MemberOperator, MemberQuery, Membership, Policy,
    PolicyCommand, PolicyExpansion, PolicyPurpose, RowFilter,
};
pub use policy_filter::{
    LargeSet, LookupError, LookupKey, PolicyFilter, PolicyRule, RuleRestrictions, ValueSet,
};
pub use presence::{PresenceCommand, SocketId};
pub use refresh_token::RefreshFamily;
pub use replication_group::{GroupId, GroupLayout, RaftGroup, SLOTS, Slot, slot_of};
pub use routine::RoutineDef;
pub use row::{Row, RowKey};
pub use row_change::{Change, ChangeKind};
pub use saved_query::{QueryList, SavedQuery};
pub use schema_transaction::{
    LockCommand, LockHolder, LockId, RecordedCommand, SchemaCommit, SchemaLock,
};
pub use segment::{
    ColumnSummary, FileRecordChange, FileTask, LeaseTokens, PendingSegment, ReplacedFile, RowSizes,
    Segment, SliceDirectory, StorageLocation,
};
pub use seq_range::SeqRange;
pub use serial::{Identity, Sequence, SerialCounter};
pub use server_error::ServerError;
pub use slice_scope::Scope;
pub use snowflake_id::SnowflakeGenerator;
pub use sql_version::SqlVersion;
pub use stage_command::{StageCommand, StagedRow};
pub use storage_definition::{BucketConfig, PathTemplates, StorageDef, StorageKind};
pub use table::OwnerCheck;
pub use table::{
    AccessLevel, ColumnDef, ColumnId, FlushPolicy, NamespaceDef, OnPurge, TableDef, TableKind,
    TableNumber, TableOptions, WriteLevel,
};
pub use table_replacement::TableReplacement;
pub use timestamp::Timestamp;
pub use transaction_read::{PROVISIONAL_SEQ_MIN, RangeRead, Read, SliceRead, is_provisional};
pub use trigger::{TriggerDef, TriggerEvent, TriggerTiming};
pub use upload::{Upload, UploadCommand, UploadId, UploadPlace, UploadState};
pub use user::{Authentication, Impersonation, ProviderLink, Quota, UserRecord, UserRowsSetting};
pub use versioned_msgpack::RecordError;
pub use view::{TableBinding, ViewDef, WrittenQuery};
