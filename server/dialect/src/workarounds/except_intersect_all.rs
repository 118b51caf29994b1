//! `EXCEPT ALL` and `INTERSECT ALL`, which count how often a row comes.
//!
//! DataFusion 55 joins the two sides and so removes or keeps all copies of a row at once. With the copies numbered on each
//! side, the first of one meets the first of the other.

use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, JoinType, NullEquality, Result};
use datafusion::functions_window::row_number::row_number;
use datafusion::logical_expr::{
    Distinct, Expr, ExprFunctionExt as _, Join, LogicalPlan, LogicalPlanBuilder,
};

pub fn counted_copies(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|node| match node {
        LogicalPlan::Join(join) if keeps_copies(&join) => numbered(join).map(Transformed::yes),
        node => Ok(Transformed::no(node)),
    })?;
    Ok(plan.data)
}

/// Whether the join is one of these. No join that is written as one takes NULLs for equal.
fn keeps_copies(join: &Join) -> bool {
    matches!(join.join_type, JoinType::LeftSemi | JoinType::LeftAnti)
        && join.null_equality == NullEquality::NullEqualsNull
        && !matches!(*join.left, LogicalPlan::Distinct(Distinct::All(_)))
}

fn numbered(join: Join) -> Result<LogicalPlan> {
    let columns = join.left.schema().columns();
    let equal = |side: &LogicalPlan| {
        side.schema()
            .columns()
            .into_iter()
            .map(Expr::Column)
            .collect()
    };
    let (left, right) = (equal(&join.left), equal(&join.right));
    let (left, number) = with_number(join.left, left, "_copy")?;
    let (right, other_number) = with_number(join.right, right, "_other_copy")?;
    let mut on = join.on;
    on.push((number, other_number));
    let join = Join::try_new(
        left,
        right,
        on,
        join.filter,
        join.join_type,
        join.join_constraint,
        join.null_equality,
        join.null_aware,
    )?;
    let columns = columns.into_iter().map(Expr::Column);
    LogicalPlanBuilder::from(LogicalPlan::Join(join))
        .project(columns)?
        .build()
}

/// The rows with a column of that name, which counts from 1 among those that are `equal`.
pub(super) fn with_number(
    rows: Arc<LogicalPlan>,
    equal: Vec<Expr>,
    name: &str,
) -> Result<(Arc<LogicalPlan>, Expr)> {
    let columns = rows.schema().columns();
    let number = row_number().partition_by(equal).build()?;
    let rows = LogicalPlanBuilder::from(rows).window([number])?.build()?;
    let number = Column::from(rows.schema().qualified_field(columns.len()));
    let numbered = columns.into_iter().map(Expr::Column);
    let numbered = numbered.chain([Expr::Column(number).alias(name)]);
    let rows = LogicalPlanBuilder::from(rows).project(numbered)?.build()?;
    Ok((Arc::new(rows), Expr::Column(Column::new_unqualified(name))))
}
