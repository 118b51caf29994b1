//! Makes the scan below `ORDER BY distance LIMIT k` use a vector index. The sort stays, and computes the exact distances of
//! the rows that the index leaves.

use std::fmt;
use std::sync::Arc;

use arrow::datatypes::Schema;
use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::physical_expr::PhysicalExprRef;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use kalam_model::{DataType, IndexDef};
use kalam_planner_rules::VectorDistance;
use kalam_search::Metric;
use kalam_search::quantization::Estimator;
use kalam_store::{CandidateRows, ColumnBatch, NearestSearch};

use super::index_join_rule::replaced;
use super::{Scan, TableScan, external, row_filter};

type Plan = Arc<dyn ExecutionPlan>;

/// The search that is attached to a scan.
pub(super) struct Nearest {
    index: Arc<IndexDef>,
    dimensions: usize,
    metric: Metric,
    /// The query vector. It can be a scalar subquery, whose value is known only during execution.
    query: PhysicalExprRef,
    k: usize,
}

/// Makes scans use vector indexes. It runs before DataFusion's rules, while only projections
/// separate a sort from its scan.
pub(crate) fn use_vector_indexes(plan: Plan, _: &ConfigOptions) -> Result<Plan> {
    let changed = plan.transform_up(|node| match find_search(&node) {
        Some((scan, depth, nearest))
            if scan.reader.can_read(&nearest.index).map_err(external)? =>
        {
            let scan = Scan {
                nearest: Some(Arc::new(nearest)),
                ..scan.clone()
            };
            replaced(
                &node,
                &vec![0; depth],
                Arc::new(TableScan::new(scan, None)?),
            )
            .map(Transformed::yes)
        }
        _ => Ok(Transformed::no(node)),
    })?;
    Ok(changed.data)
}

/// Returns the scan, its depth below `node` and its search, if `node` is a sort that a vector index can serve.
fn find_search(node: &Plan) -> Option<(&Scan, usize, Nearest)> {
    let sort = node.downcast_ref::<SortExec>()?;
    let k = sort
        .fetch()
        .filter(|k| (1..=NearestSearch::K_MAX).contains(k))?;
    let first = Some(sort.expr().first())
        .filter(|first| !first.options.descending && !first.options.nulls_first)?;
    let (mut input, mut depth) = (sort.input(), 1);
    let (metric, [vector, query]) =
        VectorDistance::of_call(origin(&first.expr, &mut input, &mut depth))?
    else {
        return None;
    };
    let column = origin(vector, &mut input, &mut depth).downcast_ref::<Column>()?;
    let scan = &input
        .downcast_ref::<TableScan>()
        .filter(|scan| scan.limit.is_none())?
        .scan;
    let column = scan.request.columns[column.index()];
    let index = Arc::clone(scan.table.search_index(column)?);
    let DataType::Embedding(dimensions) = scan.table.def.columns[column].data_type else {
        return None;
    };
    let varies = query
        .exists(|part| Ok(part.is::<Column>() || part.is_volatile_node()))
        .ok()?;
    let nearest = Nearest {
        index,
        dimensions: dimensions as usize,
        metric,
        query: Arc::clone(query),
        k,
    };
    (!varies).then_some((scan, depth, nearest))
}

/// Follows a column of `input` down through projections, and returns the expression that computes it.
fn origin<'a>(
    mut expr: &'a PhysicalExprRef,
    input: &mut &'a Plan,
    depth: &mut usize,
) -> &'a PhysicalExprRef {
    while let Some(column) = expr.downcast_ref::<Column>()
        && let Some(projection) = input.downcast_ref::<ProjectionExec>()
    {
        (expr, *input) = (&projection.expr()[column.index()].expr, projection.input());
        *depth += 1;
    }
    expr
}

impl Nearest {
    /// Returns the rows that may be the nearest, or `None` if all rows must be compared. That includes an invalid query
    /// vector, which the sort reports.
    pub async fn candidates(&self, scan: &Scan) -> Result<Option<CandidateRows>> {
        let one_row = row_filter::batch(
            &Arc::new(Schema::empty()),
            ColumnBatch {
                arrays: Vec::new(),
                rows: 1,
            },
        )?;
        let query =
            VectorDistance::query_vector(&self.query.evaluate(&one_row)?.into_array(1)?, 0)?;
        let query = query.filter(|query| query.len() == self.dimensions);
        let Some(estimator) = query.and_then(|query| Estimator::new(self.metric, &query)) else {
            return Ok(None);
        };
        let search = NearestSearch {
            reader: &scan.reader,
            index: &self.index,
            estimator,
            k: self.k,
            request: &scan.request,
            listed: scan.candidates.as_ref(),
        };
        search.run().await.map_err(external)
    }
}

impl fmt::Display for Nearest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "nearest={}, vector_index={}", self.k, self.index.name)
    }
}
