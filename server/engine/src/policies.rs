//! Row-level security: evaluates a table's policies for one caller in one snapshot, which yields a `PolicyFilter`
//! (I16).
//!
//! A user's memberships are read once and cached for all tables, statements and subscriptions. `apply` records when
//! each user's memberships last changed, so a single read shows whether a cached value is valid for a snapshot.
//!
//! A transaction that has written a membership table bypasses the caches. Its memberships are uncommitted, and would
//! otherwise be cached as those of its snapshot.
//!
//! Memberships that are too many to list are tested through [`large_sets`].

mod large_sets;
mod memberships;

use std::hash::Hash;
use std::sync::Arc;

use kalam_model::{
    AllowedValues, Caller, Condition, DataType, LargeSet, MemberQuery, PolicyFilter, PolicyPurpose,
    PolicyRule, Scope, SeqId, TableDef, TableNumber, Timestamp, UserId, ValueSet,
};
use kalam_store::{Reader as _, Slice, SliceReader, Snapshot};
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder};

pub(crate) use memberships::as_type;

use self::memberships::{Members, Usage};
use crate::apply::membership_changes::changed_at;
use crate::catalog::{Catalog, Table};
use crate::error::Error;
use crate::injected_bugs::{InjectedBug, InjectedBugs};

/// The memory limit of each cache. A user who is a member of 200 chat rooms takes 7 KB.
const CACHE_BYTES_MAX: u64 = 64 << 20;

/// The initial capacity of each cache. The caches grow beyond it.
const CACHE_ENTRIES: usize = 1_024;

/// The cached policy filters and memberships of recently active users.
pub struct PolicyCache {
    filters: VersionedCache<(UserId, TableNumber, u32, PolicyPurpose), Option<Arc<PolicyFilter>>>,
    memberships: VersionedCache<(UserId, MemberQuery, DataType, Usage), Members>,
    injected_bugs: InjectedBugs,
}

/// The permissions of one caller in one snapshot. The catalog must be at least as new as the snapshot.
#[derive(Clone, Copy)]
pub struct Permissions<'a> {
    pub policy_cache: &'a PolicyCache,
    pub caller: &'a Caller,
    pub catalog: &'a Catalog,
    pub snapshot: &'a Snapshot,
}

impl PolicyCache {
    pub(crate) fn new(injected_bugs: InjectedBugs) -> Self {
        Self {
            filters: VersionedCache::new(),
            memberships: VersionedCache::unsharded(),
            injected_bugs,
        }
    }
}

impl Permissions<'_> {
    /// Returns a reader for the caller's slice of a table, restricted by the table's policies. The scope and the policy
    /// filter are always applied together (I8, I16). `now` determines which rows of a STREAM table have expired.
    #[inline]
    pub async fn reader(self, table: &Table, now: Timestamp) -> Result<SliceReader, Error> {
        let hidden = |_| Error::TableNotFound(table.def.id.clone());
        let scope = self.caller.may_read(&table.def).map_err(hidden)?;
        let slice = Slice::new(table.def.number, &scope);
        let reader = SliceReader::new(self.snapshot, &table.layouts, slice, now);
        Ok(reader.with_policy_filter(self.policy_filter(&table.def, PolicyPurpose::Read).await?))
    }

    /// Returns the caller's policy filter for a table, or `None` if all rows are allowed. A filter with large sets may
    /// keep the snapshot open, so it must not outlive the statement.
    pub async fn policy_filter(
        self,
        table: &TableDef,
        purpose: PolicyPurpose,
    ) -> Result<Option<Arc<PolicyFilter>>, Error> {
        if !self.caller.is_subject_to_policies(table) {
            return Ok(None);
        }
        if let Some(log) = self.snapshot.read_log() {
            for query in table.member_queries(purpose) {
                log.add_memberships(query.table, &self.caller.user);
            }
        }
        if table
            .member_queries(purpose)
            .any(|query| self.has_pending_writes(query))
        {
            return Box::pin(self.uncached_policy_filter(table, purpose)).await;
        }
        let (user, as_of) = (self.caller.user.clone(), self.changed_at(table, purpose)?);
        let key = (user, table.number, table.schema_version, purpose);
        if let Some(known) = self.policy_cache.filters.get(&key, as_of) {
            return Ok(known);
        }
        let policy_filter = Box::pin(self.uncached_policy_filter(table, purpose)).await?;
        // A cached filter would keep its snapshot open.
        if policy_filter
            .as_deref()
            .is_some_and(PolicyFilter::has_large_sets)
        {
            return Ok(policy_filter);
        }
        let bytes = policy_filter
            .as_ref()
            .map_or(0, |policy_filter| policy_filter.memory_bytes());
        Ok(self
            .policy_cache
            .filters
            .insert(key, as_of, policy_filter, bytes))
    }

    async fn uncached_policy_filter(
        self,
        table: &TableDef,
        purpose: PolicyPurpose,
    ) -> Result<Option<Arc<PolicyFilter>>, Error> {
        // The read log needs only the user's name, which `changed_at` validates more precisely than the rows that the
        // subqueries visit.
        let snapshot = &self.snapshot.without_read_log();
        let unlogged = Permissions { snapshot, ..self };
        unlogged.build(table, purpose, Usage::Statement).await
    }

    /// Returns whether the snapshot has uncommitted writes to the table that a subquery reads.
    fn has_pending_writes(self, query: &MemberQuery) -> bool {
        self.snapshot.pending_bytes() > 0
            && self
                .snapshot
                .has_pending_writes(&Slice::new(query.table, &Scope::Shared))
            && !self
                .policy_cache
                .injected_bugs
                .has(InjectedBug::PendingMembershipsCached)
    }

    /// Returns a policy filter for reads that never accesses storage.
    pub(crate) async fn in_memory_policy_filter(
        self,
        table: &TableDef,
    ) -> Result<Option<Arc<PolicyFilter>>, Error> {
        self.build(table, PolicyPurpose::Read, Usage::Feed).await
    }

    async fn build(
        self,
        table: &TableDef,
        purpose: PolicyPurpose,
        usage: Usage,
    ) -> Result<Option<Arc<PolicyFilter>>, Error> {
        let conditions = Vec::from_iter(table.conditions(purpose));
        let allows_all = |one: &&Condition| one.filter.is_none() && one.memberships.is_empty();
        if !self.caller.is_subject_to_policies(table) || conditions.iter().any(allows_all) {
            return Ok(None);
        }
        let (mut rules, mut columns) = (Vec::new(), Vec::new());
        for condition in conditions {
            rules.extend(self.rule(table, condition, usage).await?);
            columns.extend(condition.columns().filter_map(|id| table.position_of(id)));
        }
        Ok(Some(Arc::new(PolicyFilter::new(rules, columns))))
    }

    /// Returns the seq of the last change to a membership on which the caller's policy filter depends.
    pub fn changed_at(self, table: &TableDef, purpose: PolicyPurpose) -> Result<SeqId, Error> {
        let mut newest = SeqId::ZERO;
        for query in table.member_queries(purpose) {
            newest = newest.max(changed_at(self.snapshot, query.table, &self.caller.user)?);
        }
        Ok(newest)
    }

    /// Builds the rule for one policy condition. Returns `None` if no row can satisfy it for this user. A row on which
    /// the condition raises an error is hidden, because the error would reveal that row.
    async fn rule(
        self,
        table: &TableDef,
        condition: &Condition,
        usage: Usage,
    ) -> Result<Option<PolicyRule>, Error> {
        let mut rule = PolicyRule::default();
        for membership in &condition.memberships {
            let Some(column) = table.position_of(membership.column) else {
                return Ok(None);
            };
            let data_type = table.columns[column].data_type;
            match self.members(&membership.query, data_type, usage).await? {
                Members::Listed(values) => rule.lists.push((column, values)),
                Members::Hashed(set) => {
                    let set: Arc<dyn LargeSet> = set;
                    rule.large_sets.push((column, set));
                }
                Members::Stored(keys) => rule
                    .large_sets
                    .push((column, keys.in_snapshot(self.snapshot))),
            }
        }
        let Some(filter) = &condition.filter else {
            return Ok(Some(rule));
        };
        let Some(predicate) = memberships::bind(filter, table, &self.caller.user) else {
            return Ok(None);
        };
        for restriction in predicate.restrictions(table) {
            match restriction.allowed {
                AllowedValues::OneOf(values) if !values.iter().any(|value| value.is_null()) => {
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
        usage: Usage,
    ) -> Result<Members, Error> {
        if self.has_pending_writes(query) {
            return memberships::read(self, query, data_type, usage).await;
        }
        let as_of = changed_at(self.snapshot, query.table, &self.caller.user)?;
        let key = (self.caller.user.clone(), query.clone(), data_type, usage);
        if let Some(known) = self.policy_cache.memberships.get(&key, as_of) {
            return Ok(known);
        }
        let members = memberships::read(self, query, data_type, usage).await?;
        let bytes = members.memory_bytes();
        Ok(self
            .policy_cache
            .memberships
            .insert(key, as_of, members, bytes))
    }
}

/// A cache that holds the newest version of each key's value.
struct VersionedCache<K, V>(Cache<K, Entry<V>, ByBytes>);

/// A cached value with its version and size.
#[derive(Clone)]
struct Entry<V> {
    /// The seq of the last membership change that the value reflects.
    as_of: SeqId,
    value: V,
    bytes: usize,
}

/// The cache weighter that measures entries in bytes.
#[derive(Clone)]
struct ByBytes;

impl<K, V> quick_cache::Weighter<K, Entry<V>> for ByBytes {
    fn weight(&self, _: &K, entry: &Entry<V>) -> u64 {
        const KEY_AND_FILTER_BYTES: usize = 512;
        (KEY_AND_FILTER_BYTES + entry.bytes) as u64
    }
}

impl<K: Eq + Hash, V: Clone> VersionedCache<K, V> {
    fn new() -> Self {
        Self(Cache::with_weighter(
            CACHE_ENTRIES,
            CACHE_BYTES_MAX,
            ByBytes,
        ))
    }

    /// Creates a cache in which one value may take nearly all the memory. A sharded cache rejects a value that exceeds
    /// its shard.
    fn unsharded() -> Self {
        let options = OptionsBuilder::new()
            .shards(1)
            .estimated_items_capacity(CACHE_ENTRIES)
            .weight_capacity(CACHE_BYTES_MAX)
            .build()
            .expect("both capacities are set");
        Self(Cache::with_options(
            options,
            ByBytes,
            DefaultHashBuilder::default(),
            DefaultLifecycle::default(),
        ))
    }

    fn get(&self, key: &K, as_of: SeqId) -> Option<V> {
        let entry = self.0.get(key)?;
        (entry.as_of == as_of).then_some(entry.value)
    }

    /// Caches a value and returns the shared instance, which is another thread's if that thread cached the same version
    /// first.
    fn insert(&self, key: K, as_of: SeqId, value: V, bytes: usize) -> V {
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
