//! Splits a policy's condition into a row filter and membership subqueries, and rejects any other form.

use std::ops::ControlFlow;

use kalam_link_core::{DataType, UserId};
use kalam_model::{
    ColumnDef, ColumnId, Condition, MemberQuery, Membership, RowFilter, TableDef, TableKind,
};
use sqlparser::ast::{self, BinaryOperator, Expr, SelectItem, SetExpr};

use crate::error::Error;
use crate::expr::columns::SEQ;
use crate::expr::{ColumnScope, Node, compile};
use crate::extended_functions::condition_is_extended;
use crate::parse::{canonical, parse_expr};
use crate::parser_dialect::balanced;
use crate::plain_query::QueryShape;
use crate::predicate::Predicate;
use crate::scalar_functions::Function;
use crate::statement::TableRef;
use crate::token_reader::fold;

/// The maximum number of subqueries in one condition. Each costs a lookup when the user's permissions are not cached.
const MEMBERSHIPS_MAX: usize = 16;

/// The maximum size of a condition, which is stored with every version of its table.
const CONDITION_BYTES_MAX: usize = 8 << 10;

const FORM: &str = "use AND to combine a filter on the row's columns, constants and CURRENT_USER() with any number of \
    column IN (SELECT column FROM table WHERE user_column = CURRENT_USER() [AND filter])";

/// The context for compiling the conditions of a table's policies. `E` is the error type of `find_table`.
pub struct ConditionContext<'a, E> {
    pub table: &'a TableDef,
    /// A stand-in for CURRENT_USER() during type checking.
    pub user: &'a UserId,
    pub find_table: &'a dyn Fn(&TableRef) -> Result<TableDef, E>,
}

/// Converts the expression after USING or WITH CHECK to its stored form.
pub fn compile_condition<E: From<Error>>(
    written: &Expr,
    context: &ConditionContext<'_, E>,
) -> Result<Condition, E> {
    let sql = canonical(written);
    if sql.len() > CONDITION_BYTES_MAX {
        return Err(too_many("bytes in a condition", CONDITION_BYTES_MAX).into());
    }
    let own = AliasedTable {
        table: context.table,
        alias: None,
    };
    let (mut memberships, mut rest) = (Vec::new(), Vec::new());
    for part in conjuncts(written) {
        match part {
            Expr::InSubquery {
                expr,
                subquery,
                negated: false,
            } => memberships.push(membership(own.column(expr)?, subquery, context)?),
            other => rest.push(other),
        }
        if memberships.len() > MEMBERSHIPS_MAX {
            return Err(too_many("subqueries in a condition", MEMBERSHIPS_MAX).into());
        }
    }
    Ok(Condition {
        sql,
        filter: own.filter(&rest, context.user)?,
        memberships,
    })
}

fn membership<E: From<Error>>(
    column: &ColumnDef,
    query: &ast::Query,
    context: &ConditionContext<'_, E>,
) -> Result<Membership, E> {
    let parts =
        Subquery::of(query).ok_or_else(|| not_allowed(format!("the subquery ({query})")))?;
    let table = (context.find_table)(&parts.table)?;
    if table.kind != TableKind::Shared {
        let (id, kind) = (&table.id, table.kind);
        let message = format!("a policy can read only SHARED tables, but `{id}` is a {kind} table");
        return Err(Error::invalid(message).into());
    }
    let members = AliasedTable {
        table: &table,
        alias: parts.alias.as_deref(),
    };
    let selected = members.column(parts.selected)?;
    check_comparable(column, selected)?;
    let mut rest = conjuncts(parts.filter);
    let found = rest.iter().enumerate();
    let (at, user_column) = found
        .filter_map(|(at, part)| Some((at, members.user_column(part)?)))
        .min_by_key(|(_, id)| table.primary_key.first() != Some(id))
        .ok_or_else(|| not_allowed("a subquery without `text column = CURRENT_USER()`"))?;
    rest.remove(at);
    let filter = members.filter(&rest, context.user)?;
    // The storage format is chosen from a table's own definition, which does not give the types of this filter.
    if filter
        .as_ref()
        .is_some_and(|filter| condition_is_extended(&filter.sql, &table))
    {
        return Err(Error::Invalid {
            message: "the filter of a membership check cannot use this function or operator"
                .to_owned(),
            hint: Some(
                "store the result in a column of the membership table, and compare that column",
            ),
        }
        .into());
    }
    Ok(Membership {
        column: column.id,
        query: MemberQuery {
            table: table.number,
            table_id: table.id.clone(),
            selected: selected.id,
            user_column,
            filter,
        },
    })
}

/// The parts of a membership subquery: `SELECT selected FROM table alias WHERE filter`.
struct Subquery<'a> {
    selected: &'a Expr,
    table: TableRef,
    alias: Option<String>,
    filter: &'a Expr,
}

impl<'a> Subquery<'a> {
    /// Returns `None` if the query has any other clause.
    fn of(query: &'a ast::Query) -> Option<Self> {
        let [(table, alias)] = QueryShape::of(query)?.tables.try_into().ok()?;
        let (SetExpr::Select(select), None, None) =
            (&*query.body, &query.order_by, &query.limit_clause)
        else {
            return None;
        };
        let [SelectItem::UnnamedExpr(selected) | SelectItem::ExprWithAlias { expr: selected, .. }] =
            &select.projection[..]
        else {
            return None;
        };
        Some(Self {
            selected,
            table,
            alias,
            filter: select.selection.as_ref()?,
        })
    }
}

/// A table and the alias by which expressions refer to it.
#[derive(Clone, Copy)]
struct AliasedTable<'a> {
    table: &'a TableDef,
    alias: Option<&'a str>,
}

impl<'a> AliasedTable<'a> {
    fn node(self, expr: &Expr) -> Result<Node, Error> {
        let Self { table, alias } = self;
        let compiled = compile(expr, &ColumnScope::Table { table, alias });
        Ok(compiled.map_err(in_policy)?.root.node)
    }

    fn column(self, expr: &Expr) -> Result<&'a ColumnDef, Error> {
        match self.node(expr)? {
            Node::Column(position) => Ok(&self.table.columns[position]),
            _ => Err(not_allowed(format!("`{expr}` in place of a column"))),
        }
    }

    /// Returns the column, if `part` is `column = CURRENT_USER()` or the reverse.
    fn user_column(self, part: &Expr) -> Option<ColumnId> {
        let Expr::BinaryOp {
            left,
            op: BinaryOperator::Eq,
            right,
        } = part
        else {
            return None;
        };
        let ((Node::Column(position), Node::Call { function, .. })
        | (Node::Call { function, .. }, Node::Column(position))) =
            (self.node(left).ok()?, self.node(right).ok()?)
        else {
            return None;
        };
        let column = &self.table.columns[position];
        (function == Function::CurrentUser && column.data_type == DataType::Text)
            .then_some(column.id)
    }

    /// Combines `parts` into a stored row filter. Returns `None` if they match every row.
    fn filter(self, parts: &[&Expr], user: &UserId) -> Result<Option<RowFilter>, Error> {
        let is_true = |part: &Expr| matches!(part, Expr::Value(value) if value.value == ast::Value::Boolean(true));
        let parts = parts.iter().filter(|part| !is_true(part));
        let parts = Vec::from_iter(parts.map(|part| Expr::Nested(Box::new((*part).clone()))));
        if parts.is_empty() {
            return Ok(None);
        }
        let mut filter = balanced(parts, &BinaryOperator::And);
        Predicate::bind(&filter, self.table, self.alias, &[], user).map_err(in_policy)?;
        let mut columns = Vec::new();
        let named = ast::visit_expressions_mut(&mut filter, |expr| {
            let name = match expr {
                Expr::Identifier(name) => Some(name.clone()),
                Expr::CompoundIdentifier(parts) => parts.last().cloned(),
                _ => None,
            };
            if let Some(name) = name {
                if fold(&name) == SEQ {
                    return ControlFlow::Break(());
                }
                let position = self.table.column_index(&fold(&name));
                columns.extend(position.map(|position| self.table.columns[position].id));
                *expr = Expr::Identifier(name);
            }
            ControlFlow::Continue(())
        });
        if named.is_break() {
            return Err(not_allowed("`_seq`"));
        }
        columns.sort_unstable();
        columns.dedup();
        let sql = canonical(&filter);
        Predicate::bind(&parse_expr(&sql)?, self.table, None, &[], user)?;
        Ok(Some(RowFilter { sql, columns }))
    }
}

/// Returns the operands of an AND chain in source order.
fn conjuncts(condition: &Expr) -> Vec<&Expr> {
    let (mut parts, mut pending) = (Vec::new(), vec![condition]);
    while let Some(expr) = pending.pop() {
        match expr {
            Expr::Nested(inner) => pending.push(inner),
            Expr::BinaryOp {
                left,
                op: BinaryOperator::And,
                right,
            } => pending.extend([&**right, &**left]),
            part => parts.push(part),
        }
    }
    parts
}

fn check_comparable(column: &ColumnDef, selected: &ColumnDef) -> Result<(), Error> {
    let is_integer = |column: &ColumnDef| {
        matches!(
            column.data_type,
            DataType::SmallInt | DataType::Int | DataType::BigInt
        )
    };
    if column.data_type == selected.data_type || (is_integer(column) && is_integer(selected)) {
        return Ok(());
    }
    Err(Error::Type {
        message: format!(
            "column '{}' is {}, but the subquery selects '{}', which is {}",
            column.name, column.data_type, selected.name, selected.data_type
        ),
    })
}

fn in_policy(error: Error) -> Error {
    match error {
        Error::NeedsPlanner(what) => not_allowed(what),
        Error::MissingParameter { .. } => not_allowed("a parameter"),
        other => other,
    }
}

fn not_allowed(what: impl std::fmt::Display) -> Error {
    Error::Invalid {
        message: format!("{what} cannot be part of a policy"),
        hint: Some(FORM),
    }
}

const fn too_many(what: &'static str, max: usize) -> Error {
    Error::TooMany { what, max }
}
