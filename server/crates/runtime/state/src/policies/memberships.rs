//! Runs a policy's membership subquery for one user. Any policies that apply to its table are already part of its filter.

use std::sync::Arc;

use kalam_model::user_column;
use kalam_model::{
    AllowedValues, DataType, LookupKey, MemberLookup, MemberOperator, MemberQuery, Membership,
    PolicyRule, Restriction, Row, Scope, SeqRange, Timestamp, Value, ValueSet,
};
use kalam_segment::yield_now;
use kalam_store::{
    AccessMethod, CandidateRows, Direction, IndexSelector, LISTED_ROWS_MAX, Slice, SliceReader,
};

use super::Permissions;
use super::large_sets::{HashedSet, MembershipKeys};
use crate::apply::membership_changes::lookup_key;
use crate::catalog::Table;
use crate::error::Error;

/// The number of rows after which the scan yields to other tasks.
const ROWS_PER_YIELD: usize = 1_024;

/// The maximum number of a user's rows that are found through a key or an index. Beyond that, the table is scanned.
const CANDIDATE_ROWS_MAX: usize = 1 << 20;

/// The number of values that one search of a key or an index looks up.
const VALUES_PER_SEARCH: usize = 1_024;

/// The user of a policy filter, which decides whether the filter may read from storage.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Usage {
    Statement,
    /// A live query. It must not keep a snapshot open, and the router must not wait for storage.
    Feed,
}

/// A membership check whose table and columns are resolved.
pub(super) struct Subquery<'a> {
    pub check: &'a Membership,
    /// The table that the subquery reads.
    pub table: &'a Table,
    /// The position of the lookup column in that table.
    pub lookup_column: usize,
    /// For each selected column, its position and the type of the column that it is compared with.
    pub selected: Vec<(usize, DataType)>,
}

/// The result of a subquery for one user. Its values have the types of the columns that they are compared with.
#[derive(Default)]
pub(super) struct Members {
    /// The values of each selected column. A negated check has none, because they would not narrow its rows.
    pub columns: Vec<MemberSet>,
    /// The rows of the result. Empty if `columns` alone decides the check.
    pub tuples: HashedSet,
    pub has_rows: bool,
    pub has_null: bool,
    /// The keys that this subquery and the subqueries within it have looked up, apart from the user's name.
    pub lookups: Vec<LookupKey>,
}

/// The values of one selected column.
pub(super) enum MemberSet {
    Listed(ValueSet),
    Hashed(Arc<HashedSet>),
    Stored(Arc<MembershipKeys>),
}

impl Members {
    pub(super) fn memory_bytes(&self) -> usize {
        let columns = self.columns.iter().map(|set| match set {
            MemberSet::Listed(values) => values.memory_bytes(),
            MemberSet::Hashed(set) => set.memory_bytes(),
            MemberSet::Stored(_) => size_of::<MembershipKeys>(),
        });
        columns.sum::<usize>() + self.tuples.memory_bytes() + size_of_val(self.lookups.as_slice())
    }
}

/// Returns whether a check requires nothing but that one column has one of the subquery's values.
pub(super) fn is_list(check: &Membership) -> bool {
    check.operator == MemberOperator::Exists && check.columns.len() == 1
}

/// Converts an integer to the width of `data_type`, or to NULL if it does not fit. Other values already have the right
/// type.
pub fn as_type(value: Value, data_type: DataType) -> Value {
    let number = match value {
        Value::SmallInt(number) => i64::from(number),
        Value::Int(number) => i64::from(number),
        Value::BigInt(number) => number,
        other => return other,
    };
    match data_type {
        DataType::SmallInt => number.try_into().map_or(Value::Null, Value::SmallInt),
        DataType::Int => number.try_into().map_or(Value::Null, Value::Int),
        _ => Value::BigInt(number),
    }
}

impl Subquery<'_> {
    /// Runs the subquery. `rules` are its filter, evaluated for the user.
    pub(super) async fn read(
        &self,
        permissions: Permissions<'_>,
        rules: &[PolicyRule],
        usage: Usage,
    ) -> Result<Members, Error> {
        let query = &self.check.query;
        let user = user_column::value_of(
            &permissions.caller.user,
            self.table.def.columns[self.lookup_column].data_type,
        );
        let keys = (usage == Usage::Statement && is_list(self.check))
            .then(|| MembershipKeys::new(&self.table.def, query, user.as_ref()?))
            .flatten();
        let values = match query.lookup {
            MemberLookup::CurrentUser => Some(ValueSet::new(Vec::from_iter(user))),
            MemberLookup::Nested => PolicyRule::listed_values(rules, self.lookup_column),
        };
        let reader = self.reader(permissions);
        let rows_max = if keys.is_some() {
            LISTED_ROWS_MAX
        } else {
            CANDIDATE_ROWS_MAX
        };
        let candidates = self.candidates(&reader, values.as_ref(), rows_max)?;
        if let (None, Some(keys)) = (&candidates, keys) {
            reader.require_current_keys()?;
            return Ok(Members {
                columns: vec![MemberSet::Stored(Arc::new(keys))],
                ..Members::default()
            });
        }
        let mut rows = reader.rows_among(candidates.as_ref(), SeqRange::ALL, Direction::Forward)?;
        let (mut result, mut count) = (MembersBuilder::new(self.check), 0_usize);
        while let Some((_, row)) = rows.next().await? {
            let value = &row.0[self.lookup_column];
            if values.as_ref().is_none_or(|values| values.contains(value))
                && PolicyRule::any_allows(rules, &row.0).map_err(kalam_store::Error::from)?
            {
                result.add(&row, &self.selected);
            }
            count += 1;
            if count.is_multiple_of(ROWS_PER_YIELD) {
                yield_now().await;
            }
        }
        Ok(result.finish(lookups(query, values.as_ref())))
    }

    /// Returns a reader for the columns that the subquery needs.
    fn reader(&self, permissions: Permissions<'_>) -> SliceReader {
        let (def, query) = (&self.table.def, &self.check.query);
        let mut columns = Vec::from_iter(query.columns().filter_map(|id| def.position_of(id)));
        columns.sort_unstable();
        columns.dedup();
        let (slice, layouts) = (Slice::new(def.number, &Scope::Shared), &self.table.layouts);
        SliceReader::new(permissions.snapshot, layouts, slice, Timestamp::default())
            .of_columns(columns.into())
    }

    /// Finds the rows that have one of `values` in the lookup column, by primary key or index. Returns `None` if there
    /// are more than `rows_max`, if the values are not listed, or if no key or index begins with the column.
    fn candidates(
        &self,
        reader: &SliceReader,
        values: Option<&ValueSet>,
        rows_max: usize,
    ) -> Result<Option<CandidateRows>, Error> {
        let Some(values) = values else {
            return Ok(None);
        };
        let mut seqs = Vec::new();
        for values in values.values().chunks(VALUES_PER_SEARCH) {
            let restrictions = [Restriction {
                column: self.lookup_column,
                allowed: AllowedValues::OneOf(values.to_vec()),
            }];
            let selector = IndexSelector {
                reader,
                indexes: &self.table.indexes,
                restrictions: &restrictions,
            };
            let Some(listed) = selector.list(rows_max.saturating_sub(seqs.len()))? else {
                return Ok(None);
            };
            seqs.extend_from_slice(&listed.seqs);
        }
        seqs.sort_unstable();
        Ok(Some(CandidateRows::new(
            AccessMethod::KeyRange,
            seqs.into(),
        )))
    }
}

/// Returns the keys of the values that a nested subquery has looked up. `None` stands for too many values to list.
fn lookups(query: &MemberQuery, values: Option<&ValueSet>) -> Vec<LookupKey> {
    match (query.lookup, values) {
        (MemberLookup::CurrentUser, _) => Vec::new(),
        (MemberLookup::Nested, None) => vec![LookupKey::any(query.table)],
        (MemberLookup::Nested, Some(values)) => (values.values().iter())
            .filter_map(|value| lookup_key(query.table, query.lookup_column, value))
            .collect(),
    }
}

/// A builder that collects the matching rows of a subquery.
struct MembersBuilder {
    members: Members,
    /// For each selected column, its values. They are moved to the set whenever they are too many to list.
    columns: Vec<(Vec<Value>, HashedSet)>,
    keeps_tuples: bool,
}

impl MembersBuilder {
    fn new(check: &Membership) -> Self {
        let mut columns = Vec::new();
        if check.operator == MemberOperator::Exists {
            columns.resize_with(check.columns.len(), Default::default);
        }
        Self {
            members: Members::default(),
            columns,
            keeps_tuples: !is_list(check),
        }
    }

    fn add(&mut self, row: &Row, selected: &[(usize, DataType)]) {
        self.members.has_rows = true;
        self.members.has_null |= selected.iter().any(|(column, _)| row.0[*column].is_null());
        let converted =
            |&(column, data_type): &(usize, DataType)| as_type(row.0[column].clone(), data_type);
        let values = Vec::from_iter(selected.iter().map(converted));
        if self.keeps_tuples {
            self.members.tuples.insert(&Vec::from_iter(&values));
        }
        for ((listed, hashed), value) in self.columns.iter_mut().zip(values) {
            listed.push(value);
            if listed.len() > LISTED_ROWS_MAX {
                listed.drain(..).for_each(|value| hashed.insert(&[&value]));
            }
        }
    }

    fn finish(self, lookups: Vec<LookupKey>) -> Members {
        let set = |(listed, mut hashed): (Vec<Value>, HashedSet)| {
            if hashed.is_empty() {
                return MemberSet::Listed(ValueSet::new(listed));
            }
            listed.iter().for_each(|value| hashed.insert(&[value]));
            MemberSet::Hashed(Arc::new(hashed.finish()))
        };
        Members {
            columns: self.columns.into_iter().map(set).collect(),
            tuples: self.members.tuples.finish(),
            has_rows: self.members.has_rows,
            has_null: self.members.has_null,
            lookups,
        }
    }
}
