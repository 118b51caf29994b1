//! Limits the size of batches in bytes. DataFusion limits only their row count.
//!
//! A 200 KB string that a join repeats for 8,192 rows needs a single allocation of 1.6 GB. The memory pool does not see
//! that allocation, and if it fails, the whole process aborts. This rule therefore limits the batches of joins, of
//! UNNEST and of operators that coalesce small batches. It also makes window operators account for their input and
//! output. Aggregates and sorts are left alone, because they track their own memory and never repeat a row.
//!
//! The same wrapper adds [`cancellation_checkpoints`] to every operator.

mod cancellation_checkpoints;
mod coalesce;
mod shrink_join_batches;
mod split;
pub(crate) mod value_sizes;
mod window_function_memory;

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::scalar_subquery::ScalarSubqueryExpr;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::metrics::MetricsSet;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::unnest::{ListUnnest, UnnestExec};
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties,
    ReplaceChildrenOptions,
};
use parking_lot::Mutex;

use shrink_join_batches::JoinLanes;
use window_function_memory::BufferedRows;

/// Adds the limits. It must run last, because other rules cannot tell a wrapper from the operator inside it.
pub fn limit_batch_bytes(
    plan: Arc<dyn ExecutionPlan>,
    _: &ConfigOptions,
) -> Result<Arc<dyn ExecutionPlan>> {
    let wrapped = plan.transform_up(|node| {
        let node = limit_operator(cancellation_checkpoints::in_join(node)?.data)?.data;
        Ok(Transformed::yes(LimitedExec::wrap(
            node,
            BatchLimit::Cancellable,
        )))
    })?;
    Ok(wrapped.data)
}

/// Wraps `node` or its inputs in the limit that the operator needs, if any.
fn limit_operator(node: Arc<dyn ExecutionPlan>) -> Result<Transformed<Arc<dyn ExecutionPlan>>> {
    let subqueries = subqueries(&node)?;
    if node.is::<HashJoinExec>() || node.is::<NestedLoopJoinExec>() || node.is::<CrossJoinExec>() {
        let grows = !subqueries.is_empty()
            || node
                .children()
                .iter()
                .any(|side| value_sizes::has_variable_size_rows(&side.schema()));
        return Ok(if grows {
            Transformed::yes(LimitedExec::wrap(node, BatchLimit::Lanes(subqueries)))
        } else {
            Transformed::no(node)
        });
    }
    let mut bounded = Transformed::no(node);
    if !subqueries.is_empty() {
        bounded = Transformed::yes(with_limited_inputs(
            bounded.data,
            &BatchLimit::SplitForSubqueries(subqueries),
        )?);
    }
    let node = &bounded.data;
    if node.is::<WindowAggExec>() || node.is::<BoundedWindowAggExec>() {
        let window = LimitedExec::wrap(Arc::clone(node), BatchLimit::Windows);
        return Ok(Transformed::yes(window));
    }
    if let Some(unnest) = node.downcast_ref::<UnnestExec>() {
        let lists = unnest.list_column_indices().to_vec();
        if !lists.is_empty() {
            let unnest = with_limited_inputs(Arc::clone(node), &BatchLimit::SplitForUnnest(lists))?;
            return Ok(Transformed::yes(unnest));
        }
    }
    if !value_sizes::has_variable_size_rows(&node.schema()) {
        return Ok(bounded);
    }
    let uncoalesced: Arc<dyn ExecutionPlan> =
        if let Some(filter) = node.downcast_ref::<FilterExec>() {
            Arc::new(filter.with_batch_size(1)?)
        } else if node.is::<RepartitionExec>() {
            with_limited_inputs(Arc::clone(node), &BatchLimit::DeclaredUnbounded)?
        } else {
            return Ok(bounded);
        };
    Ok(Transformed::yes(LimitedExec::wrap(
        uncoalesced,
        BatchLimit::Coalesced,
    )))
}

/// Returns the scalar subqueries in the expressions of `node`.
fn subqueries(node: &Arc<dyn ExecutionPlan>) -> Result<Vec<Arc<dyn PhysicalExpr>>> {
    let mut subqueries = Vec::new();
    node.apply_expressions(&mut |expr| {
        expr.apply(|part| {
            if part.is::<ScalarSubqueryExpr>() {
                subqueries.push(Arc::clone(part));
            }
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(subqueries)
}

/// Returns `node` with `limit` applied to each of its inputs.
fn with_limited_inputs(
    node: Arc<dyn ExecutionPlan>,
    limit: &BatchLimit,
) -> Result<Arc<dyn ExecutionPlan>> {
    let inputs = node.children().into_iter();
    let inputs = inputs
        .map(|input| LimitedExec::wrap(Arc::clone(input), limit.clone()))
        .collect();
    node.replace_children(
        inputs,
        ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep),
    )
}

/// The way in which a [`LimitedExec`] limits the batches of its operator.
#[derive(Clone)]
enum BatchLimit {
    /// Makes a join produce smaller batches when rows are large. Holds the scalar subqueries of the join condition.
    Lanes(Vec<Arc<dyn PhysicalExpr>>),
    /// Coalesces small batches, up to a limit in bytes.
    Coalesced,
    /// Declares the stream to be unbounded, which stops the parent operator from coalescing its batches.
    DeclaredUnbounded,
    /// Splits batches, because the parent operator repeats the possibly large values of these scalar subqueries for
    /// each row.
    SplitForSubqueries(Vec<Arc<dyn PhysicalExpr>>),
    /// Splits batches, because the parent operator repeats each row for every element of these lists.
    SplitForUnnest(Vec<ListUnnest>),
    /// Accounts for the input and the results of a window operator.
    Windows,
    /// Accounts for the batches until the parent window operator no longer needs them.
    Buffered(BufferedRows),
    /// Passes batches through unchanged, but fails when the query is cancelled.
    Cancellable,
}

/// A wrapper that applies a [`BatchLimit`] to an operator. It has the operator's name, children and properties, so the
/// plan can still be displayed, searched and re-executed.
struct LimitedExec {
    operator: Arc<dyn ExecutionPlan>,
    limit: BatchLimit,
    properties: Arc<PlanProperties>,
    lanes: JoinLanes,
    /// The metrics of a window operator's executions.
    metrics: Mutex<MetricsSet>,
}

impl LimitedExec {
    fn wrap(operator: Arc<dyn ExecutionPlan>, limit: BatchLimit) -> Arc<dyn ExecutionPlan> {
        let properties = match limit {
            BatchLimit::DeclaredUnbounded => {
                let unbounded = Boundedness::Unbounded {
                    requires_infinite_memory: false,
                };
                let properties = PlanProperties::clone(operator.properties());
                // DataFusion rejects a plan with an unbounded operator that has output only at the end.
                let properties = properties.with_emission_type(EmissionType::Incremental);
                Arc::new(properties.with_boundedness(unbounded))
            }
            _ => Arc::clone(operator.properties()),
        };
        Arc::new(Self {
            operator,
            limit,
            properties,
            lanes: JoinLanes::default(),
            metrics: Mutex::default(),
        })
    }
}

impl fmt::Debug for LimitedExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.operator, f)
    }
}

impl DisplayAs for LimitedExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.operator.fmt_as(format, f)
    }
}

impl ExecutionPlan for LimitedExec {
    fn name(&self) -> &str {
        self.operator.name()
    }

    fn downcast_delegate(&self) -> Option<&dyn ExecutionPlan> {
        Some(self.operator.as_ref())
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn dynamic_expressions_produced(&self) -> Vec<Arc<dyn PhysicalExpr>> {
        self.operator.dynamic_expressions_produced()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        self.operator.children()
    }

    fn apply_expressions(
        &self,
        f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.operator.apply_expressions(f)
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
        options: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let operator = Arc::clone(&self.operator).replace_children(children, options)?;
        Ok(Self::wrap(operator, self.limit.clone()))
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        self.replace_children(
            children,
            ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute),
        )
    }

    fn reset_state(self: Arc<Self>) -> Result<Arc<dyn ExecutionPlan>> {
        let operator = Arc::clone(&self.operator).reset_state()?;
        Ok(Self::wrap(operator, self.limit.clone()))
    }

    fn with_new_state(&self, state: Arc<dyn Any + Send + Sync>) -> Option<Arc<dyn ExecutionPlan>> {
        let operator = self.operator.with_new_state(state)?;
        Some(Self::wrap(operator, self.limit.clone()))
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        if let BatchLimit::Cancellable = &self.limit {
            return cancellation_checkpoints::execute(&self.operator, partition, context);
        }
        let rows = context.session_config().batch_size();
        if let BatchLimit::Lanes(subqueries) = &self.limit {
            let bytes = split::subquery_bytes(subqueries);
            let joined = self
                .lanes
                .execute(&self.operator, bytes, partition, context)?;
            // After a large row, the join produces small batches. Coalesce them so that parent operators do not slow
            // down.
            return Ok(coalesce::coalesce_batches(joined, rows));
        }
        if let BatchLimit::Windows = &self.limit {
            return window_function_memory::execute(
                &self.operator,
                partition,
                context,
                &self.metrics,
            );
        }
        let batches = self.operator.execute(partition, context)?;
        Ok(match &self.limit {
            BatchLimit::Lanes(_)
            | BatchLimit::DeclaredUnbounded
            | BatchLimit::Windows
            | BatchLimit::Cancellable => batches,
            BatchLimit::Buffered(buffered) => buffered.clone().track(batches),
            BatchLimit::Coalesced => coalesce::coalesce_batches(batches, rows),
            BatchLimit::SplitForSubqueries(subqueries) => {
                split::for_added_bytes(split::subquery_bytes(subqueries), batches)
            }
            BatchLimit::SplitForUnnest(lists) => split::for_unnesting(lists.clone(), batches),
        })
    }

    fn metrics(&self) -> Option<MetricsSet> {
        match self.limit {
            BatchLimit::Lanes(_) => self.lanes.metrics(),
            BatchLimit::Windows => Some(self.metrics.lock().clone()),
            _ => self.operator.metrics(),
        }
    }
}
