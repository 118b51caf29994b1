//! Removes field metadata from the literals and casts in comparisons.
//!
//! KalamDB records column types in field metadata, and DataFusion 55 considers equal literals with different metadata
//! to be different values. It would treat `WHERE day = '2026-01-31' AND day = DATE '2026-01-31'` as a contradiction and
//! return no rows. The result of a comparison does not depend on the metadata.
//!
//! No upstream issue is known.

use datafusion::common::datatype::DataTypeExt as _;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::{Between, BinaryExpr, Cast, Expr, TryCast};

use crate::common::plan_inspection::is_comparison;

/// Strips the metadata from the operands of a comparison. Returns any other expression unchanged.
pub(crate) fn strip_operand_metadata(mut expr: Expr) -> Transformed<Expr> {
    let changed = match &mut expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_comparison(*op) => {
            strip_metadata(left) | strip_metadata(right)
        }
        Expr::InList(InList { expr, list, .. }) => {
            list.iter_mut().fold(strip_metadata(expr), |changed, item| {
                changed | strip_metadata(item)
            })
        }
        Expr::Between(Between {
            expr, low, high, ..
        }) => strip_metadata(expr) | strip_metadata(low) | strip_metadata(high),
        _ => false,
    };
    Transformed::new_transformed(expr, changed)
}

/// Strips the metadata from one operand, and returns whether it had any.
fn strip_metadata(operand: &mut Expr) -> bool {
    match operand {
        Expr::Literal(_, metadata) => metadata.take().is_some(),
        // A cast without metadata inherits that of its input, so the input is stripped too.
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => {
            let is_typed = !field.metadata().is_empty();
            if is_typed {
                *field = field.data_type().clone().into_nullable_field_ref();
            }
            is_typed | strip_metadata(expr)
        }
        _ => false,
    }
}
