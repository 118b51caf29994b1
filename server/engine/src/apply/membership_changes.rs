//! Records which users' memberships a write changes, in the same commit as the write (I16).
//!
//! A membership is a row that a policy's subquery reads, such as a user's row in a table of chat room members. Cached
//! policy filters and resumed subscriptions are validated against these records, and current subscribers are notified.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_model::{
    Change, ChangeKind, MemberQuery, Policy, Row, SeqId, TableNumber, UserId, Value,
};
use kalam_store::system_records::MEMBER_CHANGES;
use kalam_store::{Batch, Layouts, Reader};

use super::Applier;

/// The distinct membership subqueries of all policies, by the table that they read.
pub(super) type MemberQueries = BTreeMap<TableNumber, Vec<Arc<MemberQuery>>>;

/// The user name under which a change that may affect all users is recorded. No real user has this name.
const ALL_USERS: &str = "";

/// A change to a row that a policy's subquery reads.
#[derive(Clone, Debug)]
pub(crate) struct MembershipChange {
    pub(crate) table: TableNumber,
    pub(crate) seq: SeqId,
    /// The affected membership, or `None` if any user may be affected.
    pub(crate) member: Option<AffectedMembership>,
}

/// A value that was possibly added to or removed from a subquery's result for one user.
#[derive(Clone, Debug)]
pub(crate) struct AffectedMembership {
    pub(crate) user: UserId,
    pub(crate) query: Arc<MemberQuery>,
    pub(crate) value: Value,
}

/// Returns the seq of the last change to `user`'s memberships in `table`.
pub(crate) fn changed_at(
    reader: &impl Reader,
    table: TableNumber,
    user: &UserId,
) -> Result<SeqId, kalam_store::Error> {
    let of = |name: &str| MEMBER_CHANGES.get(reader, &(table, name.to_owned()));
    Ok(of(ALL_USERS)?.max(of(user.as_str())?).unwrap_or_default())
}

impl MembershipChange {
    pub(crate) const fn for_all_users(table: TableNumber, seq: SeqId) -> Self {
        Self {
            table,
            seq,
            member: None,
        }
    }

    /// Returns the memory used, for enforcing queue limits.
    pub(crate) fn memory_bytes(&self) -> usize {
        let heap_bytes =
            |member: &AffectedMembership| member.user.as_str().len() + member.value.heap_bytes();
        size_of::<Self>() + self.member.as_ref().map_or(0, heap_bytes)
    }

    /// Returns the membership changes that a row change causes for one subquery. An update to columns that the subquery
    /// does not use, such as a read marker, causes none.
    pub(super) fn from_row_change(change: &Change, query: &Arc<MemberQuery>) -> Vec<Self> {
        let table = &change.table;
        let value_in = |row: &'_ Row, id| Some(row.0[table.position_of(id)?].clone());
        let rows = match &change.kind {
            ChangeKind::Insert { new: row } | ChangeKind::Delete { old: row, .. } => vec![row],
            ChangeKind::Update { old, new, .. } => {
                let is_same = query
                    .columns()
                    .all(|id| value_in(old, id) == value_in(new, id));
                if is_same { Vec::new() } else { vec![old, new] }
            }
        };
        let of_row = |row: &Row| {
            let Value::Text(name) = value_in(row, query.user_column)? else {
                return None;
            };
            let member = AffectedMembership {
                user: UserId::new(name)?,
                query: Arc::clone(query),
                value: value_in(row, query.selected)?,
            };
            Some(Self {
                table: table.number,
                seq: change.seq,
                member: Some(member),
            })
        };
        rows.into_iter().filter_map(of_row).collect()
    }

    pub(super) fn store(&self, batch: &mut Batch) {
        let member = self.member.as_ref();
        let name = member.map_or(ALL_USERS, |member| member.user.as_str());
        MEMBER_CHANGES.put(batch, &(self.table, name.to_owned()), &self.seq);
    }
}

pub(super) fn member_queries(schemas: &BTreeMap<TableNumber, Arc<Layouts>>) -> MemberQueries {
    let mut found = MemberQueries::new();
    let policies = schemas
        .values()
        .flat_map(|schema| schema.current().each_policy());
    for query in policies.flat_map(Policy::member_queries) {
        let known = found.entry(query.table).or_default();
        if !known.iter().any(|other| **other == *query) {
            known.push(Arc::new(query.clone()));
        }
    }
    found
}

impl Applier {
    /// Recomputes the membership subqueries after policies were created or dropped. Changes are recorded only for
    /// existing subqueries, so a table whose subqueries differ is marked as changed for all users.
    pub(super) fn refresh_member_queries(&mut self, batch: &mut Batch) {
        let before = std::mem::replace(&mut self.member_queries, member_queries(&self.schemas));
        for table in self.schemas.keys() {
            if before.get(table) != self.member_queries.get(table) {
                MembershipChange::for_all_users(*table, self.last_seq).store(batch);
            }
        }
    }
}
