//! Runs a policy's membership subquery for one user. The policies of the table that the subquery reads are not applied.

use std::sync::Arc;

use kalam_model::{
    AllowedValues, DataType, MemberQuery, Restriction, Row, RowFilter, Scope, SeqId, SeqRange,
    TableDef, Timestamp, UserId, Value, ValueSet,
};
use kalam_segment::yield_now;
use kalam_sql::Predicate;
use kalam_store::{CandidateRows, Direction, IndexSelector, LISTED_ROWS_MAX, Slice, SliceReader};

use super::Permissions;
use super::large_sets::{HashedSet, MembershipKeys};
use crate::catalog::Table;
use crate::error::Error;

/// The number of rows after which the scan yields to other tasks.
const ROWS_PER_YIELD: usize = 1_024;

/// The maximum number of a user's rows that are found through a key or an index. Beyond that, the table is scanned.
const CANDIDATE_ROWS_MAX: usize = 1 << 20;

/// The user of a policy filter, which decides whether the filter may read from storage.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Usage {
    Statement,
    /// A live query. It must not keep a snapshot open, and the router must not wait for storage.
    Feed,
}

/// The result of a subquery for one user. Cheap to clone.
#[derive(Clone)]
pub(super) enum Members {
    Listed(ValueSet),
    Hashed(Arc<HashedSet>),
    Stored(Arc<MembershipKeys>),
}

impl Members {
    pub(super) fn memory_bytes(&self) -> usize {
        match self {
            Self::Listed(values) => values.memory_bytes(),
            Self::Hashed(set) => set.memory_bytes(),
            Self::Stored(_) => size_of::<MembershipKeys>(),
        }
    }
}

/// Returns the values that the subquery selects, converted to the type of the column that they are compared with. The
/// set is empty if the subquery's table no longer exists.
pub(super) async fn read(
    permissions: Permissions<'_>,
    query: &MemberQuery,
    data_type: DataType,
    usage: Usage,
) -> Result<Members, Error> {
    let table = permissions.catalog.table_by_number(query.table);
    let table = table.filter(|table| query.reads(&table.def));
    let bound = |table| BoundSubquery::new(table, query, &permissions.caller.user);
    let Some(bound) = table.map(AsRef::as_ref).and_then(bound) else {
        return Ok(Members::Listed(ValueSet::default()));
    };
    let (reader, mut values) = (bound.reader(permissions, query), Vec::new());
    let mut candidates = bound.candidates(&reader, LISTED_ROWS_MAX)?;
    if candidates.is_none() {
        if usage == Usage::Statement
            && query.filter.is_none()
            && let Some(keys) = MembershipKeys::new(&bound.table.def, query, &bound.user)
        {
            return Ok(Members::Stored(Arc::new(keys)));
        }
        candidates = bound.candidates(&reader, CANDIDATE_ROWS_MAX)?;
    }
    let mut rows = reader.rows_among(candidates.as_ref(), SeqRange::ALL, Direction::Forward)?;
    let (mut hashed, mut count) = (HashedSet::new(data_type), 0_usize);
    while let Some((_, row)) = rows.next().await? {
        values.extend(bound.selected(&row));
        if values.len() > LISTED_ROWS_MAX {
            hashed.add(std::mem::take(&mut values));
        }
        count += 1;
        if count.is_multiple_of(ROWS_PER_YIELD) {
            yield_now().await;
        }
    }
    if hashed.is_empty() {
        let values = values.into_iter().map(|value| as_type(value, data_type));
        return Ok(Members::Listed(ValueSet::new(values.collect())));
    }
    hashed.add(values);
    Ok(Members::Hashed(Arc::new(hashed.finish())))
}

/// Binds a policy's filter for one user. Returns `None` if binding fails, in which case no row satisfies the filter.
pub(super) fn bind(filter: &RowFilter, table: &TableDef, user: &UserId) -> Option<Predicate> {
    let expr = kalam_sql::parse_expr(&filter.sql).ok()?;
    Predicate::bind(&expr, table, None, &[], user).ok()
}

/// Converts an integer to the width of `data_type`, or to NULL if it does not fit. Other values already have the right
/// type.
pub(crate) fn as_type(value: Value, data_type: DataType) -> Value {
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

/// A membership subquery that is bound to one user and one version of its table.
struct BoundSubquery<'a> {
    table: &'a Table,
    selected: usize,
    user_column: usize,
    user: Value,
    predicate: Option<Predicate>,
}

impl<'a> BoundSubquery<'a> {
    fn new(table: &'a Table, query: &MemberQuery, user: &UserId) -> Option<Self> {
        let predicate = match &query.filter {
            Some(filter) => Some(bind(filter, &table.def, user)?),
            None => None,
        };
        Some(Self {
            table,
            selected: table.def.position_of(query.selected)?,
            user_column: table.def.position_of(query.user_column)?,
            user: Value::Text(user.as_str().to_owned()),
            predicate,
        })
    }

    /// Returns a reader for the columns that the subquery needs.
    fn reader(&self, permissions: Permissions<'_>, query: &MemberQuery) -> SliceReader {
        let def = &self.table.def;
        let mut columns = Vec::from_iter(query.columns().filter_map(|id| def.position_of(id)));
        columns.sort_unstable();
        columns.dedup();
        let (slice, layouts) = (Slice::new(def.number, &Scope::Shared), &self.table.layouts);
        SliceReader::new(permissions.snapshot, layouts, slice, Timestamp::default())
            .of_columns(columns.into())
    }

    /// Finds the user's rows by primary key or index. Returns `None` if there are more than `rows_max`, and after
    /// `--recover`, which loses indexes.
    fn candidates(
        &self,
        reader: &SliceReader,
        rows_max: usize,
    ) -> Result<Option<CandidateRows>, Error> {
        let restrictions = [Restriction {
            column: self.user_column,
            allowed: AllowedValues::only(self.user.clone()),
        }];
        let selector = IndexSelector {
            reader,
            indexes: &self.table.indexes,
            restrictions: &restrictions,
        };
        Ok(selector.list(rows_max)?)
    }

    fn selected(&self, row: &Row) -> Option<Value> {
        let passes = |predicate: &Predicate| predicate.matches(&row.0, SeqId::ZERO) == Ok(true);
        (row.0[self.user_column] == self.user && self.predicate.as_ref().is_none_or(passes))
            .then(|| row.0[self.selected].clone())
    }
}
