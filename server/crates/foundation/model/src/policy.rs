//! Row-level security policies in their stored form. They decide which rows of a shared slice the role `user` may read
//! and write.
//!
//! Policies are part of the table's definition, so every change creates a new schema version. Evaluating them for one
//! user at one point in time yields a [`PolicyFilter`](crate::PolicyFilter).

mod condition;
mod stored_condition;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use condition::{
    Condition, Conjunction, MemberLookup, MemberOperator, MemberQuery, Membership, RowFilter,
};

use crate::object_name::TableId;
use crate::table::TableDef;
use crate::timestamp::Timestamp;

/// A row-level security policy. Of the policies that apply to an operation, a row must satisfy one permissive policy
/// and all restrictive ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    pub name: String,
    pub command: PolicyCommand,
    /// The USING condition, which selects the existing rows. An INSERT policy has none, and a restrictive policy may
    /// have none.
    pub using: Option<Condition>,
    /// The WITH CHECK condition, which new rows must satisfy. Defaults to `using`.
    pub check: Option<Condition>,
    pub created_at: Timestamp,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restrictive: bool,
    #[serde(default, skip_serializing_if = "PolicyExpansion::is_empty")]
    pub expansion: PolicyExpansion,
}

/// The other definitions that are compiled into a policy's conditions. A command that changes one of them must also store
/// the recompiled policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyExpansion {
    /// Whether subqueries see only the rows that the user may read. `None` means that they see all rows by default.
    pub security_invoker: Option<bool>,
    /// The tables whose SELECT policies or access levels apply to subqueries, at any depth.
    pub tables: BTreeSet<TableId>,
    /// The inlined functions, apart from those that only the policies of `tables` call.
    pub functions: BTreeSet<TableId>,
    /// Whether subqueries ignore access levels, and apply only row-level security, as in PostgreSQL.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_auto: bool,
    /// Whether a condition of such a policy bypasses other policies if they would recurse. Only a policy that was stored in a
    /// cycle before format 24 has it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_recursive: bool,
    /// Whether the author named no mode, or added `protect_negations`. Other policies then must not hide a row from a negated subquery.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_default: bool,
}

impl PolicyExpansion {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    #[must_use]
    pub fn is_invoker(&self) -> bool {
        self.security_invoker == Some(true)
    }
}

/// The statement type in the FOR clause of a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyCommand {
    All,
    Select,
    Insert,
    Update,
    Delete,
}

/// The operation for which a row is checked against policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PolicyPurpose {
    Read,
    Insert,
    /// The existing row before an UPDATE.
    Update,
    /// The new row that an UPDATE produces.
    UpdateResult,
    Delete,
}

impl PolicyPurpose {
    /// Returns the command whose policies apply, in addition to the policies FOR ALL.
    #[must_use]
    pub const fn command(self) -> PolicyCommand {
        match self {
            Self::Read => PolicyCommand::Select,
            Self::Insert => PolicyCommand::Insert,
            Self::Update | Self::UpdateResult => PolicyCommand::Update,
            Self::Delete => PolicyCommand::Delete,
        }
    }
}

impl Policy {
    /// Returns the policy's condition for `purpose`, or `None` if the policy does not apply to it.
    #[must_use]
    pub fn condition(&self, purpose: PolicyPurpose) -> Option<&Condition> {
        let is_new_row = matches!(purpose, PolicyPurpose::Insert | PolicyPurpose::UpdateResult);
        let check = self.check.as_ref().filter(|_| is_new_row);
        let applies = self.command == purpose.command() || self.command == PolicyCommand::All;
        check.or(self.using.as_ref()).filter(|_| applies)
    }

    pub fn conditions(&self) -> impl Iterator<Item = &Condition> {
        self.using.iter().chain(&self.check)
    }

    /// Returns all subqueries of the policy, including nested ones.
    pub fn member_queries(&self) -> impl Iterator<Item = &MemberQuery> {
        self.conditions().flat_map(Condition::member_queries)
    }
}

impl TableDef {
    /// Returns the table's policies in creation order.
    pub fn each_policy(&self) -> impl Iterator<Item = &Policy> {
        self.policies.iter().flatten()
    }

    /// Returns the conditions that apply to `purpose`, of permissive and restrictive policies alike.
    pub fn conditions(&self, purpose: PolicyPurpose) -> impl Iterator<Item = &Condition> {
        self.each_policy()
            .filter_map(move |policy| policy.condition(purpose))
    }

    /// Returns the subqueries of the conditions that apply to `purpose`, including nested ones.
    pub fn member_queries(&self, purpose: PolicyPurpose) -> impl Iterator<Item = &MemberQuery> {
        self.conditions(purpose).flat_map(Condition::member_queries)
    }

    /// Returns whether the primary key alone decides if a user may read a row. An update then never hides or reveals
    /// the row.
    #[must_use]
    pub fn has_key_only_policies(&self) -> bool {
        self.conditions(PolicyPurpose::Read)
            .all(|condition| condition.root.is_key_only(self))
    }

    /// Returns the policies that apply to reads.
    pub fn read_policies(&self) -> impl Iterator<Item = &Policy> {
        self.each_policy()
            .filter(|policy| policy.condition(PolicyPurpose::Read).is_some())
    }

    /// Returns whether two versions of a table have the same rules for the rows that users may read.
    #[must_use]
    pub fn has_same_read_access(&self, other: &Self) -> bool {
        self.options.access_level == other.options.access_level
            && self.policies.is_some() == other.policies.is_some()
            && self.read_policies().eq(other.read_policies())
    }
}
