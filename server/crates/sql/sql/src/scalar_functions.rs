//! The scalar functions that are part of the row evaluator: those that depend on the statement or skip arguments, and
//! a few that ordinary writes and filters use most. All others are in [`crate::functions`].

use std::borrow::Cow;
use std::cmp::Ordering;

use kalam_functions::arithmetic;
use kalam_functions::cast::join_argument;
use kalam_functions::cast::wrong_type;
use kalam_functions::coerce::time::DAY_MICROS;
use kalam_functions::compare::compare;
use kalam_functions::json_operators::{JsonKey, json_text, json_value};
use kalam_functions::result_types::{comparison_type, is_integer, is_numeric, is_text};
use kalam_functions::routine_results::{CallKey, RoutineResults};
use kalam_link_core::{DataType, Value};
use kalam_model::Timestamp;
use kalam_search::Metric;
use sqlparser::ast;

use crate::array_operation::ArrayOperation;
use crate::error::Error;
use crate::eval::{Context, text_of};
use crate::expr::{IdSource, RowValues, Ty, TypedNode, arrays};

/// The limit of pgcrypto on the length of `gen_random_bytes`.
const RANDOM_BYTES_MAX: usize = 1_024;

/// A built-in scalar function, or an operator that is evaluated like one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Function {
    Now,
    /// `clock_timestamp()`, which advances during a statement.
    Clock,
    CurrentDate,
    CurrentUser,
    SnowflakeId,
    UuidV7,
    RandomUuid,
    RandomBytes,
    Ulid,
    Random,
    /// The lookup of a stored function's result.
    RoutineResult,
    Lower,
    Upper,
    Length,
    Abs,
    Concat,
    Coalesce,
    NullIf,
    Greatest,
    Least,
    /// The `->` operator.
    JsonGet,
    /// The `->>` operator.
    JsonGetText,
    /// The distance between two EMBEDDINGs of the same dimension.
    Distance(Metric),
    /// An operation on arrays of this element type.
    Array(ArrayOperation, DataType),
}

/// Returns the lower-case name and the arguments of a call that has no OVER, FILTER, DISTINCT or named arguments.
pub fn simple_call(function: &ast::Function) -> Option<(String, Vec<&ast::Expr>)> {
    let ast::Function {
        name,
        parameters,
        args,
        filter: None,
        null_treatment: None,
        over: None,
        within_group,
        ..
    } = function
    else {
        return None;
    };
    let [ast::ObjectNamePart::Identifier(name)] = name.0.as_slice() else {
        return None;
    };
    if !matches!(parameters, ast::FunctionArguments::None) || !within_group.is_empty() {
        return None;
    }
    let arguments = match args {
        ast::FunctionArguments::None => Vec::new(),
        ast::FunctionArguments::Subquery(_) => return None,
        ast::FunctionArguments::List(list) => {
            if list.duplicate_treatment.is_some() || !list.clauses.is_empty() {
                return None;
            }
            list.args
                .iter()
                .map(plain_argument)
                .collect::<Option<_>>()?
        }
    };
    Some((name.value.to_ascii_lowercase(), arguments))
}

pub(crate) fn plain_argument(argument: &ast::FunctionArg) -> Option<&ast::Expr> {
    match argument {
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    }
}

impl Function {
    pub(crate) fn find(name: &str) -> Option<Self> {
        Some(match name {
            "now" | "current_timestamp" => Self::Now,
            "current_date" => Self::CurrentDate,
            "current_user" => Self::CurrentUser,
            "snowflake_id" => Self::SnowflakeId,
            "uuid_v7" => Self::UuidV7,
            "ulid" => Self::Ulid,
            "lower" => Self::Lower,
            "upper" => Self::Upper,
            "length" | "char_length" | "character_length" => Self::Length,
            "abs" => Self::Abs,
            "concat" => Self::Concat,
            "coalesce" => Self::Coalesce,
            "nullif" => Self::NullIf,
            "greatest" => Self::Greatest,
            "least" => Self::Least,
            _ => return None,
        })
    }

    /// Looks up the names that [`find`](Self::find) lacks.
    pub(crate) fn find_extended(name: &str, argument_count: usize) -> Option<Self> {
        match name {
            "gen_random_uuid" => Some(Self::RandomUuid),
            "nvl" | "ifnull" if argument_count == 2 => Some(Self::Coalesce),
            _ => None,
        }
    }

    pub(crate) fn accepts_argument_count(self, count: usize) -> bool {
        match self {
            Self::Now
            | Self::Clock
            | Self::CurrentDate
            | Self::CurrentUser
            | Self::SnowflakeId
            | Self::UuidV7
            | Self::RandomUuid
            | Self::Ulid
            | Self::Random => count == 0,
            Self::Lower | Self::Upper | Self::Length | Self::Abs | Self::RandomBytes => count == 1,
            Self::NullIf
            | Self::RoutineResult
            | Self::JsonGet
            | Self::JsonGetText
            | Self::Distance(_) => count == 2,
            Self::Concat | Self::Coalesce | Self::Greatest | Self::Least => count >= 1,
            Self::Array(..) => true,
        }
    }

    /// Returns whether the function returns a new value on each call.
    pub(crate) const fn is_volatile(self) -> bool {
        matches!(
            self,
            Self::Clock
                | Self::SnowflakeId
                | Self::UuidV7
                | Self::RandomUuid
                | Self::RandomBytes
                | Self::Ulid
                | Self::Random
        )
    }

    /// Returns the rule that finds the arguments' common type, if the function returns one of its arguments.
    pub(crate) fn common_type(self) -> Option<fn(DataType, DataType) -> Option<DataType>> {
        match self {
            Self::Coalesce | Self::NullIf | Self::Greatest | Self::Least => Some(choice_type),
            _ => None,
        }
    }

    /// Returns the result type of a function that has no [`common_type`](Self::common_type), or `None` if these
    /// argument types need the planner.
    pub(crate) fn result_type(self, arguments: &[Ty]) -> Option<Ty> {
        let all = |accepts: fn(DataType) -> bool| {
            arguments.iter().all(|ty| ty.known().is_none_or(accepts))
        };
        let known = |data_type| Some(Ty::Known(data_type));
        match self {
            // DataFusion's NOW() has no time zone either.
            Self::Now | Self::Clock => known(DataType::Timestamp),
            Self::CurrentDate => known(DataType::Date),
            Self::SnowflakeId => known(DataType::BigInt),
            Self::UuidV7 | Self::RandomUuid => known(DataType::Uuid),
            Self::RandomBytes if all(is_integer) => known(DataType::Bytes),
            Self::CurrentUser | Self::Ulid => known(DataType::Text),
            Self::Lower | Self::Upper | Self::RoutineResult if all(is_text) => {
                known(DataType::Text)
            }
            Self::Length if all(is_text) => known(DataType::Int),
            Self::Abs if all(is_numeric) => arguments.first().copied(),
            Self::Concat if all(has_plain_text_form) => known(DataType::Text),
            Self::Array(operation, element) => Some(operation.result_type(element)),
            Self::Distance(_) | Self::Random => known(DataType::Double),
            Self::JsonGet if is_json_access(arguments) => known(DataType::Json),
            Self::JsonGetText if is_json_access(arguments) => known(DataType::Text),
            _ => None,
        }
    }

    pub(crate) fn eval<'a>(
        self,
        arguments: &'a [TypedNode],
        rows: &RowValues<'a>,
        context: Context<'_>,
    ) -> Result<Cow<'a, Value>, Error> {
        let first = || match arguments.first() {
            Some(argument) => argument.eval(rows, context),
            None => Ok(Cow::Owned(Value::Null)),
        };
        let value = match self {
            Self::Now => Value::Timestamp(context.statement()?.now.0),
            Self::Clock => Value::Timestamp(Timestamp::now().max(context.statement()?.now).0),
            Self::CurrentDate => date_of(context.statement()?.now)?,
            Self::CurrentUser => Value::Text(context.statement()?.user.as_str().to_owned()),
            Self::SnowflakeId => {
                let context = context.statement()?;
                Value::BigInt(context.ids.snowflake(context.now))
            }
            Self::UuidV7 => {
                let context = context.statement()?;
                Value::Uuid(context.ids.uuid_v7(context.now))
            }
            Self::RandomUuid => Value::Uuid(context.statement()?.ids.random_uuid()),
            Self::RandomBytes => {
                let count = match &*first()? {
                    Value::Null => return Ok(Cow::Owned(Value::Null)),
                    Value::SmallInt(count) => (*count).into(),
                    Value::Int(count) => (*count).into(),
                    Value::BigInt(count) => *count,
                    other => return Err(wrong_type("an integer", other)),
                };
                Value::Bytes(random_bytes(context.statement()?.ids, count)?)
            }
            Self::Ulid => {
                let context = context.statement()?;
                Value::Text(context.ids.ulid(context.now))
            }
            Self::Random => {
                // The last 53 bits of a version 4 UUID are random.
                let bits = u128::from_be_bytes(context.statement()?.ids.random_uuid())
                    % (1 << f64::MANTISSA_DIGITS);
                Value::Double(bits as f64 / (1_u64 << f64::MANTISSA_DIGITS) as f64)
            }
            Self::RoutineResult => routine_result(arguments, rows, context)?,
            Self::Lower => map_text(first()?, |text| Value::Text(text.to_lowercase()))?,
            Self::Upper => map_text(first()?, |text| Value::Text(upper(text)))?,
            Self::Length => map_text(first()?, |text| {
                Value::Int(i32::try_from(text.chars().count()).unwrap_or(i32::MAX))
            })?,
            Self::Abs => arithmetic::absolute(&*first()?)?,
            Self::Concat => concat(arguments, rows, context)?,
            Self::Array(operation, element) => {
                arrays::eval((operation, element), arguments, rows, context)?
            }
            Self::Distance(metric) => distance(metric, arguments, rows, context)?,
            Self::Coalesce => return coalesce(arguments, rows, context),
            Self::NullIf => return null_if(arguments, rows, context),
            Self::Greatest => return choose(arguments, Ordering::Greater, rows, context),
            Self::Least => return choose(arguments, Ordering::Less, rows, context),
            Self::JsonGet => json_get(arguments, rows, context, |json| {
                Ok(Value::Json(json.to_owned()))
            })?,
            Self::JsonGetText => json_get(arguments, rows, context, |json| {
                let text = json_text(json)?;
                Ok(text.map_or(Value::Null, |text| Value::Text(text.into_owned())))
            })?,
        };
        Ok(Cow::Owned(value))
    }
}

pub(crate) fn date_of(now: Timestamp) -> Result<Value, Error> {
    i32::try_from(now.0.div_euclid(DAY_MICROS))
        .map(Value::Date)
        .map_err(|_| Error::out_of_range(DataType::Date))
}

/// Evaluates `gen_random_bytes`. The bytes come from random UUIDs, so that the replay of a statement repeats them.
pub fn random_bytes(ids: &dyn IdSource, count: i64) -> Result<Vec<u8>, Error> {
    let Ok(count @ 1..=RANDOM_BYTES_MAX) = usize::try_from(count) else {
        return Err(Error::argument(format!(
            "gen_random_bytes() needs a length from 1 to {RANDOM_BYTES_MAX}"
        )));
    };
    let bytes = std::iter::repeat_with(|| ids.random_uuid()).flat_map(|uuid| {
        // Bytes 6 and 8 contain the version and the variant.
        (0..uuid.len())
            .filter(|at| ![6, 8].contains(at))
            .map(move |at| uuid[at])
    });
    Ok(bytes.take(count).collect())
}

/// Converts to upper case character by character, as PostgreSQL does. `ß` is unchanged, because its upper-case form is
/// two letters.
#[must_use]
pub fn upper(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_uppercase();
    }
    let capital = |letter: char| {
        let mut capitals = letter.to_uppercase();
        capitals
            .next()
            .filter(|_| capitals.len() == 0)
            .unwrap_or(letter)
    };
    text.chars().map(capital).collect()
}

const fn has_plain_text_form(data_type: DataType) -> bool {
    is_text(data_type) || is_integer(data_type) || matches!(data_type, DataType::Boolean)
}

/// Returns whether the arguments are a JSON document and an object key or array index.
fn is_json_access(arguments: &[Ty]) -> bool {
    let is_key = |data_type| data_type == DataType::Text || is_integer(data_type);
    matches!(arguments, [Ty::Known(DataType::Json), key] if key.known().is_none_or(is_key))
}

/// Returns the common type for COALESCE and similar functions. Mixing text with other types is left to the planner,
/// which has special rules for it.
fn choice_type(left: DataType, right: DataType) -> Option<DataType> {
    match (left, right) {
        (DataType::Embedding(_), _) | (_, DataType::Embedding(_)) => None,
        _ if is_text(left) != is_text(right) => None,
        (DataType::Date, _) | (_, DataType::Date) if left != right => None,
        _ if is_text(left) => Some(DataType::Text),
        _ => comparison_type(left, right),
    }
}

fn map_text(value: Cow<'_, Value>, map: impl FnOnce(&str) -> Value) -> Result<Value, Error> {
    Ok(text_of(value)?.map_or(Value::Null, |text| map(&text)))
}

/// Evaluates `document -> key` and converts the JSON that it finds with `convert`.
fn json_get(
    arguments: &[TypedNode],
    rows: &RowValues<'_>,
    context: Context<'_>,
    convert: impl FnOnce(&str) -> Result<Value, Error>,
) -> Result<Value, Error> {
    let [document, key] = arguments else {
        return Ok(Value::Null);
    };
    let key = key.eval(rows, context)?;
    let key = match &*key {
        Value::Null => return Ok(Value::Null),
        Value::Text(name) => JsonKey::Name(name),
        Value::SmallInt(index) => JsonKey::Index((*index).into()),
        Value::Int(index) => JsonKey::Index((*index).into()),
        Value::BigInt(index) => JsonKey::Index(*index),
        other => return Err(wrong_type("a key or an integer", other)),
    };
    let Some(document) = text_of(document.eval(rows, context)?)? else {
        return Ok(Value::Null);
    };
    let document = crate::replace_unpaired_surrogates(&document);
    match json_value(&document, key)? {
        Some(json) => convert(json),
        None => Ok(Value::Null),
    }
}

fn distance(
    metric: Metric,
    arguments: &[TypedNode],
    rows: &RowValues<'_>,
    context: Context<'_>,
) -> Result<Value, Error> {
    let [left, right] = arguments else {
        return Ok(Value::Null);
    };
    let (left, right) = (left.eval(rows, context)?, right.eval(rows, context)?);
    let (Value::Embedding(left), Value::Embedding(right)) = (&*left, &*right) else {
        return Ok(Value::Null);
    };
    context.budget.spend(size_of_val(&left[..]))?;
    Ok(metric
        .between(left, right)
        .map_or(Value::Null, Value::Double))
}

fn routine_result(
    arguments: &[TypedNode],
    rows: &RowValues<'_>,
    context: Context<'_>,
) -> Result<Value, Error> {
    let text = |index: usize| {
        Ok::<_, Error>(
            text_of(arguments[index].eval(rows, context)?)?
                .unwrap_or_default()
                .into_owned(),
        )
    };
    let key = CallKey {
        call: text(0)?,
        arguments: text(1)?,
    };
    let result = RoutineResults::lookup(context.routine_results, key)?;
    Ok(result.map_or(Value::Null, Value::Text))
}

/// Evaluates CONCAT, which skips NULL arguments.
fn concat(
    arguments: &[TypedNode],
    rows: &RowValues<'_>,
    context: Context<'_>,
) -> Result<Value, Error> {
    let mut joined = String::new();
    for argument in arguments {
        let value = argument.eval(rows, context)?;
        if !value.is_null() {
            join_argument(&mut joined, &value)?;
        }
    }
    Ok(Value::Text(joined))
}

fn coalesce<'a>(
    arguments: &'a [TypedNode],
    rows: &RowValues<'a>,
    context: Context<'_>,
) -> Result<Cow<'a, Value>, Error> {
    for argument in arguments {
        let value = argument.eval(rows, context)?;
        if !value.is_null() {
            return Ok(value);
        }
    }
    Ok(Cow::Owned(Value::Null))
}

fn null_if<'a>(
    arguments: &'a [TypedNode],
    rows: &RowValues<'a>,
    context: Context<'_>,
) -> Result<Cow<'a, Value>, Error> {
    let [value, unwanted] = arguments else {
        return Ok(Cow::Owned(Value::Null));
    };
    let value = value.eval(rows, context)?;
    let equal = compare(&value, &*unwanted.eval(rows, context)?)? == Some(Ordering::Equal);
    Ok(if equal {
        Cow::Owned(Value::Null)
    } else {
        value
    })
}

/// Evaluates GREATEST or LEAST. NULLs are skipped, and the first of equal values wins.
fn choose<'a>(
    arguments: &'a [TypedNode],
    wanted: Ordering,
    rows: &RowValues<'a>,
    context: Context<'_>,
) -> Result<Cow<'a, Value>, Error> {
    let mut chosen: Cow<'a, Value> = Cow::Owned(Value::Null);
    for argument in arguments {
        let value = argument.eval(rows, context)?;
        let better = chosen.is_null() || compare(&value, &chosen)? == Some(wanted);
        if better && !value.is_null() {
            chosen = value;
        }
    }
    Ok(chosen)
}
