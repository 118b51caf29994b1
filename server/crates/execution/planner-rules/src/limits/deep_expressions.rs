//! Divides deep expressions with calls of an identity function, which keeps their planning cheap and cancellable.
//!
//! DataFusion derives the type of an operand again for each expression around it, in passes that do not check for
//! cancellation. The function fails once the query is cancelled, which ends such a pass.
//!
//! A physical cast also asks its operand twice whether it can be NULL, so `((a = b)::TEXT::BOOLEAN = b)::TEXT::BOOLEAN …`
//! takes exponential time in DataFusion 56. A physical function call stores that property, and so ends the recursion.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::datatypes::{DataType as ArrowType, Field, FieldRef};
use datafusion::common::Result;
use datafusion::common::tree_node::{
    Transformed, TreeNode as _, TreeNodeRecursion, TreeNodeVisitor,
};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{CaseExpr, CastExpr, Column};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::projection::ProjectionExec;

use super::cancellation;
use crate::common::plan_inspection::{is_comparison, operand_count};

/// The number of casts that may be nested between two checkpoints.
pub(super) const CAST_LEVELS_MAX: usize = 5;

/// The number of computations that may be nested between two checkpoints.
const LEVELS_MAX: usize = 24;

/// The number of casts and CASE expressions that the physical optimizer may nest by merging projections.
const MERGED_LEVELS_MAX: usize = 7;

/// Returns whether [`add_checkpoints`] would change `expr`.
pub(super) fn lacks_checkpoints(expr: &Expr) -> Result<bool> {
    Ok(expr.visit(&mut Nesting::default())? == TreeNodeRecursion::Stop)
}

/// Adds the missing checkpoints. They are placed from the leaves upwards, so equal subexpressions stay equal.
pub(crate) fn add_checkpoints(expr: Expr) -> Result<Transformed<Expr>> {
    let mut nesting = Nesting::default();
    expr.transform_up(|part| {
        if !nesting.is_too_deep(&part)? {
            return Ok(Transformed::no(part));
        }
        part.map_children(|operand| {
            Ok(
                if is_checkpoint(&operand) || operand_count(&operand)? == 0 {
                    Transformed::no(operand)
                } else {
                    Transformed::yes(checkpoint(operand))
                },
            )
        })
    })
}

/// Returns a call that has the value of `expr`. The optimizer knows nothing about the order of its results.
pub(crate) fn checkpoint(expr: Expr) -> Expr {
    let function = Checkpoint(Signature::any(1, Volatility::Immutable));
    ScalarUDF::new_from_impl(function).call(vec![expr])
}

/// Returns whether the physical optimizer may replace the columns of `plan` with their expressions. It adds no checkpoints.
pub(crate) fn allows_physical_merging(plan: &Arc<dyn ExecutionPlan>) -> bool {
    column_levels(plan).is_some()
}

/// Returns the levels of the computed columns by name, or `None` if one has too many.
fn column_levels(plan: &Arc<dyn ExecutionPlan>) -> Option<HashMap<String, usize>> {
    let mut columns = HashMap::<String, usize>::new();
    for child in plan.children() {
        for (name, levels) in column_levels(child)? {
            let known = columns.entry(name).or_default();
            *known = levels.max(*known);
        }
    }
    let Some(projection) = plan.downcast_ref::<ProjectionExec>() else {
        return Some(columns);
    };
    let mut outputs = HashMap::<String, usize>::new();
    for output in projection.expr() {
        let levels = merged_levels(&output.expr, &columns);
        if levels > MERGED_LEVELS_MAX {
            return None;
        }
        let known = outputs.entry(output.alias.clone()).or_default();
        *known = levels.max(*known);
    }
    Some(outputs)
}

fn merged_levels(expr: &Arc<dyn PhysicalExpr>, columns: &HashMap<String, usize>) -> usize {
    if let Some(column) = expr.downcast_ref::<Column>() {
        return columns.get(column.name()).copied().unwrap_or(0);
    }
    let operands = expr.children().into_iter();
    let below = operands
        .map(|operand| merged_levels(operand, columns))
        .max();
    below.unwrap_or(0) + usize::from(expr.is::<CastExpr>() || expr.is::<CaseExpr>())
}

fn is_checkpoint(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if call.func.inner().is::<Checkpoint>())
}

/// The levels of computations and of casts above the last checkpoint, for each expression whose parent has not been
/// visited yet.
#[derive(Default)]
struct Nesting(Vec<(usize, usize)>);

impl Nesting {
    /// Visits `expr` after its operands, and returns whether they need checkpoints.
    fn is_too_deep(&mut self, expr: &Expr) -> Result<bool> {
        // Conditions are not counted, because indexes and joins need to recognize them.
        let own = match expr {
            Expr::Cast(_) | Expr::TryCast(_) => (1, 1),
            Expr::BinaryExpr(own) if own.op.is_logic_operator() || is_comparison(own.op) => (0, 0),
            Expr::BinaryExpr(_) | Expr::Case(_) | Expr::ScalarFunction(_) => (1, 0),
            _ => (0, 0),
        };
        let first = self.0.len() - operand_count(expr)?;
        let (levels, casts) = self.0.drain(first..).fold(own, |most, operand| {
            (most.0.max(operand.0 + own.0), most.1.max(operand.1 + own.1))
        });
        if is_checkpoint(expr) {
            self.0.push((0, 0));
            return Ok(false);
        }
        let is_too_deep = levels > LEVELS_MAX || casts > CAST_LEVELS_MAX;
        self.0.push(if is_too_deep { own } else { (levels, casts) });
        Ok(is_too_deep)
    }
}

impl<'n> TreeNodeVisitor<'n> for Nesting {
    type Node = Expr;

    fn f_up(&mut self, expr: &'n Expr) -> Result<TreeNodeRecursion> {
        Ok(match self.is_too_deep(expr)? {
            true => TreeNodeRecursion::Stop,
            false => TreeNodeRecursion::Continue,
        })
    }
}

/// The identity function.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Checkpoint(Signature);

impl ScalarUDFImpl for Checkpoint {
    fn name(&self) -> &str {
        "checkpoint"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        Ok(types[0].clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        cancellation::check()?;
        let field = Field::clone(&args.arg_fields[0]);
        Ok(Arc::new(field.with_name(self.name())))
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn invoke_with_args(&self, mut args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        cancellation::check()?;
        Ok(args.args.swap_remove(0))
    }
}
