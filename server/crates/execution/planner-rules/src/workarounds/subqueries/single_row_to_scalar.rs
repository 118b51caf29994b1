//! Corrects subqueries that return at most one row: aggregates without GROUP BY, and scalar subqueries.
//!
//! An aggregate without GROUP BY returns a row even for empty input. DataFusion 55 handles that only in scalar
//! subqueries without HAVING, and otherwise loses the row (the "count bug").
//! `SELECT id FROM t WHERE EXISTS (SELECT count(*) FROM u WHERE u.t_id = t.id)` returns 1 and 2 instead of all three
//! rows. This module rewrites EXISTS, IN, ANY, ALL and HAVING over such an aggregate in terms of scalar subqueries.
//!
//! DataFusion also overlooks that a scalar subquery is NULL when it returns no row:
//! `SELECT (SELECT id FROM u WHERE id > 5) IS NULL` returns FALSE.
//!
//! Upstream, for the count bug: <https://github.com/apache/datafusion/issues/24960>

use std::sync::{Arc, LazyLock};

use arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Column, DFSchema, JoinType, Result};
use datafusion::logical_expr::expr::{Case, SetQuantifier};
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{
    Aggregate, ColumnarValue, Expr, LogicalPlan, Operator, Projection, ReturnFieldArgs,
    ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Subquery, Volatility, binary_expr,
};

use super::correlated_scalar_to_aggregate::aggregate_to_one_row;
use super::null_aware_predicates::{count_copy, keeps_one, unsorted};
use super::pull_up_correlated_filters::{is_correlated, scalar};

/// A correlated subquery that consists of an aggregate without GROUP BY.
pub(super) struct OneRow<'a> {
    /// The subquery's first column, as an expression over the aggregate.
    value: Expr,
    having: Option<Expr>,
    plan: &'a Arc<LogicalPlan>,
    aggregate: &'a Aggregate,
}

impl<'a> OneRow<'a> {
    pub fn of(subquery: &'a Arc<LogicalPlan>) -> Option<Self> {
        let projection = match &**subquery {
            LogicalPlan::Projection(projection) => Some(projection),
            _ => None,
        };
        let mut plan = projection.map_or(subquery, |projection| &projection.input);
        let mut conditions = Vec::new();
        while let LogicalPlan::Filter(filter) = &**plan {
            conditions.push(filter.predicate.clone());
            plan = &filter.input;
        }
        let LogicalPlan::Aggregate(aggregate) = &**plan else {
            return None;
        };
        if !aggregate.group_expr.is_empty() || !is_correlated(subquery) {
            return None;
        }
        let value = match projection {
            Some(projection) => projection.expr[0].clone().unalias(),
            None => Expr::Column(Column::from(aggregate.schema.qualified_field(0))),
        };
        Some(Self {
            value,
            having: conjunction(conditions),
            plan,
            aggregate,
        })
    }

    /// Returns an expression that is true if the row satisfies HAVING, or `None` if there is no HAVING.
    pub fn satisfies_having(&self, schema: &DFSchema, copied: &mut usize) -> Result<Option<Expr>> {
        let Some(having) = &self.having else {
            return Ok(None);
        };
        let passes = self.in_outer_query(having, schema, copied)?;
        Ok(Some(passes.is_true()))
    }

    /// Returns the comparison of an outer expression with the row, allowing for HAVING to remove the row.
    pub fn compared(
        &self,
        expr: Expr,
        operator: Operator,
        quantifier: SetQuantifier,
        schema: &DFSchema,
        copied: &mut usize,
    ) -> Result<Expr> {
        let holds = binary_expr(expr, operator, self.value(schema, copied)?);
        Ok(match (self.satisfies_having(schema, copied)?, quantifier) {
            (None, _) => holds,
            (Some(has_row), SetQuantifier::Any) => has_row.and(holds),
            (Some(has_row), SetQuantifier::All) => (!has_row).or(holds),
        })
    }

    fn value(&self, schema: &DFSchema, copied: &mut usize) -> Result<Expr> {
        if self.having.is_some() || self.value.contains_outer() {
            return self.in_outer_query(&self.value, schema, copied);
        }
        let value = self.value.clone().alias("_value");
        let row = Projection::try_new(vec![value], Arc::clone(self.plan))?;
        scalar(LogicalPlan::Projection(row))
    }

    /// Rewrites an expression over the aggregate for use in the outer query. Each aggregate column becomes a scalar
    /// subquery.
    fn in_outer_query(&self, expr: &Expr, schema: &DFSchema, copied: &mut usize) -> Result<Expr> {
        let rewritten = expr.clone().transform(|part| match part {
            Expr::Column(column) => {
                count_copy(&self.aggregate.input, copied)?;
                let at = self.aggregate.schema.index_of_column(&column)?;
                let call = vec![self.aggregate.aggr_expr[at].clone()];
                let input = Arc::clone(&self.aggregate.input);
                let row = Aggregate::try_new(input, Vec::new(), call)?;
                scalar(LogicalPlan::Aggregate(row)).map(Transformed::yes)
            }
            Expr::OuterReferenceColumn(_, column) if schema.has_column(&column) => {
                Ok(Transformed::yes(Expr::Column(column)))
            }
            part => Ok(Transformed::no(part)),
        })?;
        Ok(rewritten.data)
    }
}

/// Rewrites a scalar subquery so that it is NULL when it returns no row.
pub(super) fn rewrite_scalar_subquery(
    subquery: Subquery,
    schema: &DFSchema,
    copied: &mut usize,
) -> Result<Expr> {
    let plan = &subquery.subquery;
    let unlimited = match &**plan {
        LogicalPlan::Limit(limit) if keeps_one(limit) => &limit.input,
        _ => plan,
    };
    if let Some(row) = OneRow::of(unsorted(unlimited)) {
        let value = row.value(schema, copied)?;
        return Ok(match row.satisfies_having(schema, copied)? {
            None => value,
            Some(has_row) => {
                let value = vec![(Box::new(has_row), Box::new(value))];
                Expr::Case(Case::new(None, value, None))
            }
        });
    }
    if is_correlated(plan) {
        return aggregate_to_one_row(plan);
    }
    let looks_nullable = plan.schema().field(0).is_nullable() && !has_outer_join(plan)?;
    let may_be_missing = !looks_nullable && !always_returns_row(plan);
    let value = Expr::ScalarSubquery(subquery);
    Ok(if may_be_missing {
        OR_NULL.call(vec![value])
    } else {
        value
    })
}

/// Returns whether the plan has an outer join. The optimizer may turn it into an inner join, whose columns are no
/// longer nullable.
fn has_outer_join(plan: &LogicalPlan) -> Result<bool> {
    plan.exists(|node| {
        Ok(matches!(node, LogicalPlan::Join(join) if join.join_type != JoinType::Inner))
    })
}

fn always_returns_row(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Projection(projection) => always_returns_row(&projection.input),
        LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.is_empty(),
        LogicalPlan::EmptyRelation(relation) => relation.produce_one_row,
        _ => false,
    }
}

static OR_NULL: LazyLock<ScalarUDF> = LazyLock::new(|| {
    ScalarUDF::new_from_impl(OrNull {
        signature: Signature::any(1, Volatility::Immutable),
    })
});

/// An identity function that the optimizer must treat as nullable.
#[derive(Debug, PartialEq, Eq, Hash)]
struct OrNull {
    signature: Signature,
}

impl ScalarUDFImpl for OrNull {
    fn name(&self) -> &str {
        "or_null"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        Ok(types[0].clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let field = args.arg_fields[0].as_ref().clone();
        Ok(field.with_nullable(true).into())
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(args.args[0].clone())
    }
}
