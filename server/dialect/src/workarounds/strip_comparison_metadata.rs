//! Comparisons whose operands do not tell their column types.
//!
//! The type of a column travels in the metadata of its field, and DataFusion takes equal literals with unequal metadata for
//! different values: `day = '2026-01-31' AND day = DATE '2026-01-31'` would never be true. What a comparison gives does not
//! depend on them.

use datafusion::common::datatype::DataTypeExt as _;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::{Between, BinaryExpr, Cast, Expr, TryCast};

use crate::common::plan_inspection::compares;

/// A comparison with operands that are constants or casts, without their types; every other expression as it is.
pub(crate) fn untyped(mut expr: Expr) -> Transformed<Expr> {
    let changed = match &mut expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if compares(*op) => {
            forget(left) | forget(right)
        }
        Expr::InList(InList { expr, list, .. }) => list
            .iter_mut()
            .fold(forget(expr), |changed, item| changed | forget(item)),
        Expr::Between(Between {
            expr, low, high, ..
        }) => forget(expr) | forget(low) | forget(high),
        _ => false,
    };
    Transformed::new_transformed(expr, changed)
}

/// Says whether there was a type to forget.
fn forget(operand: &mut Expr) -> bool {
    match operand {
        Expr::Literal(_, metadata) => metadata.take().is_some(),
        // One without metadata hands on those of its input.
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => {
            let is_typed = !field.metadata().is_empty();
            if is_typed {
                *field = field.data_type().clone().into_nullable_field_ref();
            }
            is_typed | forget(expr)
        }
        _ => false,
    }
}
