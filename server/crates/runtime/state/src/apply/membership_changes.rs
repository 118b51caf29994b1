//! Records which users' memberships a write changes, in the same commit as the write (I16).
//!
//! A membership is a row that a policy's subquery reads, such as a user's row in a table of chat room members. Cached
//! policy filters and resumed subscriptions are validated against these records, and current subscribers are notified.
//!
//! The rows of a nested subquery, such as the members of a user's organisations, name no single user whom they affect.
//! Changes to them are recorded by the value that the subquery looks up.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_model::user_column;
use kalam_model::{
    Change, ChangeKind, ColumnId, LookupKey, MemberLookup, MemberQuery, Policy, Row, SeqId,
    TableNumber, UserId, Value,
};
use kalam_store::key_encoding::encode_key;
use kalam_store::system_records::{LOOKUP_CHANGES, MEMBER_CHANGES};
use kalam_store::{Batch, Layouts, Reader};

use super::Applier;

/// The distinct membership subqueries of all policies, by the table that they read.
pub(super) type MemberQueries = BTreeMap<TableNumber, Vec<Arc<MemberQuery>>>;

/// The user name under which a change that may affect all users is recorded. No real user has this name.
const ALL_USERS: &str = "";

/// A change to a row that a policy's subquery reads.
#[derive(Clone, Debug)]
pub struct MembershipChange {
    pub table: TableNumber,
    pub seq: SeqId,
    /// The affected membership, or `None` if the change names no user.
    pub member: Option<AffectedMembership>,
    /// The affected rows of a nested subquery. If this is `None` too, any user may be affected.
    pub nested: Option<NestedChange>,
}

/// A value that was possibly added to or removed from a subquery's result for one user.
#[derive(Clone, Debug)]
pub struct AffectedMembership {
    pub user: UserId,
    pub query: Arc<MemberQuery>,
    /// The first selected value, or NULL if the subquery selects none.
    pub value: Value,
}

/// A change to the result of a nested subquery, for the users whose policy filters have looked up `key`.
#[derive(Clone, Debug)]
pub struct NestedChange {
    pub query: Arc<MemberQuery>,
    pub key: LookupKey,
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

/// Returns the seq of the last change to the rows of `table` whose lookup keys have these hashes.
pub(crate) fn lookups_changed_at(
    reader: &impl Reader,
    table: TableNumber,
    hashes: impl IntoIterator<Item = u64>,
) -> Result<SeqId, kalam_store::Error> {
    let mut newest = MEMBER_CHANGES.get(reader, &(table, ALL_USERS.to_owned()))?;
    for hash in hashes {
        newest = newest.max(LOOKUP_CHANGES.get(reader, &(table, hash))?);
    }
    Ok(newest.unwrap_or_default())
}

/// Returns the key of the rows that have `value` in `column`, or `None` for NULL, which no subquery looks up.
pub(crate) fn lookup_key(table: TableNumber, column: ColumnId, value: &Value) -> Option<LookupKey> {
    Some(LookupKey::new(table, column, &encode_key(&[value])?))
}

impl MembershipChange {
    pub const fn for_all_users(table: TableNumber, seq: SeqId) -> Self {
        Self {
            table,
            seq,
            member: None,
            nested: None,
        }
    }

    /// Returns the memory used, for enforcing queue limits.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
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
            let mut found = Self::for_all_users(table.number, change.seq);
            match (query.lookup, value_in(row, query.lookup_column)?) {
                (MemberLookup::CurrentUser, name) => {
                    let selected = query.selected.first();
                    found.member = Some(AffectedMembership {
                        user: user_column::user_of(&name)?,
                        query: Arc::clone(query),
                        value: selected.map_or(Some(Value::Null), |id| value_in(row, *id))?,
                    });
                }

                (MemberLookup::Nested, value) => {
                    found.nested = Some(NestedChange {
                        query: Arc::clone(query),
                        key: lookup_key(table.number, query.lookup_column, &value)?,
                    });
                }
            }
            Some(found)
        };
        rows.into_iter().filter_map(of_row).collect()
    }

    pub(super) fn store(&self, batch: &mut Batch) {
        if let Some(nested) = &self.nested {
            for key in [nested.key, LookupKey::any(self.table)] {
                LOOKUP_CHANGES.put(batch, &(key.table, key.hash), &self.seq);
            }
            return;
        }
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
