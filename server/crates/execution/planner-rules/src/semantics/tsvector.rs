//! Gives `length` and `||` their meaning for a `tsvector`, which DataFusion sees as a string.

use std::mem::take;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, LogicalPlan, Operator};
use kalam_segment::arrow_types::TSVECTOR_METADATA;
use kalam_sql::functions::named;
use kalam_sql::functions::tsearch::{CONCAT, LENGTH, VECTOR_FUNCTIONS};

use super::functions::shared::scalar_function;
use crate::common::preserve_column_names::rewrite_expressions;

pub fn overload_for_tsvector(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewritten = plan.transform_up_with_subqueries(|node| {
        let mut has_overload = false;
        node.apply_expressions(|expr| {
            has_overload |= expr.exists(|part| Ok(is_overloaded(part, &node)))?;
            Ok(TreeNodeRecursion::Continue)
        })?;
        if !has_overload {
            return Ok(Transformed::no(node));
        }
        let scope = node.clone();
        rewrite_expressions(node, |expr| {
            expr.transform_up(|mut expr| {
                let is_overloaded = is_overloaded(&expr, &scope);
                let call = match &mut expr {
                    Expr::BinaryExpr(both) if is_overloaded => scalar_function(named(CONCAT))
                        .call(vec![take(&mut *both.left), take(&mut *both.right)]),
                    Expr::ScalarFunction(call) if is_overloaded => {
                        scalar_function(&LENGTH).call(take(&mut call.args))
                    }
                    _ => return Ok(Transformed::no(expr)),
                };
                Ok(Transformed::yes(call))
            })
        })
    })?;
    Ok(rewritten.data)
}

fn is_overloaded(expr: &Expr, node: &LogicalPlan) -> bool {
    match expr {
        Expr::BinaryExpr(both) if both.op == Operator::StringConcat => {
            // A literal takes the type of the other operand.
            match is_tsvector(&both.right, node) {
                true => both.left.as_literal().is_some() || is_tsvector(&both.left, node),
                false => both.right.as_literal().is_some() && is_tsvector(&both.left, node),
            }
        }
        Expr::ScalarFunction(call) if call.name() == "character_length" => {
            call.args.iter().any(|argument| is_tsvector(argument, node))
        }
        _ => false,
    }
}

/// Field metadata survives casts and is missing from computed columns, so a column is traced to its source.
fn is_tsvector(expr: &Expr, node: &LogicalPlan) -> bool {
    match expr {
        Expr::Column(column) => node.inputs().into_iter().any(|input| {
            let index = input.schema().maybe_index_of_column(column);
            index.is_some_and(|index| returns_tsvector(input, index))
        }),
        Expr::OuterReferenceColumn(field, _) => field.metadata().contains_key(TSVECTOR_METADATA),
        Expr::Alias(alias) => is_tsvector(&alias.expr, node),
        Expr::ScalarSubquery(inner) => returns_tsvector(&inner.subquery, 0),
        Expr::BinaryExpr(_) => is_overloaded(expr, node),
        Expr::Case(case) => (case.when_then_expr.iter()).any(|(_, then)| is_tsvector(then, node)),
        Expr::ScalarFunction(call) => {
            VECTOR_FUNCTIONS.contains(&call.name())
                || call.name() == "coalesce" && call.args.iter().any(|one| is_tsvector(one, node))
        }
        _ => false,
    }
}

fn returns_tsvector(plan: &LogicalPlan, index: usize) -> bool {
    let (relation, field) = plan.schema().qualified_field(index);
    match plan {
        LogicalPlan::TableScan(_) => field.metadata().contains_key(TSVECTOR_METADATA),
        LogicalPlan::Projection(node) => is_tsvector(&node.expr[index], plan),
        LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) | LogicalPlan::RecursiveQuery(_) => {
            returns_tsvector(plan.inputs()[0], index)
        }
        _ => is_tsvector(&Expr::Column((relation, field).into()), plan),
    }
}
