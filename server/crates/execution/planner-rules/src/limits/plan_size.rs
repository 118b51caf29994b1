//! Bounds the size of a plan.
//!
//! Many rewrites repeat an operand or a subquery, so a short statement can stand for a plan of any size. Each rewrite
//! that can multiply its input predicts its result first, and the whole plan is measured after every rewrite.

use std::cell::Cell;

use datafusion::common::Result;
use datafusion::common::tree_node::{
    Transformed, TreeNode as _, TreeNodeRecursion, TreeNodeVisitor,
};
use datafusion::logical_expr::{Expr, LogicalPlan};

use super::deep_expressions::{CAST_LEVELS_MAX, add_checkpoints, lacks_checkpoints};
use super::{cancellation, nested_operands};
use crate::common::preserve_column_names::rewrite_expressions;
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

/// The maximum number of nodes that DataFusion visits to validate a plan. It visits a subquery in an expression twice, so
/// the number doubles with each level.
const VISITS_MAX: usize = 4_000_000;

/// The number of visits that one operator counts for.
const OPERATOR_VISITS: usize = 64;

/// The maximum amount of SQL that one pass over a syntax tree may duplicate.
const COPIED_BYTES_MAX: usize = 1 << 20;

/// Fails if a plan is too large or too deep, or if its query was cancelled.
pub fn check_plan(plan: &LogicalPlan) -> Result<()> {
    PlanSize::of(plan).map(drop)
}

/// Checks a plan whose types are resolved, and adds the checkpoints that its expressions lack.
pub fn bound_plan(plan: LogicalPlan) -> Result<LogicalPlan> {
    if !PlanSize::of(&plan)?.lacks_checkpoints {
        return Ok(plan);
    }
    let plan = plan.transform_up_with_subqueries(|node| {
        cancellation::check()?;
        let mut is_lacking = false;
        node.apply_expressions(|expr| {
            is_lacking = is_lacking || lacks_checkpoints(expr)?;
            Ok(TreeNodeRecursion::Continue)
        })?;
        match is_lacking {
            true => rewrite_expressions(node, add_checkpoints),
            false => Ok(Transformed::no(node)),
        }
    });
    Ok(plan?.data)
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

pub(super) fn too_complex() -> Error {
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
    /// The number of nodes that the largest constant counts for.
    constant_nodes: usize,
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
        let nodes = own_nodes(expr);
        self.size = ExprSize {
            nodes: self.size.nodes + nodes,
            constant_nodes: self.size.constant_nodes.max(nodes - 1),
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
    visits: usize,
    /// For the same operators, how often each is visited, and whether it is an alias. A lateral subquery is below an alias.
    repetitions: Vec<(usize, bool)>,
    lacks_checkpoints: bool,
}

impl PlanSize {
    fn of(plan: &LogicalPlan) -> Result<Self> {
        cancellation::check()?;
        let mut size = Self::default();
        plan.visit_with_subqueries(&mut size)?;
        Ok(size)
    }
}

impl<'n> TreeNodeVisitor<'n> for PlanSize {
    type Node = LogicalPlan;

    fn f_down(&mut self, plan: &'n LogicalPlan) -> Result<TreeNodeRecursion> {
        let (mut merged_depth, mut constant_nodes) = (0, 0);
        let nodes_before = self.nodes;
        self.nodes += 1;
        plan.apply_expressions(|expr| {
            let size = ExprSize::of(expr)?;
            self.nodes += size.nodes;
            if matches!(plan, LogicalPlan::Projection(_)) {
                merged_depth = merged_depth.max(size.depth - 1);
                constant_nodes = size.constant_nodes.max(constant_nodes);
            }
            self.lacks_checkpoints |= size.depth > CAST_LEVELS_MAX && lacks_checkpoints(expr)?;
            Ok(TreeNodeRecursion::Continue)
        })?;
        let depth = self.depths.last().copied().unwrap_or(0) + OPERATOR_DEPTH + merged_depth;
        self.depths.push(depth);
        let levels = depth - OPERATOR_DEPTH * self.depths.len();
        let (mut times, is_below_alias) = self.repetitions.last().copied().unwrap_or((1, false));
        if matches!(plan, LogicalPlan::Subquery(_)) && !is_below_alias {
            times *= 2;
        }
        let is_alias = matches!(plan, LogicalPlan::SubqueryAlias(_));
        self.repetitions.push((times, is_alias));
        self.visits += times * (OPERATOR_VISITS + self.nodes - nodes_before);
        if self.nodes > NODES_MAX
            || self.visits > VISITS_MAX
            || depth > DEPTH_MAX
            || nested_operands::is_too_large(constant_nodes * NODE_BYTES, levels)
        {
            return Err(too_complex().external());
        }
        Ok(TreeNodeRecursion::Continue)
    }

    fn f_up(&mut self, _: &'n LogicalPlan) -> Result<TreeNodeRecursion> {
        self.depths.pop();
        self.repetitions.pop();
        Ok(TreeNodeRecursion::Continue)
    }
}

/// The amount of SQL that a pass over a syntax tree has duplicated.
#[derive(Default)]
pub(crate) struct CopyBudget(Cell<usize>);

impl CopyBudget {
    /// Clones a part of the tree, or fails if the pass has duplicated too much or its query was cancelled.
    pub fn copy<T: Clone + ToString>(&self, part: &T) -> Result<T, Error> {
        cancellation::check().map_err(|_| Error::Killed)?;
        self.0.set(self.0.get() + part.to_string().len());
        if self.0.get() > COPIED_BYTES_MAX {
            return Err(too_complex());
        }
        Ok(part.clone())
    }
}
