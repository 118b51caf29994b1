//! Ignores the trailing spaces of the constants and parameters that are compared with a CHAR(n) column.
//!
//! The column stores no trailing spaces. It therefore stays bare, so that indexes apply.

use std::mem::take;

use arrow::datatypes::Field;
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable as _, LogicalPlan, lit};
use kalam_arrow_results::declared_type;
use kalam_model::DeclaredType;
use kalam_sql::functions::named;

use super::functions::shared::scalar_function;
use crate::common::plan_inspection::is_comparison;
use crate::common::preserve_column_names::rewrite_expressions;

/// Rewrites a plan whose parameters are bound.
pub fn trim_char_constants(plan: LogicalPlan) -> Result<LogicalPlan> {
    let search = plan.apply_with_subqueries(|node| {
        let has_char = matches!(node, LogicalPlan::TableScan(_))
            && node.schema().fields().iter().any(|field| is_char(field));
        Ok(if has_char {
            TreeNodeRecursion::Stop
        } else {
            TreeNodeRecursion::Continue
        })
    })?;
    if search != TreeNodeRecursion::Stop {
        return Ok(plan);
    }
    let rewritten = plan.transform_up_with_subqueries(|node| {
        let schema = merge_schema(&node.inputs());
        rewrite_expressions(node, |expr| {
            expr.transform_up(|mut expr| {
                let is_changed = trim(compared(&mut expr), &schema)?;
                Ok(Transformed::new_transformed(expr, is_changed))
            })
        })
    })?;
    Ok(rewritten.data)
}

fn is_char(field: &Field) -> bool {
    declared_type(field) == Some(DeclaredType::Char)
}

/// Returns the operands that an expression compares with each other.
pub(super) fn compared(expr: &mut Expr) -> Vec<&mut Expr> {
    match expr {
        Expr::BinaryExpr(both) if is_comparison(both.op) => vec![&mut *both.left, &mut *both.right],
        Expr::InList(test) => test.list.iter_mut().chain([&mut *test.expr]).collect(),
        Expr::Between(test) => vec![&mut *test.expr, &mut *test.low, &mut *test.high],
        Expr::Case(case) => {
            let whens = case.when_then_expr.iter_mut().map(|(when, _)| &mut **when);
            whens.chain(case.expr.as_deref_mut()).collect()
        }
        _ => Vec::new(),
    }
}

/// Trims the constant strings if one of the operands is a CHAR(n) column, and returns whether one is.
fn trim(operands: Vec<&mut Expr>, schema: &DFSchema) -> Result<bool> {
    let is_column = |expr: &Expr| matches!(expr, Expr::Column(_) | Expr::OuterReferenceColumn(..));
    let has_char = operands.iter().any(|operand| {
        is_column(operand) && operand.to_field(schema).is_ok_and(|(_, own)| is_char(&own))
    });
    if !has_char {
        return Ok(false);
    }
    let reads_row = |part: &Expr| Ok(is_column(part) || matches!(part, Expr::ScalarSubquery(_)));
    for operand in operands {
        if let Some(text) = operand.as_literal().and_then(|value| value.try_as_str()?) {
            *operand = lit(text.trim_end_matches(' '));
        } else if operand.get_type(schema).is_ok_and(|own| own.is_string())
            && !operand.exists(reads_row)?
        {
            *operand = scalar_function(named("rtrim")).call(vec![take(operand)]);
        }
    }
    Ok(true)
}
