//! Keeps the sort orders that DataFusion's physical optimizer reasons about short and few.
//!
//! Its time grows with the third power of the number of PARTITION BY keys, and of the number of functions over one
//! window, each of which can imply further orders. It cannot be interrupted meanwhile. This pass packs the end of a long
//! list of keys into one key, and evaluates many window functions in groups whose orders are hidden.

use std::mem::take;
use std::sync::Arc;

use arrow::compute::SortOptions;
use arrow::datatypes::DataType as ArrowType;
use arrow::row::{RowConverter, SortField};
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::logical_expr::{
    ColumnarValue, Expr, LogicalPlan, Projection, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature, SortExpr, Volatility, Window,
};

use super::deep_expressions::checkpoint;
use super::{cancellation, memory};
use crate::common::plan_inspection::any_expr;
use crate::common::preserve_column_names::rewrite_expressions;
use crate::common::udf::shaped_like;

/// The number of keys above which a list is shortened.
const KEYS_MAX: usize = 16;

/// The number of functions that one window operator evaluates.
const FUNCTIONS_MAX: usize = 16;

/// Rewrites an optimized plan. The logical optimizer needs the original keys to push filters down.
pub fn limit_sort_orders(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|node| {
        let packed = match node {
            LogicalPlan::Sort(mut sort) if sort.expr.len() > KEYS_MAX => {
                pack(&mut sort.expr, KEYS_MAX - 1);
                Transformed::yes(LogicalPlan::Sort(sort))
            }
            LogicalPlan::Window(_) | LogicalPlan::Aggregate(_)
                if any_expr(&node, has_many_keys)? =>
            {
                rewrite_expressions(node, |expr| expr.transform_up(|call| Ok(pack_call(call))))?
            }
            other => Transformed::no(other),
        };
        packed.transform_data(|node| match node {
            LogicalPlan::Window(window) if window.window_expr.len() > FUNCTIONS_MAX => {
                in_groups(window).map(Transformed::yes)
            }
            other => Ok(Transformed::no(other)),
        })
    });
    Ok(plan?.data)
}

fn has_many_keys(expr: &Expr) -> bool {
    match expr {
        Expr::WindowFunction(call) => {
            call.params.partition_by.len() > KEYS_MAX || call.params.order_by.len() > KEYS_MAX
        }
        Expr::AggregateFunction(call) => call.params.order_by.len() > KEYS_MAX,
        _ => false,
    }
}

fn pack_call(mut expr: Expr) -> Transformed<Expr> {
    let is_changed = has_many_keys(&expr);
    match &mut expr {
        Expr::WindowFunction(call) => {
            let keys = take(&mut call.params.partition_by).into_iter();
            let mut keys = Vec::from_iter(keys.map(|key| key.sort(true, false)));
            pack(&mut keys, 0);
            call.params.partition_by = Vec::from_iter(keys.into_iter().map(|key| key.expr));
            pack(&mut call.params.order_by, KEYS_MAX - 1);
        }
        Expr::AggregateFunction(call) => pack(&mut call.params.order_by, KEYS_MAX - 1),
        _ => {}
    }
    Transformed::new_transformed(expr, is_changed)
}

/// Packs all but the first `kept` keys of a long list, without changing the order or the equality of rows.
fn pack(keys: &mut Vec<SortExpr>, kept: usize) {
    if keys.len() <= KEYS_MAX {
        return;
    }
    let rest = keys.drain(kept..);
    let (options, values): (Vec<SortOptions>, Vec<Expr>) = rest
        .map(|key| (SortOptions::new(!key.asc, key.nulls_first), key.expr))
        .unzip();
    keys.push(packed_keys(options, values).sort(true, false));
}

/// Returns a call that encodes `values` as bytes that compare like them.
pub(crate) fn packed_keys(options: Vec<SortOptions>, values: Vec<Expr>) -> Expr {
    let signature = Signature::variadic_any(Volatility::Immutable);
    ScalarUDF::new_from_impl(PackedKeys { options, signature }).call(values)
}

/// Returns a chain of window operators with the columns of `window`. The rows are still sorted only once.
fn in_groups(window: Window) -> Result<LogicalPlan> {
    let mut plan = Arc::unwrap_or_clone(window.input);
    let mut first_result = plan.schema().fields().len();
    for (position, functions) in window.window_expr.chunks(FUNCTIONS_MAX).enumerate() {
        cancellation::check()?;
        if position > 0 {
            let columns = plan.schema().columns().into_iter().enumerate();
            let columns = Vec::from_iter(columns.map(|(index, column)| {
                if index < first_result {
                    return Expr::Column(column);
                }
                let (table, name) = (column.relation.clone(), column.name.clone());
                checkpoint(Expr::Column(column)).alias_qualified(table, name)
            }));
            first_result = columns.len();
            plan = LogicalPlan::Projection(Projection::try_new(columns, Arc::new(plan))?);
        }
        plan = LogicalPlan::Window(Window::try_new(functions.to_vec(), Arc::new(plan))?);
    }
    Ok(plan)
}

/// The function that encodes several sort keys as bytes that compare like them.
#[derive(Debug, PartialEq, Eq, Hash)]
struct PackedKeys {
    options: Vec<SortOptions>,
    signature: Signature,
}

impl ScalarUDFImpl for PackedKeys {
    fn name(&self) -> &str {
        "packed_keys"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Binary)
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = ColumnarValue::values_to_arrays(&call.args)?;
        let fields = columns.iter().zip(&self.options).map(|(column, options)| {
            SortField::new_with_options(column.data_type().clone(), *options)
        });
        let rows = RowConverter::new(fields.collect())?.convert_columns(&columns)?;
        let keys = shaped_like(&call.args, Arc::new(rows.try_into_binary()?))?;
        memory::track_result(keys, call.number_rows)
    }
}
