//! Turns `CASE WHEN c …` into `CASE TRUE WHEN c …` if `c` contains several levels of CASE.
//!
//! To find out whether the first form can be NULL, DataFusion 56 derives the nullability of every subexpression of `c`
//! separately. `CASE WHEN to_json(CASE WHEN … THEN a END)::TEXT::BOOLEAN THEN a END` therefore takes four times as long
//! with each level, and cannot be interrupted. The conditions of the second form are not examined.

use std::convert::Infallible;
use std::ops::ControlFlow;

use kalam_sql::ast::{Expr, Query, Value, VisitorMut};
use kalam_sql::walk;

/// The number of levels of CASE that a condition may contain. The optimizer simplifies only the first form.
const CASE_LEVELS_MAX: usize = 1;

/// Rewrites the deeply nested conditions of a query.
pub fn hide_nested_conditions(query: &mut Query) {
    let ControlFlow::Continue(()) = walk::visit_mut(query, &mut CaseLevels::default());
}

/// The visitor. For each enclosing CASE, it has the levels of conditions with CASE that were found in it so far.
#[derive(Default)]
struct CaseLevels(Vec<usize>);

impl VisitorMut for CaseLevels {
    type Break = Infallible;

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        if matches!(expr, Expr::Case { .. }) {
            self.0.push(0);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        let Expr::Case {
            operand,
            conditions,
            ..
        } = expr
        else {
            return ControlFlow::Continue(());
        };
        let is_case = |expr: &Expr| matches!(expr, Expr::Case { .. });
        let mut tests = conditions.iter().map(|when| &when.condition);
        let is_nested = operand.is_none() && tests.any(|test| walk::any_expression(test, is_case));
        let levels = self.0.pop().unwrap_or(0) + usize::from(is_nested);
        if is_nested && levels > CASE_LEVELS_MAX {
            *operand = Some(Box::new(Expr::value(Value::Boolean(true))));
        }
        if let Some(outer) = self.0.last_mut() {
            *outer = levels.max(*outer);
        }
        ControlFlow::Continue(())
    }
}
