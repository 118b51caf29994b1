//! Which filter may go where, with the reason.
//!
//! | Filter | Where | Why |
//! |---|---|---|
//! | any expression of columns, literals and functions that are not volatile | the scan, exact | the scan evaluates it with DataFusion's own code before it decodes the other columns, so the result is the same and LIMIT can follow |
//! | comparison of `_seq` with a literal | also narrows the range that is read | rows are stored in `_seq` order |
//! | comparisons of a column with literals, IN, IS NULL, the beginning of a pattern | also restrictions, by which the store chooses a key or an index | entries are stored in the order of their values; many rows are left to the scan |
//! | comparisons of columns with literals, IN and IS NULL, joined by AND and OR | also rule out segments and pages | their bounds are known; not for FLOAT and DOUBLE, whose bounds leave NaN out |
//! | volatile functions | above the scan | must be evaluated once per row that reaches them |
//! | subqueries, outer references | above the scan | need a plan of their own |
//!
//! Narrowing never replaces the filter: each row that is read is still checked.

use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, TableProviderFilterPushDown};
use kalam_dialect::scalar_of;
use kalam_link_core::{DataType, Value};
use kalam_model::{Allowed, Restriction, TableDef};

use crate::output::arrow_conversion;

pub(crate) use kalam_store::arrow_types::SEQ_COLUMN;

/// Whether the scan may evaluate `filter`.
pub(crate) fn placement(filter: &Expr) -> TableProviderFilterPushDown {
    let mut evaluable = !filter.is_volatile();
    let visited = filter.apply(|expr| {
        if matches!(
            expr,
            Expr::ScalarSubquery(_)
                | Expr::InSubquery(_)
                | Expr::SetComparison(_)
                | Expr::Exists(_)
                | Expr::OuterReferenceColumn(..)
                | Expr::Placeholder(_)
                | Expr::ScalarVariable(..)
        ) {
            evaluable = false;
            return Ok(TreeNodeRecursion::Stop);
        }
        Ok(TreeNodeRecursion::Continue)
    });
    if visited.is_ok() && evaluable {
        TableProviderFilterPushDown::Exact
    } else {
        TableProviderFilterPushDown::Unsupported
    }
}

/// Whether the filter only compares columns with literals, so that bounds of the columns can rule it out.
pub(crate) fn is_for_bounds(filter: &Expr) -> bool {
    use Operator::{And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
    let is_other = |expr: &Expr| {
        Ok(match expr {
            Expr::BinaryExpr(binary) if matches!(binary.op, And | Or) => false,
            Expr::BinaryExpr(binary) => !matches!(
                column_and_literal(binary),
                Some((_, Eq | NotEq | Lt | LtEq | Gt | GtEq, _))
            ),
            Expr::IsNull(inner) | Expr::IsNotNull(inner) | Expr::Not(inner) => {
                !matches!(**inner, Expr::Column(_))
            }
            Expr::InList(list) => list.negated || !matches!(*list.expr, Expr::Column(_)),
            Expr::Column(_) | Expr::Literal(..) => false,
            _ => true,
        })
    };
    matches!(filter.exists(is_other), Ok(false))
}

/// What a filter says about single columns of the table.
pub(crate) fn restrictions(filter: &Expr, table: &TableDef) -> Vec<Restriction> {
    let is = |input, value| restrict(input, table, |_| Some(Allowed::only(value)));
    match filter {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match (op, op.swap()) {
            (Operator::And, _) => [restrictions(left, table), restrictions(right, table)].concat(),
            // Short IN lists reach the scan as `a = 1 OR a = 2`.
            (Operator::Or, _) => {
                Restriction::either(restrictions(left, table), &restrictions(right, table))
            }
            (_, Some(swapped)) if left.as_literal().is_some() => {
                comparison(right, swapped, left, table)
            }
            _ => comparison(left, *op, right, table),
        },
        Expr::Between(between) if !between.negated => [
            comparison(&between.expr, Operator::GtEq, &between.low, table),
            comparison(&between.expr, Operator::LtEq, &between.high, table),
        ]
        .concat(),
        Expr::InList(list) if !list.negated => {
            restrict(&list.expr, table, |data_type| one_of(&list.list, data_type))
        }
        Expr::Column(_) => is(filter, Value::Boolean(true)),
        Expr::IsTrue(input) => is(input, Value::Boolean(true)),
        Expr::Not(input) | Expr::IsFalse(input) => is(input, Value::Boolean(false)),
        Expr::IsNull(input) => is(input, Value::Null),
        Expr::IsNotNull(input) => restrict(input, table, |_| Some(Allowed::NotNull)),
        Expr::Like(like) if !like.negated && !like.case_insensitive => {
            restrict(&like.expr, table, |data_type| {
                match literal(&like.pattern, data_type) {
                    Some(Value::Text(pattern)) => {
                        Allowed::like(&pattern, like.escape_char.unwrap_or('\\'))
                    }
                    _ => Vec::new(),
                }
            })
        }
        _ => Vec::new(),
    }
}

/// Nothing unless `input` is a column, whose type `allowed` is told.
fn restrict<A: IntoIterator<Item = Allowed>>(
    input: &Expr,
    table: &TableDef,
    allowed: impl FnOnce(DataType) -> A,
) -> Vec<Restriction> {
    let column = match input {
        Expr::Column(column) if column.name == SEQ_COLUMN => Some(table.columns.len()),
        Expr::Column(column) => table.column_index(&column.name),
        _ => None,
    };
    column
        .map(|column| Restriction::all(table, column, allowed))
        .unwrap_or_default()
}

fn comparison(
    input: &Expr,
    operator: Operator,
    other: &Expr,
    table: &TableDef,
) -> Vec<Restriction> {
    restrict(input, table, |data_type| match operator {
        Operator::Eq => one_of(std::slice::from_ref(other), data_type),
        Operator::Gt => literal(other, data_type).map(Allowed::Above),
        Operator::GtEq => literal(other, data_type).map(Allowed::AtLeast),
        Operator::Lt => literal(other, data_type).map(Allowed::Below),
        Operator::LtEq => literal(other, data_type).map(Allowed::AtMost),
        _ => None,
    })
}

/// NULL equals nothing.
fn one_of(list: &[Expr], data_type: DataType) -> Option<Allowed> {
    let values = list
        .iter()
        .filter(|item| !item.as_literal().is_some_and(ScalarValue::is_null));
    values
        .map(|item| literal(item, data_type))
        .collect::<Option<_>>()
        .map(Allowed::OneOf)
}

/// A literal that is a value of the type exactly. DataFusion compares a UUID as a text, so one in capitals is none.
fn literal(expr: &Expr, data_type: DataType) -> Option<Value> {
    let scalar = expr.as_literal()?;
    arrow_conversion::value_of(scalar, data_type)
        .filter(|value| scalar_of(value, data_type) == *scalar)
}

/// `column operator literal`, turned round if it was written the other way.
fn column_and_literal(comparison: &BinaryExpr) -> Option<(&str, Operator, &ScalarValue)> {
    match (&*comparison.left, &*comparison.right) {
        (Expr::Column(column), Expr::Literal(scalar, _)) => {
            Some((&column.name, comparison.op, scalar))
        }
        (Expr::Literal(scalar, _), Expr::Column(column)) => comparison
            .op
            .swap()
            .map(|swapped| (column.name.as_str(), swapped, scalar)),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
