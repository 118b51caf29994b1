//! Row-level security: evaluates a table's policies for one caller in one snapshot, which yields a `PolicyFilter`
//! (I16).
//!
//! A user's memberships are read once and cached for all tables, statements and subscriptions. `apply` records when
//! each user's memberships last changed, so a single read shows whether a cached value is valid for a snapshot. For a
//! nested subquery, that read only shows whether any of its rows have changed. If so, the records of the values that it
//! looked up decide.
//!
//! A transaction that has written a membership table bypasses the caches. Its memberships are uncommitted, and would
//! otherwise be cached as those of its snapshot. A condition that uses the time or the caller's address bypasses them too,
//! and so does a schema transaction, whose policies may be uncommitted.
//!
//! [`memberships`] runs the subqueries, and [`rules`] builds the filter from their results. Memberships that are too
//! many to list are tested through [`large_sets`].

mod large_sets;
mod memberships;
mod rules;
mod versioned_cache;

use std::hash::Hash;
use std::sync::Arc;

use kalam_model::UserRecord;
use kalam_model::{
    Caller, Condition, DataType, LookupKey, MemberLookup, MemberOperator, MemberQuery, Policy,
    PolicyFilter, PolicyPurpose, Scope, SeqId, TableDef, TableNumber, Timestamp, UserId,
};
use kalam_store::system_records::USERS;
use kalam_store::{Reader as _, Slice, SliceReader, Snapshot, raft_groups};

pub use memberships::as_type;

use self::memberships::{Members, Subquery, Usage};
use self::rules::RuleBuilder;
use self::versioned_cache::VersionedCache;
use crate::apply::membership_changes::{changed_at, lookups_changed_at};
use crate::catalog::{Catalog, Table};
use crate::error::Error;
use crate::injected_bugs::{InjectedBug, InjectedBugs};

/// The inputs of a subquery's result. The types are those of the columns that the result is compared with.
type MembersKey = (UserId, MemberQuery, Vec<DataType>, MemberOperator, Usage);

/// The cached policy filters and memberships of recently active users.
pub struct PolicyCache {
    filters: VersionedCache<(UserId, TableNumber, u32, PolicyPurpose), Arc<PolicyFilter>>,
    memberships: VersionedCache<MembersKey, Arc<Members>>,
    closed: VersionedCache<(TableNumber, u32, PolicyPurpose), Arc<[String]>>,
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
            closed: VersionedCache::unsharded(),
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
        // A schema transaction has caught up with the groups, which get the definitions of its rewrites only at the commit.
        if table.def.options.rewrites.is_some()
            && table.def.options.replaces.is_none()
            && !self.snapshot.is_private()
        {
            let group = raft_groups::owner(self.snapshot, &slice)?;
            if raft_groups::lacks_rewritten_rows(self.snapshot, group, slice.table())? {
                return Err(Error::Lagging);
            }
        }
        let reader = SliceReader::new(self.snapshot, &table.layouts, slice, now);
        Ok(reader.with_policy_filter(self.policy_filter(&table.def, PolicyPurpose::Read).await?))
    }

    /// Returns the caller's policy filter for a table, or `None` if all rows are allowed. A filter with large sets may
    /// keep the snapshot open, so it must not outlive the statement.
    ///
    /// No row satisfies a condition that uses the time, so a write needs [`policy_filter_at`](Self::policy_filter_at).
    pub async fn policy_filter(
        self,
        table: &TableDef,
        purpose: PolicyPurpose,
    ) -> Result<Option<Arc<PolicyFilter>>, Error> {
        self.policy_filter_at(table, purpose, None).await
    }

    /// Like [`policy_filter`](Self::policy_filter), with the value of NOW().
    pub async fn policy_filter_at(
        self,
        table: &TableDef,
        purpose: PolicyPurpose,
        now: Option<Timestamp>,
    ) -> Result<Option<Arc<PolicyFilter>>, Error> {
        if self.allows_all_rows(table, purpose) {
            return Ok(None);
        }
        let queries = Vec::from_iter(table.member_queries(purpose));
        let uses_time =
            purpose != PolicyPurpose::Read && table.conditions(purpose).any(Condition::uses_time);
        let key = (
            self.caller.user.clone(),
            table.number,
            table.schema_version,
            purpose,
        );
        let as_of = self.cache_version(&queries, uses_time || uses_email(table, purpose))?;
        let cache = &self.policy_cache.filters;
        let filter = match self.cached(cache, &key, &queries, as_of, |filter| filter.lookups())? {
            Some(known) => known,
            None => {
                let filter = Box::pin(self.build(table, purpose, now, Usage::Statement)).await?;
                // A cached filter with large sets would keep its snapshot open.
                match as_of.filter(|_| !filter.has_large_sets()) {
                    Some(as_of) => {
                        cache.insert(key, as_of, Arc::clone(&filter), filter.memory_bytes())
                    }
                    None => filter,
                }
            }
        };
        if let Some(log) = self.snapshot.read_log() {
            for query in queries
                .iter()
                .filter(|query| query.lookup == MemberLookup::CurrentUser)
            {
                log.add_memberships(query.table, &self.caller.user);
            }
            log.add_lookups(filter.lookups());
        }
        Ok(Some(filter))
    }

    /// Returns a policy filter for reads that never accesses storage.
    pub async fn in_memory_policy_filter(
        self,
        table: &TableDef,
    ) -> Result<Option<Arc<PolicyFilter>>, Error> {
        if self.allows_all_rows(table, PolicyPurpose::Read) {
            return Ok(None);
        }
        Ok(Some(
            self.build(table, PolicyPurpose::Read, None, Usage::Feed)
                .await?,
        ))
    }

    /// Returns the seq of the last change to a membership on which the caller's policy filter may depend. For a nested
    /// subquery, that is the last change for any user.
    pub fn changed_at(self, table: &TableDef, purpose: PolicyPurpose) -> Result<SeqId, Error> {
        self.last_change(&Vec::from_iter(table.member_queries(purpose)))
    }

    /// Returns whether a filter for reads is valid in this snapshot. `as_of` is the result of
    /// [`changed_at`](Self::changed_at) in the filter's own snapshot.
    pub fn is_current(
        self,
        table: &TableDef,
        filter: &PolicyFilter,
        as_of: SeqId,
    ) -> Result<bool, Error> {
        let queries = Vec::from_iter(table.member_queries(PolicyPurpose::Read));
        let newest = self.last_change(&queries)?;
        Ok(newest == as_of
            || (newest > as_of && !self.has_changed(&queries, filter.lookups(), as_of)?))
    }

    /// Returns whether the caller may access all rows, whatever the memberships are.
    fn allows_all_rows(self, table: &TableDef, purpose: PolicyPurpose) -> bool {
        let is_open = |one: &Condition| one.root.is_empty() && one.closed_table.is_none();
        let is_true = |policy: &Policy| policy.condition(purpose).map(is_open);
        let opens = |policy: &Policy| !policy.is_restrictive && is_true(policy) == Some(true);
        let restricts = |policy: &Policy| policy.is_restrictive && is_true(policy) == Some(false);
        !self.caller.is_subject_to_policies(table)
            || (table.each_policy().any(opens) && !table.each_policy().any(restricts))
    }

    async fn build(
        self,
        table: &TableDef,
        purpose: PolicyPurpose,
        now: Option<Timestamp>,
        usage: Usage,
    ) -> Result<Arc<PolicyFilter>, Error> {
        let closed = self.closed_policies(table, purpose)?;
        // The read log needs only the values that were looked up, which are validated more precisely than the rows that
        // the subqueries visit.
        let snapshot = &self.snapshot.without_read_log();
        let unlogged = Permissions { snapshot, ..self };
        let mut subqueries = Vec::new();
        for condition in table.conditions(purpose) {
            subqueries.extend(
                rules::subqueries(self.catalog, table, &condition.root).unwrap_or_default(),
            );
        }
        let account = uses_email(table, purpose)
            .then(|| USERS.get(snapshot, &self.caller.user))
            .transpose()?
            .flatten();
        let mut builder = RuleBuilder {
            user: &self.caller.user,
            email: account.as_ref().and_then(UserRecord::verified_email),
            now,
            snapshot,
            closed: &closed,
            results: Vec::with_capacity(subqueries.len()),
        };
        for subquery in &subqueries {
            let members = unlogged.members(subquery, &builder, usage).await?;
            builder.results.push((subquery.check, members));
        }
        Ok(Arc::new(builder.policy_filter(table, purpose)))
    }

    /// Returns the names of the closed policies. Fails if they leave no row, because an empty result would hide the cause.
    fn closed_policies(
        self,
        table: &TableDef,
        purpose: PolicyPurpose,
    ) -> Result<Arc<[String]>, Error> {
        let policies =
            || (table.each_policy()).filter_map(|own| Some((own, own.condition(purpose)?)));
        let (cache, key) = (
            &self.policy_cache.closed,
            (table.number, table.schema_version, purpose),
        );
        let cache = (!self.snapshot.is_private()).then_some(cache);
        let names = match cache.and_then(|cache| cache.get(&key)) {
            Some(known) => known.value,
            None => {
                let closed =
                    policies().filter(|(_, own)| self.catalog.why_closed(table, own).is_some());
                let names = closed.map(|(policy, _)| policy.name.clone()).collect();
                match cache {
                    Some(cache) => cache.insert(key, SeqId::ZERO, names, 0),
                    None => names,
                }
            }
        };
        let is_closed = |policy: &Policy| names.contains(&policy.name);
        let has_open = policies().any(|(own, _)| !own.is_restrictive && !is_closed(own));
        match policies().find(|(own, _)| is_closed(own) && (own.is_restrictive || !has_open)) {
            Some((policy, _)) => Err(Error::ClosedPolicy {
                policy: policy.name.clone(),
                table: table.id.clone(),
            }),
            None => Ok(Arc::clone(&names)),
        }
    }

    /// Returns the result of a subquery. `builder` has the results of the subqueries within it.
    async fn members(
        self,
        subquery: &Subquery<'_>,
        builder: &RuleBuilder<'_>,
        usage: Usage,
    ) -> Result<Arc<Members>, Error> {
        let (query, operator) = (&subquery.check.query, subquery.check.operator);
        let types = Vec::from_iter(subquery.selected.iter().map(|(_, data_type)| *data_type));
        let key = (
            self.caller.user.clone(),
            query.clone(),
            types,
            operator,
            usage,
        );
        let queries = query.with_nested();
        let as_of = self.cache_version(&queries, query.uses_time() || query.filter.uses_email())?;
        let cache = &self.policy_cache.memberships;
        if let Some(known) = self.cached(cache, &key, &queries, as_of, |known| {
            known.lookups.as_slice()
        })? {
            return Ok(known);
        }
        let rules = builder.filter_of(subquery);
        let mut members = subquery.read(self, &rules, usage).await?;
        members.lookups.extend(builder.lookups_within(query));
        let (bytes, members) = (members.memory_bytes(), Arc::new(members));
        Ok(match as_of {
            Some(as_of) => cache.insert(key, as_of, members, bytes),
            None => members,
        })
    }

    /// Returns the version under which a value that depends on `queries` is cached, or `None` if it cannot be cached.
    fn cache_version(
        self,
        queries: &[&MemberQuery],
        is_volatile: bool,
    ) -> Result<Option<SeqId>, Error> {
        if is_volatile
            || self.snapshot.is_private()
            || queries.iter().any(|query| self.has_pending_writes(query))
        {
            return Ok(None);
        }
        self.last_change(queries).map(Some)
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

    /// Returns the cached value if it is valid for the version `as_of`. `lookups` returns the keys that a value
    /// depends on.
    fn cached<K: Clone + Eq + Hash, V: Clone>(
        self,
        cache: &VersionedCache<K, V>,
        key: &K,
        queries: &[&MemberQuery],
        as_of: Option<SeqId>,
        lookups: fn(&V) -> &[LookupKey],
    ) -> Result<Option<V>, Error> {
        let Some((as_of, entry)) = as_of.zip(cache.get(key)) else {
            return Ok(None);
        };
        if entry.as_of == as_of {
            return Ok(Some(entry.value));
        }
        if entry.as_of > as_of || self.has_changed(queries, lookups(&entry.value), entry.as_of)? {
            return Ok(None);
        }
        Ok(Some(cache.insert(
            key.clone(),
            as_of,
            entry.value,
            entry.bytes,
        )))
    }

    /// Returns the seq of the last change that may affect the caller's results of these subqueries.
    fn last_change(self, queries: &[&MemberQuery]) -> Result<SeqId, Error> {
        let mut newest = SeqId::ZERO;
        for query in queries {
            newest = newest.max(match query.lookup {
                MemberLookup::CurrentUser => {
                    changed_at(self.snapshot, query.table, &self.caller.user)?
                }
                MemberLookup::Nested => lookups_changed_at(
                    self.snapshot,
                    query.table,
                    [LookupKey::any(query.table).hash],
                )?,
            });
        }
        Ok(newest)
    }

    /// Returns whether the caller's own rows, or those with the keys in `lookups`, have changed after `since`.
    pub fn has_changed(
        self,
        queries: &[&MemberQuery],
        lookups: &[LookupKey],
        since: SeqId,
    ) -> Result<bool, Error> {
        for query in queries {
            if query.lookup == MemberLookup::CurrentUser
                && changed_at(self.snapshot, query.table, &self.caller.user)? > since
            {
                return Ok(true);
            }
        }
        for keys in lookups.chunk_by(|a, b| a.table == b.table) {
            let hashes = keys.iter().map(|key| key.hash);
            if lookups_changed_at(self.snapshot, keys[0].table, hashes)? > since {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn uses_email(table: &TableDef, purpose: PolicyPurpose) -> bool {
    table
        .conditions(purpose)
        .any(|condition| condition.root.uses_email())
}
