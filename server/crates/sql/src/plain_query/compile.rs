//! Compiles a [`QueryShape`] and its tables into a [`PlainQuery`], whose columns have the same names, types and flags
//! as the planner's.

use std::collections::BTreeSet;

use kalam_functions::result_types::is_decimal;
use kalam_link_core::value::FieldFlag;
use kalam_link_core::{DataType, Field, Value};
use kalam_model::{OrderColumn, TableDef, TableKind};
use sqlparser::ast::{self, LimitClause, OrderByKind, SelectItem, SelectItemQualifiedWildcardKind};

use super::{
    Aggregate, CompiledExpr, Join, JoinKind, NAME_CHARS_MAX, PlainQuery, QueryShape,
    is_plain_wildcard,
};
use crate::expr::columns::{SEQ, qualifies};
use crate::expr::compile::constant;
use crate::expr::{ColumnScope, Node, Ty, TypedNode, compile};
use crate::functions::operators::INTERVAL_TEXT;
use crate::functions::text_search::TEXT_HIGHLIGHTS;
use crate::limit_clause::Limit;
use crate::parse::ddl::COLUMNS_MAX;
use crate::text_search_call::with_score_column;
use crate::token_reader::fold;
use crate::walk;

/// The maximum number of ORDER BY terms. Each may copy an expression and is evaluated in every comparison.
const ORDER_TERMS_MAX: usize = 16;

/// The state of compiling one plain query.
struct Compiler<'a> {
    /// The tables and their aliases.
    tables: Vec<(&'a TableDef, Option<&'a str>)>,
    /// The columns of the working row, each with the index of its table.
    columns: Vec<(usize, Field)>,
    query: PlainQuery,
}

impl PlainQuery {
    /// Compiles a query, given the definitions of the tables in `shape`. Returns `None` if the query needs the planner.
    #[must_use]
    pub fn compile(shape: &QueryShape<'_>, tables: &[&TableDef]) -> Option<Self> {
        let scored = shape.search.as_ref().map(|_| with_score_column(tables[0]));
        let mut compiler = Compiler {
            tables: Vec::new(),
            columns: Vec::new(),
            query: Self::default(),
        };
        if let Some(call) = &shape.search {
            compiler.query.search = Some((
                tables[0].column_index(&call.column)?,
                compiler.expr(call.query)?,
            ));
        }
        for (table_index, (table, (_, alias))) in tables.iter().zip(&shape.tables).enumerate() {
            compiler.table(
                scored
                    .as_ref()
                    .filter(|_| table_index == 0)
                    .unwrap_or(table),
                alias.as_deref(),
                table_index.checked_sub(1).map(|join| shape.joins[join]),
            )?;
        }
        shape
            .select
            .projection
            .iter()
            .try_for_each(|item| compiler.item(item))?;
        if let Some(filter) = &shape.select.selection {
            compiler.query.filter = Some(compiler.condition(filter)?);
        }
        if let Some(order_by) = &shape.query.order_by {
            let (OrderByKind::Expressions(terms), None) = (&order_by.kind, &order_by.interpolate)
            else {
                return None;
            };
            terms
                .iter()
                .try_for_each(|term| compiler.order_term(term))?;
        }
        if let Some(clause) = &shape.query.limit_clause {
            compiler.limit(clause)?;
        }
        // Ties are broken by primary key, so that pages are stable and a search has the same order as in the planner.
        if !compiler.query.order.is_empty()
            && (shape.query.limit_clause.is_some() || scored.is_some())
        {
            compiler
                .query
                .order
                .extend(tables[0].key_indexes().map(OrderColumn::ascending));
        }
        compiler.finish()
    }
}

impl<'a> Compiler<'a> {
    fn table(
        &mut self,
        table: &'a TableDef,
        alias: Option<&'a str>,
        join: Option<(JoinKind, &ast::Expr)>,
    ) -> Option<()> {
        let name = alias.unwrap_or(&table.id.name);
        if self
            .tables
            .iter()
            .any(|(other, alias)| alias.unwrap_or(&other.id.name) == name)
        {
            return None;
        }
        let (offset, is_optional) = (
            self.columns.len(),
            matches!(join, Some((JoinKind::Left, _))),
        );
        for (index, column) in table.columns.iter().enumerate() {
            let flags = [
                table.is_key(column.id).then_some(FieldFlag::PrimaryKey),
                (!column.nullable && !is_optional).then_some(FieldFlag::NotNull),
            ];
            let field = Field {
                name: column.name.clone(),
                data_type: column.data_type,
                index,
                flags: flags.into_iter().flatten().collect(),
            };
            self.columns.push((self.tables.len(), field));
        }
        self.tables.push((table, alias));
        if let Some((kind, on)) = join {
            let key = table
                .key_indexes()
                .map(|index| (index, table.columns[index].data_type))
                .collect();
            let join = Join {
                kind,
                on: self.condition(on)?,
                offset,
                key,
            };
            join.key_values(&join.on.root)
                .filter(|_| table.kind != TableKind::Stream)?;
            self.query.joins.push(join);
        }
        Some(())
    }

    fn expr(&self, ast: &ast::Expr) -> Option<CompiledExpr> {
        let expr = compile(ast, &ColumnScope::Tables(&self.tables))
            .ok()
            .filter(|expr| !expr.is_volatile() && !planner_rejects(&expr.root))?;
        Some(CompiledExpr {
            ast: (!expr.root.is_column()).then(|| Box::new(ast.clone())),
            holds_json: expr.holds_json,
            root: expr.root,
        })
    }

    fn condition(&self, ast: &ast::Expr) -> Option<CompiledExpr> {
        self.expr(ast)
            .filter(|condition| condition.root.ty.may_be_boolean())
    }

    /// Compiles an expression whose type is certain. Computed decimals are excluded, because their type depends on
    /// where the result is used.
    fn value(&self, ast: &ast::Expr) -> Option<(CompiledExpr, DataType)> {
        let value = self.expr(ast)?;
        let data_type = value
            .root
            .ty
            .known()
            .filter(|data_type| value.root.is_column() || !is_decimal(*data_type))?;
        Some((value, data_type))
    }

    fn item(&mut self, item: &SelectItem) -> Option<()> {
        match item {
            SelectItem::Wildcard(options) if is_plain_wildcard(options) => self.wildcard(&[]),
            SelectItem::QualifiedWildcard(
                SelectItemQualifiedWildcardKind::ObjectName(name),
                options,
            ) if is_plain_wildcard(options) => {
                self.wildcard(&crate::query_allowlist::folded_parts(name).ok()?)
            }
            SelectItem::UnnamedExpr(expr) => {
                let name = column_name(expr).unwrap_or_else(|| expr.to_string());
                self.output(
                    expr,
                    Some(name).filter(|name| name.chars().count() <= NAME_CHARS_MAX)?,
                )
            }
            SelectItem::ExprWithAlias { expr, alias } => self.output(expr, fold(alias)),
            _ => None,
        }
    }

    fn wildcard(&mut self, qualifier: &[String]) -> Option<()> {
        let before = self.query.fields.len();
        for position in 0..self.columns.len() {
            let (table_index, field) = &self.columns[position];
            let (table, alias) = self.tables[*table_index];
            if qualifies(qualifier, table, alias) {
                let root = TypedNode {
                    node: Node::Column(position),
                    ty: Ty::Known(field.data_type.value_type()),
                };
                let value = CompiledExpr {
                    holds_json: root.ty == Ty::Known(DataType::Json),
                    root,
                    ast: None,
                };
                self.push(field.name.clone(), field.data_type, value)?;
            }
        }
        (self.query.fields.len() > before).then_some(())
    }

    fn output(&mut self, expr: &ast::Expr, name: String) -> Option<()> {
        let Some((aggregate, argument)) = Aggregate::of(expr) else {
            let (value, data_type) = self
                .value(expr)
                .filter(|(value, _)| has_predictable_flags(value, expr))?;
            return self.push(name, data_type, value);
        };
        let (value, data_type) = match argument {
            // The planner rejects two aggregates that differ only in a cast.
            Some(ast::Expr::Cast { .. }) => return None,
            Some(argument) => self.value(argument)?,
            None => (
                CompiledExpr {
                    root: constant(Value::Boolean(true)),
                    holds_json: false,
                    ast: None,
                },
                DataType::Boolean,
            ),
        };
        if is_interval_text(&value.root) {
            return None;
        }
        self.query.aggregates.push(aggregate);
        self.push(name, aggregate.result_type(data_type)?, value)
    }

    fn push(&mut self, name: String, data_type: DataType, value: CompiledExpr) -> Option<()> {
        let (data_type, flags) = match value.root.node {
            _ if !self.query.aggregates.is_empty() => (data_type, Vec::new()),
            Node::Column(position) => {
                let (_, column) = &self.columns[position];
                (column.data_type, column.flags.clone())
            }
            Node::Seq => (data_type, vec![FieldFlag::NotNull]),
            _ => (data_type, Vec::new()),
        };
        let index = self.query.fields.len();
        self.query.fields.push(Field {
            name,
            data_type,
            index,
            flags,
        });
        self.query.outputs.push(value);
        (index <= COLUMNS_MAX).then_some(())
    }

    /// Compiles an ORDER BY term. A number or an unqualified name refers to an output column first.
    fn order_term(&mut self, term: &ast::OrderByExpr) -> Option<()> {
        let output = match &term.expr {
            ast::Expr::Identifier(name) => self.field(&fold(name)),
            ast::Expr::Value(number) => {
                Some(number.to_string().parse::<usize>().ok()?.checked_sub(1)?)
            }
            _ => None,
        };
        let value = match output {
            Some(output) => self.query.outputs.get(output)?.clone(),
            None if self.uses_shadowed_name(&term.expr) => return None,
            None => self.value(&term.expr)?.0,
        };
        if term.with_fill.is_some()
            || !value.root.reads_row()
            || value.holds_json
            || is_interval_text(&value.root)
            || matches!(value.root.ty, Ty::Known(DataType::Embedding(_)))
        {
            return None;
        }
        let column = if let Node::Column(position) = value.root.node {
            position
        } else {
            self.query.order_values.push(value);
            self.columns.len() + self.query.order_values.len() - 1
        };
        let is_descending = term.options.asc == Some(false);
        self.query.order.push(OrderColumn {
            column,
            is_descending,
            nulls_first: term.options.nulls_first.unwrap_or(is_descending),
        });
        (self.query.order.len() <= ORDER_TERMS_MAX).then_some(())
    }

    fn field(&self, name: &str) -> Option<usize> {
        self.query
            .fields
            .iter()
            .position(|field| field.name == name)
    }

    /// Returns whether a column name in `expr` is also the name of a different output column.
    fn uses_shadowed_name(&self, expr: &ast::Expr) -> bool {
        let is_renamed = |name: String| {
            self.field(&name)
                .is_some_and(|output| match self.query.outputs[output].root.node {
                    Node::Column(position) => self.columns[position].1.name != name,
                    Node::Seq => name != SEQ,
                    _ => true,
                })
        };
        walk::any_expression(expr, |inner| column_name(inner).is_some_and(is_renamed))
    }

    /// Compiles LIMIT and OFFSET.
    fn limit(&mut self, clause: &LimitClause) -> Option<()> {
        let LimitClause::LimitOffset {
            limit,
            offset,
            limit_by,
        } = clause
        else {
            return None;
        };
        if let Some(limit) = limit {
            self.query.limit = Some(Limit::read(limit).ok()??);
        }
        if let Some(offset) = offset {
            self.query.offset = Some(Limit::read(&offset.value).ok()??);
        }
        (limit_by.is_empty() && self.query.aggregates.is_empty()).then_some(())
    }

    /// Returns whether the planner might turn a left join into an inner join, which would restore an output column's
    /// NOT NULL flag.
    fn may_regain_flags(&self) -> bool {
        let PlainQuery {
            outputs,
            fields,
            filter,
            joins,
            ..
        } = &self.query;
        outputs.iter().zip(fields).any(|(output, field)| {
            let Node::Column(position) = output.root.node else {
                return false;
            };
            let (table, column) = &self.columns[position];
            if *table == 0
                || field.flags.contains(&FieldFlag::NotNull)
                || self.tables[*table].0.columns[column.index].nullable
            {
                return false;
            }
            let mut is_named = false;
            for condition in joins[*table..].iter().map(|join| &join.on).chain(filter) {
                condition.root.visit(&mut |node| {
                    is_named |=
                        matches!(node, Node::Column(named) if self.columns[*named].0 == *table);
                });
            }
            is_named
        })
    }

    fn finish(self) -> Option<PlainQuery> {
        if self.may_regain_flags() {
            return None;
        }
        let Self {
            tables,
            columns,
            mut query,
        } = self;
        let names: BTreeSet<_> = query.fields.iter().map(|field| &field.name).collect();
        let is_one_row = query.aggregates.len() == query.fields.len() && query.order.is_empty();
        if names.is_empty()
            || names.len() < query.fields.len()
            || !(query.aggregates.is_empty() || is_one_row)
        {
            return None;
        }
        let mut read: BTreeSet<_> = query.order.iter().map(|term| term.column).collect();
        let conditions = query
            .filter
            .iter()
            .chain(query.joins.iter().map(|join| &join.on));
        for expr in conditions.chain(&query.outputs).chain(&query.order_values) {
            expr.root.visit(&mut |node| {
                query.nodes += 1;
                if let Node::Column(position) = node {
                    read.insert(*position);
                }
            });
        }
        if let Some(column) = query.searched_column() {
            read.insert(column);
            // `_score` is not stored.
            read.remove(&(tables[0].0.columns.len() - 1));
        }
        let read: Vec<_> = read
            .into_iter()
            .filter_map(|position| columns.get(position))
            .collect();
        query.columns = (0..tables.len())
            .map(|table| {
                read.iter()
                    .filter(|(table_index, _)| *table_index == table)
                    .map(|(_, field)| field.index)
                    .collect()
            })
            .collect();
        query.width = columns.len();
        Some(query)
    }
}

fn column_name(expr: &ast::Expr) -> Option<String> {
    match expr {
        ast::Expr::Identifier(name) => Some(fold(name)),
        ast::Expr::CompoundIdentifier(parts) => parts.last().map(fold),
        _ => None,
    }
}

/// Returns whether the planner is certain to report the same flags and type. It propagates column flags through some
/// casts and signs, and its own types through some functions.
fn has_predictable_flags(value: &CompiledExpr, expr: &ast::Expr) -> bool {
    match expr {
        ast::Expr::Nested(inner) => has_predictable_flags(value, inner),
        ast::Expr::Cast { .. } | ast::Expr::TypedString(_) => false,
        ast::Expr::UnaryOp { op, .. } => *op == ast::UnaryOperator::Not,
        _ => {
            value.root.is_column()
                || matches!(&value.root.node, Node::Shared(call) if call.function.name() == TEXT_HIGHLIGHTS)
                || !matches!(
                    value.root.ty,
                    Ty::Known(DataType::Json | DataType::Uuid | DataType::Embedding(_))
                )
        }
    }
}

/// Returns whether `expr` is an interval in the form that clients receive, whose order is not that of the intervals.
fn is_interval_text(expr: &TypedNode) -> bool {
    matches!(&expr.node, Node::Shared(call) if *call.function == INTERVAL_TEXT)
}

/// Returns whether the planner would reject `expr`. It is then rejected here too, so that a query does not start
/// failing once its table is large enough to need the planner.
fn planner_rejects(expr: &TypedNode) -> bool {
    let mut rejects = false;
    expr.visit(&mut |node| {
        if let Node::Like {
            operands, escape, ..
        } = node
        {
            rejects |= *escape != '\\'
                && !matches!(operands[1].node, Node::Constant(_) | Node::Parameter { .. });
        }
    });
    rejects
}
