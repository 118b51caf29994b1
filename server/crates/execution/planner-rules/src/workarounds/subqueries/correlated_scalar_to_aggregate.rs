//! Supports correlated scalar subqueries that have no aggregate, and so may match several rows.
//!
//! DataFusion 56 rejects `SELECT (SELECT b FROM u WHERE u.id = t.id) FROM t` with "Correlated scalar subquery must be
//! aggregated to return at most one row". This module adds the aggregate:
//! - With `ORDER BY … LIMIT 1`, the aggregate selects the first row.
//! - Without LIMIT, a second row is an error, but only if an outer row matches it. The aggregate therefore returns the
//!   value together with the row count, and a function after the join checks the count.
//!
//! Upstream: <https://github.com/apache/datafusion/issues/16137>

use std::sync::{Arc, LazyLock};

use arrow::array::{Array as _, AsArray as _, StructArray, new_null_array};
use arrow::buffer::NullBuffer;
use arrow::compute::{is_null, nullif};
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef, Fields, Int64Type};
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Column, Result, exec_err};
use datafusion::functions_aggregate::expr_fn::{count, first_value, max};
use datafusion::logical_expr::{
    Aggregate, ColumnarValue, Expr, FetchType, LogicalPlan, Projection, ReturnFieldArgs,
    ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, SortExpr, Volatility, lit,
};

use super::null_aware_predicates::keeps_one;
use super::pull_up_correlated_filters::scalar;

/// Returns an expression for the value of the subquery's only row, or of its first row if it has `LIMIT 1`.
pub(super) fn aggregate_to_one_row(subquery: &Arc<LogicalPlan>) -> Result<Expr> {
    let (rows, takes_first) = match &**subquery {
        LogicalPlan::Limit(limit) if keeps_one(limit) => {
            let fetch = limit.get_fetch_type();
            let takes_first = matches!(fetch, Ok(FetchType::Literal(Some(1))));
            (&limit.input, takes_first)
        }
        _ => (subquery, false),
    };
    let field = Arc::clone(rows.schema().field(0));
    let (rows, order) = ordered(rows, takes_first)?;
    let mut calls = vec![first_row_aggregate(field.data_type(), order)];
    if !takes_first {
        calls.push(count(lit(1_i64)));
    }
    let group = Aggregate::try_new(Arc::new(rows), Vec::new(), calls)?;
    let outputs = group.schema.columns().into_iter().map(Expr::Column);
    let mut outputs = outputs.collect::<Vec<_>>();
    let value = if takes_first {
        outputs.swap_remove(0)
    } else {
        WITH_ROW_COUNT.call(outputs)
    };
    let group = Arc::new(LogicalPlan::Aggregate(group));
    let row = Projection::try_new(vec![value.alias("_value")], group)?;
    let value = scalar(LogicalPlan::Projection(row))?;
    if takes_first {
        return Ok(value);
    }
    let only = OnlyRow {
        field: Arc::new(field.as_ref().clone().with_nullable(true)),
        signature: Signature::any(1, Volatility::Immutable),
    };
    Ok(ScalarUDF::new_from_impl(only).call(vec![value]))
}

/// Removes the sort from `plan`, and returns the sort keys separately if `needs_order` is set. The columns of the
/// returned plan are the value and the sort keys. They get unique names, because the join confuses equal names.
fn ordered(mut plan: &Arc<LogicalPlan>, needs_order: bool) -> Result<(LogicalPlan, Vec<SortExpr>)> {
    let value = Column::from(plan.schema().qualified_field(0));
    let mut columns = vec![Expr::Column(value)];
    let mut order = Vec::new();
    loop {
        plan = match &**plan {
            LogicalPlan::Projection(projection) => {
                let input_columns = columns
                    .into_iter()
                    .map(|column| through_projection(column, projection));
                columns = input_columns.collect::<Result<_>>()?;
                &projection.input
            }
            LogicalPlan::Sort(sort) if sort.fetch.is_none() && order.is_empty() => {
                if needs_order {
                    order.clone_from(&sort.expr);
                    columns.extend(sort.expr.iter().map(|key| key.expr.clone()));
                }
                &sort.input
            }
            _ => break,
        };
    }
    let mut keys = columns.split_off(1).into_iter().map(Expr::unalias);
    // A repeated sort key has no effect, and the aggregate does not accept one.
    order.retain_mut(|key| {
        let column = keys.next().expect("there is a column for each key");
        let is_new = !columns[1..].contains(&column);
        if is_new {
            key.expr = Expr::Column(Column::new_unqualified(name(columns.len())));
            columns.push(column);
        }
        is_new
    });
    let columns = columns.into_iter().enumerate();
    let columns = columns.map(|(at, column)| column.unalias().alias(name(at)));
    let rows = Projection::try_new(columns.collect(), Arc::clone(plan))?;
    Ok((LogicalPlan::Projection(rows), order))
}

fn name(at: usize) -> String {
    format!("_value {at}")
}

/// Rewrites an expression over the output of a projection into one over its input.
pub(super) fn through_projection(expr: Expr, projection: &Projection) -> Result<Expr> {
    let rewritten = expr.transform(|part| match part {
        Expr::Column(column) => {
            let at = projection.schema.index_of_column(&column)?;
            Ok(Transformed::yes(projection.expr[at].clone().unalias()))
        }
        part => Ok(Transformed::no(part)),
    })?;
    Ok(rewritten.data)
}

/// Returns the aggregate that keeps the value of the first row in `order`.
fn first_row_aggregate(data_type: &ArrowType, mut order: Vec<SortExpr>) -> Expr {
    let value = Expr::Column(Column::new_unqualified(name(0)));
    if order.is_empty() {
        // The `max` of a single value is that value, and DataFusion computes `max` for many groups at once.
        match data_type {
            ArrowType::Utf8
            | ArrowType::Binary
            | ArrowType::Decimal128(..)
            | ArrowType::Date32
            | ArrowType::Time64(_)
            | ArrowType::Timestamp(..) => return max(value),
            whole if whole.is_integer() => return max(value),
            // `max` would return the lowest finite number for -Infinity.
            ArrowType::Float32 | ArrowType::Float64 => order.push(value.clone().sort(true, false)),
            _ => {}
        }
    }
    first_value(value, order)
}

static WITH_ROW_COUNT: LazyLock<ScalarUDF> = LazyLock::new(|| {
    ScalarUDF::new_from_impl(WithRowCount {
        signature: Signature::any(2, Volatility::Immutable),
    })
});

/// The function that packs a value and its row count into a struct, which is NULL if there are no rows.
#[derive(Debug, PartialEq, Eq, Hash)]
struct WithRowCount {
    signature: Signature,
}

impl WithRowCount {
    fn fields(value: &ArrowType) -> Fields {
        Fields::from(vec![
            Field::new("value", value.clone(), true),
            Field::new("rows", ArrowType::Int64, true),
        ])
    }
}

impl ScalarUDFImpl for WithRowCount {
    fn name(&self) -> &str {
        "counted"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Struct(Self::fields(&types[0])))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = args.args.iter().map(|arg| arg.to_array(args.number_rows));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        let counts = columns[1].as_primitive::<Int64Type>();
        let are_rows = counts.iter().map(|rows| rows != Some(0));
        let are_rows = are_rows.collect::<NullBuffer>();
        let fields = Self::fields(columns[0].data_type());
        let counted = StructArray::try_new(fields, columns, Some(are_rows))?;
        Ok(ColumnarValue::Array(Arc::new(counted)))
    }
}

/// The function that unpacks the result of [`WithRowCount`], and fails if there was more than one row.
///
/// It is deliberately not declared strict. DataFusion would then evaluate conditions on the value before the join, and
/// fail on groups that no outer row matches.
#[derive(Debug, PartialEq, Eq, Hash)]
struct OnlyRow {
    field: FieldRef,
    signature: Signature,
}

impl ScalarUDFImpl for OnlyRow {
    fn name(&self) -> &str {
        "only_row"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(self.field.data_type().clone())
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(Arc::clone(&self.field))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let counted = args.args[0].to_array(args.number_rows)?;
        // The optimizer probes predicates with all-NULL columns of type `Null`.
        let Some(counted) = counted.as_struct_opt() else {
            let nulls = new_null_array(self.field.data_type(), args.number_rows);
            return Ok(ColumnarValue::Array(nulls));
        };
        let is_missing = is_null(counted)?;
        let counts = nullif(counted.column(1), &is_missing)?;
        let mut counts = counts.as_primitive::<Int64Type>().iter().flatten();
        if counts.any(|rows| rows > 1) {
            return exec_err!("more than one row returned by a subquery used as an expression");
        }
        let values = nullif(counted.column(0), &is_missing)?;
        Ok(ColumnarValue::Array(values))
    }
}
