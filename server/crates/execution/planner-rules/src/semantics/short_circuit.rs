//! Lets one condition protect another from errors, as in `views > 0 AND clicks / views > 2`.
//!
//! DataFusion evaluates each operand of AND and OR for a whole batch, and its optimizer reorders the operands. This pass
//! runs after the optimizer. An operand then fails only on a row whose result the other operands leave open. The same
//! applies to the arguments of a `coalesce` that the optimizer has not rewritten to CASE.
//!
//! The pass also hides deeply nested CASE expressions from each other. DataFusion 55 rebuilds all of them for each one
//! around them, so `CASE WHEN a THEN 1 ELSE CASE WHEN b THEN 2 ELSE …` over different columns takes exponential time.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, RecordBatchOptions, new_null_array};
use arrow::compute::{and_kleene, is_null, or_kleene};
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef, Schema};
use datafusion::common::cast::as_boolean_array;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Column, DFSchema, Result};
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::utils::{merge_schema, split_binary_owned};
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable as _, LogicalPlan, Operator, ReturnFieldArgs,
    ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, lit, when,
};
use datafusion::optimizer::AnalyzerRule;
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};

use crate::common::plan_inspection::any_expr;
use crate::common::preserve_column_names::rewrite_expressions;
use crate::limits::cancellation;
use crate::limits::plan_size::ExprSize;
use crate::limits::repeated_operands::FirstNonNull;

/// The number of nested CASE expressions that stay visible to each other.
const CASE_LEVELS_MAX: usize = 4;

/// Applies [`short_circuit`] to an optimized plan. Table scans do so themselves, after they have chosen an index.
pub fn short_circuit_plan(plan: LogicalPlan, props: &ExecutionProps) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|node| {
        if !any_expr(&node, needs_protection)? || matches!(node, LogicalPlan::TableScan(_)) {
            return Ok(Transformed::no(node));
        }
        let schema = merge_schema(&node.inputs());
        rewrite_expressions(node, |expr| short_circuit(expr, &schema, props))
    });
    Ok(plan?.data)
}

/// Rewrites each AND, OR and `coalesce` in `expr` whose operands can fail, and each CASE around many others.
pub fn short_circuit(
    expr: Expr,
    schema: &DFSchema,
    props: &ExecutionProps,
) -> Result<Transformed<Expr>> {
    expr.transform_down(|part| match needs_protection(&part) {
        true => Junction::call(part, schema, props).map(Transformed::yes),
        false => Ok(Transformed::no(part)),
    })
}

/// Rewrites only each CASE around many others, which an expression needs before it is compiled for any purpose.
pub fn hide_nested_cases(expr: Expr, schema: &DFSchema, props: &ExecutionProps) -> Result<Expr> {
    let hidden = expr.transform_down(|part| {
        match matches!(part, Expr::Case(_)) && needs_protection(&part) {
            true => Junction::call(part, schema, props).map(Transformed::yes),
            false => Ok(Transformed::no(part)),
        }
    });
    Ok(hidden?.data)
}

/// The analyzer rule that keeps `sum(a / b) FILTER (WHERE b > 0)` from evaluating its argument for the other rows.
#[derive(Debug)]
pub struct FilteredArguments;

impl AnalyzerRule for FilteredArguments {
    fn name(&self) -> &'static str {
        "filtered_arguments"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let plan = plan.transform_up_with_subqueries(|node| {
            if !matches!(node, LogicalPlan::Aggregate(_) | LogicalPlan::Window(_)) {
                return Ok(Transformed::no(node));
            }
            let schema = Arc::clone(node.inputs()[0].schema());
            rewrite_expressions(node, |expr| {
                expr.transform_down(|call| filter_argument(call, &schema))
            })
        });
        Ok(plan?.data)
    }
}

fn filter_argument(mut expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let (filter, argument) = match &mut expr {
        Expr::AggregateFunction(call) => {
            (call.params.filter.as_deref(), call.params.args.first_mut())
        }
        Expr::WindowFunction(call) => (call.params.filter.as_deref(), call.params.args.first_mut()),
        _ => (None, None),
    };
    let (Some(filter), Some(argument)) = (filter, argument) else {
        return Ok(Transformed::no(expr));
    };
    // Type coercion widens most integer arguments.
    let value = match &*argument {
        Expr::Cast(cast) if cast.expr.get_type(schema)?.is_integer() => &*cast.expr,
        other => other,
    };
    if !can_fail(value) || filter.is_volatile() {
        return Ok(Transformed::no(expr));
    }
    let filter = filter.clone();
    *argument = when(filter.clone(), std::mem::take(argument)).end()?;
    // With DISTINCT, the sort keys repeat the argument.
    if let Expr::AggregateFunction(call) = &mut expr
        && call.params.distinct
    {
        for key in &mut call.params.order_by {
            if can_fail(&key.expr) {
                key.expr = when(filter.clone(), std::mem::take(&mut key.expr)).end()?;
            }
        }
    }
    Ok(Transformed::yes(expr))
}

fn needs_protection(expr: &Expr) -> bool {
    match expr {
        Expr::BinaryExpr(binary) => {
            matches!(binary.op, Operator::And | Operator::Or) && can_fail(expr)
        }
        Expr::ScalarFunction(call) if call.func.inner().is::<FirstNonNull>() => {
            call.args[1..].iter().any(can_fail)
        }
        Expr::Case(_) => ExprSize::of(expr).is_ok_and(|size| size.case_depth > CASE_LEVELS_MAX),
        _ => false,
    }
}

fn can_fail(expr: &Expr) -> bool {
    let found = expr.exists(|part| {
        Ok(match part {
            Expr::BinaryExpr(binary) => binary.op.is_numerical_operators(),
            _ => matches!(part, Expr::Cast(_) | Expr::ScalarFunction(_)),
        })
    });
    found.unwrap_or(true)
}

/// The function that replaces a chain of ANDs or of ORs, a `coalesce` or a CASE. Its arguments are the columns and subqueries
/// of the chain.
#[derive(Debug, PartialEq, Eq)]
struct Junction {
    /// The text of the chain, for EXPLAIN.
    name: String,
    /// The value of an operand that decides the result: false for AND, true for OR. Otherwise any value does.
    decisive: Option<bool>,
    data_type: ArrowType,
    is_nullable: bool,
    operands: Vec<Arc<dyn PhysicalExpr>>,
    inputs: Arc<Schema>,
    signature: Signature,
}

impl Hash for Junction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl Junction {
    fn call(chain: Expr, schema: &DFSchema, props: &ExecutionProps) -> Result<Expr> {
        cancellation::check()?;
        let is_case = matches!(chain, Expr::Case(_));
        let (op, data_type) = match &chain {
            Expr::BinaryExpr(BinaryExpr { op, .. }) => (Some(*op), ArrowType::Boolean),
            other => (None, other.get_type(schema)?),
        };
        let (name, is_nullable) = (format!("({chain})"), chain.nullable(schema)?);
        let volatility = if chain.is_volatile() {
            Volatility::Volatile
        } else {
            Volatility::Immutable
        };
        let (mut arguments, mut fields) = (Vec::new(), Vec::new());
        let (mut largest_constant, mut largest_bytes) = (lit(true), 0);
        let chain = chain.transform_up(|part| match &part {
            Expr::Column(_) | Expr::ScalarSubquery(_) => {
                let known = arguments.iter().position(|known| *known == part);
                let name = known.unwrap_or(arguments.len()).to_string();
                if known.is_none() {
                    fields.push(
                        Field::clone(&part.to_field(schema)?.1)
                            .with_name(&name)
                            .with_nullable(true),
                    );
                    arguments.push(part);
                }
                Ok(Transformed::yes(Expr::Column(Column::from_name(name))))
            }
            Expr::Literal(value, _) if value.size() > largest_bytes => {
                (largest_constant, largest_bytes) = (part.clone(), value.size());
                Ok(Transformed::no(part))
            }
            _ => Ok(Transformed::no(part)),
        })?;
        // The limits on batch sizes look for large constants, and cannot see into the operands.
        arguments.push(largest_constant);
        let inputs = Arc::new(Schema::new(fields));
        let names = DFSchema::try_from(Arc::clone(&inputs))?;
        let operands = operands_of(chain.data).into_iter().map(|operand| {
            let operand = match is_case {
                true => operand.map_children(|part| short_circuit(part, &names, props))?,
                false => short_circuit(operand, &names, props)?,
            };
            create_physical_expr(
                &operand.data,
                &names,
                props,
                &PhysicalPlanningContext::default(),
            )
        });
        let junction = Self {
            name,
            decisive: op.map(|op| op == Operator::Or),
            data_type,
            is_nullable,
            operands: operands.collect::<Result<_>>()?,
            inputs,
            signature: Signature::variadic_any(volatility),
        };
        Ok(ScalarUDF::new_from_impl(junction).call(arguments))
    }

    /// Evaluates each operand for the rows that are still open. An operand that fails runs again if a later operand
    /// decides more rows.
    fn evaluate(&self, batch: &RecordBatch, decisive: bool) -> Result<BooleanArray> {
        let combine = if decisive { or_kleene } else { and_kleene };
        let mut result = BooleanArray::from(vec![!decisive; batch.num_rows()]);
        let mut pending = Vec::from_iter(&self.operands);
        loop {
            let mut first_failure = None;
            for operand in std::mem::take(&mut pending) {
                cancellation::check()?;
                let open = Self::open_rows(&result, decisive);
                match operand.evaluate_selection(batch, &open) {
                    Ok(values) => {
                        result =
                            combine(&result, as_boolean_array(&values.into_array(open.len())?)?)?
                    }
                    Err(error) => {
                        first_failure.get_or_insert((error, open));
                        pending.push(operand);
                    }
                }
            }
            match first_failure {
                None => return Ok(result),
                Some((error, open)) if open == Self::open_rows(&result, decisive) => {
                    return Err(error);
                }
                Some(_) => {}
            }
        }
    }

    /// Evaluates each operand for the rows in which all earlier ones are NULL.
    fn coalesce(&self, batch: &RecordBatch) -> Result<ArrayRef> {
        if let [only] = &self.operands[..] {
            return only.evaluate(batch)?.into_array(batch.num_rows());
        }
        let mut result = new_null_array(&self.data_type, batch.num_rows());
        for operand in &self.operands {
            cancellation::check()?;
            let open = is_null(result.as_ref())?;
            if open.true_count() == 0 {
                break;
            }
            let values = operand.evaluate_selection(batch, &open)?;
            result = FirstNonNull::merge(&result, &values.into_array(open.len())?)?;
        }
        Ok(result)
    }

    fn open_rows(result: &BooleanArray, decisive: bool) -> BooleanArray {
        let (values, nulls) = result.clone().into_parts();
        let decided = if decisive { values } else { !&values };
        BooleanArray::new(
            nulls.map_or_else(|| !&decided, |valid| !&(&decided & valid.inner())),
            None,
        )
    }
}

fn operands_of(chain: Expr) -> Vec<Expr> {
    match chain {
        Expr::BinaryExpr(BinaryExpr { op, .. }) => split_binary_owned(chain, op),
        Expr::ScalarFunction(call) => call.args,
        other => vec![other],
    }
}

impl ScalarUDFImpl for Junction {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(self.data_type.clone())
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(Arc::new(Field::new(
            "",
            self.data_type.clone(),
            self.is_nullable,
        )))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let rows = call.number_rows;
        let inputs = call.args.into_iter().take(self.inputs.fields().len());
        let columns = inputs
            .map(|input| input.into_array(rows))
            .collect::<Result<_>>()?;
        let options = RecordBatchOptions::new()
            .with_row_count(Some(rows))
            .with_match_field_names(false);
        let batch = RecordBatch::try_new_with_options(Arc::clone(&self.inputs), columns, &options)?;
        let result: ArrayRef = match self.decisive {
            Some(decisive) => Arc::new(self.evaluate(&batch, decisive)?),
            None => self.coalesce(&batch)?,
        };
        Ok(ColumnarValue::Array(result))
    }
}
