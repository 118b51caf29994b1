//! Helpers that build, destructure and visit expressions of the syntax tree.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CastKind, DataType, Expr, Function, FunctionArg, FunctionArgExpr,
    FunctionArguments, Ident, Query, Value, VisitMut, VisitorMut,
};
use kalam_sql::walk;

use crate::common::identifiers::unqualified_name;
use crate::error::Error;

/// Returns the name and the arguments of a function call.
pub(super) fn call_parts(expr: &mut Expr) -> Option<(String, Vec<&mut Expr>)> {
    let Expr::Function(function) = expr else {
        return None;
    };
    let name = unqualified_name(&function.name)?;
    let FunctionArguments::List(list) = &mut function.args else {
        return Some((name, Vec::new()));
    };
    let args = list.args.iter_mut().filter_map(|arg| match arg {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    });
    Some((name, args.collect()))
}

pub(super) fn call(name: &str, args: Vec<Expr>) -> Expr {
    Expr::Function(kalam_sql::call(Ident::new(name).into(), args))
}

pub(crate) fn binary(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp {
        left: Box::new(left),
        op,
        right: Box::new(right),
    }
}

/// Moves an expression out and leaves NULL in its place.
pub(crate) fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, Expr::value(Value::Null))
}

pub(super) fn as_json(expr: Expr) -> Expr {
    cast(expr, DataType::JSON)
}

pub(super) fn cast(expr: Expr, data_type: DataType) -> Expr {
    Expr::Cast {
        kind: CastKind::Cast,
        expr: Box::new(expr),
        data_type,
        format: None,
    }
}

/// Replaces the arguments of an aggregate call by one argument, and makes it a call of `array_agg`.
pub(super) fn collect(function: &mut Function, item: Expr) {
    function.name = Ident::new("array_agg").into();
    if let FunctionArguments::List(list) = &mut function.args {
        list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(item))];
    }
}

/// Builds one of the [`scope_operators`](crate::semantics::scope_operators).
pub(super) fn scope_operator(operator: &str, name: &str, right: Value) -> Expr {
    let name = Expr::value(Value::SingleQuotedString(name.to_owned()));
    binary(
        name,
        BinaryOperator::Custom(operator.to_owned()),
        Expr::value(right),
    )
}

/// Visits each expression after its operands. Skips subqueries, in which names may refer to something else.
pub(super) fn visit_own_expressions(
    node: &mut impl VisitMut,
    visit: impl FnMut(&mut Expr) -> Result<(), Error>,
) -> Result<(), Error> {
    let flow = walk::visit_mut(node, &mut OwnExpressions { visit, depth: 0 });
    flow.break_value().map_or(Ok(()), Err)
}

/// The visitor of [`visit_own_expressions`].
struct OwnExpressions<F> {
    visit: F,
    /// The number of subqueries around the current expression.
    depth: usize,
}

impl<F: FnMut(&mut Expr) -> Result<(), Error>> VisitorMut for OwnExpressions<F> {
    type Break = Error;

    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<Error> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<Error> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        if self.depth > 0 {
            return ControlFlow::Continue(());
        }
        (self.visit)(expr).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}
