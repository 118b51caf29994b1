//! Applies the session's time zone to a plan. [`session_zone`] selects the operations, as it does for row expressions.

use std::mem::take;

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::WindowFunctionParams;
use datafusion::logical_expr::{
    Cast, Expr, ExprSchemable as _, Operator, TryCast, WindowFrameBound, WindowFrameUnits, lit,
};
use kalam_arrow_results::{is_time_span, wire_type_of};
use kalam_link_core::DataType;
use kalam_sql::Zone;
use kalam_sql::functions::session_zone::{self, CallChange, TO_INSTANT, WITH_OFFSET};
use kalam_sql::functions::{Function, Interval, Type};

use super::operand::{Operand, TypeInfo};
use super::view_literals::marked_text;
use crate::error::Error;
use crate::semantics::functions::array_call::ArrayCall;
use crate::semantics::functions::generate_series::SeriesInZone;
use crate::semantics::functions::scalar_function::{Kernel as _, sql_error};
use crate::semantics::functions::shared::scalar_function;

const INSTANT: Type = Type::Of(DataType::DateTime);
const DATE: Type = Type::Of(DataType::Date);
const STRING: Type = Type::Of(DataType::Text);
const ARRAY_CONVERSION: &str = "converting an array to or from timestamptz[] in this time zone";
const IN_UTC_HINT: &str = "run SET TIME ZONE 'UTC' first";

/// Converts the operands of the top node of `expr`. Returns its replacement, if the zone needs another function.
pub(super) fn resolve(
    zone: Zone,
    expr: &mut Expr,
    parts: &mut [TypeInfo],
    schema: &DFSchema,
) -> Result<Option<Expr>> {
    let is_array_call =
        matches!(&*expr, Expr::ScalarFunction(call) if ArrayCall::of(&call.func).is_some());
    let array_type = is_array_call.then(|| expr.get_type(schema)).transpose()?;
    match expr {
        Expr::BinaryExpr(binary) => {
            let mut sides = Operand::all([&mut *binary.left, &mut *binary.right], parts);
            let mut types = Vec::from_iter(sides.iter().map(type_of));
            for (own, side) in types.iter_mut().zip(&sides) {
                if side.text().and_then(Interval::parse).is_some() {
                    *own = Type::Interval;
                }
            }
            let name = match binary.op {
                Operator::Plus => "add_interval",
                Operator::Minus if types[1] == Type::Interval => "subtract_interval",
                Operator::Minus => "subtract_timestamps",
                Operator::StringConcat => "concat",
                _ => return Ok(None),
            };
            apply(zone, session_zone::for_call(name, &types, None), &mut sides)
        }
        Expr::ScalarFunction(call) => {
            let name = call.func.name();
            let mut args = Operand::all(&mut call.args, parts);
            if let Some(result) = array_type {
                return array_arguments(zone, &result, &mut args).map(|()| None);
            }
            if name.starts_with("array_") {
                return list_arguments(zone, &mut args).map(|()| None);
            }
            let types = Vec::from_iter(args.iter().map(type_of));
            // These functions read their string arguments themselves.
            if matches!(name, "age" | "series_values" | "generate_series")
                && types.contains(&INSTANT)
            {
                for argument in &mut args {
                    if let Some(text) = marked_text(argument.expr) {
                        let text = Zone::UTC.with_offsets(text).map_err(sql_error)?;
                        argument.replace(ScalarValue::Utf8(Some(text)));
                    }
                }
            }
            if matches!(name, "series_values" | "generate_series") && is_series_in_zone(&types) {
                let args = args.iter_mut().map(|own| take(own.expr)).collect();
                return Ok(Some(series(zone, args)));
            }
            let change = session_zone::for_call(name, &types, args.first().and_then(Operand::text));
            apply(zone, change, &mut args)
        }
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field })
            if !field.data_type().is_nested() && !is_time_span(field.data_type()) =>
        {
            let typed = &mut parts[0];
            let target = wire_type_of(field.data_type());
            before_cast(zone, &mut Operand { expr, typed }, target).map(|()| None)
        }
        // In `day BETWEEN '2026-01-01' AND now()` the string is a date, so it must be converted in the same zone as `day`.
        Expr::Between(test)
            if matches!(
                parts[0].data_type,
                ArrowType::Date32 | ArrowType::Timestamp(_, None)
            ) =>
        {
            for bound in [&mut *test.low, &mut *test.high] {
                if let Some(text) = marked_text(bound).map(str::to_owned) {
                    *bound = lit(text);
                }
            }
            Ok(None)
        }
        Expr::WindowFunction(call) => check_frame(&call.params, schema).map(|()| None),
        _ => Ok(None),
    }
}

/// Converts the operands of a comparison or a choice, if one of them is an instant.
pub(super) fn unify_instants(operands: &mut [Operand<'_>]) -> Result<()> {
    if let Some(zone) = Zone::of_session()
        && operands.iter().any(|own| type_of(own) == INSTANT)
    {
        for operand in operands {
            before_cast(zone, operand, DataType::DateTime)?;
        }
    }
    Ok(())
}

/// Returns whether PostgreSQL's `generate_series` returns instants for arguments of these types.
pub(in crate::semantics) fn is_series_in_zone(types: &[Type]) -> bool {
    matches!(
        types,
        [INSTANT, _, _] | [_, INSTANT, _] | [DATE, DATE | STRING, _] | [STRING, DATE, _]
    )
}

/// Returns the list of the instants from the first argument to the second.
pub(in crate::semantics) fn series(zone: Zone, mut args: Vec<Expr>) -> Expr {
    for bound in &mut args[..2] {
        let is_in_view = marked_text(bound).is_some();
        let zone = if is_in_view { Zone::UTC } else { zone };
        *bound = call(zone, &TO_INSTANT, vec![take(bound)]);
    }
    SeriesInZone(zone).call(args)
}

fn type_of(operand: &Operand<'_>) -> Type {
    match operand.data_type() {
        own if is_time_span(own) => Type::Interval,
        own if own.is_temporal() || own.is_string() => Type::Of(wire_type_of(own)),
        _ => Type::Unknown,
    }
}

fn apply(zone: Zone, change: Option<CallChange>, args: &mut [Operand<'_>]) -> Result<Option<Expr>> {
    match change {
        Some(CallChange::Function(function)) => {
            let args = args.iter_mut().map(|own| take(own.expr)).collect();
            return Ok(Some(call(zone, function, args)));
        }
        Some(CallChange::Arguments(functions)) => {
            for (argument, function) in args.iter_mut().zip(functions) {
                function.map_or(Ok(()), |function| convert(zone, argument, function))?;
            }
        }
        None => {}
    }
    Ok(None)
}

fn before_cast(zone: Zone, operand: &mut Operand<'_>, target: DataType) -> Result<()> {
    let function = session_zone::before_cast(type_of(operand), target);
    function.map_or(Ok(()), |function| convert(zone, operand, function))
}

fn convert(zone: Zone, operand: &mut Operand<'_>, function: &'static Function) -> Result<()> {
    // The rules for untyped strings need a literal.
    if let Some(text) = operand.text().filter(|_| *function == WITH_OFFSET) {
        if marked_text(operand.expr).is_some() {
            return Ok(());
        }
        let text = zone.with_offsets(text).map_err(sql_error)?;
        operand.replace(ScalarValue::Utf8(Some(text)));
        return Ok(());
    }
    let result = kalam_segment::arrow_types::arrow_type(session_zone::converted_type(function));
    operand.wrap(result, |value| call(zone, function, vec![value]));
    Ok(())
}

fn call(zone: Zone, function: &'static Function, mut args: Vec<Expr>) -> Expr {
    args.push(lit(zone.code()));
    scalar_function(function).call(args)
}

/// Converts the strings and local times in an operation on an array of instants.
fn array_arguments(zone: Zone, result: &ArrowType, args: &mut [Operand<'_>]) -> Result<()> {
    let element = |own: &ArrowType| match own {
        ArrowType::List(item) if !item.data_type().is_null() => {
            Some(wire_type_of(item.data_type()))
        }
        _ => None,
    };
    let stored = args
        .iter()
        .filter_map(|own| Some(own.typed.element.as_ref()?.data_type));
    let lists = args.iter().map(Operand::data_type).chain([result]);
    let elements = Vec::from_iter(lists.filter_map(element).chain(stored));
    if !elements.contains(&DataType::DateTime) {
        return Ok(());
    }
    if elements.iter().any(|own| *own != DataType::DateTime) {
        return Err(Error::unsupported_with_hint(ARRAY_CONVERSION, IN_UTC_HINT).external());
    }
    // An array that is stored as JSON has no local times.
    (args
        .iter_mut()
        .filter(|own| own.text().is_some() || !own.data_type().is_string()))
    .try_for_each(|own| before_cast(zone, own, DataType::DateTime))
}

/// Converts the local times beside an instant in one of DataFusion's functions on lists, which would read them as UTC.
fn list_arguments(zone: Zone, args: &mut [Operand<'_>]) -> Result<()> {
    let element = |own: &Operand<'_>| match own.data_type() {
        ArrowType::List(item) => wire_type_of(item.data_type()),
        other => wire_type_of(other),
    };
    if !args.iter().any(|own| element(own) == DataType::DateTime) {
        return Ok(());
    }
    for argument in args {
        if matches!(element(argument), DataType::Date | DataType::Timestamp) {
            if argument.data_type().is_list() {
                return Err(Error::unsupported_with_hint(ARRAY_CONVERSION, IN_UTC_HINT).external());
            }
            before_cast(zone, argument, DataType::DateTime)?;
        }
    }
    Ok(())
}

/// Rejects a RANGE frame of days or months over instants, for which DataFusion would assume days of 24 hours.
fn check_frame(window: &WindowFunctionParams, schema: &DFSchema) -> Result<()> {
    let has_days = |bound: &WindowFrameBound| match bound {
        WindowFrameBound::Preceding(offset) | WindowFrameBound::Following(offset) => {
            let interval = offset.try_as_str().flatten().and_then(Interval::parse);
            interval.is_some_and(|own| own.days != 0 || own.months != 0)
        }
        WindowFrameBound::CurrentRow => false,
    };
    let frame = &window.window_frame;
    if frame.units == WindowFrameUnits::Range
        && (has_days(&frame.start_bound) || has_days(&frame.end_bound))
        && let Some(key) = window.order_by.first()
        && matches!(key.expr.get_type(schema)?, ArrowType::Timestamp(_, Some(_)))
    {
        let what = "a RANGE of days or months over a timestamptz in this time zone";
        let hint = "write the range in hours, or cast the sort key to timestamp";
        return Err(Error::unsupported_with_hint(what, hint).external());
    }
    Ok(())
}
