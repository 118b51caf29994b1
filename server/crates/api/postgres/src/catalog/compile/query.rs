//! Compiles queries: set operations, VALUES and LIMIT.

use std::collections::HashSet;
use std::rc::Rc;

use sqlparser::ast::{
    Expr, LimitClause, OrderBy, OrderByExpr, OrderByKind, Query, SetExpr, SetOperator,
    SetQuantifier, Values,
};

use super::select::{output_position, sort_key};
use super::{Compiler, Plan, Scalar};
use crate::catalog::execute::{Execution, sort};
use crate::catalog::value::{Row, Value};
use crate::catalog::{
    Result, cast, check_limit, invalid_argument, reject_if, syntax_error, types, unsupported,
};
use crate::protocol::Type;
use crate::protocol::types::Column;

/// Sorting cannot be interrupted, so the cost of one comparison is bounded.
const SORT_KEYS_MAX: usize = 64;

/// A supported combination of a set operator and its quantifier.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum SetOperation {
    UnionAll,
    Union,
    Intersect,
    Except,
}

impl SetOperation {
    pub(crate) fn new(operator: SetOperator, quantifier: SetQuantifier) -> Result<Self> {
        let is_distinct = matches!(quantifier, SetQuantifier::None | SetQuantifier::Distinct);
        match operator {
            SetOperator::Union if quantifier == SetQuantifier::All => Ok(Self::UnionAll),
            SetOperator::Union if is_distinct => Ok(Self::Union),
            SetOperator::Intersect if is_distinct => Ok(Self::Intersect),
            SetOperator::Except if is_distinct => Ok(Self::Except),
            _ => Err(unsupported(format_args!("{operator} {quantifier}"))),
        }
    }
}

impl Compiler {
    pub(super) fn query(&mut self, query: &Query) -> Result<Plan> {
        let order = checked_order(query)?;
        self.subplan(|this| {
            this.in_new_scope(|this| {
                let (ctes, side_effects) = (this.ctes.len(), this.side_effects);
                if let Some(with) = &query.with {
                    this.with(with)?;
                }
                let mut plan = this.body(&query.body, order)?;
                resolve_unknown(&mut plan.columns);
                if let Some(clause) = &query.limit_clause {
                    // All rows are computed before the limit applies.
                    reject_if(
                        this.side_effects > side_effects,
                        "a function with side effects under LIMIT",
                    )?;
                    plan = this.limit(plan, clause)?;
                }
                this.ctes.truncate(ctes);
                Ok(plan)
            })
        })
    }

    pub(super) fn body(&mut self, body: &SetExpr, order: &[OrderByExpr]) -> Result<Plan> {
        let plan = match body {
            SetExpr::Select(select) => return self.in_new_scope(|this| this.select(select, order)),
            SetExpr::Query(query) => self.query(query),
            SetExpr::Values(values) => self.values(values),
            SetExpr::SetOperation { .. } => self.nested(2, |this| this.set_operations(body)),
            _ => Err(unsupported("a statement other than SELECT")),
        };
        if order.is_empty() {
            plan
        } else {
            sorted(plan?, order)
        }
    }

    fn values(&mut self, values: &Values) -> Result<Plan> {
        let mut branches = Vec::new();
        for row in &values.rows {
            self.count_columns(row.content.len())?;
            let scalars = self.exprs(&row.content)?;
            let columns = scalars
                .iter()
                .zip(1..)
                .map(|(one, number)| Column::new(format!("column{number}"), one.pg_type.clone()));
            let plan = Plan::new(columns.collect(), move |run| {
                Ok(Rc::new(vec![run.eval_row(&scalars)?]))
            });
            branches.push((SetOperation::UnionAll, plan));
        }
        combined(branches)
    }

    /// Compiles a left-deep chain without recursion, because JDBC sends one UNION for each column of a result.
    fn set_operations(&mut self, mut body: &SetExpr) -> Result<Plan> {
        let mut operands = Vec::new();
        while let SetExpr::SetOperation {
            left,
            op,
            set_quantifier,
            right,
        } = body
        {
            operands.push((SetOperation::new(*op, *set_quantifier)?, &**right));
            body = left;
        }
        operands.push((SetOperation::UnionAll, body));
        let mut branches = Vec::new();
        for (operation, operand) in operands.into_iter().rev() {
            branches.push((operation, self.body(operand, &[])?));
        }
        combined(branches)
    }

    fn limit(&mut self, plan: Plan, clause: &LimitClause) -> Result<Plan> {
        let LimitClause::LimitOffset {
            limit,
            offset,
            limit_by,
        } = clause
        else {
            return Err(unsupported("LIMIT with a comma"));
        };
        reject_if(!limit_by.is_empty(), "LIMIT BY")?;
        let mut compile = |count: Option<&Expr>| {
            count
                .map(|count| self.expr_as(count, &Type::INT8))
                .transpose()
        };
        let (limit, offset) = (
            compile(limit.as_ref())?,
            compile(offset.as_ref().map(|offset| &offset.value))?,
        );
        Ok(Plan::new(plan.columns.clone(), move |run| {
            let (offset, limit) = (
                row_count(run, offset.as_ref(), 0)?,
                row_count(run, limit.as_ref(), usize::MAX)?,
            );
            let rows = Vec::from_iter(plan.rows(run)?.iter().skip(offset).take(limit).cloned());
            run.charge_row(size_of_val(rows.as_slice()))?;
            Ok(Rc::new(rows))
        }))
    }
}

/// Rejects the clauses that are not implemented, and returns the ORDER BY items.
pub(super) fn checked_order(query: &Query) -> Result<&[OrderByExpr]> {
    let Query {
        with: _,
        body: _,
        limit_clause: _,
        order_by,
        fetch: None,
        locks,
        for_clause: None,
        settings: None,
        format_clause: None,
        pipe_operators,
    } = query
    else {
        return Err(unsupported("FETCH or FOR"));
    };
    reject_if(
        !locks.is_empty() || !pipe_operators.is_empty(),
        "a locking clause",
    )?;
    match order_by {
        None => Ok(&[]),
        Some(OrderBy {
            kind: OrderByKind::Expressions(items),
            interpolate: None,
        }) => {
            check_limit(items.len(), SORT_KEYS_MAX, "ORDER BY items")?;
            Ok(items)
        }
        Some(_) => Err(unsupported("this form of ORDER BY")),
    }
}

pub(super) fn resolve_unknown(columns: &mut [Column]) {
    for column in columns {
        column.pg_type = types::or_text(&column.pg_type);
    }
}

/// Widens the types of `columns` so that they also hold the rows of `plan`.
pub(super) fn widen(columns: &mut [Column], plan: &Plan) -> Result<()> {
    if columns.len() != plan.columns.len() {
        return Err(syntax_error(
            "the combined rows must have the same number of columns",
        ));
    }
    for (column, other) in columns.iter_mut().zip(&plan.columns) {
        column.pg_type = types::common(&column.pg_type, &other.pg_type)?;
    }
    Ok(())
}

/// Runs a plan, and casts its rows to the types of `columns`.
pub(super) fn rows_as(
    run: &mut Execution<'_>,
    plan: &Plan,
    columns: &[Column],
) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for row in plan.rows(run)?.iter() {
        let mut values = Vec::new();
        for ((value, from), to) in row.iter().zip(&plan.columns).zip(columns) {
            values.push(cast::cast(run, value.clone(), &from.pg_type, &to.pg_type)?);
        }
        rows.push(run.new_row(values)?);
    }
    Ok(rows)
}

/// Applies each operation to the result so far, which starts empty.
fn combined(branches: Vec<(SetOperation, Plan)>) -> Result<Plan> {
    let mut columns = branches
        .first()
        .map(|(_, plan)| plan.columns.clone())
        .unwrap_or_default();
    for (_, plan) in &branches {
        widen(&mut columns, plan)?;
    }
    resolve_unknown(&mut columns);
    Ok(Plan::new(columns.clone(), move |run| {
        let mut result = Vec::new();
        for (operation, plan) in &branches {
            let rows = rows_as(run, plan, &columns)?;
            if matches!(operation, SetOperation::UnionAll | SetOperation::Union) {
                result.extend(rows);
            } else {
                let rows = HashSet::<Row>::from_iter(rows);
                result.retain(|row| rows.contains(row) == (*operation == SetOperation::Intersect));
            }
            if *operation != SetOperation::UnionAll {
                run.session.check_interrupt()?;
                let mut seen = HashSet::new();
                result.retain(|row| seen.insert(row.clone()));
            }
        }
        Ok(Rc::new(result))
    }))
}

fn sorted(plan: Plan, order: &[OrderByExpr]) -> Result<Plan> {
    let mut keys = Vec::new();
    for item in order {
        let column = output_position(&item.expr, &plan.columns)?;
        keys.push(sort_key(
            item,
            column.ok_or_else(|| unsupported("ordering a set operation by an expression"))?,
        )?);
    }
    Ok(Plan::new(plan.columns.clone(), move |run| {
        let mut rows = rows_as(run, &plan, &plan.columns)?;
        rows.sort_by(|left, right| sort::compare(&keys, left, right));
        Ok(Rc::new(rows))
    }))
}

fn row_count(run: &mut Execution<'_>, count: Option<&Scalar>, default: usize) -> Result<usize> {
    match count.map(|count| count.eval(run)).transpose()? {
        Some(Value::Int(count)) => usize::try_from(count)
            .map_err(|_| invalid_argument("LIMIT and OFFSET must not be negative")),
        _ => Ok(default),
    }
}
