//! Gives the columns of INTERSECT and EXCEPT the common type of both queries, as a UNION has.
//!
//! DataFusion plans them as joins that return the first query's columns. An integer would then stay one next to a decimal,
//! and lose its fraction in a later division.

use std::sync::Arc;

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{JoinType, NullEquality, Result};
use datafusion::logical_expr::{Distinct, Expr, Join, LogicalPlan};

use super::common_types::{CoercionContext, unify_alternatives};
use super::union_and_values::OutputColumns;
use super::{Input, ResolvedPlan};

/// Casts the columns of both sides, if `plan` is such a join. `inputs` describes the sides, and is updated.
pub(super) fn unify_sides(plan: LogicalPlan, inputs: &mut [Input]) -> Result<LogicalPlan> {
    let LogicalPlan::Join(mut join) = plan else {
        return Ok(plan);
    };
    let positions = mixed_columns(&join);
    if positions.is_empty() {
        return Ok(LogicalPlan::Join(join));
    }
    // A cast can make two values equal, so duplicates are removed after it.
    let (first, is_distinct) = match Arc::unwrap_or_clone(join.left) {
        LogicalPlan::Distinct(Distinct::All(rows)) => (Arc::unwrap_or_clone(rows), true),
        rows => (rows, false),
    };
    let columns = |plan, input: &Input| {
        let origins = input.origins.clone();
        OutputColumns::of(ResolvedPlan { plan, origins })
    };
    let mut left = columns(first, &inputs[0]);
    let mut right = columns(Arc::unwrap_or_clone(join.right), &inputs[1]);
    for (in_left, in_right) in positions {
        let mut pair = [left.operand(in_left), right.operand(in_right)];
        unify_alternatives(&mut pair, CoercionContext::Branches)?;
    }
    join.left = finish(left, &mut inputs[0])?;
    join.right = finish(right, &mut inputs[1])?;
    if is_distinct {
        join.left = Arc::new(LogicalPlan::Distinct(Distinct::All(join.left)));
    }
    Ok(LogicalPlan::Join(join))
}

/// Returns the positions of the pairs of columns that need a cast. A join that the user wrote never treats NULLs as equal.
fn mixed_columns(join: &Join) -> Vec<(usize, usize)> {
    if !matches!(join.join_type, JoinType::LeftSemi | JoinType::LeftAnti)
        || join.null_equality != NullEquality::NullEqualsNull
    {
        return Vec::new();
    }
    let (left, right) = (join.left.schema(), join.right.schema());
    let positions = |(first, second): &(Expr, Expr)| {
        let first = left.maybe_index_of_column(first.try_as_col()?)?;
        let second = right.maybe_index_of_column(second.try_as_col()?)?;
        needs_cast(
            left.field(first).data_type(),
            right.field(second).data_type(),
        )
        .then_some((first, second))
    };
    join.on.iter().filter_map(positions).collect()
}

/// Returns whether the common type can change a result. Two integers need none: a literal is a BIGINT only here.
fn needs_cast(first: &ArrowType, second: &ArrowType) -> bool {
    let is_time = |own: &ArrowType| matches!(own, ArrowType::Date32 | ArrowType::Timestamp(..));
    let has_float = first.is_floating() || second.is_floating();
    first != second
        && ((first.is_numeric() && second.is_numeric() && has_float)
            || (first.is_integer() && second.is_decimal())
            || (is_time(first) && is_time(second)))
}

fn finish(columns: OutputColumns, input: &mut Input) -> Result<Arc<LogicalPlan>> {
    let ResolvedPlan { plan, origins } = columns.finish()?;
    let schema = Arc::clone(plan.schema());
    *input = Input { schema, origins };
    Ok(Arc::new(plan))
}
