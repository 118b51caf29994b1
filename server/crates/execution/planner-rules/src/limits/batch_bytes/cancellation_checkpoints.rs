//! Cancellation checkpoints of a running plan: between any two operators, and inside join filters.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::task::{Poll, ready};

use arrow::array::RecordBatch;
use arrow::datatypes::{FieldRef, Schema};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{JoinType, Result, internal_datafusion_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::lit;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::utils::JoinFilter;
use datafusion::physical_plan::joins::{
    HashJoinExec, NestedLoopJoinExec, NestedLoopJoinExecBuilder,
};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::{StreamExt as _, stream};

use crate::limits::cancellation::{self, CancellationHandle};
use crate::limits::{memory, spilling};

/// Runs a partition of `operator`. Before each batch, the stream fails if the query was cancelled, and yields if the
/// query's time slice is over. The outermost operator of a task also waits for one of the user's threads.
pub(super) fn execute(
    operator: &Arc<dyn ExecutionPlan>,
    partition: usize,
    context: Arc<TaskContext>,
) -> Result<SendableRecordBatchStream> {
    let query = context
        .session_config()
        .get_extension::<CancellationHandle>();
    let query =
        query.ok_or_else(|| internal_datafusion_err!("the session has no cancellation handle"))?;
    let pool = Arc::clone(context.memory_pool());
    let mut poll_thread = (query.threads)();
    let mut batches = spilling::execute(operator, partition, context)?;
    let schema = batches.schema();
    let checked = stream::poll_fn(move |context| {
        let _thread = if cancellation::is_in_scope() {
            None
        } else {
            Some(ready!(poll_thread(context)))
        };
        let _memory = memory::enter(&pool);
        cancellation::scope(&query.token, || {
            if let Err(error) = cancellation::check() {
                return Poll::Ready(Some(Err(error)));
            }
            if cancellation::should_yield() {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            batches.poll_next_unpin(context)
        })
    });
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, checked)))
}

/// Adds a checkpoint to the filter of a join.
///
/// A join compares one input batch with all rows of its other input. If no pair produces output, the filter is the only
/// place where that work can be interrupted.
pub(super) fn in_join(node: Arc<dyn ExecutionPlan>) -> Result<Transformed<Arc<dyn ExecutionPlan>>> {
    if let Some(join) = node.downcast_ref::<HashJoinExec>()
        && let Some(filter) = checked_filter(join.filter(), *join.join_type())
    {
        let join = join.builder().with_filter(Some(filter));
        return join.build_exec().map(Transformed::yes);
    }
    if let Some(join) = node.downcast_ref::<NestedLoopJoinExec>()
        && let Some(filter) = checked_filter(join.filter(), *join.join_type())
    {
        let join = NestedLoopJoinExecBuilder::from(join).with_filter(Some(filter));
        return Ok(Transformed::yes(Arc::new(join.build()?)));
    }
    Ok(Transformed::no(node))
}

/// Returns the join filter with a checkpoint in it. Returns `None` if the join outputs every pair that it finds, and so
/// needs no checkpoint.
fn checked_filter(filter: Option<&JoinFilter>, join_type: JoinType) -> Option<JoinFilter> {
    let filter = match (filter, join_type) {
        (Some(filter), _) => filter.clone(),
        (None, JoinType::Inner | JoinType::Left | JoinType::Right | JoinType::Full) => return None,
        (None, _) => JoinFilter::new(lit(true), Vec::new(), Arc::new(Schema::empty())),
    };
    Some(JoinFilter::new(
        Arc::new(Checkpoint(Arc::clone(filter.expression()))),
        filter.column_indices().to_vec(),
        Arc::clone(filter.schema()),
    ))
}

/// An expression that evaluates and displays like the one inside it, but fails once the query is cancelled.
#[derive(Debug, Eq)]
struct Checkpoint(Arc<dyn PhysicalExpr>);

// Deriving these two fails for `Arc<dyn Trait>` (rust-lang/rust#78808).
impl PartialEq for Checkpoint {
    fn eq(&self, other: &Self) -> bool {
        self.0.eq(&other.0)
    }
}

impl Hash for Checkpoint {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl PhysicalExpr for Checkpoint {
    fn return_field(&self, schema: &Schema) -> Result<FieldRef> {
        self.0.return_field(schema)
    }

    fn evaluate(&self, batch: &RecordBatch) -> Result<ColumnarValue> {
        cancellation::check()?;
        self.0.evaluate(batch)
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        vec![&self.0]
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn PhysicalExpr>>,
    ) -> Result<Arc<dyn PhysicalExpr>> {
        Ok(Arc::new(Self(children.swap_remove(0))))
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt_sql(f)
    }
}
