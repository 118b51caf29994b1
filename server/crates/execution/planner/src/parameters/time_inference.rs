//! Infers date and time types for parameters where DataFusion infers no type: `$1::timestamp`, `coalesce($1, day)` and
//! `$1 BETWEEN first AND last`. A number in such a position is read in that type's wire format, and its unit is
//! checked.

use std::collections::HashMap;
use std::iter::once;

use datafusion::common::Result;
use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Cast, Expr, ExprSchemable as _, LogicalPlan, TryCast};
use kalam_arrow_results::wire_type_of;
use kalam_link_core::DataType;
use kalam_planner_rules::{CHOICE_FUNCTIONS, is_comparison};

/// Returns the inferred date or time type of each such parameter, by parameter name.
pub(super) fn find(plan: &LogicalPlan) -> Result<HashMap<String, DataType>> {
    let mut found = HashMap::new();
    plan.apply_with_subqueries(|node| {
        let schema = std::cell::LazyCell::new(|| merge_schema(&node.inputs()));
        let time_of = |expr: &&Expr| {
            let own = wire_type_of(&expr.get_type(&*schema).ok()?);
            matches!(
                own,
                DataType::Timestamp | DataType::DateTime | DataType::Date | DataType::Time
            )
            .then_some(own)
        };
        node.apply_expressions(|expr| {
            expr.apply(|part| {
                let operands = same_type_operands(part);
                let names: Vec<_> = operands.iter().filter_map(|expr| name(expr)).collect();
                if !names.is_empty()
                    && let Some(time) = operands.iter().find_map(time_of)
                {
                    found.extend(names.into_iter().map(|name| (name.to_owned(), time)));
                }
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    Ok(found)
}

fn name(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Placeholder(parameter) => Some(&parameter.id),
        _ => None,
    }
}

/// Returns the expressions in `whole` that must have the same type.
fn same_type_operands(whole: &Expr) -> Vec<&Expr> {
    match whole {
        Expr::Cast(Cast { expr, .. }) | Expr::TryCast(TryCast { expr, .. }) => vec![whole, expr],
        Expr::BinaryExpr(binary) if is_comparison(binary.op) => vec![&binary.left, &binary.right],
        Expr::Between(test) => vec![&test.expr, &test.low, &test.high],
        Expr::InList(test) => once(&*test.expr).chain(&test.list).collect(),
        Expr::ScalarFunction(call) if CHOICE_FUNCTIONS.contains(&call.name()) => {
            call.args.iter().collect()
        }
        Expr::Case(case) => {
            let results = case.when_then_expr.iter().map(|(_, then)| &**then);
            results.chain(case.else_expr.as_deref()).collect()
        }
        _ => Vec::new(),
    }
}
