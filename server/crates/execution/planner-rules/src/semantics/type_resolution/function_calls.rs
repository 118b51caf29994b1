//! Coerces function arguments, and replaces calls of DataFusion's functions with KalamDB's where the argument types
//! require it.

use std::mem::take;
use std::sync::Arc;

use arrow::compute::kernels::cast_utils::IntervalUnit;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{Result, ScalarValue};
use datafusion::functions::math::expr_fn::round;
use datafusion::logical_expr::expr::{NullTreatment, WindowFunction};
use datafusion::logical_expr::{
    AggregateUDF, Expr, Operator, ScalarUDF, WindowFunctionDefinition, binary_expr, cast, lit,
};
use kalam_arrow_results::{is_time_span, wire_type_of};
use kalam_link_core::Decimal;
use kalam_sql::decimal_arithmetic::{Arithmetic, PrecisionScale, with_exponent};
use kalam_sql::expr_tree::Origin;
use kalam_sql::functions::casts::{INTERVAL_TO_TEXT, NUMERIC_TO_TEXT};
use kalam_sql::functions::to_char::FLOAT_TO_CHAR;
use kalam_sql::functions::{self, INT_TO_HEX, INTERVAL_CHOICES, Kind, REGEXP_MATCH};

use super::common_types::{CoercionContext, as_interval, cast_each, unify, unify_alternatives};
use super::operand::{Operand, TypeInfo};
use super::untyped_operands::{is_readable_as, read_numbers};
use crate::common::decimal_types::{decimal_type, digits_of};
use crate::common::scalar_values::decimal_scalar;
use crate::error::Error;
use crate::semantics::functions::aggregates::{correct_for_intervals, correct_in_window};
use crate::semantics::functions::date_time::{DateBin, DateTrunc, MicrosOfMinute, TIMESTAMP};
use crate::semantics::functions::decimal_arithmetic::{DecimalOperator, DecimalRounding};
use crate::semantics::functions::generate_series::SeriesValues;
use crate::semantics::functions::list_conversions::SplitJson;
use crate::semantics::functions::round_to_even::RoundToEven;
use crate::semantics::functions::scalar_function::{Kernel, sql_error};
use crate::semantics::functions::shared;
use crate::semantics::functions::strings::Upper;
use crate::semantics::functions::vector_distance::VectorDistance;
use crate::semantics::functions::window_offsets::with_row_arguments;
use crate::semantics::uuid_embedding_literals::CHOICE_FUNCTIONS;

/// Converts the arguments that PostgreSQL widens, or whose text differs from Arrow's. Returns the whole call if
/// the origin of an argument selects a variant of the function.
pub(super) fn prepare_for_shared(name: &str, args: &mut [Operand<'_>]) -> Option<Expr> {
    if let Some(number) = args.first_mut().filter(|_| functions::is_rounding(name)) {
        remove_noise(number);
    }
    let types = Vec::from_iter(args.iter().map(|own| Some(wire_type_of(own.data_type()))));
    if functions::widens_floats(name, &types) {
        cast_each(args, ArrowType::is_numeric, &ArrowType::Float64);
    }
    let variant = match (name, &mut *args) {
        ("to_hex", [number])
            if number.data_type().is_integer() && number.typed.origin == Origin::Plain =>
        {
            &INT_TO_HEX
        }
        ("to_char", [number, pattern])
            if number.data_type().is_floating()
                && number.typed.origin == Origin::Declared
                && number.expr.as_literal().is_none()
                && pattern.data_type().is_string() =>
        {
            &FLOAT_TO_CHAR
        }
        (functions::routine_arguments::NAME, arguments) => {
            let numerics = arguments
                .iter_mut()
                .filter(|own| own.typed.origin == Origin::Unconstrained);
            numerics.for_each(print);
            return None;
        }
        ("concat" | "concat_ws" | "format", parts) => {
            parts.iter_mut().for_each(print);
            return None;
        }
        _ => return None,
    };
    Some(shared::scalar_function(variant).call(take_arguments(args)))
}

/// Prepares a number for rounding, if it is a DOUBLE that stands for a decimal.
fn remove_noise(number: &mut Operand<'_>) {
    if *number.data_type() == ArrowType::Float64 && number.typed.origin == Origin::Plain {
        number.wrap(ArrowType::Float64, |number| {
            shared::scalar_function(&functions::REMOVE_NOISE).call(vec![number])
        });
    }
}

/// Calls a shared function with the implicit casts that DataFusion's version of it would add.
fn with_casts(function: &'static functions::Function, args: &mut [Operand<'_>]) -> Expr {
    for (index, argument) in args.iter_mut().enumerate() {
        match function.parameter(index) {
            Some(Kind::Text | Kind::Pattern) => argument.cast(&ArrowType::Utf8),
            Some(Kind::Integer) => argument.cast(&ArrowType::Int64),
            _ => {}
        }
    }
    shared::scalar_function(function).call(take_arguments(args))
}

/// Resolves a scalar function call, and returns its replacement if it needs one.
pub(super) fn scalar(function: &ScalarUDF, args: &mut [Operand<'_>]) -> Result<Option<Expr>> {
    let has_date = |time: &Operand<'_>| {
        matches!(
            time.data_type(),
            ArrowType::Timestamp(..) | ArrowType::Date32 | ArrowType::Utf8
        )
    };
    // A parameter is rounded according to the decimal digits that the client sent.
    if let ("round" | "trunc", [number, ..]) = (function.name(), &mut *args)
        && let Some(ScalarValue::Float64(Some(float))) = number.expr.as_literal()
        && let Ok(exact) = Decimal::from_double(*float)
    {
        number.replace(decimal_scalar(exact));
    }
    Ok(match (function.name(), &mut *args) {
        ("float8", [number]) => number
            .text()
            .and_then(|digits| digits.parse::<f64>().ok())
            .map(lit),
        ("list_argument", [argument]) => Some(take(argument.expr)),
        ("vector_argument", [list]) if list.data_type().is_list() => Some(take(list.expr)),
        ("round", [number])
            if number.data_type().is_floating() && number.typed.origin == Origin::Declared =>
        {
            Some(call(RoundToEven, args))
        }
        ("to_timestamp", [seconds]) if seconds.data_type().is_numeric() => {
            Some(from_epoch_seconds(seconds))
        }
        // These would use Arrow's time zone database, which is older than that of `Zone`.
        ("from_unixtime", [_, _]) => {
            let hint = "use to_timestamp(seconds) AT TIME ZONE 'Europe/Berlin'";
            return Err(
                Error::unsupported_with_hint("from_unixtime with a time zone", hint).external(),
            );
        }
        (name, [_, formats @ ..])
            if (name == "to_date" || name.starts_with("to_timestamp"))
                && formats.iter().any(|own| shared::may_name_zone(own.expr)) =>
        {
            let what = format!("this call of {name} with %Z or a computed format");
            let hint = "use to_timestamp(string, format) with one format";
            return Err(Error::unsupported_with_hint(what, hint).external());
        }
        ("ceil", [number]) if number.is_decimal() => Some(call(DecimalRounding::Ceil, args)),
        ("floor", [number]) if number.is_decimal() => Some(call(DecimalRounding::Floor, args)),
        ("trunc", [number, ..]) if number.is_decimal() => truncated(function, args),
        ("nullif", both) if both.iter().all(|own| is_time_span(own.data_type())) => {
            Some(shared::scalar_function(&INTERVAL_CHOICES[0]).call(take_arguments(args)))
        }
        // It compares with 64 bits, and returns the FLOAT.
        ("nullif", [value, other])
            if *value.data_type() == ArrowType::Float32 && other.data_type().is_numeric() =>
        {
            cast_each(args, |_| true, &ArrowType::Float64);
            Some(cast(
                function.call(take_arguments(args)),
                ArrowType::Float32,
            ))
        }
        ("upper", [text]) if text.data_type().is_string() => Some(call(Upper, args)),
        ("regexp_match", _) => Some(SplitJson::Text.call(vec![with_casts(&REGEXP_MATCH, args)])),
        (name @ ("regexp_replace" | "regexp_count" | "regexp_instr"), _) => Some(with_casts(
            functions::find(name).expect("the functions are shared"),
            args,
        )),
        ("date_trunc", [_, time]) if has_date(time) => Some(call(DateTrunc, args)),
        ("date_bin", [_, time] | [_, time, _]) if has_date(time) => Some(call(DateBin, args)),
        ("date_part", [part, time]) => extracted(function, part, time),
        ("generate_series", [start, _, _])
            if matches!(start.data_type(), ArrowType::Timestamp(..)) =>
        {
            Some(call(SeriesValues, args))
        }
        (name, _) => {
            scalar_arguments(name, args)?;
            vector_distance(name, args)
        }
    })
}

/// Returns the call of our own distance function, if one argument is an EMBEDDING. A column becomes the first argument.
fn vector_distance(name: &str, args: &mut [Operand<'_>]) -> Option<Expr> {
    let (metric, [a, b]) = (kalam_sql::metric_of_function(name)?, args) else {
        return None;
    };
    let accepts =
        |a: &Operand<'_>, b: &Operand<'_>| VectorDistance::accepts(a.data_type(), b.data_type());
    let is_swapped = accepts(b, a) && !(accepts(a, b) && a.expr.any_column_refs());
    let (rows, query) = if is_swapped { (b, a) } else { (a, b) };
    accepts(rows, query)
        .then(|| VectorDistance::call(metric, vec![take(rows.expr), take(query.expr)]))
}

fn scalar_arguments(name: &str, args: &mut [Operand<'_>]) -> Result<()> {
    if name == "nvl" {
        read_numbers(args);
    }
    let is_declared = args.iter().any(Operand::is_declared_decimal);
    let has_instant =
        (args.iter()).any(|own| matches!(own.data_type(), ArrowType::Timestamp(_, Some(_))));
    match (name, &mut *args) {
        ("abs" | "round" | "to_char" | "arrow_cast" | "arrow_typeof", _) => {}
        ("concat" | "concat_ws", _) => prepare_for_concat(args),
        ("nvl2", [_, results @ ..]) => unify(results, CoercionContext::Choice)?,
        // A string such as 'never' converts the other argument to TEXT.
        ("nvl", [a, b])
            if a.data_type().is_string() != b.data_type().is_string()
                && !is_readable_as(a, b)
                && !is_readable_as(b, a) => {}
        ("nullif", _) => unify(args, CoercionContext::Choice)?,
        ("make_array", _) if is_declared => unify(args, CoercionContext::Choice)?,
        ("make_array", _) if has_instant => unify(args, CoercionContext::Choice)?,
        _ if CHOICE_FUNCTIONS.contains(&name) => unify_alternatives(args, CoercionContext::Choice)?,
        ("regexp_like", [_, pattern, options @ ..]) => {
            translate_anchors(pattern)?;
            if !options
                .iter()
                .any(|flags| flags.text().is_some_and(|flags| flags.contains('m')))
            {
                dot_matches_newline(pattern);
            }
        }
        _ => inexact_arguments(args),
    }
    Ok(())
}

pub(super) fn aggregate(
    function: &mut Arc<AggregateUDF>,
    is_distinct: bool,
    args: &mut [Operand<'_>],
) -> Result<()> {
    match (function.name(), &mut *args) {
        (name @ ("sum" | "avg" | "min" | "max"), [span]) if is_time_span(span.data_type()) => {
            // DataFusion compares the differences of timestamps correctly.
            let is_sum = matches!(name, "sum" | "avg");
            let is_interval = matches!(span.data_type(), ArrowType::Interval(_));
            if is_sum && is_distinct {
                let what = format!("DISTINCT in `{name}` of intervals");
                let hint = "select the DISTINCT intervals in a subquery";
                return Err(Error::unsupported_with_hint(what, hint).external());
            }
            if is_sum || is_interval {
                correct_for_intervals(function);
            }
        }
        ("percentile_cont", [number, ..])
            if *number.data_type() == ArrowType::Float32 || number.is_decimal() =>
        {
            number.cast(&ArrowType::Float64);
            inexact_arguments(args);
        }
        ("avg", [number]) => {
            if let Some(own) = digits_of(number.data_type()).filter(|_| number.is_decimal()) {
                number.cast(&decimal_type(own.averaged()));
            }
        }
        (
            "sum" | "min" | "max" | "count" | "grouping" | "any_value" | "first_value"
            | "last_value" | "nth_value",
            _,
        ) => {}
        _ => inexact_arguments(args),
    }
    Ok(())
}

pub(super) fn window(call: &mut WindowFunction, types: &mut [TypeInfo]) -> Result<()> {
    let mut args = Operand::all(&mut call.params.args, types);
    match &mut call.fun {
        WindowFunctionDefinition::WindowUDF(function) => {
            let is_shift = matches!(function.name(), "lead" | "lag");
            let reads_rows = args.iter().skip(1).any(|own| own.expr.any_column_refs());
            let ignores_nulls = call.params.null_treatment == Some(NullTreatment::IgnoreNulls);
            let position = args.get(1).and_then(|own| own.expr.as_literal());
            let is_positive = matches!(
                position,
                Some(ScalarValue::Int32(Some(1..)) | ScalarValue::Int64(Some(1..)))
            );
            if (is_shift && (ignores_nulls || reads_rows))
                || (function.name() == "nth_value" && !is_positive)
            {
                *function = with_row_arguments(function);
            }
            match function.name() {
                "lead" | "lag" => shift_arguments(args)?,
                "first_value" | "last_value" | "nth_value" => {}
                _ => inexact_arguments(&mut args),
            }
        }
        WindowFunctionDefinition::AggregateUDF(function) => {
            aggregate(function, call.params.distinct, &mut args)?;
            if let Some(first) = args.first() {
                correct_in_window(function, first.data_type());
            }
        }
    }
    Ok(())
}

/// Coerces the arguments of `lead` or `lag`: the value, the offset and the default.
fn shift_arguments(mut args: Vec<Operand<'_>>) -> Result<()> {
    // DataFusion reads a NULL offset as 0, but the result must be NULL.
    if let [value, offset, rest @ ..] = &mut args[..]
        && is_null(offset.expr)
    {
        for result in rest.iter_mut().chain([value]) {
            result.replace(ScalarValue::try_from(result.data_type())?);
        }
    }
    // A small literal is a BIGINT only here, and so does not widen the value.
    if let [value, _, default] = &mut args[..]
        && value.data_type().is_integer()
        && default.data_type().is_integer()
        && value.data_type().primitive_width() < default.data_type().primitive_width()
        && (default.typed.origin != Origin::Plain || *default.data_type() != ArrowType::Int64)
    {
        value.cast(default.data_type());
    }
    // DataFusion casts the default to the type of the value. A literal may be a parameter, which a REAL does round.
    if let [value, _, default] = &mut args[..]
        && default.data_type().is_floating()
        && (value.data_type().is_integer()
            || (*value.data_type() == ArrowType::Float32
                && *default.data_type() == ArrowType::Float64
                && default.expr.as_literal().is_none()))
    {
        value.cast(default.data_type());
    }
    unify_alternatives(
        &mut Vec::from_iter(args.into_iter().step_by(2)),
        CoercionContext::Choice,
    )
}

fn is_null(expr: &Expr) -> bool {
    match expr {
        Expr::Cast(cast) => is_null(&cast.expr),
        other => other.as_literal().is_some_and(ScalarValue::is_null),
    }
}

/// Prepares the operand of an explicit cast.
pub(super) fn cast_input(mut input: Operand<'_>, target: &ArrowType) {
    if target.is_string() {
        print(&mut input);
    }
    if target.is_decimal()
        && let Some(number) = input.text().and_then(with_exponent)
    {
        input.replace(decimal_scalar(number));
    }
    match input.typed.origin {
        Origin::Plain if input.data_type().is_floating() && target.is_integer() => {
            remove_noise(&mut input);
            input.wrap(input.data_type().clone(), |number| round(vec![number]));
        }
        Origin::Literal if *target == ArrowType::Boolean => input.cast(&ArrowType::Float64),
        _ => {}
    }
}

/// Computes `to_timestamp(seconds)` with microsecond precision.
fn from_epoch_seconds(seconds: &mut Operand<'_>) -> Expr {
    let micros = if seconds.data_type().is_floating() {
        cast(take(seconds.expr), ArrowType::Float64) * lit(1e6)
    } else {
        DecimalOperator(Arithmetic::Multiply).call(vec![take(seconds.expr), lit(1_000_000)])
    };
    cast(cast(micros, ArrowType::Int64), TIMESTAMP)
}

/// Moves the operands out of their expression into a call of `function`.
pub(super) fn call(function: impl Kernel, args: &mut [Operand<'_>]) -> Expr {
    function.call(take_arguments(args))
}

fn take_arguments(args: &mut [Operand<'_>]) -> Vec<Expr> {
    args.iter_mut().map(|arg| take(arg.expr)).collect()
}

/// Converts decimal literals to DOUBLE, because most functions would limit their result to the few digits of a literal
/// such as `0.5`. If one argument is a list, decimals are converted to match its elements instead.
fn inexact_arguments(args: &mut [Operand<'_>]) {
    let items = args.iter().find_map(|arg| match arg.data_type() {
        ArrowType::List(item) | ArrowType::FixedSizeList(item, _) => Some(item.data_type()),
        _ => None,
    });
    match items {
        Some(items) if items.is_decimal() => {
            let digits = args
                .iter()
                .filter(|arg| arg.is_decimal())
                .map(Operand::data_type)
                .chain([items]);
            if let Some(common) = digits.filter_map(digits_of).reduce(PrecisionScale::common) {
                cast_each(args, ArrowType::is_decimal, &decimal_type(common));
            }
        }
        Some(items) if items.is_floating() => {
            cast_each(args, ArrowType::is_decimal, &ArrowType::Float64)
        }
        _ => {
            for arg in args
                .iter_mut()
                .filter(|arg| arg.typed.origin == Origin::Literal)
            {
                arg.cast(&ArrowType::Float64);
            }
        }
    }
}

/// Computes `trunc` of a decimal and reduces its scale, so that the removed digits do not appear as zeros.
fn truncated(function: &ScalarUDF, args: &mut [Operand<'_>]) -> Option<Expr> {
    let own = digits_of(args[0].data_type())?;
    let scale = match args.get(1).map(|places| places.expr.as_literal()) {
        None => 0,
        Some(Some(ScalarValue::Int64(Some(places)))) => (*places).clamp(0, own.scale.into()) as u8,
        Some(_) => return None,
    };
    let precision = (own.integer_digits() + scale).max(1);
    Some(cast(
        function.call(take_arguments(args)),
        decimal_type(PrecisionScale { precision, scale }),
    ))
}

/// Computes `date_part` as PostgreSQL does. Seconds include their fraction, and the hours of a timestamp difference
/// exclude its whole days.
fn extracted(function: &ScalarUDF, part: &mut Operand<'_>, time: &mut Operand<'_>) -> Option<Expr> {
    as_interval(time);
    let scale = match part.text()?.trim_matches(['\'', '"']).parse().ok()? {
        IntervalUnit::Second => 6,
        IntervalUnit::Millisecond => 3,
        IntervalUnit::Microsecond => 0,
        _ => return None,
    };
    let micros = match time.data_type() {
        ArrowType::Interval(_) => MicrosOfMinute.call(vec![take(time.expr)]),
        _ => function.call(vec![lit("microsecond"), take(time.expr)]),
    };
    if scale == 0 {
        return Some(micros);
    }
    part.replace(ScalarValue::Decimal128(Some(1), 6, scale));
    Some(DecimalOperator(Arithmetic::Multiply).call(vec![micros, take(part.expr)]))
}

/// Converts an operand to a string, if Arrow would write it in another way than PostgreSQL.
pub(super) fn print(operand: &mut Operand<'_>) {
    as_interval(operand);
    let function = match (operand.data_type(), operand.typed.origin) {
        (ArrowType::Interval(_), _) => &INTERVAL_TO_TEXT,
        (_, Origin::Unconstrained) => &NUMERIC_TO_TEXT,
        _ => return,
    };
    operand.wrap(ArrowType::Utf8, |value| {
        shared::scalar_function(function).call(vec![value])
    });
}

pub(super) fn prepare_for_concat(parts: &mut [Operand<'_>]) {
    parts.iter_mut().for_each(print);
    for part in parts
        .iter_mut()
        .filter(|part| matches!(part.data_type(), ArrowType::Timestamp(_, None)))
    {
        part.cast(&ArrowType::Utf8);
    }
}

/// Gives the anchors of a regular expression, such as `\y`, the meaning that they have in PostgreSQL.
pub(super) fn translate_anchors(pattern: &mut Operand<'_>) -> Result<()> {
    if let Some(text) = pattern.text() {
        let translated = functions::translate_anchors(text).map_err(sql_error)?;
        pattern.replace(ScalarValue::Utf8(Some(translated)));
    } else if *pattern.data_type() == ArrowType::Utf8 {
        pattern.wrap(ArrowType::Utf8, |pattern| {
            shared::scalar_function(&functions::TRANSLATE_ANCHORS).call(vec![pattern])
        });
    }
    Ok(())
}

/// Makes `.` in a regular expression also match a newline, as in PostgreSQL.
pub(super) fn dot_matches_newline(pattern: &mut Operand<'_>) {
    if *pattern.data_type() == ArrowType::Utf8
        && pattern.text().is_none_or(|text| text.contains('.'))
    {
        pattern.wrap(ArrowType::Utf8, |pattern| {
            binary_expr(lit("(?s)"), Operator::StringConcat, pattern)
        });
    }
}
