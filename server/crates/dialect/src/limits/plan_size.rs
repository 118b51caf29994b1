//! Bounds the size of a plan.
//!
//! Many rewrites repeat an operand or a subquery, so a short statement can stand for a plan of any size. Each rewrite
//! that can multiply its input predicts its result first, and the whole plan is measured after every rewrite.

use std::cell::Cell;

use datafusion::common::Result;
use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion, TreeNodeVisitor};
use datafusion::logical_expr::{Expr, LogicalPlan};

use super::cancellation;
use crate::error::Error;

/// The maximum number of operators and expression nodes in a plan. The longest statement has half as many.
pub(crate) const NODES_MAX: usize = 1_000_000;

/// The number of nodes to which any input may grow.
const GROWTH_NODES: usize = 10_000;

/// The further number of nodes to which each node of an input may grow.
const GROWTH_FACTOR: usize = 64;

/// The size of a constant that counts as one more node.
const NODE_BYTES: usize = 256;

/// The maximum depth of a plan, which is traversed recursively. The expressions of consecutive projections add up,
/// because DataFusion merges them.
const DEPTH_MAX: usize = 4_096;

/// The depth that one operator counts for.
const OPERATOR_DEPTH: usize = 4;

/// The maximum amount of SQL that one pass over a syntax tree may duplicate.
const COPIED_BYTES_MAX: usize = 1 << 20;

/// Fails if a plan is too large or too deep, or if its query was cancelled.
pub fn check_plan(plan: &LogicalPlan) -> Result<()> {
    cancellation::check()?;
    plan.visit_with_subqueries(&mut PlanSize::default())
        .map(drop)
}

/// Fails if a statement has more nodes than any plan may have.
pub fn check_nodes(nodes: usize) -> Result<(), Error> {
    check_growth(nodes, nodes)
}

/// Fails if `written` nodes must not grow to `expanded` nodes.
pub(crate) fn check_growth(written: usize, expanded: usize) -> Result<(), Error> {
    let allowed = GROWTH_NODES.saturating_add(written.saturating_mul(GROWTH_FACTOR));
    if expanded > allowed.min(NODES_MAX) {
        return Err(too_complex());
    }
    Ok(())
}

fn too_complex() -> Error {
    Error::Sql(kalam_sql::Error::invalid_with_hint(
        "the statement is too complex to plan",
        "nest fewer expressions and subqueries, or store an intermediate result in a table",
    ))
}

/// Returns the number of nodes that `expr` counts for without its operands.
pub(crate) fn own_nodes(expr: &Expr) -> usize {
    1 + expr
        .as_literal()
        .map_or(0, |value| value.size() / NODE_BYTES)
}

/// The measures of an expression that determine how long planning takes.
#[derive(Clone, Copy, Default)]
pub(crate) struct ExprSize {
    pub nodes: usize,
    pub depth: usize,
    /// The nesting depth of CASE.
    pub case_depth: usize,
}

impl ExprSize {
    pub fn of(expr: &Expr) -> Result<Self> {
        let mut measure = ExprMeasure::default();
        expr.visit(&mut measure)?;
        Ok(measure.size)
    }
}

/// The visitor of [`ExprSize::of`].
#[derive(Default)]
struct ExprMeasure {
    size: ExprSize,
    depth: usize,
    case_depth: usize,
}

impl<'n> TreeNodeVisitor<'n> for ExprMeasure {
    type Node = Expr;

    fn f_down(&mut self, expr: &'n Expr) -> Result<TreeNodeRecursion> {
        self.depth += 1;
        self.case_depth += usize::from(matches!(expr, Expr::Case(_)));
        self.size = ExprSize {
            nodes: self.size.nodes + own_nodes(expr),
            depth: self.size.depth.max(self.depth),
            case_depth: self.size.case_depth.max(self.case_depth),
        };
        Ok(TreeNodeRecursion::Continue)
    }

    fn f_up(&mut self, expr: &'n Expr) -> Result<TreeNodeRecursion> {
        self.depth -= 1;
        self.case_depth -= usize::from(matches!(expr, Expr::Case(_)));
        Ok(TreeNodeRecursion::Continue)
    }
}

/// The visitor of [`check_plan`]. It stops at the limit, because a plan can share a subplan any number of times.
#[derive(Default)]
struct PlanSize {
    nodes: usize,
    /// The depth of each operator from the root to the current one.
    depths: Vec<usize>,
}

impl<'n> TreeNodeVisitor<'n> for PlanSize {
    type Node = LogicalPlan;

    fn f_down(&mut self, plan: &'n LogicalPlan) -> Result<TreeNodeRecursion> {
        let mut merged_depth = 0;
        self.nodes += 1;
        plan.apply_expressions(|expr| {
            let size = ExprSize::of(expr)?;
            self.nodes += size.nodes;
            if matches!(plan, LogicalPlan::Projection(_)) {
                merged_depth = merged_depth.max(size.depth - 1);
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        let depth = self.depths.last().copied().unwrap_or(0) + OPERATOR_DEPTH + merged_depth;
        self.depths.push(depth);
        if self.nodes > NODES_MAX || depth > DEPTH_MAX {
            return Err(too_complex().external());
        }
        Ok(TreeNodeRecursion::Continue)
    }

    fn f_up(&mut self, _: &'n LogicalPlan) -> Result<TreeNodeRecursion> {
        self.depths.pop();
        Ok(TreeNodeRecursion::Continue)
    }
}

/// The amount of SQL that a pass over a syntax tree has duplicated.
#[derive(Default)]
pub(crate) struct CopyBudget(Cell<usize>);

impl CopyBudget {
    /// Clones a part of the tree, or fails if the pass has duplicated too much.
    pub fn copy<T: Clone + ToString>(&self, part: &T) -> Result<T, Error> {
        self.0.set(self.0.get() + part.to_string().len());
        if self.0.get() > COPIED_BYTES_MAX {
            return Err(too_complex());
        }
        Ok(part.clone())
    }
}
