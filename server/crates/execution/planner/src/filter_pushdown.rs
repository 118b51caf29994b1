//! Decides which filters a table scan evaluates, and how they reduce the data that it reads.
//!
//! | Filter | Use | Reason |
//! |---|---|---|
//! | Any expression of columns, literals and non-volatile functions | Evaluated exactly by the scan | The scan runs DataFusion's own code before it decodes the other columns. The result is the same, so LIMIT can be pushed down too. |
//! | A comparison of `_seq` with a literal | Also narrows the range that is read | Rows are stored in `_seq` order. |
//! | A comparison of a column with a literal, IN, IS NULL, a LIKE prefix or `text_match` | Also becomes a restriction, from which the store chooses a key or an index | Entries are sorted by value. If many rows match, the store scans instead. |
//! | Comparisons of columns with literals, IN and IS NULL, combined with AND and OR | Also prunes segments and pages | Their min/max statistics are known. FLOAT and DOUBLE are excluded, because their statistics omit NaN. |
//! | A volatile function | Stays above the scan | It must be evaluated once for each row that reaches it. |
//! | A subquery or an outer reference | Stays above the scan | It needs its own plan. |
//!
//! Narrowing never replaces the filter: every row that is read is still checked.

use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, TableProviderFilterPushDown};
use kalam_link_core::{DataType, Value};
use kalam_model::{AllowedValues, Restriction, TableDef};
use kalam_planner_rules::scalar_of;
use kalam_search::Analyzer;
use kalam_sql::functions::text_search::TEXT_MATCH;
use kalam_sql::functions::tsearch;
use kalam_store::arrow_types::arrow_type;
use kalam_store::arrow_values::value_reader;

pub(crate) use kalam_store::arrow_types::SEQ_COLUMN;

/// Returns whether the scan can evaluate `filter`.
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

/// Returns whether the filter only compares columns with literals, so that min/max statistics can be used to prune by
/// it.
pub(crate) fn is_prunable(filter: &Expr) -> bool {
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

/// Returns the restrictions of all filters of a scan.
pub(crate) fn all_restrictions(filters: &[Expr], table: &TableDef) -> Vec<Restriction> {
    filters
        .iter()
        .flat_map(|filter| restrictions(filter, table))
        .collect()
}

/// Returns the restrictions that a filter implies for individual columns of the table.
pub(crate) fn restrictions(filter: &Expr, table: &TableDef) -> Vec<Restriction> {
    let is = |input, value| restrict(input, table, |_| Some(AllowedValues::only(value)));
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
        Expr::IsNotNull(input) => restrict(input, table, |_| Some(AllowedValues::NotNull)),
        Expr::ScalarFunction(call) if call.name() == TEXT_MATCH => {
            restrict(&call.args[0], table, |data_type| {
                let literals: Option<Vec<_>> = call.args[1..]
                    .iter()
                    .map(|argument| literal(argument, data_type))
                    .collect();
                AllowedValues::text_match(&literals?)
            })
        }
        Expr::ScalarFunction(call) if call.name() == tsearch::MATCH => {
            let text = |expr: &Expr| Some(expr.as_literal()?.try_as_str()??.to_owned());
            let (input, analyzer) = match &call.args[0] {
                Expr::ScalarFunction(vector) if vector.name() == tsearch::TO_VECTOR => {
                    match &vector.args[..] {
                        [configuration, input] => (
                            input,
                            text(configuration).and_then(|name| tsearch::analyzer(Some(&name))),
                        ),
                        arguments => (&arguments[0], tsearch::analyzer(None)),
                    }
                }
                stored => (stored, Some(Analyzer::Tsvector)),
            };
            restrict(input, table, |_| {
                tsearch::matching_documents(&text(&call.args[1])?, analyzer?)
            })
        }
        Expr::Like(like) if !like.negated && !like.case_insensitive => {
            restrict(&like.expr, table, |data_type| {
                match literal(&like.pattern, data_type) {
                    Some(Value::Text(pattern)) => {
                        AllowedValues::like(&pattern, like.escape_char.unwrap_or('\\'))
                    }
                    _ => Vec::new(),
                }
            })
        }
        _ => Vec::new(),
    }
}

/// Calls `allowed` with the column's type and returns the resulting restrictions. Returns none if `input` is not a
/// column.
fn restrict<A: IntoIterator<Item = AllowedValues>>(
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
        Operator::Gt => literal(other, data_type).map(AllowedValues::Above),
        Operator::GtEq => literal(other, data_type).map(AllowedValues::AtLeast),
        Operator::Lt => literal(other, data_type).map(AllowedValues::Below),
        Operator::LtEq => literal(other, data_type).map(AllowedValues::AtMost),
        _ => None,
    })
}

/// Returns the values of an IN list. NULLs are skipped, because NULL equals nothing.
fn one_of(list: &[Expr], data_type: DataType) -> Option<AllowedValues> {
    let values = list
        .iter()
        .filter(|item| !item.as_literal().is_some_and(ScalarValue::is_null));
    values
        .map(|item| literal(item, data_type))
        .collect::<Option<_>>()
        .map(AllowedValues::OneOf)
}

/// Returns the literal's value if it is exactly a value of `data_type`. An upper-case UUID is not, because DataFusion
/// compares UUIDs as strings.
fn literal(expr: &Expr, data_type: DataType) -> Option<Value> {
    let scalar = expr.as_literal()?;
    value_of(scalar, data_type).filter(|value| scalar_of(value, data_type) == *scalar)
}

/// Matches `column operator literal`, swapping the operands if the literal comes first.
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

/// Converts a DataFusion literal to a value of `data_type`. Returns `None` if the literal is NULL or has another type.
fn value_of(scalar: &ScalarValue, data_type: DataType) -> Option<Value> {
    if scalar.is_null() || scalar.data_type() != arrow_type(data_type) {
        return None;
    }
    value_reader(data_type, &scalar.to_array().ok()?)(0).ok()
}

#[cfg(test)]
mod tests;
