//! What the policies of a table mean for one caller in one snapshot (I16).
//!
//! A user's memberships are read once and kept, for all tables, statements and subscriptions. `apply` notes for each user when
//! they changed last, so one read tells whether what is kept is that of the snapshot.

mod memberships;

use std::hash::Hash;
use std::sync::Arc;

use kalam_model::{
    Allowed, Caller, Condition, DataType, MemberQuery, Permit, Purpose, Rule, SeqId, TableDef,
    TableNumber, Timestamp, UserId, ValueSet,
};
use kalam_store::{Slice, SliceReader, Snapshot};
use quick_cache::sync::Cache;

pub use memberships::PendingRows;
pub(crate) use memberships::as_type;

use crate::apply::membership_changes::changed_at;
use crate::catalog::{Catalog, Table};
use crate::error::Error;

/// Memory of each cache. A user with 200 rooms takes 7 KB.
const CACHE_BYTES_MAX: u64 = 64 << 20;

/// Sizes the tables of the caches at first; they grow.
const CACHE_ENTRIES: usize = 1_024;

/// The permits and memberships of the users that were active last.
pub struct Permits {
    permits: Kept<(UserId, TableNumber, u32, Purpose), Option<Arc<Permit>>>,
    members: Kept<(UserId, MemberQuery, DataType), ValueSet>,
}

/// One caller at one moment. The catalog is not older than the snapshot.
#[derive(Clone, Copy)]
pub struct Rights<'a> {
    pub permits: &'a Permits,
    pub caller: &'a Caller,
    pub catalog: &'a Catalog,
    pub snapshot: &'a Snapshot,
}

impl Permits {
    pub(crate) fn new() -> Self {
        Self {
            permits: Kept::new(),
            members: Kept::new(),
        }
    }
}

impl Rights<'_> {
    /// Reads the caller's slice of a table, as far as its policies allow: the scope comes with the permit (I8, I16). `now` decides
    /// which rows of a STREAM table have expired.
    pub async fn reader(self, table: &Table, now: Timestamp) -> Result<SliceReader, Error> {
        let hidden = |_| Error::TableNotFound(table.def.id.clone());
        let scope = self.caller.may_read(&table.def).map_err(hidden)?;
        let slice = Slice::new(table.def.number, &scope);
        let reader = SliceReader::new(self.snapshot, &table.layouts, slice, now);
        Ok(reader.within(self.permit(&table.def, Purpose::Read).await?))
    }

    /// `None` admits every row.
    pub async fn permit(
        self,
        table: &TableDef,
        purpose: Purpose,
    ) -> Result<Option<Arc<Permit>>, Error> {
        if !self.caller.needs_permit(table) {
            return Ok(None);
        }
        let (user, as_of) = (self.caller.user.clone(), self.changed_at(table, purpose)?);
        let key = (user, table.number, table.schema_version, purpose);
        if let Some(known) = self.permits.permits.get(&key, as_of) {
            return Ok(known);
        }
        let permit = Box::pin(self.permit_with(table, purpose, &PendingRows::new())).await?;
        let bytes = permit.as_ref().map_or(0, |permit| permit.memory_bytes());
        Ok(self.permits.permits.keep(key, as_of, permit, bytes))
    }

    /// The same inside a transaction, whose own memberships count.
    pub async fn permit_with(
        self,
        table: &TableDef,
        purpose: Purpose,
        pending: &PendingRows<'_>,
    ) -> Result<Option<Arc<Permit>>, Error> {
        let conditions = Vec::from_iter(table.conditions(purpose));
        let admits_all = |one: &&Condition| one.filter.is_none() && one.memberships.is_empty();
        if !self.caller.needs_permit(table) || conditions.iter().any(admits_all) {
            return Ok(None);
        }
        let (mut rules, mut columns) = (Vec::new(), Vec::new());
        for condition in conditions {
            rules.extend(self.rule(table, condition, pending).await?);
            columns.extend(condition.columns().filter_map(|id| table.position_of(id)));
        }
        Ok(Some(Arc::new(Permit::new(rules, columns))))
    }

    /// The newest change of a membership on which the caller's permit depends.
    pub fn changed_at(self, table: &TableDef, purpose: Purpose) -> Result<SeqId, Error> {
        let mut newest = SeqId::ZERO;
        for query in table.member_queries(purpose) {
            newest = newest.max(changed_at(self.snapshot, query.table, &self.caller.user)?);
        }
        Ok(newest)
    }

    /// `None` if the condition fails for this user whatever the row. A row on which it fails is not admitted: an error would tell
    /// of that row.
    async fn rule(
        self,
        table: &TableDef,
        condition: &Condition,
        pending: &PendingRows<'_>,
    ) -> Result<Option<Rule>, Error> {
        let mut rule = Rule::default();
        for membership in &condition.memberships {
            let Some(column) = table.position_of(membership.column) else {
                return Ok(None);
            };
            let data_type = table.columns[column].data_type;
            let values = self.members(&membership.query, data_type, pending).await?;
            rule.lists.push((column, values));
        }
        let Some(filter) = &condition.filter else {
            return Ok(Some(rule));
        };
        let Some(predicate) = memberships::bind(filter, table, &self.caller.user) else {
            return Ok(None);
        };
        for restriction in predicate.restrictions(table) {
            match restriction.allowed {
                Allowed::OneOf(values) if !values.iter().any(|value| value.is_null()) => {
                    rule.lists.push((restriction.column, ValueSet::new(values)));
                }
                _ => rule.bounds.push(restriction),
            }
        }
        rule.test = Some(Arc::new(move |row| {
            predicate.matches(row, SeqId::ZERO) == Ok(true)
        }));
        Ok(Some(rule))
    }

    async fn members(
        self,
        query: &MemberQuery,
        data_type: DataType,
        pending: &PendingRows<'_>,
    ) -> Result<ValueSet, Error> {
        if pending.contains_key(&query.table) {
            return memberships::read(self, query, data_type, pending).await;
        }
        let as_of = changed_at(self.snapshot, query.table, &self.caller.user)?;
        let key = (self.caller.user.clone(), query.clone(), data_type);
        if let Some(known) = self.permits.members.get(&key, as_of) {
            return Ok(known);
        }
        let values = memberships::read(self, query, data_type, pending).await?;
        let bytes = values.memory_bytes();
        Ok(self.permits.members.keep(key, as_of, values, bytes))
    }
}

/// For each key its newest value.
struct Kept<K, V>(Cache<K, Entry<V>, ByBytes>);

#[derive(Clone)]
struct Entry<V> {
    /// The newest change of memberships that the value has.
    as_of: SeqId,
    value: V,
    bytes: usize,
}

#[derive(Clone)]
struct ByBytes;

impl<K, V> quick_cache::Weighter<K, Entry<V>> for ByBytes {
    fn weight(&self, _: &K, entry: &Entry<V>) -> u64 {
        const KEY_AND_FILTER_BYTES: usize = 512;
        (KEY_AND_FILTER_BYTES + entry.bytes) as u64
    }
}

impl<K: Eq + Hash, V: Clone> Kept<K, V> {
    fn new() -> Self {
        Self(Cache::with_weighter(
            CACHE_ENTRIES,
            CACHE_BYTES_MAX,
            ByBytes,
        ))
    }

    fn get(&self, key: &K, as_of: SeqId) -> Option<V> {
        let entry = self.0.get(key)?;
        (entry.as_of == as_of).then_some(entry.value)
    }

    /// Gives the value that all share, which is another's if that was faster.
    fn keep(&self, key: K, as_of: SeqId, value: V, bytes: usize) -> V {
        match self.0.get(&key) {
            Some(known) if known.as_of == as_of => return known.value,
            Some(known) if known.as_of > as_of => {}
            _ => {
                let value = value.clone();
                self.0.insert(
                    key,
                    Entry {
                        as_of,
                        value,
                        bytes,
                    },
                );
            }
        }
        value
    }
}
