//! Converts the JSON parameters of a request (`$1`, `$2`, …) to values.

use std::ops::ControlFlow;

use kalam_functions::cast::invalid;
use kalam_functions::coerce::{
    check_calendar_range, check_length, coerce, in_column, normalize_f32, normalize_f64,
    time_from_text,
};
use kalam_functions::result_types::{is_integer, is_numeric};
use kalam_link_core::cell::value_from_cell;
use kalam_link_core::{DataType, Decimal, DecimalError, Value};
use kalam_model::{ColumnDef, DeclaredType};
use serde_json::{Number, Value as Json};
use sqlparser::ast::{self, Visit};

use crate::error::Error;
use crate::expr::EvalContext;
use crate::expr::literal::{DecimalRecovery, recover_decimal};
use crate::walk;

mod time_units;

/// The type that a statement expects for a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterType {
    Scalar(DataType),
    Array(DataType),
    Interval,
    Jsonb,
    JsonbArray,
}

/// Returns the 0-based index if the expression is a parameter.
#[must_use]
pub fn parameter_index(expr: &ast::Expr) -> Option<usize> {
    match expr {
        ast::Expr::Value(own) if let ast::Value::Placeholder(name) = &own.value => {
            crate::expr::literal::placeholder(name).ok()
        }
        _ => None,
    }
}

impl From<DataType> for ParameterType {
    fn from(data_type: DataType) -> Self {
        Self::Scalar(data_type)
    }
}

impl ParameterType {
    #[must_use]
    pub fn of(data_type: DataType, declared: Option<&DeclaredType>) -> Self {
        match declared {
            Some(DeclaredType::Array(element)) if element.declared == Some(DeclaredType::Jsonb) => {
                Self::JsonbArray
            }
            Some(DeclaredType::Array(element)) => Self::Array(element.data_type),
            Some(DeclaredType::Jsonb) => Self::Jsonb,
            Some(DeclaredType::Vector) => Self::Scalar(DataType::Embedding(1)),
            _ => Self::Scalar(data_type),
        }
    }

    /// Returns an arbitrary value of the type, with which a statement can be planned.
    pub fn sample(self) -> Json {
        let data_type = match self {
            Self::Scalar(data_type) | Self::Array(data_type) => data_type,
            Self::Jsonb | Self::JsonbArray => DataType::Json,
            Self::Interval => return Json::from("1 day"),
        };
        let value = match data_type {
            DataType::Boolean => Json::from(true),
            DataType::SmallInt | DataType::Int | DataType::BigInt => Json::from(1),
            DataType::Float | DataType::Double => Json::from(1.0),
            DataType::Text | DataType::Json | DataType::Decimal { .. } => Json::from("1"),
            DataType::Timestamp | DataType::DateTime | DataType::Date => Json::from("2000-01-01"),
            DataType::Time
            | DataType::Bytes
            | DataType::Uuid
            | DataType::Embedding(_)
            | DataType::File => Json::Null,
        };
        match self {
            Self::Array(_) | Self::JsonbArray => Json::from([value]),
            _ => value,
        }
    }
}

/// Converts a parameter that is assigned directly to `column`. Accepts every wire format of the column's type, and ISO
/// 8601 strings for dates and times.
pub fn bind_param(json: &Json, column: &ColumnDef) -> Result<Value, Error> {
    match &column.declared {
        None => typed_param(json, column.data_type).and_then(|value| check_length(value, column)),
        Some(DeclaredType::Array(element)) => array_param(json, column, element.data_type),
        Some(_) => typed_param(json, column.data_type).and_then(|value| coerce(value, column)),
    }
    .and_then(|value| check_calendar_range(value, column))
    .map_err(|error| in_column(error, column))
}

fn array_param(json: &Json, column: &ColumnDef, element: DataType) -> Result<Value, Error> {
    for item in json.as_array().into_iter().flatten() {
        time_units::check(item, element)?;
    }
    coerce(untyped_param(json)?, column)
}

/// Converts a parameter by its JSON type, as if it were a literal. Arrays and objects become JSON values.
pub fn untyped_param(json: &Json) -> Result<Value, Error> {
    Ok(match json {
        Json::Null => Value::Null,
        Json::Bool(flag) => Value::Boolean(*flag),
        Json::Number(number) => match (number.as_i64(), number.as_f64()) {
            (Some(integer), _) => Value::BigInt(integer),
            (None, _) if number.is_u64() => {
                let shown = number.to_string();
                Value::Decimal(
                    shown
                        .parse()
                        .map_err(|_| invalid(&shown, DataType::BigInt))?,
                )
            }
            (None, Some(float)) => Value::Double(float),
            (None, None) => return Err(invalid(&number.to_string(), DataType::Double)),
        },
        Json::String(text) => Value::Text(text.clone()),
        Json::Array(_) | Json::Object(_) => Value::Json(json.to_string()),
    })
}

/// Returns the highest `$n` in a statement or expression, or 0 if there is none.
pub fn highest_parameter(tree: &impl Visit) -> usize {
    let mut highest = 0;
    let _ = walk::expressions(tree, |expr| {
        if let ast::Expr::Value(ast::ValueWithSpan {
            value: ast::Value::Placeholder(text),
            ..
        }) = expr
            && let Some(Ok(index)) = text.strip_prefix('$').map(str::parse)
        {
            highest = highest.max(index);
        }
        ControlFlow::<()>::Continue(())
    });
    highest
}

/// Like [`bind_param`], for the parameter at the 0-based `index`.
pub(crate) fn bind_indexed(
    context: &EvalContext<'_>,
    index: usize,
    column: &ColumnDef,
) -> Result<Value, Error> {
    if let Some(rounded) = context.rounded {
        rounded.check(index, column.data_type)?;
    }
    bind_param(at(context.params, index)?, column).map_err(|error| match error {
        Error::TextTooLong { .. } => error,
        other => in_parameter(other, index),
    })
}

/// Like [`read`], but rejects a DECIMAL parameter that lost digits when the request was parsed.
pub(crate) fn read_checked(
    context: &EvalContext<'_>,
    index: usize,
    data_type: Option<DataType>,
) -> Result<Value, Error> {
    if let (Some(rounded), Some(data_type)) = (context.rounded, data_type) {
        rounded.check(index, data_type)?;
    }
    read(context.params, index, data_type)
}

/// Converts the parameter at the 0-based `index` for use in an expression. `data_type` is the other operand's type.
pub(crate) fn read(
    params: &[Json],
    index: usize,
    data_type: Option<DataType>,
) -> Result<Value, Error> {
    let json = at(params, index)?;
    match data_type {
        None => untyped_param(json),
        Some(DataType::Decimal { .. }) => decimal_param(json),
        Some(number) if is_numeric(number) => numeric_operand(json, number),
        Some(data_type) => typed_param(json, data_type),
    }
    .map_err(|error| in_parameter(error, index))
}

/// Converts the parameter at the 0-based `index` for use next to a decimal literal.
pub(crate) fn read_number(params: &[Json], index: usize) -> Result<Value, Error> {
    number_param(at(params, index)?).map_err(|error| in_parameter(error, index))
}

/// Like [`decimal_param`], but a number with more digits than a DOUBLE preserves stays a DOUBLE.
pub fn number_param(json: &Json) -> Result<Value, Error> {
    decimal_param(json).or_else(|_| untyped_param(json))
}

/// Checks the unit of a numeric parameter that is cast to a date or time. Returns the result if a cast of the number would
/// use the wrong unit.
pub(crate) fn check_unit(
    params: &[Json],
    index: usize,
    target: DataType,
) -> Result<Option<Value>, Error> {
    let json = at(params, index)?;
    match time_units::day_of_timestamp(json, target).map_err(|error| in_parameter(error, index))? {
        Some(days) => Ok(Some(Value::Date(days))),
        None => time_units::check(json, target)
            .map(|()| None)
            .map_err(|error| in_parameter(error, index)),
    }
}

pub(crate) fn in_parameter(error: Error, index: usize) -> Error {
    Error::Parameter {
        index: index + 1,
        source: Box::new(error),
    }
}

/// Converts a parameter that is combined with a decimal. A JSON number or string keeps its exact digits and scale.
pub fn decimal_param(json: &Json) -> Result<Value, Error> {
    let decimal = match json {
        Json::Number(number) => match number.as_f64().filter(|_| number.is_f64()) {
            Some(float) => match recover_decimal(float) {
                DecimalRecovery::Exact(decimal, _) => Some(decimal),
                DecimalRecovery::Rounded => return Err(DecimalError::Rounded.into()),
                DecimalRecovery::Float => None,
            },
            None => number.to_string().parse().ok(),
        },
        Json::String(text) => text.parse().ok(),
        _ => None,
    };
    decimal.map_or_else(
        || untyped_param(json),
        |decimal| Ok(Value::Decimal(decimal)),
    )
}

/// Converts a parameter that is combined with a number. A string is parsed, because that is the wire format of BIGINT.
/// Next to a FLOAT, a number is rounded to FLOAT, so that 0.1 equals a value that is returned as 0.1.
fn numeric_operand(json: &Json, number: DataType) -> Result<Value, Error> {
    let data_type = if is_integer(number) {
        DataType::BigInt
    } else {
        number
    };
    let is_cell = json.is_string() || (json.is_number() && number == DataType::Float);
    if is_cell {
        typed_param(json, data_type).or_else(|_| untyped_param(json))
    } else {
        untyped_param(json)
    }
}

pub(crate) fn at(params: &[Json], index: usize) -> Result<&Json, Error> {
    params
        .get(index)
        .ok_or(Error::MissingParameter { index: index + 1 })
}

/// Converts a parameter to a value of `data_type`.
pub fn typed_param(json: &Json, data_type: DataType) -> Result<Value, Error> {
    if let (
        Json::String(text),
        DataType::Timestamp | DataType::DateTime | DataType::Date | DataType::Time,
    ) = (json, data_type)
    {
        return time_from_text(text, data_type);
    }
    // A client does not know the column's type, and ids are often stored as TEXT.
    if data_type == DataType::Text && (json.is_i64() || json.is_u64()) {
        return Ok(Value::Text(json.to_string()));
    }
    if let Some(days) = time_units::day_of_timestamp(json, data_type)? {
        return Ok(Value::Date(days));
    }
    time_units::check(json, data_type)?;
    if let (Json::Number(number), DataType::Double) = (json, data_type)
        && !number.is_f64()
        && !is_double(number)
    {
        return Err(Error::OutOfRange { data_type });
    }
    value_from_cell(json, data_type)
        .map(|value| match value {
            Value::Double(number) => Value::Double(normalize_f64(number)),
            Value::Float(number) => Value::Float(normalize_f32(number)),
            Value::Embedding(floats) => {
                Value::Embedding(floats.into_iter().map(normalize_f32).collect())
            }
            other => other,
        })
        .map_err(|error| match json.as_f64().map(Decimal::from_double) {
            Some(Err(DecimalError::Rounded))
                if json.is_f64() && matches!(data_type, DataType::Decimal { .. }) =>
            {
                DecimalError::Rounded.into()
            }
            // The message has its own quotes.
            _ if is_numeric(data_type) => invalid(error.shown.trim_matches('"'), data_type),
            _ => Error::InvalidValue {
                shown: error.shown,
                data_type,
            },
        })
}

/// Returns whether an integer denotes a DOUBLE, either exactly or as JavaScript prints it. JavaScript pads with zeros
/// beyond the significant digits: it prints 2^60 as 1152921504606847000.
fn is_double(integer: &Number) -> bool {
    const EXACT_MAX: u64 = 1 << 53;
    if integer
        .as_i64()
        .is_some_and(|number| number.unsigned_abs() <= EXACT_MAX)
    {
        return true;
    }
    let written = integer.to_string();
    integer
        .as_f64()
        .is_some_and(|double| double.to_string() == written || format!("{double:.0}") == written)
}

#[cfg(test)]
mod tests;
