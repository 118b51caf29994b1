//! Gives a CASE the first branch `WHEN NULL THEN NULL` if its results contain several levels of computations with CASE.
//!
//! DataFusion 56 derives the type and the nullability of a CASE separately, and both again for each call in a result.
//! `CASE WHEN a THEN 1 ELSE abs(CASE WHEN b THEN 2 ELSE abs(…) END) END` therefore takes twice as long with each level.
//! The added branch never matches, but it decides the nullability before any other result is examined.

use std::convert::Infallible;
use std::ops::ControlFlow;

use kalam_sql::ast::{CaseWhen, Expr, Query, Value, VisitorMut};
use kalam_sql::walk;

/// The number of levels that keep their form, which the optimizer can simplify.
const LEVELS_MAX: usize = 6;

/// Rewrites each CASE of a query that has too many levels.
pub fn hide_nested_results(query: &mut Query) {
    let ControlFlow::Continue(()) = walk::visit_mut(query, &mut ResultLevels::default());
}

/// The visitor. For each enclosing CASE, it has the levels that were found in it so far.
#[derive(Default)]
struct ResultLevels(Vec<usize>);

impl VisitorMut for ResultLevels {
    type Break = Infallible;

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        if is_case(expr) {
            self.0.push(0);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        let Expr::Case {
            operand,
            conditions,
            else_result,
            ..
        } = expr
        else {
            return ControlFlow::Continue(());
        };
        let results = conditions.iter().map(|when| &when.result);
        let is_nested = (results.chain(else_result.as_deref()))
            .any(|result| !is_case(result) && walk::any_expression(result, is_case));
        let levels = self.0.pop().unwrap_or(0) + usize::from(is_nested);
        if is_nested && levels > LEVELS_MAX {
            // Without an operand, DataFusion would find out that the branch is unreachable.
            operand.get_or_insert_with(|| Box::new(Expr::value(Value::Boolean(true))));
            let (condition, result) = (Expr::value(Value::Null), Expr::value(Value::Null));
            conditions.insert(0, CaseWhen { condition, result });
        }
        if let Some(outer) = self.0.last_mut() {
            *outer = levels.max(*outer);
        }
        ControlFlow::Continue(())
    }
}

const fn is_case(expr: &Expr) -> bool {
    matches!(expr, Expr::Case { .. })
}
