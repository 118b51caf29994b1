//! Gives both terms of a recursive CTE the same field metadata.
//!
//! KalamDB records column types in field metadata, so a table column has metadata and a value computed from it has
//! none. DataFusion 55 rejects terms whose metadata differs:
//! `WITH RECURSIVE r AS (SELECT id FROM t UNION ALL SELECT id + 1 FROM r WHERE id < 3) SELECT * FROM r` fails with
//! "field metadata differs".
//!
//! No upstream issue is known.

use std::sync::Arc;

use arrow::datatypes::Metadata;
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema, Result};
use datafusion::logical_expr::expr::Alias;
use datafusion::logical_expr::logical_plan::RecursiveQuery;
use datafusion::logical_expr::{Expr, LogicalPlan, Projection};

/// The metadata of each column.
type ColumnMetadata = Vec<Metadata>;

/// Aligns the metadata of every recursive CTE in `plan`.
pub fn align_recursive_cte_metadata(plan: LogicalPlan) -> Result<LogicalPlan> {
    let changed = plan.transform_up_with_subqueries(|node| match node {
        LogicalPlan::RecursiveQuery(query) => align(query),
        node => Ok(Transformed::no(node)),
    })?;
    if !changed.transformed {
        return Ok(changed.data);
    }
    let plan = changed.data;
    let plan =
        plan.transform_up_with_subqueries(|node| node.recompute_schema().map(Transformed::yes))?;
    Ok(plan.data)
}

fn align(query: RecursiveQuery) -> Result<Transformed<LogicalPlan>> {
    let (first, next) = (query.static_term.schema(), query.recursive_term.schema());
    let all: ColumnMetadata = first
        .fields()
        .iter()
        .zip(next.fields())
        .map(|(first, next)| {
            let mut all = next.metadata().clone();
            all.extend(first.metadata().clone());
            all
        })
        .collect();
    if has_metadata(first, &all) && has_metadata(next, &all) {
        return Ok(Transformed::no(LogicalPlan::RecursiveQuery(query)));
    }
    let query = RecursiveQuery::try_new(
        query.name,
        with_metadata(query.static_term, &all)?,
        with_metadata(query.recursive_term, &all)?,
        query.is_distinct,
    )?;
    Ok(Transformed::yes(LogicalPlan::RecursiveQuery(query)))
}

fn has_metadata(schema: &DFSchema, metadata: &ColumnMetadata) -> bool {
    let fields = schema.fields().iter();
    fields.map(|field| field.metadata()).eq(metadata)
}

/// Returns `plan` with the given metadata on its columns.
fn with_metadata(plan: Arc<LogicalPlan>, all: &ColumnMetadata) -> Result<Arc<LogicalPlan>> {
    if has_metadata(plan.schema(), all) {
        return Ok(plan);
    }
    let columns = plan.schema().iter().zip(all);
    let columns = columns
        .map(|((qualifier, field), metadata)| {
            let column = Expr::Column(Column::from((qualifier, field)));
            let named = Alias::new(column, qualifier.cloned(), field.name());
            Expr::Alias(named.with_metadata(Some(FieldMetadata::from(metadata))))
        })
        .collect();
    let projection = Projection::try_new(columns, plan)?;
    Ok(Arc::new(LogicalPlan::Projection(projection)))
}
