//! Compiles the select list, and the clauses that can refer to it: GROUP BY, HAVING, DISTINCT and ORDER BY.

use std::collections::BTreeSet;

use kalam_link_core::DataType;
use kalam_link_core::value::FieldFlag;
use kalam_model::hidden_key::ROW_ID;
use kalam_model::{DeclaredType, Field, OrderColumn};
use kalam_sql::expr_tree::{Node, SEQ, Ty, TypedNode, folded_parts};
use kalam_sql::functions::text_search::TEXT_HIGHLIGHTS;
use kalam_sql::query_shape::{JoinKind, NAME_CHARS_MAX, is_plain_wildcard};
use kalam_sql::{COLUMNS_MAX, fold, walk};
use sqlparser::ast::{self, Distinct, OrderByKind, SelectItem, SelectItemQualifiedWildcardKind};

use super::names::{Lookup, reference};
use super::{Compiler, Operand, PendingBlock, Shapes};
use crate::aggregate::AggregateSyntax;
use crate::{Block, ExprId};

/// The maximum number of terms in ORDER BY, GROUP BY or DISTINCT ON. Each may repeat an output's expression.
pub(super) const TERMS_MAX: usize = 16;

const DISTINCT: &str = "DISTINCT on these values";

impl Compiler<'_, '_> {
    pub(super) fn select_list(
        &mut self,
        select: &ast::Select,
        groups: &[ast::Expr],
        order_by: Option<&ast::OrderBy>,
    ) -> Option<()> {
        self.current.allows_aggregates = true;
        (select.projection.iter()).try_for_each(|item| self.item(item))?;
        self.blame("one of the GROUP BY terms", None, |this| {
            this.group_by(groups, select.having.as_ref())
        })?;
        self.order_by(order_by, &select.projection)?;
        match &select.distinct {
            None | Some(Distinct::All) => {}
            Some(Distinct::Distinct) => self.distinct_outputs()?,
            Some(Distinct::On(terms)) => {
                self.current.block.distinct = self.blame(DISTINCT, None, |this| {
                    let terms = Some(terms).filter(|terms| terms.len() <= TERMS_MAX)?.iter();
                    let values = terms.map(|term| this.sort_value(term, &select.projection));
                    groupable(values.collect::<Option<_>>()?)
                })?;
                // As in PostgreSQL, the result is sorted even without ORDER BY.
                if order_by.is_none() {
                    for (id, term) in self.current.block.distinct.clone().into_iter().zip(terms) {
                        let key = self.sort_key(id, term)?;
                        let block = &mut self.current.block;
                        let column = block.sort_column(key);
                        block.order.push(OrderColumn::ascending(column));
                    }
                }
            }
        }
        let is_valid = self.shapes == Shapes::All || self.current.is_simple(select);
        (is_valid && !self.current.outputs.is_empty()).then_some(())
    }

    /// Keeps one of the rows that have equal outputs.
    pub(super) fn distinct_outputs(&mut self) -> Option<()> {
        let outputs = Vec::from_iter(self.current.outputs.iter().map(|own| own.1));
        self.current.block.distinct = self.blame(DISTINCT, None, |_| groupable(outputs))?;
        Some(())
    }

    pub(super) fn order_by(
        &mut self,
        order_by: Option<&ast::OrderBy>,
        projection: &[SelectItem],
    ) -> Option<()> {
        let Some(order_by) = order_by else {
            return Some(());
        };
        let (OrderByKind::Expressions(terms), None) = (&order_by.kind, &order_by.interpolate)
        else {
            return None;
        };
        for term in Some(terms).filter(|terms| terms.len() <= TERMS_MAX)? {
            self.blame("one of the ORDER BY terms", Some(term), |this| {
                this.order_term(term, projection)
            })?;
        }
        Some(())
    }

    fn item(&mut self, item: &SelectItem) -> Option<()> {
        let (expr, name) = match item {
            SelectItem::Wildcard(options) if is_plain_wildcard(options) => {
                return self.current.wildcard(&[]);
            }
            SelectItem::QualifiedWildcard(
                SelectItemQualifiedWildcardKind::ObjectName(name),
                options,
            ) if is_plain_wildcard(options) => {
                let qualifier = folded_parts(name).ok()?;
                return self.current.wildcard(&qualifier);
            }
            SelectItem::UnnamedExpr(expr) if self.shapes == Shapes::All => {
                (expr, column_name(expr).unwrap_or_default())
            }
            SelectItem::UnnamedExpr(expr) => {
                let name = Some(column_name(expr).unwrap_or_else(|| expr.to_string()));
                (
                    expr,
                    name.filter(|name| name.chars().count() <= NAME_CHARS_MAX)?,
                )
            }
            SelectItem::ExprWithAlias { expr, alias } => (expr, fold(alias)),
            _ => return None,
        };
        self.current.is_at_result_column = self.current.is_result
            && (matches!(expr, ast::Expr::Subquery(_)) || AggregateSyntax::of(expr).is_some());
        let value = self.value(expr)?;
        if !has_predictable_flags(self.current.block.root(value.id), expr) {
            self.beyond_simple()?;
        }
        self.current.add_output(name, value)
    }

    fn group_by(&mut self, groups: &[ast::Expr], having: Option<&ast::Expr>) -> Option<()> {
        if groups.is_empty() && having.is_none() {
            return Some(());
        }
        self.current.allows_aggregates = false;
        let mut keys = Vec::new();
        for group in Some(groups).filter(|groups| groups.len() <= TERMS_MAX)? {
            // A name refers to a column of a source first.
            let is_source_column = reference(group)
                .is_some_and(|name| !matches!(self.current.names.find(&name), Lookup::Missing));
            keys.push(match self.current.output(group)? {
                Some(output) if !is_source_column => output,
                _ if !is_source_column && self.current.uses_shadowed_name(group) => return None,
                _ => self.term_value(group)?,
            });
        }
        self.current.allows_aggregates = true;
        let having = match having {
            Some(having) if self.current.uses_shadowed_name(having) => return None,
            Some(having) => self.condition(having)?,
            None => Vec::new(),
        };
        let grouping = self.current.block.grouping.get_or_insert_default();
        (grouping.keys, grouping.having) = (groupable(keys)?, having);
        Some(())
    }

    fn order_term(&mut self, term: &ast::OrderByExpr, projection: &[SelectItem]) -> Option<()> {
        let value = self.sort_value(&term.expr, projection)?;
        let key = self.sort_key(value.id, &term.expr)?;
        let block = &mut self.current.block;
        if !block.root(value.id).reads_row() || !value.is_sortable() {
            return None;
        }
        let column = block.sort_column(key);
        block.order.push(order_column(term, column)?);
        Some(())
    }

    /// Compiles a term of ORDER BY or DISTINCT ON. A number or an unqualified name refers to an output first.
    fn sort_value(&mut self, term: &ast::Expr, projection: &[SelectItem]) -> Option<Operand> {
        // `ORDER BY count` sorts by `count(*)`, even if a table has a column with that name.
        let is_named_call = |item: &SelectItem| {
            matches!((item, term), (SelectItem::UnnamedExpr(ast::Expr::Function(call)), ast::Expr::Identifier(name))
                if call.name.to_string().eq_ignore_ascii_case(&name.value))
        };
        match self.current.output(term)? {
            Some(output) => Some(output),
            None if projection.iter().any(is_named_call) => None,
            None if self.current.uses_shadowed_name(term) => None,
            None => self.term_value(term),
        }
    }

    /// Compiles a term that is an expression. A constant such as `(1)` may be a position for the planner.
    pub(super) fn term_value(&mut self, term: &ast::Expr) -> Option<Operand> {
        let value = self.value(term)?;
        (self.current.block.root(value.id).reads_row()).then_some(value)
    }
}

impl PendingBlock<'_> {
    pub(super) fn wildcard(&mut self, qualifier: &[String]) -> Option<()> {
        let sources = self.names.sources.iter();
        let mut outputs = Vec::new();
        for source in sources.filter(|source| source.qualifier.ends_with(qualifier)) {
            for (index, column) in source.columns.iter().enumerate() {
                if source.table.is_some() && column.field.name == ROW_ID {
                    continue;
                }
                // The planner leaves a subquery's `_seq` out of some wildcards.
                let name = Some(&column.field.name).filter(|name| *name != SEQ)?;
                let data_type = column.field.data_type.value_type();
                let value = Operand {
                    id: self.block.add_expr(source.node(index), None),
                    data_type,
                    holds_json: data_type == DataType::Json,
                    is_interval: false,
                    is_computed_number: column.is_computed_number,
                };
                self.block.exprs[value.id.0].enum_type = column.field.enum_type().cloned();
                outputs.push((name.clone(), value));
            }
        }
        let mut outputs = Some(outputs).filter(|all| !all.is_empty())?.into_iter();
        outputs.try_for_each(|(name, value)| self.add_output(name, value))
    }

    fn add_output(&mut self, name: String, value: Operand) -> Option<()> {
        let root = self.block.root(value.id);
        let mut declared = root.ty.element().map(DeclaredType::array_of);
        if value.is_interval {
            declared = Some(DeclaredType::Interval);
        }
        let (data_type, flags) = match root.node {
            Node::Column(position) if let Some(column) = self.names.column_at(position) => {
                declared.clone_from(&column.field.declared);
                (column.field.data_type, column.field.flags.clone())
            }
            Node::Seq => (value.data_type, vec![FieldFlag::NotNull]),
            _ => (value.data_type, Vec::new()),
        };
        let index = self.outputs.len();
        let mut field = Field {
            name,
            data_type,
            index,
            flags,
            declared,
        };
        field.set_enum_type(self.block.exprs[value.id.0].enum_type.as_ref());
        self.outputs.push((field, value));
        self.block.outputs.push(value.id);
        (index <= COLUMNS_MAX).then_some(())
    }

    /// Returns the output that a term names or numbers. The inner `None` stands for any other term.
    fn output(&self, term: &ast::Expr) -> Option<Option<Operand>> {
        match term {
            ast::Expr::Identifier(name) => {
                let name = fold(name);
                let mut named = self.outputs.iter().filter(|(field, _)| field.name == name);
                let first = named.next().map(|(_, value)| *value);
                named.next().is_none().then_some(first)
            }
            ast::Expr::Value(number) => {
                let index = number.to_string().parse::<usize>().ok()?.checked_sub(1)?;
                Some(Some(self.outputs.get(index)?.1))
            }
            _ => Some(None),
        }
    }

    /// Returns whether a column name in `expr` is also the name of a different output.
    fn uses_shadowed_name(&self, expr: &ast::Expr) -> bool {
        let is_renamed = |(field, value): &&(Field, Operand)| match self.block.root(value.id).node {
            Node::Column(position) => (self.names.column_at(position))
                .is_none_or(|column| column.field.name != field.name),
            Node::Seq => field.name != SEQ,
            _ => true,
        };
        let renamed = self.outputs.iter().filter(is_renamed);
        let renamed = BTreeSet::from_iter(renamed.map(|(field, _)| &field.name));
        walk::any_expression(expr, |inner| {
            column_name(inner).is_some_and(|name| renamed.contains(&name))
        })
    }

    /// Returns whether the select list is valid and has the planner's fields, without asking the planner.
    fn is_simple(&self, select: &ast::Select) -> bool {
        let is_aggregate = |item: &SelectItem| {
            matches!(item, SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }
                if AggregateSyntax::of(expr).is_some())
        };
        let is_one_row =
            || select.projection.iter().all(is_aggregate) && self.block.order.is_empty();
        let names = BTreeSet::from_iter(self.outputs.iter().map(|(field, _)| &field.name));
        names.len() == self.outputs.len()
            && (self.block.grouping.is_none() || is_one_row())
            && !self.may_regain_flags()
    }

    /// Returns whether the planner might turn a left join into an inner join, which would restore an output's NOT NULL flag.
    fn may_regain_flags(&self) -> bool {
        let block = &self.block;
        let mut sources = block.sources.iter().zip(&self.names.sources).enumerate();
        sources.any(|(index, (source, names))| {
            let column = |node: &Node| match node {
                Node::Column(position) if source.columns.contains(position) => {
                    names.table?.def.columns.get(position - names.offset)
                }
                _ => None,
            };
            let is_required =
                |id: &ExprId| column(&block.root(*id).node).is_some_and(|own| !own.nullable);
            let later = block.sources[index + 1..].iter();
            let later = later.flat_map(|later| later.on.iter().chain(&later.filter));
            source.kind == JoinKind::Left
                && block.outputs.iter().any(is_required)
                && (source.filter.iter().chain(later))
                    .any(|id| block.root(*id).contains(&|node| column(node).is_some()))
        })
    }
}

pub(super) fn order_column(term: &ast::OrderByExpr, column: usize) -> Option<OrderColumn> {
    let is_descending = term.options.asc == Some(false);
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
}

fn groupable(values: Vec<Operand>) -> Option<Vec<ExprId>> {
    let id = |value: Operand| value.is_groupable().then_some(value.id);
    values.into_iter().map(id).collect()
}

fn column_name(expr: &ast::Expr) -> Option<String> {
    reference(expr)?.pop()
}

/// Returns whether the planner is certain to report the same flags and type. It propagates column flags through some
/// casts and signs, and its own types through some functions.
fn has_predictable_flags(value: &TypedNode, expr: &ast::Expr) -> bool {
    match expr {
        ast::Expr::Nested(inner) => has_predictable_flags(value, inner),
        ast::Expr::Cast { .. } | ast::Expr::TypedString(_) => false,
        ast::Expr::UnaryOp { op, .. } => *op == ast::UnaryOperator::Not,
        _ => {
            value.is_column()
                || matches!(&value.node, Node::Shared(call) if call.function.name() == TEXT_HIGHLIGHTS)
                || !matches!(
                    value.ty,
                    Ty::Known(DataType::Json | DataType::Uuid | DataType::Embedding(_))
                )
        }
    }
}
