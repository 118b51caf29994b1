//! Helpers that build and destructure expressions of the syntax tree.

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CastKind, DataType, Expr, Function, FunctionArg, FunctionArgExpr,
    FunctionArguments, Ident, Value,
};

use crate::common::identifiers::folded_name;

/// Returns the name and the arguments of a function call.
pub(super) fn call_parts(expr: &mut Expr) -> Option<(String, Vec<&mut Expr>)> {
    let Expr::Function(function) = expr else {
        return None;
    };
    let name = folded_name(function.name.0.last()?.as_ident()?);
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

pub(super) fn binary(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp {
        left: Box::new(left),
        op,
        right: Box::new(right),
    }
}

/// Moves an expression out and leaves NULL in its place.
pub(super) fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, Expr::value(Value::Null))
}

pub(super) fn as_json(expr: Expr) -> Expr {
    Expr::Cast {
        kind: CastKind::Cast,
        expr: Box::new(expr),
        data_type: DataType::JSON,
        array: false,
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
