//! The allow-list for expressions.

use kalam_model::object_name::IDENTIFIER_BYTES_MAX;
use sqlparser::ast::{
    AccessExpr, Array, ArrayElemTypeDef, CastKind, CeilFloorKind, DataType, Expr, Function,
    FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArgumentList, FunctionArguments,
    Ident, Interval, TypedString, Value, WindowFrame, WindowSpec, WindowType,
};

use super::{check_order_list, reject_if, single_part};
use crate::error::Error;
use crate::functions::syntax::interval_arguments;
use crate::parse::call;

pub(super) fn check_node(expr: &Expr) -> Result<(), Error> {
    match expr {
        Expr::Identifier(name) => check_column(std::slice::from_ref(name)),
        Expr::CompoundIdentifier(parts) => check_column(parts),
        Expr::Function(function) => check_function(function),
        Expr::Cast {
            kind,
            expr: _,
            data_type,
            format,
        } => {
            reject_if(*kind == CastKind::SafeCast, "SAFE_CAST")?;
            reject_if(
                *kind == CastKind::TryCast && matches!(data_type, DataType::Array(_)),
                "TRY_CAST to an array",
            )?;
            reject_if(format.is_some(), "FORMAT in a cast")?;
            check_cast(data_type)
        }
        Expr::BinaryOp {
            op: sqlparser::ast::BinaryOperator::Overlaps,
            ..
        } => Err(Error::unsupported_with_hint(
            "OVERLAPS",
            "compare the bounds: start1 < end2 AND start2 < end1",
        )),
        Expr::Like {
            any,
            negated: _,
            expr: _,
            pattern: _,
            escape_char: _,
        }
        | Expr::ILike {
            any,
            negated: _,
            expr: _,
            pattern: _,
            escape_char: _,
        } => reject_if(*any, "LIKE ANY"),
        Expr::Ceil { field, expr: _ } | Expr::Floor { field, expr: _ } => match field {
            CeilFloorKind::DateTimeField(sqlparser::ast::DateTimeField::NoDateTime) => Ok(()),
            _ => Err(Error::unsupported("a second argument to CEIL or FLOOR")),
        },
        Expr::Trim {
            trim_characters,
            trim_where: _,
            trim_what: _,
            expr: _,
        } => reject_if(
            trim_characters.as_ref().is_some_and(|list| list.len() > 1),
            "a third argument to TRIM",
        ),
        Expr::TypedString(TypedString {
            data_type: _,
            value: _,
            uses_odbc_syntax,
        }) => reject_if(*uses_odbc_syntax, "an ODBC literal"),
        Expr::Interval(interval) => check_interval(interval),
        Expr::CompoundFieldAccess {
            root: _,
            access_chain,
        } => reject_if(
            access_chain
                .iter()
                .any(|access| matches!(access, AccessExpr::Dot(_))),
            "field access on an expression",
        ),
        other if is_fully_supported(other) => Ok(()),
        other => Err(unsupported_expr(other)),
    }
}

/// Returns whether the planner implements or rejects every field of the node.
#[rustfmt::skip]
fn is_fully_supported(expr: &Expr) -> bool {
    matches!(
        expr,
        Expr::IsFalse(_)
        | Expr::IsNotFalse(_)
        | Expr::IsTrue(_)
        | Expr::IsNotTrue(_)
        | Expr::IsNull(_)
        | Expr::IsNotNull(_)
        | Expr::IsUnknown(_)
        | Expr::IsNotUnknown(_)
        | Expr::Nested(_)
        | Expr::Value(_)
        | Expr::Subquery(_)
        | Expr::GroupingSets(_)
        | Expr::Cube(_)
        | Expr::Rollup(_)
        | Expr::Tuple(_)
        | Expr::Wildcard(_)
        | Expr::IsDistinctFrom(_, _)
        | Expr::IsNotDistinctFrom(_, _)
        | Expr::QualifiedWildcard(_, _)
        | Expr::Array(Array { elem: _, named: _ })
        | Expr::InList { expr: _, list: _, negated: _ }
        | Expr::InSubquery { expr: _, subquery: _, negated: _ }
        | Expr::Between { expr: _, negated: _, low: _, high: _ }
        | Expr::BinaryOp { left: _, op: _, right: _ }
        | Expr::SimilarTo { negated: _, expr: _, pattern: _, escape_char: _ }
        | Expr::AnyOp { left: _, compare_op: _, right: _, is_some: _ }
        | Expr::AllOp { left: _, compare_op: _, right: _ }
        | Expr::UnaryOp { op: _, expr: _ }
        | Expr::AtTimeZone { timestamp: _, time_zone: _ }
        | Expr::Extract { field: _, syntax: _, expr: _ }
        | Expr::Position { expr: _, r#in: _ }
        | Expr::Substring { expr: _, substring_from: _, substring_for: _, special: _, shorthand: _ }
        | Expr::Overlay { expr: _, overlay_what: _, overlay_from: _, overlay_for: _ }
        | Expr::Case { case_token: _, end_token: _, operand: _, conditions: _, else_result: _ }
        | Expr::Exists { subquery: _, negated: _ }
    )
}

pub(super) fn check_window(window: &WindowSpec) -> Result<(), Error> {
    let WindowSpec {
        window_name: _,
        partition_by: _,
        order_by,
        window_frame,
    } = window;
    let (None
    | Some(WindowFrame {
        units: _,
        start_bound: _,
        end_bound: _,
    })) = window_frame;
    check_order_list(order_by)
}

/// Returns the error for an expression from another SQL dialect.
fn unsupported_expr(expr: &Expr) -> Error {
    let name = match expr {
        Expr::Convert { .. } => {
            return Error::unsupported_with_hint("CONVERT", "use CAST(… AS …)");
        }
        Expr::Prefixed { prefix, .. } => {
            return Error::unsupported(format!("`{prefix}` before a string"));
        }
        Expr::JsonAccess { .. } => "`:` after an expression",
        Expr::IsJson { .. } => "IS JSON",
        Expr::IsNormalized { .. } => "IS NORMALIZED",
        Expr::InUnnest { .. } => "IN UNNEST",
        Expr::RLike { .. } => "RLIKE or REGEXP",
        Expr::Collate { .. } => "COLLATE",
        Expr::Struct { .. } => "STRUCT (…)",
        Expr::Named { .. } => "a name inside STRUCT",
        Expr::Dictionary(_) | Expr::Map(_) => "{…}",
        Expr::MatchAgainst { .. } => "MATCH … AGAINST",
        Expr::OuterJoin(_) => "(+)",
        Expr::Prior(_) => "PRIOR",
        Expr::Lambda(_) => "a lambda",
        Expr::MemberOf(_) => "MEMBER OF",
        _ => "this expression",
    };
    Error::unsupported(name)
}

/// Checks a column name. INSERT and UPDATE also use this for their target columns.
pub(crate) fn check_column(parts: &[Ident]) -> Result<(), Error> {
    // sqlparser parses a string after a dot as an identifier.
    reject_if(
        parts.iter().any(|part| part.quote_style == Some('\'')),
        "a string instead of a column name",
    )
}

fn check_cast(data_type: &DataType) -> Result<(), Error> {
    match data_type {
        DataType::Array(ArrayElemTypeDef::Qualified(..)) => Err(Error::unsupported_with_hint(
            "CAST to an array of another type",
            "write the type with brackets: INT[]",
        )),
        DataType::Interval { fields, precision } if fields.is_some() || precision.is_some() => {
            Err(Error::unsupported_with_hint(
                format!("a cast to {data_type}"),
                "write the unit in the string: '3 days'::INTERVAL",
            ))
        }
        DataType::Char(Some(_)) | DataType::Character(Some(_)) => {
            Err(Error::unsupported_with_hint(
                format!("a cast to {data_type}"),
                "cast to VARCHAR(n), or pad with rpad(text, n)",
            ))
        }
        _ => Ok(()),
    }
}

fn check_function(function: &Function) -> Result<(), Error> {
    let Function {
        name,
        uses_odbc_syntax,
        parameters,
        args,
        filter: _,
        null_treatment: _,
        over,
        within_group,
    } = function;
    reject_if(*uses_odbc_syntax, "{fn …}")?;
    reject_if(
        *parameters != FunctionArguments::None,
        "a second argument list",
    )?;
    // A policy inlines such a call. Everywhere else, the planner does not find the function.
    if call::is_plain(function)
        && name.to_string().len() <= 2 * IDENTIFIER_BYTES_MAX
        && call::stored_routine_name(name).is_some()
    {
        return Ok(());
    }
    // Reject long names early, because the planner compares an unknown name with every function to suggest one.
    let is_known = single_part(name).is_some_and(|name| name.value.len() <= IDENTIFIER_BYTES_MAX);
    if !is_known {
        return Err(Error::UnknownFunction {
            function: name
                .to_string()
                .chars()
                .take(IDENTIFIER_BYTES_MAX)
                .collect(),
        });
    }
    check_order_list(within_group)?;
    if let Some(WindowType::WindowSpec(window)) = over {
        check_window(window)?;
    }
    match args {
        FunctionArguments::None => Ok(()),
        FunctionArguments::Subquery(_) => Err(Error::unsupported(
            "a query as the only argument of a function",
        )),
        FunctionArguments::List(FunctionArgumentList {
            duplicate_treatment: _,
            args,
            clauses,
        }) => {
            if interval_arguments(function).is_none() {
                args.iter().try_for_each(check_argument)?;
            }
            clauses.iter().try_for_each(|clause| match clause {
                FunctionArgumentClause::IgnoreOrRespectNulls(_) => Ok(()),
                FunctionArgumentClause::OrderBy(list) => check_order_list(list),
                other => Err(Error::unsupported(format!("`{other}` inside a function"))),
            })
        }
    }
}

fn check_argument(argument: &FunctionArg) -> Result<(), Error> {
    match argument {
        FunctionArg::Unnamed(FunctionArgExpr::WildcardWithOptions(_)) => {
            Err(Error::unsupported("a modifier of * inside a function"))
        }
        FunctionArg::Unnamed(_) => Ok(()),
        FunctionArg::Named { .. } | FunctionArg::ExprNamed { .. } => {
            Err(Error::unsupported_with_hint(
                "a named function argument",
                "pass the arguments by position; only make_interval takes names: years, months, weeks, days, hours, mins and secs",
            ))
        }
    }
}

pub(super) fn check_value(value: &Value) -> Result<(), Error> {
    match value {
        Value::Number(_, false)
        | Value::SingleQuotedString(_)
        | Value::HexStringLiteral(_)
        | Value::Boolean(_)
        | Value::Null => Ok(()),
        Value::Placeholder(name) if name.starts_with('$') => Ok(()),
        Value::Placeholder(name) => Err(Error::invalid_with_hint(
            format!("invalid parameter `{name}`"),
            "parameters are $1, $2, …",
        )),
        Value::Number(_, true) => Err(Error::unsupported("a letter after a number")),
        Value::NationalStringLiteral(_) => Err(Error::unsupported_with_hint(
            "N'…'",
            "all strings are Unicode: remove the N",
        )),
        _ => Err(Error::unsupported("this kind of literal")),
    }
}

fn check_interval(interval: &Interval) -> Result<(), Error> {
    let Interval {
        value: _,
        leading_field: _,
        leading_precision,
        last_field,
        fractional_seconds_precision,
    } = interval;
    reject_if(
        leading_precision.is_some() || fractional_seconds_precision.is_some(),
        "INTERVAL with a precision",
    )?;
    reject_if(last_field.is_some(), "INTERVAL … TO …")
}
