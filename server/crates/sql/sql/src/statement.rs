//! The typed form of every SQL statement, as the parser returns it.
//!
//! Expressions remain sqlparser ASTs. The executor compiles simple ones itself and passes the others to the planner.

mod properties;

use kalam_link_core::{DataType, Role};
use kalam_model::OwnerCheck;
use kalam_model::{
    AccessLevel, ColumnType, DeclaredType, FlushPolicy, Identity, Impersonation, OnPurge, Quota,
    TableKind, WriteLevel,
};
use sqlparser::ast;

use crate::limit_clause::Limit;
use crate::parse::api_key::ApiKeyStatement;
use crate::parse::backup::BackupStatement;
use crate::parse::call::Call;
use crate::parse::cluster::ClusterStatement;
use crate::parse::cold_tier::StorageStatement;
use crate::parse::connector::ConnectorStatement;
use crate::parse::constraint::{ConstraintChange, NewConstraint};
use crate::parse::enum_type::TypeStatement;
use crate::parse::extension::ExtensionStatement;
use crate::parse::index::IndexStatement;
use crate::parse::policy::PolicyStatement;
use crate::parse::routine::RoutineStatement;
use crate::parse::saved_query::SavedQueryStatement;
use crate::parse::topic::TopicStatement;
use crate::parse::transaction::{TransactionControl, TransactionModes};
use crate::parse::user_data::UserDataStatement;
use crate::subscribe::live_select::LiveSelect;
pub use properties::{Properties, ReadBarrier, RequiredNode, ResultColumns, StatementKind, Write};

/// The name of a table, view, index or topic. Unquoted names are folded to lower case. Without a namespace, the
/// request's default namespace applies.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TableRef {
    pub namespace: Option<String>,
    pub name: String,
}

/// The behaviour of CREATE when the object exists, or of DROP when it does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfExists {
    /// `IF [NOT] EXISTS`: the statement does nothing.
    Ignore,
    Fail,
}

/// A parsed SQL statement.
#[expect(
    clippy::large_enum_variant,
    reason = "statements are created one at a time"
)]
#[derive(Clone, Debug, PartialEq)]
pub enum Statement {
    // Queries, DML and transactions.
    /// SELECT, VALUES, WITH or a set operation. It has passed the allow-list, so it has no INTO, locks or file access.
    Select(Box<ast::Query>),
    Explain {
        analyze: bool,
        verbose: bool,
        query: Box<ast::Query>,
    },
    Insert(Box<Insert>),
    Update(Box<Update>),
    Delete(Box<Delete>),
    CteWrites(CteWrites),
    Truncate {
        table: TableRef,
    },
    Call(Call),
    /// A DO block that contains DDL, and therefore commits each statement separately.
    DoWithDdl {
        body: String,
    },
    Begin(TransactionModes),
    Commit,
    Rollback,
    TransactionControl(TransactionControl),
    ExecuteAs {
        user: ImpersonatedUser,
        statement: Box<Statement>,
    },
    /// An INSERT, UPDATE or DELETE without RETURNING, which runs once for each user.
    ExecuteForAllUsers(Box<Statement>),
    UndoRun(RunId, UndoMode),

    // Namespaces.
    CreateNamespace {
        name: String,
        if_exists: IfExists,
    },
    AlterNamespace {
        name: String,
        description: Option<String>,
    },
    DropNamespace {
        name: String,
        if_exists: IfExists,
        cascade: bool,
    },
    /// CHECK DATABASE, or CHECK TABLE.
    CheckDatabase {
        table: Option<TableRef>,
    },
    ShowNamespaces,
    UseNamespace {
        name: String,
    },

    // Tables and views.
    CreateTable(Box<CreateTable>),
    CreateTableFrom(Box<CreateTableFrom>),
    AlterTable {
        table: TableRef,
        if_exists: IfExists,
        change: AlterTable,
    },
    /// `kind` is the table type, if the statement names one. Dropping a table of another type is then an error.
    DropTable {
        tables: DropList,
        kind: Option<TableKind>,
    },
    CreateView(Box<CreateView>),
    DropView(DropList),
    ShowTables {
        namespace: Option<String>,
    },
    Describe {
        table: TableRef,
        history: bool,
    },
    ShowStats {
        table: TableRef,
    },
    ShowCreate(ShowCreate),

    Index(IndexStatement),
    Extension(ExtensionStatement),
    Policy(PolicyStatement),
    /// Functions, procedures and triggers.
    Routine(Box<RoutineStatement>),
    /// DDL for a property that KalamDB does not store, such as an owner. A notice of the parser says so. The tables must exist.
    NoEffect(Vec<TableRef>),
    Type(Box<TypeStatement>),
    /// Storages, segments and jobs.
    Storage(Box<StorageStatement>),
    Cluster(ClusterStatement),
    Backup(BackupStatement),

    // Users.
    CreateUser(CreateUser),
    AlterUser {
        user: String,
        change: AlterUser,
    },
    DropUser {
        user: String,
        if_exists: IfExists,
        purges: bool,
    },
    RestoreUser {
        user: String,
    },
    ApiKey(ApiKeyStatement),
    UserData(UserDataStatement),

    // Live queries.
    Subscribe(Box<LiveSelect>),
    KillLiveQuery {
        id: String,
    },
    KillQuery {
        id: String,
    },
    KillSession {
        id: String,
    },

    SavedQuery(SavedQueryStatement),
    /// Topics and their consumers.
    Topic(Box<TopicStatement>),
    /// Sinks, sources and schedules.
    Connector(Box<ConnectorStatement>),
}

/// A statement whose WITH clause contains writes.
#[derive(Clone, Debug, PartialEq)]
pub struct CteWrites {
    /// The writes of the WITH clause in order, and then the main statement, which is a query or a write.
    pub parts: Vec<Statement>,
}

impl CteWrites {
    /// The namespace in which the later parts find the returned rows of part 0 as the table `_0`, and so on. No real
    /// namespace begins with an underscore.
    pub const NAMESPACE: &str = "_returning";
}

/// The user that EXECUTE AS names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImpersonatedUser {
    Name(String),
    /// A 0-based parameter index.
    Parameter(usize),
    /// The name in EXECUTE AS ROLE, whose statement has exactly the user's permissions.
    RoleName(String),
    /// The 0-based parameter index in EXECUTE AS ROLE.
    RoleParameter(usize),
}

impl ImpersonatedUser {
    #[must_use]
    pub const fn is_role(&self) -> bool {
        matches!(self, Self::RoleName(_) | Self::RoleParameter(_))
    }
}

/// The agent's run that UNDO RUN names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunId {
    Literal(String),
    /// A 0-based parameter index.
    Parameter(usize),
}

/// The last clause of UNDO RUN, which decides what a conflict does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UndoMode {
    /// A conflict fails the statement.
    Whole,
    SkipConflicts,
    /// Skips conflicts, and deletes the journal rows of the undone changes.
    Restart,
}

/// A parsed INSERT statement.
#[derive(Clone, Debug, PartialEq)]
pub struct Insert {
    /// The CTEs that subqueries in VALUES can read. The CTEs before INSERT … SELECT are part of its query.
    pub with: Option<ast::With>,
    pub table: TableRef,
    pub alias: Option<String>,
    /// The column list. If it is empty, all columns are assigned in table order.
    pub columns: Vec<String>,
    /// Whether the statement has OVERRIDING SYSTEM VALUE.
    pub overrides_identity: bool,
    pub source: InsertSource,
    pub conflict: Option<OnConflict>,
    /// Empty without RETURNING.
    pub returning: Vec<ast::SelectItem>,
}

/// The rows that an INSERT adds.
#[derive(Clone, Debug, PartialEq)]
pub enum InsertSource {
    /// Rows of expressions; `DEFAULT` is [`Cell::Default`].
    Values(Vec<Vec<Cell>>),
    Query(Box<ast::Query>),
}

#[expect(
    clippy::large_enum_variant,
    reason = "nearly every value is an expression"
)]
/// A value in VALUES or SET: an expression or the keyword DEFAULT.
#[derive(Clone, Debug, PartialEq)]
pub enum Cell {
    Default,
    Expr(ast::Expr),
}

/// The ON CONFLICT clause of an INSERT.
#[derive(Clone, Debug, PartialEq)]
pub struct OnConflict {
    /// The columns of the conflict target. Only DO NOTHING may have no columns, expressions or constraint.
    pub target: Vec<String>,
    /// The keys of the conflict target that are not columns.
    pub expressions: Vec<ast::Expr>,
    /// The WHERE clause of the conflict target, which selects partial indexes.
    pub predicate: Option<ast::Expr>,
    /// The name after ON CONSTRAINT.
    pub constraint: Option<String>,
    pub action: ConflictAction,
}

/// The action of an ON CONFLICT clause: DO NOTHING or DO UPDATE.
#[expect(clippy::large_enum_variant, reason = "a statement has at most one")]
#[derive(Clone, Debug, PartialEq)]
pub enum ConflictAction {
    Nothing,
    /// DO UPDATE. In its expressions, `excluded.c` is the proposed row, and `c` or `t.c` is the existing row.
    Update {
        assignments: Vec<Assignment>,
        filter: Option<ast::Expr>,
    },
}

/// One `column = value` item of a SET list.
#[derive(Clone, Debug, PartialEq)]
pub struct Assignment {
    pub column: String,
    pub value: Cell,
}

/// A parsed UPDATE statement.
#[derive(Clone, Debug, PartialEq)]
pub struct Update {
    pub table: TableRef,
    pub alias: Option<String>,
    pub sources: WriteSources,
    pub assignments: Vec<Assignment>,
    pub filter: Option<ast::Expr>,
    pub limit: Option<WriteLimit>,
    pub returning: Vec<ast::SelectItem>,
}

/// A parsed DELETE statement.
#[derive(Clone, Debug, PartialEq)]
pub struct Delete {
    pub table: TableRef,
    pub alias: Option<String>,
    pub sources: WriteSources,
    pub filter: Option<ast::Expr>,
    pub limit: Option<WriteLimit>,
    pub returning: Vec<ast::SelectItem>,
}

/// The relations that an UPDATE or DELETE can read besides its own table.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WriteSources {
    pub with: Option<ast::With>,
    /// The tables of `UPDATE … FROM` or `DELETE … USING`.
    pub from: Vec<ast::TableWithJoins>,
}

impl WriteSources {
    /// Returns whether the statement joins its table with others.
    #[must_use]
    pub const fn has_join(&self) -> bool {
        !self.from.is_empty()
    }
}

/// The `[ORDER BY …] LIMIT n` clause of an UPDATE or DELETE.
#[derive(Clone, Debug, PartialEq)]
pub struct WriteLimit {
    /// Empty without ORDER BY, in which case any of the matching rows may be chosen.
    pub order_by: Vec<ast::OrderByExpr>,
    pub rows: Limit,
}

/// A parsed CREATE TABLE statement.
#[derive(Clone, Debug, PartialEq)]
pub struct CreateTable {
    pub table: TableRef,
    pub if_exists: IfExists,
    pub kind: TableKind,
    pub columns: Vec<NewColumn>,
    /// The key columns in key order, from either a column constraint or a table constraint.
    pub primary_key: Vec<String>,
    /// The column constraints and table constraints. The primary key is among them only if it has a name.
    pub constraints: Vec<NewConstraint>,
    pub options: NewOptions,
}

/// A CREATE TABLE statement that takes its columns from a query or from another table.
#[derive(Clone, Debug, PartialEq)]
pub struct CreateTableFrom {
    /// The table without columns. Its primary key is empty unless the statement names one.
    pub create: CreateTable,
    pub source: ColumnSource,
}

/// The origin of a new table's columns.
#[derive(Clone, Debug, PartialEq)]
pub enum ColumnSource {
    /// `AS query`. `names` replaces the names of the query's first columns.
    Query {
        query: Box<ast::Query>,
        names: Vec<String>,
        with_data: bool,
    },
    /// `(LIKE table)`.
    Like {
        table: TableRef,
        with_defaults: bool,
    },
}

/// The names and options of DROP TABLE or DROP VIEW.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DropList {
    pub names: Vec<TableRef>,
    pub if_exists: IfExists,
    pub behavior: DropBehavior,
}

/// The effect of a DROP on the objects that depend on the dropped object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropBehavior {
    Restrict,
    Cascade,
}

/// A column definition in CREATE TABLE or ADD COLUMN.
#[derive(Clone, Debug, PartialEq)]
pub struct NewColumn {
    pub name: String,
    pub data_type: DataType,
    pub max_chars: Option<u32>,
    pub declared: Option<DeclaredType>,
    pub nullable: bool,
    /// A constant expression. SERIAL, AUTO_INCREMENT and IDENTITY become `nextval()` or `SNOWFLAKE_ID()`.
    pub default: Option<ast::Expr>,
    /// The expression of a generated column.
    pub generation: Option<Box<ast::Expr>>,
    /// Whether IDENTITY has become `SNOWFLAKE_ID()`, although it counts from 1 in other databases.
    pub is_snowflake_identity: bool,
    pub identity: Option<NewIdentity>,
    /// The column constraints of ADD COLUMN. CREATE TABLE lists them with its table constraints.
    pub constraints: Vec<NewConstraint>,
}

/// A `GENERATED … AS IDENTITY` clause.
#[derive(Clone, Debug, PartialEq)]
pub struct NewIdentity {
    pub kind: Identity,
    pub sequence: Option<TableRef>,
    pub start: u64,
}

/// A statement that connects a column with a sequence.
#[derive(Clone, Debug, PartialEq)]
pub enum SequenceChange {
    /// `ALTER SEQUENCE … OWNED BY`.
    Own(TableRef),
    /// `SET DEFAULT nextval('…')`.
    SetDefault(TableRef),
    AddIdentity(NewIdentity),
    /// `SET GENERATED`.
    SetIdentity(Identity),
}

/// The table options that a statement sets. The others keep their current or default values.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NewOptions {
    pub storage_id: Option<String>,
    pub flush_policy: Option<FlushPolicy>,
    pub deleted_retention_hours: Option<u32>,
    pub ttl_seconds: Option<u32>,
    pub access_level: Option<AccessLevel>,
    pub write_level: Option<WriteLevel>,
    pub use_user_storage: Option<bool>,
    pub deletes_on_disconnect: bool,
    /// This option and the next are `Some(None)` if the statement removes them with NULL.
    pub retention_seconds: Option<Option<u32>>,
    pub owner_column: Option<Option<String>>,
    pub on_purge: Option<OnPurge>,
    pub owner_check: Option<OwnerCheck>,
}

/// The change that an ALTER TABLE makes.
#[derive(Clone, Debug, PartialEq)]
pub enum AlterTable {
    AddColumn {
        column: NewColumn,
        if_exists: IfExists,
    },
    DropColumn {
        name: String,
        if_exists: IfExists,
        /// Whether the indexes and constraints on the column are dropped too.
        cascades: bool,
    },
    /// MODIFY COLUMN or ALTER COLUMN … TYPE. `nullable` is set only if the statement has NULL or NOT NULL.
    ModifyColumn {
        name: String,
        new_type: ColumnType,
        nullable: Option<bool>,
        using: Option<Conversion>,
        /// False for MODIFY COLUMN, which never changes a value.
        may_rewrite: bool,
    },
    RenameColumn {
        from: String,
        to: String,
    },
    SetNullable {
        name: String,
        nullable: bool,
    },
    SetDefault {
        name: String,
        default: Option<ast::Expr>,
    },
    SetOptions(NewOptions),
    /// Makes a serial column continue above `used`, unless it already does.
    AdvanceSerial {
        name: String,
        used: u64,
    },
    /// Makes a serial column continue at `next`, or else at its start.
    RestartSerial {
        name: String,
        next: Option<u64>,
    },
    Sequence {
        column: String,
        change: SequenceChange,
    },
    /// ENABLE or DISABLE TRIGGER. Without a name, it applies to all triggers.
    SetTriggers {
        name: Option<String>,
        is_enabled: bool,
    },
    /// ENABLE or DISABLE ROW LEVEL SECURITY.
    SetRowSecurity {
        is_enabled: bool,
    },
    RenameTable {
        to: String,
    },
    /// COMMENT ON COLUMN, or COMMENT ON TABLE if there is no column.
    SetComment {
        column: Option<String>,
        comment: Option<String>,
    },
    Constraint(ConstraintChange),
    /// Two or more changes to columns and constraints.
    Several(Vec<Self>),
}

/// A parsed CREATE VIEW statement.
#[derive(Clone, Debug, PartialEq)]
pub struct CreateView {
    pub view: TableRef,
    pub replace: bool,
    pub columns: Vec<String>,
    pub query: Box<ast::Query>,
}

/// The objects that SHOW CREATE describes.
#[derive(Clone, Debug, PartialEq)]
pub enum ShowCreate {
    /// A table or a view.
    Relation(TableRef),
    Routine(TableRef),
    Schedule(TableRef),
    Type(TableRef),
    /// Namespaces, with all objects in them.
    Namespaces(Vec<String>),
}

/// A parsed CREATE USER statement.
#[derive(Clone, Debug, PartialEq)]
pub struct CreateUser {
    pub user: String,
    pub if_exists: IfExists,
    pub authentication: NewAuthentication,
    pub role: Role,
    pub email: Option<String>,
    pub is_email_verified: bool,
    pub impersonation: Option<Impersonation>,
}

/// The authentication method of a new user. Its `Debug` output omits the password.
#[derive(Clone, PartialEq)]
pub enum NewAuthentication {
    Password(String),
    PasswordHash(String),
    OAuth(Option<String>),
    Internal,
}

impl std::fmt::Debug for NewAuthentication {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Password(_) => "Password(…)",
            Self::PasswordHash(_) => "PasswordHash(…)",
            Self::OAuth(_) => "OAuth(…)",
            Self::Internal => "Internal",
        })
    }
}

/// The change that an ALTER USER makes. Its `Debug` output omits the password.
#[derive(Clone, PartialEq)]
pub enum AlterUser {
    Password(String),
    OAuth(String),
    Role(Role),
    Email(String),
    Storage(String),
    Impersonation(Impersonation),
    /// GRANT IMPERSONATION or REVOKE IMPERSONATION.
    ImpersonationGrant(kalam_model::PrivilegeChange),
    /// `None` restores the default.
    Quota(Option<Quota>),
    /// The value of `kalam.table_type`. `None` resets it.
    TableType(Option<String>),
    /// The value of `kalam.user_rows`. `None` resets it.
    UserRows(Option<kalam_model::UserRowsSetting>),
}

impl std::fmt::Debug for AlterUser {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Password(_) => f.write_str("Password(…)"),
            Self::OAuth(_) => f.write_str("OAuth(…)"),
            Self::Role(role) => write!(f, "Role({role})"),
            Self::Storage(id) => write!(f, "Storage({id})"),
            Self::Impersonation(setting) => write!(f, "Impersonation({setting:?})"),
            Self::ImpersonationGrant(change) => write!(f, "ImpersonationGrant({change:?})"),
            Self::Quota(quota) => write!(f, "Quota({quota:?})"),
            Self::TableType(name) => write!(f, "TableType({name:?})"),
            Self::UserRows(rows) => write!(f, "UserRows({rows:?})"),
            Self::Email(_) => f.write_str("Email(…)"),
        }
    }
}

/// The USING clause of a change of type.
#[derive(Clone, Debug, PartialEq)]
pub struct Conversion {
    pub expr: Box<ast::Expr>,
    /// Whether the expression is only the column, or its cast to the new type.
    pub is_plain: bool,
}
