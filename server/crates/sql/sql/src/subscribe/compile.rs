//! Binds a parsed subscription to its table, parameters and caller.

use std::cmp::Ordering;

use kalam_link_core::{DataType, SeqId, UserId, Value};
use kalam_model::{OrderColumn, TableDef};
use serde_json::Value as Json;

use super::projection::{Projection, SelectListBinder};
use super::{ColumnName, Subscription, in_subscription};
use crate::error::Error;
use crate::expr::columns::{SEQ, qualifies};
use crate::limit_clause::Limit;
use crate::params;
use crate::predicate::Predicate;

/// A bound subscription, which can be evaluated one row at a time.
#[derive(Clone, Debug)]
pub struct LiveQuery {
    /// The select list.
    pub selected: Vec<SelectedColumn>,
    pub projection: Projection,
    /// The distinct columns that are sent to the subscriber: the selected columns, the primary key and the ORDER BY
    /// columns.
    pub carried: Vec<usize>,
    /// The filter. `None` matches every row.
    pub predicate: Option<Predicate>,
    pub order_by: Vec<OrderTerm>,
    pub limit: Option<u64>,
    /// The indexes of the primary key columns.
    key: Vec<usize>,
}

/// A resolved column in the select list or in ORDER BY.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SelectedColumn {
    /// The column's index in the table. In the select list, higher indexes are those of computed columns.
    Column(usize),
    /// `_seq`.
    Seq,
}

/// A resolved ORDER BY term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct OrderTerm {
    pub column: SelectedColumn,
    pub descending: bool,
    pub nulls_first: bool,
}

impl LiveQuery {
    /// Returns the ORDER BY columns, followed by the primary key.
    #[must_use]
    pub fn order(&self, table: &TableDef) -> Vec<OrderColumn> {
        let named = self.order_by.iter().map(|term| {
            term.of_column(match term.column {
                SelectedColumn::Column(index) => index,
                SelectedColumn::Seq => table.columns.len(),
            })
        });
        named
            .chain(self.key.iter().copied().map(OrderColumn::ascending))
            .collect()
    }

    /// Compares two rows, each given as its values and its `_seq`. Ties in ORDER BY are broken by primary key and then
    /// by `_seq`, so the order is total.
    #[must_use]
    pub fn compare(&self, a: (&[Value], SeqId), b: (&[Value], SeqId)) -> Ordering {
        self.order_by
            .iter()
            .map(|term| term.compare(a, b))
            .chain(self.key.iter().map(|index| {
                let (left, right) = (&a.0[*index], &b.0[*index]);
                left.compare(right).unwrap_or(Ordering::Equal)
            }))
            .find(|order| order.is_ne())
            .unwrap_or_else(|| a.1.cmp(&b.1))
    }
}

impl SelectedColumn {
    pub(super) const fn position(self) -> Option<usize> {
        match self {
            Self::Column(index) => Some(index),
            Self::Seq => None,
        }
    }
}

impl OrderTerm {
    const fn of_column(&self, column: usize) -> OrderColumn {
        OrderColumn {
            column,
            is_descending: self.descending,
            nulls_first: self.nulls_first,
        }
    }

    fn compare(&self, a: (&[Value], SeqId), b: (&[Value], SeqId)) -> Ordering {
        match self.column {
            SelectedColumn::Seq if self.descending => b.1.cmp(&a.1),
            SelectedColumn::Seq => a.1.cmp(&b.1),
            SelectedColumn::Column(index) => self.of_column(index).compare(a.0, b.0),
        }
    }
}

impl Subscription {
    /// Resolves names and binds parameters and CURRENT_USER(). Fails with INVALID_SQL or INVALID_PARAMETER if the
    /// subscription cannot be evaluated exactly, one row at a time.
    pub fn bind(
        &self,
        table: &TableDef,
        params: &[Json],
        user: &UserId,
    ) -> Result<LiveQuery, Error> {
        let (given, used) = (params.len(), self.parameters);
        if given > used {
            return Err(Error::SuperfluousParameters { given, used });
        }
        let predicate = self
            .filter
            .as_ref()
            .map(|filter| Predicate::bind(filter, table, self.alias.as_deref(), params, user))
            .transpose()
            .map_err(in_subscription)?;
        let mut select_list = SelectListBinder::new(table, self.alias.as_deref(), params, user);
        let selected = select_list.select(&self.columns)?;
        let order_by = self
            .order_by
            .iter()
            .map(|term| {
                let column = select_list.order_column(&term.column)?;
                check_order(column, table)?;
                Ok(OrderTerm {
                    column,
                    descending: term.descending,
                    // NULL sorts after every value, as in a query.
                    nulls_first: term.nulls_first.unwrap_or(term.descending),
                })
            })
            .collect::<Result<Vec<_>, Error>>()?;
        let key: Vec<usize> = table.key_indexes().collect();
        let sorted = order_by.iter().filter_map(|term| term.column.position());
        select_list.rename_shadowed(key.iter().copied(), "_key_");
        select_list.rename_shadowed(sorted, "_order_");
        Ok(LiveQuery {
            carried: carried(&selected, &key, &order_by),
            selected,
            projection: select_list.finish(),
            predicate,
            order_by,
            limit: self.limit_of(params)?,
            key,
        })
    }

    fn limit_of(&self, params: &[Json]) -> Result<Option<u64>, Error> {
        let index = match self.limit {
            None => return Ok(None),
            Some(Limit::Rows(rows)) => return Ok(Some(rows)),
            Some(Limit::Parameter(index)) => index,
        };
        if params::at(params, index)?.is_null() {
            return Ok(None);
        }
        let invalid = || Error::invalid("LIMIT must be a non-negative integer");
        let rows = Limit::Parameter(index).rows(params).map(Some);
        rows.ok_or_else(|| params::in_parameter(invalid(), index))
    }
}

pub(super) fn resolve_column(
    name: &ColumnName,
    table: &TableDef,
    alias: Option<&str>,
) -> Result<SelectedColumn, Error> {
    let unknown = || Error::UnknownColumn {
        column: name.to_string(),
    };
    if !qualifies(&name.qualifier, table, alias) {
        return Err(unknown());
    }
    if name.name == SEQ {
        return Ok(SelectedColumn::Seq);
    }
    let index = table.column_index(&name.name).ok_or_else(unknown)?;
    Ok(SelectedColumn::Column(index))
}

fn check_order(column: SelectedColumn, table: &TableDef) -> Result<(), Error> {
    let SelectedColumn::Column(index) = column else {
        return Ok(());
    };
    let column = &table.columns[index];
    match column.data_type {
        // Clients would sort the rows by the text of the values.
        _ if column.enum_type().is_some() => Err(Error::NotRowByRow(format!(
            "ORDER BY {} sorts an enum",
            column.name
        ))),
        DataType::Json | DataType::File => Err(Error::NotRowByRow(format!(
            "ORDER BY {} sorts JSON values",
            column.name
        ))),
        DataType::Embedding(_) => Err(Error::invalid(format!(
            "ORDER BY {} is not supported: its type {} cannot be sorted",
            column.name, column.data_type
        ))),
        _ => Ok(()),
    }
}

fn carried(selected: &[SelectedColumn], key: &[usize], order_by: &[OrderTerm]) -> Vec<usize> {
    let mut carried: Vec<usize> = Vec::new();
    let all = selected
        .iter()
        .filter_map(|column| column.position())
        .chain(key.iter().copied())
        .chain(order_by.iter().filter_map(|term| term.column.position()));
    for index in all {
        if !carried.contains(&index) {
            carried.push(index);
        }
    }
    carried
}

#[cfg(test)]
mod tests;
