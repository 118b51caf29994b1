//! Translates SQL's special syntax into plain function calls, such as `SUBSTRING(a FROM b)` into `substr(a, b)`.

use std::borrow::Cow;

use sqlparser::ast::{
    self, BinaryOperator, CeilFloorKind, DateTimeField, Expr, FunctionArg, FunctionArgExpr,
    FunctionArguments, Ident, TrimWhereField, UnaryOperator,
};

use crate::expr::numeric_literal;
use crate::scalar_functions::simple_call;
use crate::token_reader::fold;

/// The parameter names of `make_interval`, which is the only function that takes named arguments.
const INTERVAL_FIELDS: [&str; 7] = ["years", "months", "weeks", "days", "hours", "mins", "secs"];

/// A function name with its arguments.
pub type PlainCall<'a> = (&'static str, Vec<Cow<'a, Expr>>);

/// Returns the call for syntax that DataFusion does not know.
#[must_use]
pub fn rewritten_call(expr: &Expr) -> Option<PlainCall<'_>> {
    match expr {
        Expr::UnaryOp {
            op: UnaryOperator::BitwiseNot,
            expr,
        } => Some(("bitwise_not", borrowed([&**expr]))),
        Expr::Substring {
            expr,
            substring_from: Some(pattern),
            substring_for: None,
            shorthand: false,
            ..
        } if is_string(pattern) => Some(("substring_match", borrowed([&**expr, &**pattern]))),
        Expr::Cast {
            kind,
            expr,
            data_type,
            ..
        } if let Some((exact, digits)) = without_precision(data_type) => {
            Some(rounded_cast(kind.clone(), Expr::clone(expr), exact, digits))
        }
        Expr::TypedString(typed)
            if let Some((exact, digits)) = without_precision(&typed.data_type) =>
        {
            Some(rounded_cast(
                ast::CastKind::Cast,
                Expr::Value(typed.value.clone()),
                exact,
                digits,
            ))
        }
        Expr::Cast {
            kind,
            expr,
            data_type: ast::DataType::JSONB,
            ..
        } => {
            let json = Expr::Cast {
                kind: kind.clone(),
                expr: expr.clone(),
                data_type: ast::DataType::JSON,
                format: None,
            };
            Some(("normalize_jsonb", vec![Cow::Owned(json)]))
        }
        Expr::Cast {
            expr, data_type, ..
        } => {
            use ast::{CharacterLength as Length, DataType as T};
            let length = match data_type {
                T::Char(None) | T::Character(None) => 1,
                T::Varchar(length) | T::CharVarying(length) | T::CharacterVarying(length) => {
                    match (*length)? {
                        Length::IntegerLength { length, .. } => length,
                        Length::Max => i32::MAX.unsigned_abs().into(),
                    }
                }
                _ => return None,
            };
            let arguments = vec![cast_to_text(Expr::clone(expr)), number(&length.to_string())];
            if let T::Char(_) | T::Character(_) = data_type {
                let first = crate::call(Ident::new("left").into(), arguments);
                return Some(("rtrim", vec![Cow::Owned(Expr::Function(first))]));
            }
            Some(("left", arguments.into_iter().map(Cow::Owned).collect()))
        }
        Expr::Function(function) => match simple_call(function) {
            Some((name, arguments)) if name == "age" && arguments.len() == 1 => {
                let today = crate::call(Ident::new("current_date").into(), Vec::new());
                let today = Cow::Owned(Expr::Function(today));
                Some(("age", vec![today, Cow::Borrowed(arguments[0])]))
            }
            Some((name, arguments)) if name == "date_trunc" && arguments.len() == 3 => {
                Some(("date_trunc_in_zone", borrowed(arguments)))
            }
            Some(_) => None,
            None => Some(("make_interval", interval_arguments(function)?)),
        },
        _ => None,
    }
}

/// Splits TIMESTAMP(p) into TIMESTAMP and its number of fractional digits, if the type rounds.
const fn without_precision(written: &ast::DataType) -> Option<(ast::DataType, u64)> {
    match *written {
        ast::DataType::Timestamp(Some(digits @ 0..6), zone) => {
            Some((ast::DataType::Timestamp(None, zone), digits))
        }
        ast::DataType::Datetime(Some(digits @ 0..6)) => {
            Some((ast::DataType::Datetime(None), digits))
        }
        _ => None,
    }
}

fn rounded_cast(
    kind: ast::CastKind,
    input: Expr,
    data_type: ast::DataType,
    digits: u64,
) -> PlainCall<'static> {
    let cast = Expr::Cast {
        kind,
        expr: Box::new(input),
        data_type,
        format: None,
    };
    (
        "round_timestamp",
        vec![Cow::Owned(cast), Cow::Owned(number(&digits.to_string()))],
    )
}

/// Casts each number in `array_to_string(ARRAY[1, 2.50], …)` to TEXT, because a common element type would lose their scales.
#[must_use]
pub fn with_printed_numbers(expr: &Expr) -> Option<Expr> {
    let Expr::Function(function) = expr else {
        return None;
    };
    let (name, arguments) = simple_call(function)?;
    let ("array_to_string", [Expr::Array(list), rest @ ..]) = (&*name, &arguments[..]) else {
        return None;
    };
    let is_null = |item: &Expr| matches!(item, Expr::Value(own) if own.value == ast::Value::Null);
    let mut values = list.elem.iter().filter(|item| !is_null(item)).peekable();
    values.peek()?;
    values.all(|item| numeric_literal(item).is_some()).then(|| {
        let elem = list.elem.iter().cloned().map(cast_to_text).collect();
        let texts = Expr::Array(ast::Array { elem, ..*list });
        let arguments = [&texts].into_iter().chain(rest.iter().copied());
        Expr::Function(crate::call(
            function.name.clone(),
            arguments.cloned().collect(),
        ))
    })
}

fn cast_to_text(expr: Expr) -> Expr {
    Expr::Cast {
        kind: ast::CastKind::Cast,
        expr: Box::new(expr),
        data_type: ast::DataType::Text,
        format: None,
    }
}

/// Returns the call for any special syntax that stands for one function.
pub(crate) fn plain_call(expr: &Expr) -> Option<PlainCall<'_>> {
    if let Some(call) = rewritten_call(expr) {
        return Some(call);
    }
    Some(match expr {
        Expr::Substring {
            expr,
            substring_from,
            substring_for,
            ..
        } => {
            let start = substring_from.as_deref();
            let start = start.map_or_else(|| Cow::Owned(number("1")), Cow::Borrowed);
            let mut arguments = vec![Cow::Borrowed(&**expr), start];
            arguments.extend(substring_for.as_deref().map(Cow::Borrowed));
            ("substr", arguments)
        }
        Expr::Trim {
            expr,
            trim_where,
            trim_what,
            trim_characters,
        } => {
            let name = match trim_where {
                Some(TrimWhereField::Leading) => "ltrim",
                Some(TrimWhereField::Trailing) => "rtrim",
                Some(TrimWhereField::Both) | None => "btrim",
            };
            let characters = trim_what.as_deref().into_iter();
            let characters = characters.chain(trim_characters.iter().flatten());
            (name, borrowed([&**expr].into_iter().chain(characters)))
        }
        Expr::Overlay {
            expr,
            overlay_what,
            overlay_from,
            overlay_for,
        } => {
            let required = [&**expr, &**overlay_what, &**overlay_from].into_iter();
            ("overlay", borrowed(required.chain(overlay_for.as_deref())))
        }
        Expr::Position { expr, r#in } => ("strpos", borrowed([&**r#in, &**expr])),
        Expr::Extract { field, expr, .. } => {
            let field = Cow::Owned(string(field.to_string()));
            ("date_part", vec![field, Cow::Borrowed(&**expr)])
        }
        Expr::Ceil {
            expr,
            field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime),
        } => ("ceil", borrowed([&**expr])),
        Expr::Floor {
            expr,
            field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime),
        } => ("floor", borrowed([&**expr])),
        Expr::AtTimeZone {
            timestamp,
            time_zone,
        } => ("timezone", borrowed([&**time_zone, &**timestamp])),
        _ => return None,
    })
}

/// Returns the arguments of `make_interval(days => 3)` in positional order. Returns `None` for any other call, and if a
/// name is unknown or repeated.
pub(crate) fn interval_arguments(function: &ast::Function) -> Option<Vec<Cow<'_, Expr>>> {
    let ([name], FunctionArguments::List(list)) = (&function.name.0[..], &function.args) else {
        return None;
    };
    let has_clauses = function.filter.is_some()
        || function.over.is_some()
        || !function.within_group.is_empty()
        || list.duplicate_treatment.is_some()
        || !list.clauses.is_empty();
    if fold(name.as_ident()?) != "make_interval" || has_clauses {
        return None;
    }
    let mut values = [None; INTERVAL_FIELDS.len()];
    for (position, argument) in list.args.iter().enumerate() {
        let (index, value) = match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => (position, value),
            FunctionArg::Named {
                name,
                arg: FunctionArgExpr::Expr(value),
                ..
            } => {
                let name = fold(name);
                (INTERVAL_FIELDS.iter().position(|own| *own == name)?, value)
            }
            _ => return None,
        };
        if values.get_mut(index)?.replace(value).is_some() {
            return None;
        }
    }
    let values = values.map(|value| value.map_or_else(|| Cow::Owned(number("0")), Cow::Borrowed));
    Some(values.into())
}

/// Returns `x IN (a, b)` for `x = ANY (ARRAY[a, b])`, and `x NOT IN (a, b)` for `x <> ALL (ARRAY[a, b])`.
#[must_use]
pub fn array_comparison_as_list(expr: &Expr) -> Option<Expr> {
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
        _ => return None,
    };
    let list = array_elements(array).filter(|list| !list.is_empty())?;
    Some(Expr::InList {
        expr: operand.clone(),
        list,
        negated,
    })
}

/// Returns whether a result of [`array_comparison_as_list`] has only string literals. In PostgreSQL, their array has the type
/// `text[]`, whereas the items of IN take the type of its operand.
#[must_use]
pub fn is_list_of_strings(comparison: &Expr) -> bool {
    matches!(comparison, Expr::InList { list, .. } if list.iter().all(|item| string_literal(item).is_some()))
}

/// Returns the elements of `ARRAY[…]`. A cast of the array, which `pg_dump` writes, is applied to each element.
fn array_elements(array: &Expr) -> Option<Vec<Expr>> {
    match array {
        Expr::Nested(inner) => array_elements(inner),
        Expr::Array(array) if !matches!(array.elem.first(), Some(Expr::Array(_))) => {
            Some(array.elem.clone())
        }
        Expr::Cast {
            kind,
            expr,
            data_type:
                ast::DataType::Array(ast::ArrayElemTypeDef::SquareBracket(element_type, None)),
            ..
        } => {
            let cast = |element| Expr::Cast {
                kind: kind.clone(),
                expr: Box::new(element),
                data_type: (**element_type).clone(),
                format: None,
            };
            Some(array_elements(expr)?.into_iter().map(cast).collect())
        }
        _ => None,
    }
}

/// Returns the string of an interval literal, followed by its unit if that is written outside the quotes. Rejects a literal
/// such as `INTERVAL '1.5' DAY`, in which PostgreSQL discards everything that is smaller than the unit.
pub fn interval_text(written: &ast::Interval) -> Result<Option<String>, crate::Error> {
    use ast::DateTimeField::{Day, Hour, Minute, Month, Year};
    let Some(text) = string_literal(&written.value) else {
        return Ok(None);
    };
    let is_whole = |number: f64| number.fract() == 0.0;
    match &written.leading_field {
        Some(unit @ (Year | Month | Day | Hour | Minute))
            if !text.trim().parse::<f64>().is_ok_and(is_whole) =>
        {
            Err(crate::Error::unsupported_with_hint(
                format!("an interval with {unit} after anything but a whole number"),
                "write the unit inside the quotes, as in INTERVAL '1.5 days'",
            ))
        }
        Some(unit) => Ok(Some(format!("{text} {unit}"))),
        None => Ok(Some(text.to_owned())),
    }
}

/// Returns the contents of a string literal, which may be in parentheses.
#[must_use]
pub fn string_literal(expr: &Expr) -> Option<&str> {
    match without_parentheses(expr) {
        Expr::Value(ast::ValueWithSpan {
            value: ast::Value::SingleQuotedString(text),
            ..
        }) => Some(text),
        _ => None,
    }
}

/// Returns whether the first argument of `function` is a literal that stands for bytes, as in `encode('\x00ff', 'base64')`.
#[must_use]
pub fn is_bytea_argument(function: &str, argument: &Expr) -> bool {
    matches!(
        function,
        "encode" | "convert_from" | "sha224" | "sha256" | "sha384" | "sha512"
    ) && string_literal(argument).is_some_and(|text| text.starts_with("\\x"))
}

pub(crate) fn without_parentheses(expr: &Expr) -> &Expr {
    match expr {
        Expr::Nested(inner) => without_parentheses(inner),
        other => other,
    }
}

fn borrowed<'a>(arguments: impl IntoIterator<Item = &'a Expr>) -> Vec<Cow<'a, Expr>> {
    arguments.into_iter().map(Cow::Borrowed).collect()
}

fn number(digits: &str) -> Expr {
    Expr::value(ast::Value::Number(digits.to_owned(), false))
}

fn string(text: String) -> Expr {
    Expr::value(ast::Value::SingleQuotedString(text))
}

fn is_string(expr: &Expr) -> bool {
    matches!(expr, Expr::Value(value) if matches!(value.value, ast::Value::SingleQuotedString(_)))
}
