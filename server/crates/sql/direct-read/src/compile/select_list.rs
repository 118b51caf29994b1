//! Compiles the select list, and the clauses that can refer to it: GROUP BY, HAVING, DISTINCT and ORDER BY.

use std::collections::BTreeSet;

use kalam_model::OrderColumn;
use kalam_sql::column_names::{contains_subquery, sorted_item};
use kalam_sql::expr_tree::{Node, SqlType};
use kalam_sql::query_shape::plain_select;
use kalam_sql::{fold, walk};
use sqlparser::ast::{self, Distinct, OrderByKind, OrderBySort};

use super::expressions::unwritten;
use super::names::{Lookup, reference};
use super::{Calls, Compiler, Operand, Output, PendingBlock};
use crate::aggregate::AggregateSyntax;
use crate::{Block, ExprId, GroupKeys};

/// The maximum number of terms in ORDER BY, GROUP BY or DISTINCT ON. Each may repeat an output's expression.
const TERMS_MAX: usize = 16;

const DISTINCT: &str = "DISTINCT on these values";

impl Compiler<'_, '_> {
    pub(super) fn select_list(
        &mut self,
        select: &ast::Select,
        groups: &[ast::Expr],
        order_by: Option<&ast::OrderBy>,
    ) -> Option<()> {
        self.current.allowed_calls = Calls::Windows;
        self.outputs(&select.projection)?;
        self.blame("one of the GROUP BY terms", None, |this| {
            this.group_by(groups, select.having.as_ref())
        })?;
        let sorted = self.order_by(order_by, Some(select))?;
        match &select.distinct {
            None | Some(Distinct::All) => Some(()),
            Some(Distinct::Distinct) => self.distinct_outputs(&sorted),
            Some(Distinct::On(terms)) => self.blame(DISTINCT, None, |this| {
                this.distinct_on(terms, select, &sorted)
            }),
        }
    }

    /// Keeps one of the rows that have equal outputs. The values that are `sorted` must be among them.
    pub(super) fn distinct_outputs(&mut self, sorted: &[ExprId]) -> Option<()> {
        self.blame(DISTINCT, None, |this| {
            let PendingBlock { block, outputs, .. } = &mut this.current;
            block.distinct = block.group_keys(outputs.iter().map(|output| &output.value))?;
            sorted
                .iter()
                .all(|value| block.is_distinct_value(*value))
                .then_some(())
        })
    }

    /// Compiles ORDER BY, and returns the sorted values. A UNION and VALUES have no `select`.
    pub(super) fn order_by(
        &mut self,
        order_by: Option<&ast::OrderBy>,
        select: Option<&ast::Select>,
    ) -> Option<Vec<ExprId>> {
        let Some(order_by) = order_by else {
            return Some(Vec::new());
        };
        let (OrderByKind::Expressions(terms), None) = (&order_by.kind, &order_by.interpolate)
        else {
            return None;
        };
        let compile = |term: &ast::OrderByExpr| {
            self.blame("one of the ORDER BY terms", Some(term), |this| {
                this.order_term(term, select)
            })
        };
        few(terms)?.iter().map(compile).collect()
    }

    /// As in PostgreSQL, the terms must come first in ORDER BY, and sort the result even without it.
    fn distinct_on(
        &mut self,
        terms: &[ast::Expr],
        select: &ast::Select,
        sorted: &[ExprId],
    ) -> Option<()> {
        let values = few(terms)?
            .iter()
            .map(|term| self.sort_value(term, Some(select)));
        let values = values.collect::<Option<Vec<_>>>()?;
        let block = &mut self.current.block;
        block.distinct = block.group_keys(values.iter())?;
        // The order alone chooses each row.
        block.distinct.documents.clear();
        let leading = sorted
            .iter()
            .take_while(|value| block.is_distinct_value(**value))
            .count();
        for (value, term) in values.iter().zip(terms) {
            if !sorted[..leading]
                .iter()
                .any(|own| block.root(*own) == block.root(value.id))
            {
                (leading == sorted.len()).then_some(())?;
                let key = block.sort_key(value, term)?;
                let column = block.sort_column(key);
                block.order.push(OrderColumn::ascending(column));
            }
        }
        Some(())
    }

    fn group_by(&mut self, groups: &[ast::Expr], having: Option<&ast::Expr>) -> Option<()> {
        if groups.is_empty() && having.is_none() {
            return Some(());
        }
        let mut keys = Vec::new();
        for group in few(groups)? {
            // A name refers to a column of a source first.
            let is_source_column = reference(group)
                .is_some_and(|name| !matches!(self.current.names.find(&name), Lookup::Missing));
            keys.push(match self.current.output(group)? {
                Some(output) if !is_source_column => output,
                _ if !is_source_column && self.current.may_read_output(group, |_| true) => {
                    return None;
                }
                _ => self.allowing(Calls::None, |this| this.term_value(group))?,
            });
        }
        let having = match having {
            Some(having) if self.current.may_read_output(having, |_| true) => return None,
            Some(having) => self.allowing(Calls::Aggregates, |this| this.condition(having))?,
            None => Vec::new(),
        };
        let keys = self.current.block.group_keys(keys.iter())?;
        let grouping = self.current.block.grouping.get_or_insert_default();
        (grouping.keys, grouping.having) = (keys, having);
        Some(())
    }

    fn order_term(
        &mut self,
        term: &ast::OrderByExpr,
        select: Option<&ast::Select>,
    ) -> Option<ExprId> {
        let value = self.sort_value(&term.expr, select)?;
        let block = &mut self.current.block;
        let key = block.sort_key(&value, &term.expr)?;
        let column = block.sort_column(key);
        block.order.push(order_column(term, column)?);
        block.root(value.id).reads_row().then_some(value.id)
    }

    /// Compiles a term of ORDER BY or DISTINCT ON. A number or an unqualified name refers to an output first.
    fn sort_value(&mut self, term: &ast::Expr, select: Option<&ast::Select>) -> Option<Operand> {
        if let Some(ast::Select { projection, .. }) = select
            && let Some((at, _)) = sorted_item(projection, term)
        {
            let outputs = &self.current.outputs;
            return (projection.len() == outputs.len()).then(|| outputs[at].value.clone());
        }
        if let Some(output) = self.current.output(term)? {
            return Some(output);
        }
        let Some(select) = select else {
            return self.term_value(term);
        };
        // The planner prefers the output after DISTINCT, in parentheses, and if the column is not grouped by that name.
        let groups = plain_select(select)?;
        let prefers_source = |name: &ast::Expr| {
            select.distinct != Some(Distinct::Distinct)
                && !matches!(term, ast::Expr::Nested(_))
                && (self.current.block.grouping.is_none()
                    || AggregateSyntax::of(term).is_some()
                    || groups.contains(name))
        };
        if self.current.may_read_output(term, prefers_source) {
            return None;
        }
        self.term_value(term)
    }

    /// Compiles a term that is an expression. A constant such as `(1)` may be a position for the planner.
    pub(super) fn term_value(&mut self, term: &ast::Expr) -> Option<Operand> {
        let value = self.value(term)?;
        (self.current.block.root(value.id).reads_row()).then_some(value)
    }
}

impl PendingBlock<'_> {
    /// Returns the output that a term names or numbers. The inner `None` stands for any other term.
    fn output(&self, term: &ast::Expr) -> Option<Option<Operand>> {
        match term {
            ast::Expr::Identifier(name) => {
                let name = fold(name);
                let mut named = self
                    .outputs
                    .iter()
                    .filter(|output| output.field.name == name);
                let first = named.next().map(|output| output.value.clone());
                named.next().is_none().then_some(first)
            }
            ast::Expr::Value(number) => {
                let index = number.to_string().parse::<usize>().ok()?.checked_sub(1)?;
                Some(Some(self.outputs.get(index)?.value.clone()))
            }
            _ => Some(None),
        }
    }

    /// Returns whether the planner may take a name in `expr` for an output, unlike PostgreSQL. `prefers_source` decides for
    /// a name that both a source's column and a different output have.
    fn may_read_output(
        &self,
        expr: &ast::Expr,
        prefers_source: impl Fn(&ast::Expr) -> bool,
    ) -> bool {
        let is_renamed = |Output { field, value, .. }: &&Output| {
            value
                .column
                .as_ref()
                .is_none_or(|column| column.name != field.name)
        };
        let renamed = self.outputs.iter().filter(is_renamed);
        let renamed = BTreeSet::from_iter(renamed.map(|output| &output.field.name));
        let has_subquery = !renamed.is_empty() && contains_subquery(expr);
        walk::any_expression(expr, |inner| {
            reference(inner).is_some_and(|parts| {
                parts.last().is_some_and(|name| renamed.contains(name))
                    && (has_subquery
                        || matches!(self.names.find(&parts), Lookup::Missing)
                        || !prefers_source(inner))
            })
        })
    }
}

/// Returns the terms of a clause, unless there are more than [`TERMS_MAX`].
pub(super) fn few<T>(terms: &[T]) -> Option<&[T]> {
    (terms.len() <= TERMS_MAX).then_some(terms)
}

pub(super) fn order_column(term: &ast::OrderByExpr, column: usize) -> Option<OrderColumn> {
    let is_descending = term.options.sort == Some(OrderBySort::Desc);
    term.with_fill.is_none().then_some(OrderColumn {
        column,
        is_descending,
        nulls_first: term.options.nulls_first.unwrap_or(is_descending),
    })
}

impl Block {
    /// Returns the column by which rows are sorted for an expression, which is added if necessary.
    fn sort_column(&mut self, value: ExprId) -> usize {
        if let Node::Column(position) = self.root(value).node {
            return position;
        }
        let position = self.add_column();
        self.order_values.push((position, value));
        position
    }

    fn is_distinct_value(&self, value: ExprId) -> bool {
        self.distinct
            .values
            .iter()
            .any(|own| self.root(*own) == self.root(value))
    }

    fn group_keys<'a>(&mut self, values: impl Iterator<Item = &'a Operand>) -> Option<GroupKeys> {
        let mut keys = GroupKeys::default();
        for value in values {
            keys.values.push(value.id);
            keys.compared.push(self.group_key(value)?);
            keys.documents
                .extend(value.sql_type.holds_json().then_some(value.id));
        }
        Some(keys)
    }

    /// Returns the expression whose results are identical for equal values.
    pub(super) fn group_key(&mut self, value: &Operand) -> Option<ExprId> {
        match &value.sql_type {
            own if own.has_one_form() => Some(value.id),
            // The planner chooses among the forms of an interval by its own order.
            SqlType::Interval => None,
            _ => self.sort_key(value, &unwritten()),
        }
    }
}
