//! The server's domain types: tables, rows, scopes, callers and replicated commands. This crate does no I/O.

pub mod api_key;
pub mod caller;
pub mod change;
pub mod command;
pub mod group;
pub mod index;
pub mod name;
pub mod policy;
pub mod policy_filter;
pub mod record;
pub mod restriction;
pub mod row;
pub mod saved_query;
pub mod scope;
pub mod segment;
pub mod seq_range;
pub mod storage;
pub mod table;
pub mod timestamp;
pub mod topic;
pub mod user;
mod view;

pub use api_key::{ApiKey, ApiKeyStatus};
pub use caller::{AccessDenied, Action, Caller};
pub use change::{Change, ChangeKind};
pub use command::{
    ApplyResult, Command, MetaCommand, Mutation, Rejection, RequestRecord, TableWrite,
    WriteCommand, WriteOutcome,
};
pub use group::{GroupId, SLOTS, Slot, slot_of};
pub use index::{IndexColumn, IndexDef, IndexEntry, IndexNumber, IndexState, IndexValues};
pub use kalam_link_core::{DataType, Decimal, ErrorCode, Role, SeqId, ServerError, UserId, Value};
pub use name::{NameError, Namespace, TableId, check_identifier};
pub use policy::{
    Condition, MemberQuery, Membership, Policy, PolicyCommand, PolicyPurpose, RowFilter,
};
pub use policy_filter::{PolicyFilter, PolicyRule, RuleRestrictions, ValueSet};
pub use record::RecordError;
pub use restriction::{AllowedValues, OrderColumn, Restriction};
pub use row::{Row, RowKey};
pub use saved_query::{QueryList, SavedQuery};
pub use scope::Scope;
pub use segment::{
    ColumnSummary, FileTask, PendingSegment, Segment, SliceDirectory, StorageLocation,
};
pub use seq_range::SeqRange;
pub use storage::{BucketConfig, PathTemplates, StorageDef, StorageKind};
pub use table::{
    AccessLevel, ColumnDef, ColumnId, FlushPolicy, NamespaceDef, TableDef, TableKind, TableNumber,
    TableOptions, WriteLevel,
};
pub use timestamp::{SnowflakeGenerator, Timestamp};
pub use user::{
    AuditRecord, Authentication, Impersonation, ProviderLink, RefreshFamily, UserRecord,
};
pub use view::{TableBinding, ViewDef};
