//! Puts a projection on both terms of a recursive CTE, which avoids two bugs of DataFusion 56.
//!
//! - UNION drops the rows that follow two different rows with the same hash. Such rows are common, because `(1, 2, NULL)`
//!   and `(1, NULL, 2)` are two. A further column with the encoded row makes their hashes differ. The scan of the work table
//!   ignores that column.
//! - The optimizer can change the field metadata of one term, as for `1.0::FLOAT8`, and the terms are then rejected. The
//!   projection restores the metadata.
//!
//! Upstream, for UNION: <https://github.com/apache/datafusion/pull/27556>

use std::sync::Arc;

use arrow::compute::SortOptions;
use arrow::datatypes::{DataType as ArrowType, Field, Schema};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{Expr, LogicalPlan, Projection};

use crate::limits::sort_orders::packed_keys;

/// The name of the further column. No identifier can contain NUL.
const ENCODED_ROW: &str = "\0row";

/// Rewrites an optimized plan, whose scans name their columns.
pub fn project_recursive_terms(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|node| {
        let LogicalPlan::RecursiveQuery(mut query) = node else {
            return Ok(Transformed::no(node));
        };
        let result = Arc::clone(&query.schema);
        let is_encoded = query.is_distinct && result.fields().len() > 1;
        if is_encoded {
            let row = Schema::new(vec![Field::new(ENCODED_ROW, ArrowType::Binary, true)]);
            query.schema = Arc::new(result.join(&DFSchema::try_from(row)?)?);
        }
        for term in [&mut query.static_term, &mut query.recursive_term] {
            let mut columns = Vec::from_iter(term.schema().columns().into_iter().map(Expr::Column));
            if is_encoded {
                let options = vec![SortOptions::default(); columns.len()];
                columns.push(packed_keys(options, columns.clone()).alias(ENCODED_ROW));
            }
            let (input, schema) = (Arc::clone(term), Arc::clone(&query.schema));
            let projection = Projection::try_new_with_schema(columns, input, schema)?;
            *term = Arc::new(LogicalPlan::Projection(projection));
        }
        let query = Arc::new(LogicalPlan::RecursiveQuery(query));
        let projection = Projection::new_from_schema(query, result);
        Ok(Transformed::yes(LogicalPlan::Projection(projection)))
    });
    Ok(plan?.data)
}
