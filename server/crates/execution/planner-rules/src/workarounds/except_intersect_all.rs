//! Makes `EXCEPT ALL` and `INTERSECT ALL` count duplicate rows.
//!
//! DataFusion 56 plans them as anti and semi joins, which remove or keep all copies of a row together.
//! `SELECT * FROM (VALUES (1), (1)) EXCEPT ALL SELECT 1` returns no rows instead of one, and the same query with
//! `INTERSECT ALL` returns two rows instead of one.
//!
//! This pass numbers the copies of each row on both sides and adds the number to the join key.
//!
//! Upstream: <https://github.com/apache/datafusion/issues/12955> and
//! <https://github.com/apache/datafusion/issues/12956>

use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, JoinType, NullEquality, Result};
use datafusion::functions_window::row_number::row_number;
use datafusion::logical_expr::{
    Distinct, Expr, ExprFunctionExt as _, Join, LogicalPlan, LogicalPlanBuilder,
};

/// Rewrites every `EXCEPT ALL` and `INTERSECT ALL` in `plan`.
pub fn number_duplicates(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|node| match node {
        LogicalPlan::Join(join) if is_multiset_operation(&join) => {
            numbered(join).map(Transformed::yes)
        }
        node => Ok(Transformed::no(node)),
    })?;
    Ok(plan.data)
}

/// Returns whether the join implements one of these operations. A join that the user wrote never treats NULLs as equal.
fn is_multiset_operation(join: &Join) -> bool {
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
    let (left, number) = with_row_number(join.left, left, "_copy")?;
    let (right, other_number) = with_row_number(join.right, right, "_other_copy")?;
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

/// Adds a column `name` that numbers the rows from 1 within each group of `equal` values. Returns the plan and that
/// column.
pub(super) fn with_row_number(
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
