//! Rewrites the syntax tree of a query before DataFusion plans it.
//!
//! This file runs the rewrites that concern names:
//! - Subqueries and result columns without a name get one.
//! - A table exposes the hidden column `_seq` only to statements that mention it. In such a statement, every wildcard
//!   over a table gets an `EXCLUDE`. A subquery that selects `_seq` by name exposes it like any other column. A hidden
//!   key is exposed together with `_seq`.
//! - A wildcard over several tables becomes one wildcard per table.
//! - In a USING or NATURAL join, the name of a join column refers to the merged column of both tables.
//! - GROUP BY a primary key includes the other columns of that table.
//! - The names of windows, whole rows, table functions, sort keys and outer columns resolve as in PostgreSQL.
//!
//! [`ignored_clauses`] and [`operators`] are separate passes that run afterwards.

pub(crate) mod enum_casts;
pub(super) mod expression_builders;
pub(crate) mod from_clause;
mod from_sources;
mod function_aliases;
pub(crate) mod function_calls;
pub(crate) mod generated_names;
mod group_by_key;
pub(crate) mod ignored_clauses;
mod json_aggregates;
mod named_windows;
pub(crate) mod operators;
mod order_by_names;
pub(crate) mod outer_columns;
mod qualified_sums;
pub(crate) mod repeated_names;
mod row_comparisons;
mod series_in_select;
mod set_functions;
mod using_columns;
mod whole_rows;
mod wildcard_expansion;

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, Expr, ObjectName, OrderBy, Query, Select, SelectItem, SetExpr, TableFactor, Visitor,
    VisitorMut,
};
use kalam_model::hidden_key::ROW_ID;
use kalam_segment::arrow_types::SEQ_COLUMN;
use kalam_sql::column_names::contains_subquery;
use kalam_sql::from_items::joins_by_name;
use kalam_sql::{fold, walk};

use crate::common::plan_inspection::contains_expr;
use crate::error::Error;
use crate::limits::plan_size::CopyBudget;
use crate::workarounds::lateral_limit::limit_to_distinct;
use crate::workarounds::qualify_wildcards::qualify_wildcards;
use crate::workarounds::strip_values_metadata::strip_values_metadata;
use crate::workarounds::values_with_subqueries::values_to_union;
use from_clause::FromReader;
use ignored_clauses::FunctionKind;

/// Whether a table exposes its `_seq` column. It does so only in statements that mention `_seq`, and their wildcards
/// then exclude it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeqColumn {
    Hidden,
    Exposed,
}

/// The information about tables and views that the syntax rewrites need.
pub trait RelationLookup {
    /// The error of a failed lookup, which [`rewrite_names`] passes on to its caller.
    type Error: From<Error>;

    /// Returns the last columns of the table that `name` refers to, which `*` omits: `_seq`, and any hidden key before it.
    fn system_columns(&self, name: &ObjectName) -> &'static [&'static str];

    /// Returns the columns that `*` expands to, or `None` if the name is malformed, which DataFusion reports later.
    fn columns(&self, name: &ObjectName) -> Result<Option<Vec<String>>, Self::Error>;

    /// Returns the primary key columns, if `name` refers to a table whose primary key is unique.
    fn unique_key(&self, name: &ObjectName) -> Option<Vec<String>>;

    fn function_kind(&self, name: &str) -> FunctionKind;
}

/// Applies the name rewrites to `query`, and returns whether its tables must expose `_seq`.
pub fn rewrite_names<R: RelationLookup>(
    mut query: Query,
    relations: &R,
) -> Result<(Query, SeqColumn), R::Error> {
    // An alias keeps DataFusion from merging the select lists of nested subqueries, which can take exponential time.
    kalam_sql::from_items::name_subqueries(&mut query);
    repeated_names::number_repeated_aliases(&mut query.body, relations);
    repeated_names::distinguish_unnest_arguments(&mut query);
    generated_names::name_json_keys(&mut query);
    generated_names::disambiguate_columns(&mut query);
    generated_names::name_columns(&mut query.body);
    let seq = if mentions_seq(&query) {
        SeqColumn::Exposed
    } else {
        SeqColumn::Hidden
    };
    let mut selects = SelectRewriter {
        relations,
        scopes: CteScopes::default(),
        copies: CopyBudget::default(),
        exposes_seq: seq == SeqColumn::Exposed,
    };
    if let ControlFlow::Break(error) = walk::visit_mut(&mut query, &mut selects) {
        return Err(error);
    }
    outer_columns::prefix_outer_columns(&mut query);
    Ok((query, seq))
}

/// The CTEs in scope, each with its column names if they are known before planning.
type CteScopes = kalam_sql::cte_scopes::CteScopes<Option<Vec<String>>>;

/// The visitor that rewrites each SELECT, innermost first.
struct SelectRewriter<'a, R> {
    relations: &'a R,
    scopes: CteScopes,
    copies: CopyBudget,
    exposes_seq: bool,
}

impl<R: RelationLookup> VisitorMut for SelectRewriter<'_, R> {
    type Break = R::Error;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<R::Error> {
        self.scopes.enter(query, |cte| {
            from_sources::columns_of(&cte.query, Some(&cte.alias))
        });
        ControlFlow::Continue(())
    }

    // The column name of a scalar subquery is not visible, and restoring it would prevent decorrelation.
    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<R::Error> {
        if let Expr::Subquery(query) = expr {
            query.pipe_operators.clear();
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<R::Error> {
        if let TableFactor::Derived {
            lateral: true,
            subquery,
            ..
        } = factor
        {
            limit_to_distinct(subquery);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<R::Error> {
        let rewritten = self
            .rewrite_all(&mut query.body, &mut query.order_by)
            .and_then(|()| Ok(order_by_names::prefer_input_columns(query, self.relations)?));
        self.scopes.leave();
        rewritten.map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}

impl<R: RelationLookup> SelectRewriter<'_, R> {
    fn rewrite_all(
        &self,
        body: &mut SetExpr,
        order_by: &mut Option<OrderBy>,
    ) -> Result<(), R::Error> {
        match body {
            SetExpr::Select(select) => self.rewrite(select, order_by),
            SetExpr::Values(values) if contains_subquery(values) => {
                *body = SetExpr::Query(values_to_union(values)?);
                Ok(())
            }
            SetExpr::Values(values) => {
                strip_values_metadata(values);
                Ok(())
            }
            SetExpr::SetOperation { left, right, .. } => {
                self.rewrite_all(left, &mut None)?;
                self.rewrite_all(right, &mut None)
            }
            _ => Ok(()),
        }
    }

    fn rewrite(&self, select: &mut Select, order_by: &mut Option<OrderBy>) -> Result<(), R::Error> {
        named_windows::inline_windows(select, order_by, &self.copies)?;
        order_by_names::resolve_distinct_positions(select, &self.copies)?;
        function_aliases::name_function_columns(select, order_by, self.relations, &self.scopes)?;
        let keyless = whole_rows::keyless_sources(select, self.relations, &self.scopes);
        set_functions::calls_to_subqueries(select)?;
        self.resolve_columns(select, order_by)?;
        Ok(whole_rows::mark_whole_rows(select, order_by, &keyless)?)
    }

    fn resolve_columns(
        &self,
        select: &mut Select,
        order_by: &mut Option<OrderBy>,
    ) -> Result<(), R::Error> {
        qualify_wildcards(select);
        let by_name = joins_by_name(select);
        // A name that USING has merged belongs to no single table.
        if !by_name {
            let (order_by, scopes) = (order_by.as_ref(), &self.scopes);
            group_by_key::add_dependent_columns(select, order_by, self.relations, scopes)?;
        }
        let is_wildcard = |item: &SelectItem| matches!(item, SelectItem::Wildcard(_));
        let has_wildcard = !select.from.is_empty() && select.projection.iter().any(is_wildcard);
        if !by_name && !self.exposes_seq && !has_wildcard {
            return Ok(());
        }
        let mut from = FromReader {
            relations: self.relations,
            scopes: &self.scopes,
            copies: &self.copies,
            exposes_seq: self.exposes_seq,
            by_name,
            has_outer: false,
            has_right_outer: false,
            using_names: Vec::new(),
        };
        let mut parts = Vec::new();
        for tables in &mut select.from {
            parts.extend(from.read(tables)?);
        }
        let has_outer = from.has_outer;
        if by_name {
            qualified_sums::mark_qualified_sums(select, order_by, &from)?;
            using_columns::resolve_select(select, order_by, &parts, &self.copies)?;
        }
        Ok(wildcard_expansion::expand_wildcards(
            select, &parts, has_outer,
        )?)
    }
}

fn mentions_seq(query: &Query) -> bool {
    contains_expr(query, |expr| match expr {
        Expr::Identifier(ident) => is_system_column(&fold(ident)),
        Expr::CompoundIdentifier(parts) => parts
            .last()
            .is_some_and(|last| is_system_column(&fold(last))),
        _ => false,
    })
}

pub(crate) fn is_system_column(name: &str) -> bool {
    name == SEQ_COLUMN || name == ROW_ID
}

/// Returns the number of parameters of a query, which is the highest `$n` in it.
pub fn parameter_count(query: &Query) -> Result<usize, Error> {
    struct Highest(usize);
    impl Visitor for Highest {
        type Break = Error;
        fn pre_visit_value(&mut self, value: &ast::ValueWithSpan) -> ControlFlow<Error> {
            if let ast::Value::Placeholder(name) = &value.value {
                let Some(Ok(position @ 1..)) = name.strip_prefix('$').map(str::parse::<usize>)
                else {
                    let message = format!("invalid parameter `{name}`: parameters are $1, $2, …");
                    return ControlFlow::Break(Error::Plan { message });
                };
                self.0 = self.0.max(position);
            }
            ControlFlow::Continue(())
        }
    }
    let mut highest = Highest(0);
    let flow = walk::visit(query, &mut highest);
    flow.break_value().map_or(Ok(highest.0), Err)
}
