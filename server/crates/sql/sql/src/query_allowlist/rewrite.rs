//! Rewrites array and text search syntax into the forms that the planner knows, before the allow-list checks a query.

use std::ops::ControlFlow;

use kalam_functions::PARAMETERS_MAX;
use kalam_functions::array_literal::parse_array_literal;
use kalam_functions::decimal_arithmetic::{self, PrecisionScale};
use kalam_functions::result_types::is_numeric;
use sqlparser::ast::{
    self, AccessExpr, BinaryOperator, Expr, Ident, Query, SelectItem, SetExpr, TableAlias,
    TableFactor, Value, ValueWithSpan, VisitMut, VisitorMut,
};

use super::{deparsed, finish, flow, single_part};
use super::{subqueries, text_search};
use crate::error::Error;
use crate::parse::call::stored_routine_name;
use crate::parser_dialect::call;
use crate::scalar_functions::plain_argument;
use crate::token_reader::fold;
use crate::type_names::{cast_type, element_type};
use crate::walk;

/// The treatment of the namespace in a call such as `app.digest(…)`, which can denote a routine or a built-in function.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Namespaces {
    Removed,
    Kept,
}

/// Applies the rewrites. Applying them again changes nothing.
pub(super) fn rewrite(tree: &mut impl VisitMut) -> Result<(), Error> {
    rewrite_with(tree, Namespaces::Removed)
}

pub(super) fn rewrite_with(tree: &mut impl VisitMut, namespaces: Namespaces) -> Result<(), Error> {
    finish(walk::visit_mut(
        tree,
        &mut Rewriter {
            namespaces,
            elements_left: PARAMETERS_MAX,
        },
    ))
}

/// The visitor that performs the rewrites.
struct Rewriter {
    /// The number of elements that further array literals may have. The limit on a statement's size excludes strings.
    elements_left: usize,
    namespaces: Namespaces,
}

impl VisitorMut for Rewriter {
    type Break = Error;

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<Error> {
        call_to_unnest(factor);
        if let TableFactor::UNNEST { array_exprs, .. } = factor {
            array_exprs.iter_mut().for_each(cast_decimal_literals);
        }
        flow(number_elements(factor).and_then(|()| subqueries::call_in_from(factor)))
    }

    fn pre_visit_select(&mut self, select: &mut ast::Select) -> ControlFlow<Error> {
        select.from.iter_mut().for_each(deparsed::flatten_joins);
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        let is_kept = self.namespaces == Namespaces::Kept
            && matches!(expr, Expr::Function(own) if stored_routine_name(&own.name).is_some());
        if !is_kept {
            deparsed::restore(expr);
        }
        text_search::rewrite(expr);
        normalize_subscripts(expr);
        cast_numeric_elements(expr);
        if let Some(array) = array_of_element(expr) {
            cast_decimal_literals(array);
        }
        flow(
            self.array_literal_to_list(expr)
                .and_then(|()| subqueries::array_of_query(expr)),
        )
    }
}

impl Rewriter {
    /// Rewrites `= ANY('{1,2}')` to `IN ('1', '2')`, and `<> ALL('{1,2}')` to `NOT IN ('1', '2')`.
    fn array_literal_to_list(&mut self, expr: &mut Expr) -> Result<(), Error> {
        let (operand, array, negated) = match expr {
            Expr::AnyOp {
                left,
                compare_op: BinaryOperator::Eq,
                right,
                ..
            } => (left, right, false),
            Expr::AllOp {
                left,
                compare_op: BinaryOperator::NotEq,
                right,
            } => (left, right, true),
            _ => return Ok(()),
        };
        let Expr::Value(ValueWithSpan {
            value: Value::SingleQuotedString(text),
            ..
        }) = &**array
        else {
            return Ok(());
        };
        let elements = parse_array_literal(text, self.elements_left)?;
        self.elements_left -= elements.len();
        let operand = std::mem::replace(operand, Box::new(Expr::value(Value::Null)));
        *expr = Expr::Nested(Box::new(in_list(operand, elements, negated)));
        Ok(())
    }
}

/// Makes the qualified column of `t.c[1]` one node, and adds the bounds that a slice omits.
pub(crate) fn normalize_subscripts(expr: &mut Expr) {
    let Expr::CompoundFieldAccess { root, access_chain } = expr else {
        return;
    };
    while let [AccessExpr::Dot(Expr::Identifier(name)), _, ..] = &access_chain[..] {
        match &mut **root {
            Expr::Identifier(first) => {
                **root = Expr::CompoundIdentifier(vec![first.clone(), name.clone()])
            }
            Expr::CompoundIdentifier(parts) if parts.len() < 3 => parts.push(name.clone()),
            _ => break,
        }
        access_chain.remove(0);
    }
    let bound = |number: i32| Expr::value(Value::Number(number.to_string(), false));
    for access in access_chain {
        if let AccessExpr::Subscript(ast::Subscript::Slice {
            lower_bound,
            upper_bound,
            ..
        }) = access
        {
            lower_bound.get_or_insert_with(|| bound(1));
            upper_bound.get_or_insert_with(|| bound(i32::MAX));
        }
    }
}

fn in_list(expr: Box<Expr>, elements: Vec<Value>, negated: bool) -> Expr {
    if !elements.is_empty() {
        let list = elements.into_iter().map(Expr::value).collect();
        return Expr::InList {
            expr,
            list,
            negated,
        };
    }
    // SQL has no empty list. `IN (NULL) IS TRUE` is false for every operand, even NULL.
    let unknown = Box::new(in_list(expr, vec![Value::Null], false));
    if negated {
        Expr::IsNotTrue(unknown)
    } else {
        Expr::IsTrue(unknown)
    }
}

/// Rewrites `FROM unnest(…)` to an UNNEST node, which sqlparser produces only in its built-in dialects.
fn call_to_unnest(factor: &mut TableFactor) {
    if let TableFactor::Table {
        name,
        alias,
        args: Some(args),
        with_ordinality,
        sample: None,
        with_hints,
        ..
    } = factor
        && with_hints.is_empty()
        && args.settings.is_none()
        && single_part(name).is_some_and(|name| fold(name) == "unnest")
    {
        let arrays = args.args.iter().map(|arg| plain_argument(arg).cloned());
        if let Some(array_exprs) = arrays.collect() {
            *factor = TableFactor::UNNEST {
                alias: alias.take(),
                array_exprs,
                with_offset: false,
                with_offset_alias: None,
                with_ordinality: *with_ordinality,
            };
        }
    }
}

/// Rewrites `unnest(a) WITH ORDINALITY` to `(SELECT unnest(a), generate_series(1, array_length(a)))`. The allow-list
/// rejects the forms that remain.
fn number_elements(factor: &mut TableFactor) -> Result<(), Error> {
    let TableFactor::UNNEST {
        alias,
        array_exprs,
        with_offset: false,
        with_ordinality: true,
        ..
    } = factor
    else {
        return Ok(());
    };
    // The array is repeated, so nested subqueries would grow exponentially.
    let [array] = array_exprs.as_slice() else {
        return Ok(());
    };
    if reads_tables(array) {
        return Ok(());
    }
    let mut alias = alias.take().unwrap_or_else(|| TableAlias {
        explicit: true,
        name: Ident::new("unnest"),
        columns: Vec::new(),
        at: None,
    });
    let default_names = [alias.name.clone(), Ident::new("ordinality")];
    let missing = default_names.iter().skip(alias.columns.len());
    alias
        .columns
        .extend(missing.map(|name| ast::TableAliasColumnDef {
            name: name.clone(),
            data_type: None,
        }));
    *factor = TableFactor::Derived {
        lateral: false,
        subquery: numbered_elements(array)?,
        alias: Some(alias),
        sample: None,
    };
    Ok(())
}

fn reads_tables(expr: &Expr) -> bool {
    walk::any_expression(expr, |inner| match inner {
        Expr::Identifier(_)
        | Expr::CompoundIdentifier(_)
        | Expr::Subquery(_)
        | Expr::InSubquery { .. }
        | Expr::Exists { .. } => true,
        Expr::Function(call) => matches!(call.args, ast::FunctionArguments::Subquery(_)),
        _ => false,
    })
}

fn numbered_elements(array: &Expr) -> Result<Box<Query>, Error> {
    let function = |name: &str, arguments| Expr::Function(call(Ident::new(name).into(), arguments));
    let named = |expr, name: &str| SelectItem::ExprWithAlias {
        expr,
        alias: Ident::new(name),
    };
    let first = Expr::value(Value::Number("1".to_owned(), false));
    let last = function("array_length", vec![array.clone()]);
    let mut query = crate::parse::parse_query("SELECT 1")?;
    if let SetExpr::Select(select) = query.body.as_mut() {
        select.projection = vec![
            named(function("unnest", vec![array.clone()]), "element"),
            named(function("generate_series", vec![first, last]), "ordinality"),
        ];
    }
    Ok(query)
}

/// Rewrites `ARRAY[x]::INT[]` to `ARRAY[CAST(x AS INT)]::INT[]`, because the conversion of an array never drops digits.
fn cast_numeric_elements(expr: &mut Expr) {
    if let Expr::Cast {
        expr, data_type, ..
    } = expr
        && let Expr::Array(array) = &mut **expr
        && let Some(element) = element_type(data_type)
        && cast_type(element).is_ok_and(is_numeric)
    {
        for item in &mut array.elem {
            let needs_cast = match &*item {
                Expr::Array(_) => false,
                Expr::Cast { data_type, .. } => data_type != element,
                Expr::Value(literal) => match &literal.value {
                    ast::Value::Number(digits, _) => digits.contains(['.', 'e', 'E']),
                    other => matches!(other, ast::Value::Boolean(_)),
                },
                _ => true,
            };
            if needs_cast {
                *item = Expr::Cast {
                    kind: ast::CastKind::Cast,
                    expr: Box::new(std::mem::replace(item, Expr::value(ast::Value::Null))),
                    data_type: element.clone(),
                    format: None,
                };
            }
        }
    }
}

/// Returns the array whose elements `expr` returns, if it is a subscript or a call of `unnest`.
fn array_of_element(expr: &mut Expr) -> Option<&mut Expr> {
    match expr {
        Expr::CompoundFieldAccess { root, access_chain } => {
            let is_index = matches!(
                access_chain[..],
                [AccessExpr::Subscript(ast::Subscript::Index { .. })]
            );
            is_index.then_some(&mut **root)
        }
        Expr::Function(ast::Function {
            name,
            args: ast::FunctionArguments::List(list),
            ..
        }) if single_part(name).is_some_and(|name| fold(name) == "unnest") => {
            match list.args.first_mut()? {
                ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(array)) => Some(array),
                _ => None,
            }
        }
        _ => None,
    }
}

/// Casts the decimal literals in `ARRAY[…]` to their own types, which keeps its elements exact. Without a cast, it is an array of
/// DOUBLEs, which vectors, JSON and the arrays of float columns need.
fn cast_decimal_literals(mut array: &mut Expr) {
    while let Expr::Nested(inner) = array {
        array = inner;
    }
    let Expr::Array(list) = array else {
        return;
    };
    let mut pending = Vec::from_iter(&mut list.elem);
    while let Some(item) = pending.pop() {
        if let Expr::Value(literal) = &*item
            && let Value::Number(digits, _) = &literal.value
            && digits.contains(['.', 'e', 'E'])
            && let Some(number) = decimal_arithmetic::literal(digits)
        {
            let PrecisionScale { precision, scale } = PrecisionScale::of(number);
            let size = ast::ExactNumberInfo::PrecisionAndScale(precision.into(), scale.into());
            *item = Expr::Cast {
                kind: ast::CastKind::Cast,
                expr: Box::new(std::mem::replace(item, Expr::value(Value::Null))),
                data_type: ast::DataType::Numeric(size),
                format: None,
            };
            continue;
        }
        match item {
            Expr::Nested(inner) | Expr::UnaryOp { expr: inner, .. } => pending.push(inner),
            Expr::BinaryOp { left, right, .. } => pending.extend([&mut **left, &mut **right]),
            _ => {}
        }
    }
}
