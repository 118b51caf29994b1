//! Checks the columns of USING whose sides have different types.
//!
//! Only a FULL JOIN computes the merged column from both sides. Otherwise it is a reference to one side, and a plan cannot
//! tell it from the qualified column. Its origin therefore records that PostgreSQL may use a wider type.

use datafusion::common::{Column, DFSchema, JoinConstraint, JoinType, Result};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Expr, Join};
use kalam_sql::expr_tree::Origin;

use super::Input;
use super::expressions::ExprScope;
use crate::error::Error;
use crate::semantics::scope_operators::USING_CONDITION;

/// Returns the columns whose origin a join changes. The last two of `inputs` are its sides. Rejects a merged column that would
/// be an integer, although its common type has a fraction.
pub(super) fn merged_origins(join: &mut Join, inputs: &[Input]) -> Result<Vec<(Column, Origin)>> {
    let mut merged = Vec::new();
    let describe = |key: &Expr, at: usize| {
        let scope = ExprScope::new(DFSchema::clone(&inputs[at].schema), &inputs[..=at]);
        scope.resolve(key.clone()).map(|(_, typed)| typed)
    };
    for (left, right) in take_keys(join) {
        let (left, right) = ((left, inputs.len() - 2), (right, inputs.len() - 1));
        let ((key, at), (other, other_at)) = match join.join_type {
            JoinType::Inner | JoinType::Left => (left, right),
            JoinType::Right => (right, left),
            _ => continue,
        };
        let (own, other) = (describe(&key, at)?, describe(&other, other_at)?);
        if !own.data_type.is_integer() || own.origin == Origin::Extracted {
            continue;
        }
        let columns = Vec::from_iter(key.column_refs().into_iter().cloned());
        if let Some(Column { name, .. }) = columns.first()
            && (other.data_type.is_decimal() || other.data_type.is_floating())
        {
            let what =
                format!("joining an integer with a decimal or float by the column name `{name}`");
            let hint = "join with ON, and qualify the column with its table";
            return Err(Error::unsupported_with_hint(what, hint).external());
        }
        if let Some(origin) = own.origin.merged_with(other.origin) {
            merged.extend(columns.into_iter().map(|column| (column, origin)));
        }
    }
    Ok(merged)
}

/// Returns the pairs of keys that USING compares, and removes the mark of a USING that was rewritten to ON.
fn take_keys(join: &mut Join) -> Vec<(Expr, Expr)> {
    if join.join_constraint == JoinConstraint::Using {
        return join.on.clone();
    }
    let is_marked = |on: &mut Expr| matches!(on, Expr::Alias(own) if own.name == USING_CONDITION);
    let Some(condition) = join.filter.take_if(is_marked) else {
        return Vec::new();
    };
    let keys = |equality: &Expr| match equality {
        Expr::BinaryExpr(both) => Some((Expr::clone(&both.left), Expr::clone(&both.right))),
        _ => None,
    };
    let equalities = split_conjunction(join.filter.insert(condition.unalias()));
    equalities.into_iter().filter_map(keys).collect()
}
