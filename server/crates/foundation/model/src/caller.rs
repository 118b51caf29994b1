//! The caller of a statement, and the permission checks that depend on its role.

use kalam_link_core::{Role, UserId};
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::agent_grant::AgentGrant;
use crate::routine::{RoutineDef, Security};
use crate::slice_scope::Scope;
use crate::table::{AccessLevel, ColumnId, TableDef, TableKind, WriteLevel};
use crate::user::UserRecord;

/// The authenticated user that a statement runs as.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// The effective user. The statement is scoped to this user's rows, and CURRENT_USER() returns this name.
    pub user: UserId,
    /// The role of `user`.
    pub role: Role,
    /// The user who sent the request, if it impersonates `user` with EXECUTE AS USER.
    pub actor: Option<UserId>,
    /// Whether the actor has chosen exactly the permissions of `user`, with EXECUTE AS ROLE or SET ROLE.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_role: bool,
    /// The permissions of the routine whose body is running, or `None` for a client's own statement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub routine: Option<Security>,
    /// Whether the server is running a procedure that a setting names, such as `accounts.on_sign_in`. It needs no grant.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_hook: bool,
    /// The application's own settings of a PostgreSQL connection, by lower-case name. They grant nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<Arc<BTreeMap<String, String>>>,
    /// The restrictions of an agent token. They also hold inside routines.
    #[serde(
        skip_deserializing,
        skip_serializing_if = "Option::is_none",
        serialize_with = "never_sent"
    )]
    pub agent: Option<Arc<AgentGrant>>,
}

/// Keeps an agent's statements on their node, because without its grant another node would run them with all of the user's permissions.
fn never_sent<T, S: Serializer>(_: &T, _: S) -> Result<S::Ok, S::Error> {
    Err(serde::ser::Error::custom(
        "I25: an agent's caller is never serialized",
    ))
}

/// A class of operations that a role may be allowed to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Read,
    Write,
    CreateTable(TableKind),
    /// ALTER and DROP of any table, CREATE and DROP of views.
    ChangeTable,
    /// Management of namespaces, storages, users, jobs and the cluster.
    Administer,
    /// Consumption of topics, which hold rows of all users.
    Consume,
}

/// The reason why a caller may not access a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessDenied {
    /// The caller may not know that the table exists, so the error must be the same as for a missing table.
    Hidden,
    /// The caller can see the table but lacks permission for this operation.
    Forbidden,
}

impl Caller {
    #[must_use]
    pub fn new(user: UserId, role: Role) -> Self {
        Self {
            user,
            role,
            actor: None,
            is_role: false,
            routine: None,
            is_hook: false,
            settings: None,
            agent: None,
        }
    }

    #[must_use]
    pub fn as_agent(&self, grant: Arc<AgentGrant>) -> Self {
        Self {
            agent: Some(grant),
            ..self.clone()
        }
    }

    /// Returns whether a lower-case name can be that of an application's setting.
    #[must_use]
    pub fn is_setting(name: &str) -> bool {
        const RESERVED: [&str; 4] = ["kalam", "request", "hnsw", "ivfflat"];
        name.split_once('.').is_some_and(|(prefix, rest)| {
            !RESERVED.contains(&prefix) && !prefix.is_empty() && !rest.is_empty()
        })
    }

    /// Returns the caller of a body's statements. A routine that a definer calls is a definer too. The role is at most `dba`,
    /// because a `dba` may have written the body.
    #[must_use]
    pub fn in_routine(&self, security: Security) -> Self {
        Self {
            role: self.role.min(Role::Dba),
            routine: Some(if self.is_definer() {
                Security::Definer
            } else {
                security
            }),
            ..self.clone()
        }
    }

    #[must_use]
    pub fn is_definer(&self) -> bool {
        self.routine == Some(Security::Definer)
    }

    /// Returns whether the caller may call the routine, and see it in listings.
    #[must_use]
    pub fn may_call(&self, routine: &RoutineDef) -> bool {
        self.role.is_admin()
            || self.is_definer()
            || self.is_hook
            || routine.grantees.iter().any(|role| *role <= self.role)
    }

    /// Returns whether the caller's role allows the action. Access to the rows of a table is checked by
    /// [`may_read`](Self::may_read) and [`may_write`](Self::may_write).
    #[must_use]
    pub fn may(&self, action: Action) -> bool {
        match action {
            Action::Read | Action::Write => true,
            Action::CreateTable(_) | Action::Consume => self.role >= Role::Service,
            Action::ChangeTable | Action::Administer => self.role.is_admin(),
        }
    }

    /// Returns whether the table is visible to the caller.
    #[must_use]
    pub fn can_see(&self, table: &TableDef) -> bool {
        match table.kind {
            _ if (self.agent.as_ref())
                .is_some_and(|grant| !grant.tables.contains_key(&table.number)) =>
            {
                false
            }
            TableKind::User | TableKind::Stream => true,
            TableKind::Shared if self.role == Role::Service => !is_migration_history(table),
            TableKind::Shared => {
                self.role.is_admin()
                    || self.is_definer()
                    || table.policies.is_some()
                    || table.options.access_level == AccessLevel::Public
            }
        }
    }

    /// Returns whether row-level security applies to the caller's reads and writes of this table (I16).
    #[must_use]
    pub fn is_subject_to_policies(&self, table: &TableDef) -> bool {
        self.role == Role::User && table.policies.is_some() && !self.is_definer()
    }

    /// Checks that the caller may read `table`, and returns the scope to read.
    pub fn may_read(&self, table: &TableDef) -> Result<Scope, AccessDenied> {
        if self.can_see(table) {
            Ok(self.scope(table))
        } else {
            Err(AccessDenied::Hidden)
        }
    }

    /// Checks that the caller may write `table`, and returns the scope to write.
    pub fn may_write(&self, table: &TableDef) -> Result<Scope, AccessDenied> {
        let scope = self.may_read(table)?;
        if self.writes_as_service(table)
            || table.policies.is_some()
            || table.write_level() == WriteLevel::Public
        {
            Ok(scope)
        } else {
            Err(AccessDenied::Forbidden)
        }
    }

    /// Returns whether a caller who may write `table` may also update this column.
    #[must_use]
    pub fn may_update(&self, table: &TableDef, column: ColumnId) -> bool {
        table.options.updatable_columns.contains(column) || self.writes_as_service(table)
    }

    /// Returns whether a caller who may write `table` must not delete other users' rows. That holds for a public STREAM
    /// table without policies, which every user may write by default.
    #[must_use]
    pub fn deletes_only_own_rows(&self, table: &TableDef) -> bool {
        table.kind == TableKind::Stream
            && table.has_one_scope()
            && table.policies.is_none()
            && !self.writes_as_service(table)
    }

    /// A service can only write to a user's slice through EXECUTE AS USER, which the role `user` may not run. Such a
    /// write to a per-user table therefore counts as a write by a service.
    fn writes_as_service(&self, table: &TableDef) -> bool {
        self.role >= Role::Service
            || self.is_definer()
            || (self.actor.is_some() && !self.is_role && !table.has_one_scope())
    }

    /// Returns whether the caller's role and this account's setting allow impersonation. That is final for an administrator.
    /// A service also needs a grant, which `Users::may_impersonate` in the engine checks.
    #[must_use]
    pub fn may_impersonate(&self, account: &UserRecord) -> bool {
        self.may_act_as(account.role) && !self.is_denied_by(account)
    }

    /// Returns whether `account` denies impersonation to the caller. The setting does not apply to the account itself
    /// or to administrators.
    #[must_use]
    pub fn is_denied_by(&self, account: &UserRecord) -> bool {
        account.denies_impersonation() && account.id != self.user && !self.role.is_admin()
    }

    /// Returns whether the caller's role may impersonate accounts that have the role `target`. A service may
    /// impersonate users and services, a dba also other dbas, and the system role anyone. To check a specific account,
    /// use [`may_impersonate`](Self::may_impersonate).
    #[must_use]
    pub fn may_act_as(&self, target: Role) -> bool {
        match self.role {
            Role::User => false,
            Role::Service => target <= Role::Service,
            Role::Dba => target <= Role::Dba,
            Role::System => true,
        }
    }

    /// Returns a caller that impersonates `user`, and remembers the original caller as the actor.
    #[must_use]
    pub fn acting_as(&self, user: UserId, role: Role) -> Self {
        Self {
            user,
            role,
            actor: Some(self.actor.clone().unwrap_or_else(|| self.user.clone())),
            is_role: false,
            settings: self.settings.clone(),
            routine: None,
            is_hook: false,
            agent: self.agent.clone(),
        }
    }

    /// Returns the caller's scope in `table`. This is the only place where a scope is derived from a caller (I8).
    fn scope(&self, table: &TableDef) -> Scope {
        if table.has_one_scope() {
            Scope::Shared
        } else {
            Scope::User(self.user.clone())
        }
    }
}

/// Returns whether `kalam migrate` keeps its history in this table. A service could otherwise make it skip a migration, or
/// guess a password from a checksum.
fn is_migration_history(table: &TableDef) -> bool {
    let rest = table.id.namespace.as_str().strip_prefix("kalam_migrations");
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('_'))
}

#[cfg(test)]
mod tests;
