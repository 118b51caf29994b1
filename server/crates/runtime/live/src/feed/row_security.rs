//! Row-level security for live queries (I16).
//!
//! A feed keeps the policy filter that it was created with. When the user's memberships change, the feed is closed and
//! its subscriptions resync.
//!
//! If the policies read columns outside the primary key, an update can hide or reveal a row. Subscribers then receive a
//! plain delete or insert, and [`sent_rows`](super::sent_rows) lets them catch up from storage.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kalam_model::{
    AllowedValues, Change, ChangeKind, MemberOperator, MemberQuery, Membership, PolicyFilter,
    PolicyPurpose, Restriction, SeqId, TableDef, UserId, Value, ValueSet,
};
use kalam_sql::Predicate;
use kalam_state::membership_changes::MembershipChange;
use kalam_state::{Error, Permissions, as_type};

use super::ResultChange;

/// A column and the values that a rule of a policy filter allows in it.
type ValueList = (usize, ValueSet);

/// The user and policy filter of a feed on a table with policies.
pub(crate) struct FeedPolicy {
    pub(crate) user: UserId,
    /// The policy filter. It never accesses storage. All of the user's feeds and statements share it, unless this feed
    /// is pinned or the filter has large sets.
    pub(crate) filter: Arc<PolicyFilter>,
    /// A column for which the policy filter lists values, and the single value that the query selects in it, such as
    /// one chat room. Such a feed is called pinned. Membership changes for other values do not affect it.
    pub(crate) pinned: Option<(usize, Value)>,
    /// The seq of the last membership change that the policy filter reflects.
    pub(crate) as_of: SeqId,
    /// Whether the policies read only primary key columns, which an update never changes.
    pub(crate) is_key_only: bool,
    is_outdated: AtomicBool,
}

impl FeedPolicy {
    /// Evaluates the table's policies for a query. Returns `None` if the caller may read all rows.
    pub(crate) async fn load(
        permissions: Permissions<'_>,
        predicate: Option<&Predicate>,
        table: &TableDef,
    ) -> Result<Option<Self>, Error> {
        let Some(filter) = permissions
            .policy_filter(table, PolicyPurpose::Read)
            .await?
        else {
            return Ok(None);
        };
        let restrictions = predicate.map(|predicate| predicate.restrictions(table));
        let is_key_only = table.has_key_only_policies();
        // A pinned feed is indexed by its value. A value such as `status = 'open'` would not tell feeds apart.
        let can_pin = |column: usize| {
            filter.has_list_for(column) && (is_key_only || has_membership_check(table, column))
        };
        let single = |restriction: Restriction| match restriction.allowed {
            AllowedValues::OneOf(mut values)
                if values.len() == 1 && !values[0].is_null() && can_pin(restriction.column) =>
            {
                Some((restriction.column, values.pop()?))
            }
            _ => None,
        };
        let pinned = restrictions.into_iter().flatten().find_map(single);
        let mut filter = narrowed(filter, pinned.as_ref())?;
        if filter.has_large_sets() {
            let Some(in_memory) = permissions.in_memory_policy_filter(table).await? else {
                return Ok(None);
            };
            filter = narrowed(in_memory, pinned.as_ref())?;
        }
        Ok(Some(Self {
            user: permissions.caller.user.clone(),
            filter,
            pinned,
            as_of: permissions.changed_at(table, PolicyPurpose::Read)?,
            is_key_only,
            is_outdated: AtomicBool::new(false),
        }))
    }

    /// Returns whether newer permissions of the user are known to allow the same rows for this feed.
    pub(crate) async fn agrees_with(
        &self,
        permissions: Permissions<'_>,
        table: &TableDef,
    ) -> Result<bool, Error> {
        if permissions.caller.is_subject_to_policies(table)
            && permissions.is_current(table, &self.filter, self.as_of)?
        {
            return Ok(true);
        }
        let Some(filter) = permissions
            .policy_filter(table, PolicyPurpose::Read)
            .await?
        else {
            return Ok(false);
        };
        Ok(narrowed(filter, self.pinned.as_ref())?.has_same_lists(&self.filter))
    }

    /// Returns whether a change to this user's memberships, or to those of all users, may change the feed's rows.
    pub(crate) fn is_affected_by(&self, table: &TableDef, change: &MembershipChange) -> bool {
        let concerns = |check: &Membership| {
            let queries = check.query.with_nested();
            let reads = |query: &MemberQuery| queries.iter().any(|read| **read == *query);
            match (&change.member, &change.nested) {
                (Some(member), _) if *member.query == check.query => {
                    !self.is_pinned_to_other_value(table, check, &member.value)
                }
                (Some(member), _) => reads(&member.query),
                (None, Some(nested)) => self.filter.depends_on(nested.key) && reads(&nested.query),
                (None, None) => queries.iter().any(|query| query.table == change.table),
            }
        };
        let conditions = table.conditions(PolicyPurpose::Read);
        change.seq > self.as_of && conditions.flat_map(|one| one.root.checks()).any(concerns)
    }

    /// Returns whether the check compares the pinned column alone, and `value` is not the pinned value.
    fn is_pinned_to_other_value(
        &self,
        table: &TableDef,
        check: &Membership,
        value: &Value,
    ) -> bool {
        self.pinned.as_ref().is_some_and(|(column, pinned)| {
            let column = &table.columns[*column];
            check.operator == MemberOperator::Exists
                && check.columns == [column.id]
                && as_type(value.clone(), column.data_type) != *pinned
        })
    }

    /// Returns whether the router should find the feed by its [`routing_lists`](Self::routing_lists). The alternative
    /// is `equality`, the constant in an equality filter of the query.
    pub(crate) fn routes_by_lists(&self, table: &TableDef, equality: Option<&Value>) -> bool {
        if self.pinned.is_some() {
            // A feed that can see no row is then never a candidate.
            return self.filter.rules().next().is_none();
        }
        let Some(lists) = self.routing_lists(table) else {
            return false;
        };
        // With a list that all users have, such as `is_public`, each public row would be tested against every feed.
        self.is_key_only
            || matches!(equality, None | Some(Value::Boolean(_)))
            || lists.iter().all(|list| self.is_personal(table, list))
    }

    /// Returns one list of each rule, so that every visible row has one of their values. Returns `None` if a rule has
    /// no list.
    pub(crate) fn routing_lists(&self, table: &TableDef) -> Option<Vec<&ValueList>> {
        let mut chosen = Vec::new();
        for rule in self.filter.rules() {
            let personal = rule.lists.iter().find(|list| self.is_personal(table, list));
            chosen.push(personal.or(rule.lists.first())?);
        }
        Some(chosen)
    }

    /// Returns whether a list differs between users, because it holds memberships or the user's name.
    fn is_personal(&self, table: &TableDef, (column, set): &ValueList) -> bool {
        let is_user =
            |value: &Value| matches!(value, Value::Text(name) if name == self.user.as_str());
        has_membership_check(table, *column) || set.values().iter().any(is_user)
    }

    /// Marks the feed as outdated. Returns true on the first call.
    pub(crate) fn mark_outdated(&self) -> bool {
        !self.is_outdated.swap(true, Ordering::AcqRel)
    }

    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated.load(Ordering::Acquire)
    }
}

/// Turns an update that hides or reveals a row into a delete or an insert. The hidden version then reaches no
/// connection, where even its size could make a queue overflow (I16).
pub(crate) fn without_hidden_version(change: &Arc<Change>, effect: ResultChange) -> Arc<Change> {
    let kind = match (&change.kind, effect) {
        (ChangeKind::Update { new, .. }, ResultChange::Insert { reason: None }) => {
            ChangeKind::Insert { new: new.clone() }
        }
        (ChangeKind::Update { old, old_seq, .. }, ResultChange::Delete { reason: None }) => {
            ChangeKind::Delete {
                old: old.clone(),
                old_seq: *old_seq,
            }
        }
        _ => return Arc::clone(change),
    };
    Arc::new(Change {
        table: Arc::clone(&change.table),
        scope: change.scope.clone(),
        seq: change.seq,
        kind,
    })
}

/// Returns whether a policy for reading requires the column to have a value that a subquery returns.
fn has_membership_check(table: &TableDef, column: usize) -> bool {
    let id = table.columns[column].id;
    let conditions = table.conditions(PolicyPurpose::Read);
    conditions
        .flat_map(|condition| condition.root.checks())
        .any(|check| check.operator == MemberOperator::Exists && check.columns.contains(&id))
}

fn narrowed(
    filter: Arc<PolicyFilter>,
    pinned: Option<&(usize, Value)>,
) -> Result<Arc<PolicyFilter>, kalam_store::Error> {
    Ok(match pinned {
        Some((column, value)) => Arc::new(filter.restricted_to(*column, value)?),
        None => filter,
    })
}
