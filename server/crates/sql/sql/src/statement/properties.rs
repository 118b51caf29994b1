//! Classifies every statement for transactions, routing, read barriers, logging and the description of results.
//!
//! Code that treats a group of statements alike uses these properties instead of a list of variants. The matches here
//! have no wildcard, so a new statement does not compile until it is classified.

#![deny(
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

use sqlparser::ast;

use super::{
    CteWrites, Delete, ImpersonatedUser, Insert, Statement, TableRef, UndoMode, Update, WriteLimit,
};
use crate::parse::api_key::ApiKeyStatement;
use crate::parse::backup::BackupStatement;
use crate::parse::call::Call;
use crate::parse::cluster::ClusterStatement;
use crate::parse::cold_tier::StorageStatement;
use crate::parse::connector::{ConnectorAction, NewConnector};
use crate::parse::index::IndexStatement;
use crate::parse::policy::PolicyStatement;
use crate::parse::saved_query::SavedQueryStatement;
use crate::parse::topic::{AlterTopic, TopicStatement};
use crate::parse::user_data::{RestoreMode, UserDataStatement};

/// The classification of a statement. EXECUTE AS USER has the properties of its inner statement.
#[derive(Clone, Copy, Debug)]
pub struct Properties<'a> {
    pub kind: StatementKind<'a>,
    pub columns: ResultColumns,
    pub node: RequiredNode<'a>,
    pub barrier: ReadBarrier,
    /// The user that EXECUTE AS USER names.
    pub execute_as: Option<&'a ImpersonatedUser>,
    /// Whether a log may show only the first keywords.
    pub has_secrets: bool,
    /// Whether the statement can take a long time on an idle server.
    pub is_long_poll: bool,
    pub(crate) allows_execute_as: bool,
}

/// The role of a statement in a transaction.
#[derive(Clone, Copy, Debug)]
pub enum StatementKind<'a> {
    /// SELECT or EXPLAIN.
    Query(&'a ast::Query),
    Write(Write<'a>),
    Begin,
    /// COMMIT or ROLLBACK.
    End,
    /// SET TRANSACTION or a savepoint statement.
    Control,
    Use,
    /// A statement that makes its transaction a schema transaction: DDL, or EXECUTE FOR ALL USERS.
    Definition,
    /// A statement that cannot be rolled back or replayed, such as a backup.
    Utility,
}

/// A statement that can change rows.
#[derive(Clone, Copy, Debug)]
pub enum Write<'a> {
    Insert(&'a Insert),
    Update(&'a Update),
    Delete(&'a Delete),
    Truncate(&'a TableRef),
    Ctes(&'a CteWrites),
    Call(&'a Call),
}

/// The columns of a statement's result. Each variant after `Listing` names a fixed list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultColumns {
    None,
    /// The columns of the select list or of RETURNING.
    Selected,
    /// The statement only lists objects, so it can be run to find its columns.
    Listing,
    Plan,
    Subscription,
    Messages,
    NewApiKey,
    BackupJob,
    RestoreJob,
    Backups,
    Exports,
    UserRestore,
    UserRestoreDryRun,
    StorageCheck,
    StorageJobs,
    Membership,
    ClusterCheck,
    GroupActions,
    Violations,
    Undo,
}

/// The node of a cluster that must run a statement.
#[derive(Clone, Copy, Debug)]
pub enum RequiredNode<'a> {
    Any,
    Leader,
    /// The node that runs the job with this id.
    OfJob(&'a str),
    /// The node that has the session, query or live query with this id.
    OfActivity(&'a str),
}

/// The replicated state with which a node catches up before it runs a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadBarrier {
    None,
    /// The state of the cluster, but not its user groups, which an administrator may be about to repair.
    Cluster,
    /// All state that the caller can read.
    Full,
}

impl Statement {
    #[inline]
    #[must_use]
    pub fn properties(&self) -> Properties<'_> {
        use {ResultColumns as C, SavedQueryStatement as Q, StatementKind as K};
        let write = |write| returns(C::Selected).kind(K::Write(write));
        match self {
            Self::Select(query) => returns(C::Selected).kind(K::Query(query)),
            Self::Explain { query, .. } => returns(C::Plan).kind(K::Query(query)),
            Self::Insert(insert) => write(Write::Insert(insert)),
            Self::Update(update) => write(Write::Update(update)),
            Self::Delete(delete) => write(Write::Delete(delete)),
            Self::Truncate { table } => write(Write::Truncate(table)),
            Self::CteWrites(writes) => write(Write::Ctes(writes)),
            Self::Call(call) => write(Write::Call(call)),
            Self::DoWithDdl { .. } => DEFINITION.secret(),
            Self::Begin(_) => COMMAND.kind(K::Begin).top_level(),
            Self::Commit | Self::Rollback => COMMAND.kind(K::End).top_level(),
            Self::TransactionControl(_) => COMMAND.kind(K::Control).top_level(),
            Self::UseNamespace { .. } => COMMAND.kind(K::Use).top_level().after(ReadBarrier::None),
            Self::ExecuteAs { user, statement } => Properties {
                execute_as: Some(user),
                ..statement.properties().top_level()
            },
            Self::ExecuteForAllUsers(_) => DEFINITION.top_level(),
            Self::Subscribe(_) => returns(C::Subscription).top_level(),
            Self::UndoRun(_, UndoMode::SkipConflicts | UndoMode::Restart) => returns(C::Undo),
            Self::CreateNamespace { .. }
            | Self::AlterNamespace { .. }
            | Self::DropNamespace { .. }
            | Self::CreateTable(_)
            | Self::CreateTableFrom(_)
            | Self::AlterTable { .. }
            | Self::DropTable { .. }
            | Self::CreateView(_)
            | Self::DropView(_)
            | Self::Extension(_)
            | Self::Index(
                IndexStatement::Create(_)
                | IndexStatement::Reindex { .. }
                | IndexStatement::Rename { .. },
            )
            | Self::Index(IndexStatement::Drop { .. } | IndexStatement::DropVector { .. })
            | Self::Policy(PolicyStatement::Create(_) | PolicyStatement::Alter(_))
            | Self::Policy(PolicyStatement::Drop { .. } | PolicyStatement::UpdatePrivilege(_))
            | Self::Routine(_)
            | Self::NoEffect(_)
            | Self::Type(_) => DEFINITION,
            Self::UndoRun(_, UndoMode::Whole)
            | Self::DropUser { .. }
            | Self::RestoreUser { .. }
            | Self::SavedQuery(Q::Save { .. } | Q::Drop { .. } | Q::ClearHistory) => COMMAND,
            Self::ShowNamespaces
            | Self::ShowTables { .. }
            | Self::Describe { .. }
            | Self::ShowStats { .. }
            | Self::ShowCreate(_)
            | Self::Index(IndexStatement::Show { .. })
            | Self::Policy(PolicyStatement::Show { .. }) => returns(C::Listing),
            Self::CreateUser(_) | Self::AlterUser { .. } => COMMAND.secret(),
            Self::ApiKey(ApiKeyStatement::Create { .. }) => returns(C::NewApiKey).secret(),
            Self::ApiKey(ApiKeyStatement::Drop { .. }) => COMMAND.secret(),
            Self::ApiKey(ApiKeyStatement::Show) => returns(C::Listing).secret(),
            // A backup directory is always the leader's, whichever node receives the statement.
            Self::Backup(BackupStatement::Backup(_)) => returns(C::BackupJob).on(LEADER),
            Self::Backup(BackupStatement::Show(_)) => returns(C::Backups).on(LEADER),
            Self::Backup(BackupStatement::Restore(_)) => returns(C::RestoreJob),
            Self::UserData(UserDataStatement::Restore(restore)) => match restore.mode {
                RestoreMode::Write => returns(C::UserRestore).on(LEADER),
                RestoreMode::DryRun => returns(C::UserRestoreDryRun).on(LEADER),
            },
            Self::UserData(UserDataStatement::Export { .. })
            | Self::UserData(UserDataStatement::ShowExports { .. }) => returns(C::Exports),
            Self::KillLiveQuery { id } | Self::KillQuery { id } | Self::KillSession { id } => {
                COMMAND.on(RequiredNode::OfActivity(id))
            }
            Self::Storage(statement) => of_storage(statement).secret(),
            Self::Cluster(statement) => of_cluster(statement).after(ReadBarrier::Cluster),
            Self::CheckDatabase { .. } => returns(C::Violations).top_level(),
            Self::Topic(statement) => of_topic(statement),
            Self::Connector(statement) => of_connector(&statement.action),
        }
    }

    #[inline]
    #[must_use]
    pub fn kind(&self) -> StatementKind<'_> {
        self.properties().kind
    }

    /// Returns the statement inside EXECUTE AS USER, or else this statement.
    #[inline]
    #[must_use]
    pub fn without_execute_as(&self) -> &Self {
        if let Self::ExecuteAs { statement, .. } = self {
            return statement;
        }
        self
    }

    #[inline]
    #[must_use]
    pub fn as_write(&self) -> Option<Write<'_>> {
        let StatementKind::Write(write) = self.kind() else {
            return None;
        };
        Some(write)
    }

    /// Returns the first table that the statement writes, or `None` if it names none.
    #[inline]
    #[must_use]
    pub fn written_table(&self) -> Option<&TableRef> {
        match self.as_write()? {
            Write::Insert(Insert { table, .. })
            | Write::Update(Update { table, .. })
            | Write::Delete(Delete { table, .. })
            | Write::Truncate(table) => Some(table),
            Write::Ctes(writes) => writes.parts.first()?.written_table(),
            Write::Call(_) => None,
        }
    }

    /// Returns the LIMIT of an UPDATE or DELETE, if it has one.
    #[inline]
    #[must_use]
    pub fn write_limit(&self) -> Option<&WriteLimit> {
        match self.as_write()? {
            Write::Update(update) => update.limit.as_ref(),
            Write::Delete(delete) => delete.limit.as_ref(),
            Write::Insert(_) | Write::Truncate(_) | Write::Ctes(_) | Write::Call(_) => None,
        }
    }

    /// Returns the RETURNING list of a write of one table.
    #[must_use]
    pub fn returning(&self) -> &[ast::SelectItem] {
        match self.as_write() {
            Some(Write::Insert(insert)) => &insert.returning,
            Some(Write::Update(update)) => &update.returning,
            Some(Write::Delete(delete)) => &delete.returning,
            Some(Write::Truncate(_) | Write::Ctes(_) | Write::Call(_)) | None => &[],
        }
    }
}

/// Jobs run only on the leader, which also coordinates the other nodes' work on a storage.
fn of_storage(statement: &StorageStatement) -> Properties<'_> {
    use {ResultColumns as C, StorageStatement as S};
    match statement {
        S::Create { .. } | S::Alter { .. } | S::TakeLease { .. } => COMMAND,
        S::ShowStorages | S::ShowManifest(_) => returns(C::Listing),
        S::Drop { .. } | S::Discard { .. } => COMMAND.on(LEADER),
        S::Check { .. } | S::CheckExtended { .. } => returns(C::StorageCheck).on(LEADER),
        S::Flush(_) | S::Compact(_) => returns(C::StorageJobs).on(LEADER),
        S::KillJob { id } => COMMAND.on(RequiredNode::OfJob(id)),
    }
}

fn of_cluster(statement: &ClusterStatement) -> Properties<'_> {
    use ClusterStatement as S;
    returns(match statement {
        S::Status | S::List => ResultColumns::Listing,
        S::Join { .. } | S::Leave { .. } => ResultColumns::Membership,
        S::Check => ResultColumns::ClusterCheck,
        S::Snapshot
        | S::TransferLeader { .. }
        | S::Stepdown
        | S::TriggerElection
        | S::Rebalance => ResultColumns::GroupActions,
        S::Split(_) | S::RecoverGroup(_) => ResultColumns::None,
    })
}

fn of_topic(statement: &TopicStatement) -> Properties<'_> {
    use TopicStatement as S;
    match statement {
        S::Alter {
            change: AlterTopic::DropGroup { .. },
            ..
        }
        | S::ResolveFailed { .. }
        | S::Clear { .. } => COMMAND,
        S::Create { .. } | S::Alter { .. } | S::Drop { .. } => DEFINITION,
        S::Show => returns(ResultColumns::Listing),
        // The engine runs a consumer's statements on the leader, or catches up itself.
        S::Report { .. } => COMMAND.after(ReadBarrier::None),
        S::Consume { consume, .. } => Properties {
            is_long_poll: !consume.wait.is_zero(),
            ..returns(ResultColumns::Messages).after(ReadBarrier::None)
        },
    }
}

/// The parser accepts a connector's secrets only as literals, which are never logged.
fn of_connector(action: &ConnectorAction) -> Properties<'_> {
    use ConnectorAction as A;
    match action {
        A::Create {
            kind: NewConnector::Schedule { .. },
            ..
        } => DEFINITION.top_level(),
        A::Create { .. } | A::Alter(_) | A::Drop(_) => DEFINITION,
    }
}

const LEADER: RequiredNode<'static> = RequiredNode::Leader;

/// A utility statement that returns no rows.
const COMMAND: Properties<'static> = returns(ResultColumns::None);

const DEFINITION: Properties<'static> = COMMAND.kind(StatementKind::Definition);

/// Returns the properties of a utility statement that any node can run.
const fn returns(columns: ResultColumns) -> Properties<'static> {
    Properties {
        kind: StatementKind::Utility,
        columns,
        node: RequiredNode::Any,
        barrier: ReadBarrier::Full,
        execute_as: None,
        has_secrets: false,
        is_long_poll: false,
        allows_execute_as: true,
    }
}

impl<'a> Properties<'a> {
    const fn kind(self, kind: StatementKind<'a>) -> Self {
        Self { kind, ..self }
    }

    const fn on(self, node: RequiredNode<'a>) -> Self {
        Self { node, ..self }
    }

    const fn after(self, barrier: ReadBarrier) -> Self {
        Self { barrier, ..self }
    }

    const fn secret(mut self) -> Self {
        self.has_secrets = true;
        self
    }

    const fn top_level(mut self) -> Self {
        self.allows_execute_as = false;
        self
    }
}
