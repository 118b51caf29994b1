//! Runs the functions of `kalam_sql::functions` in DataFusion, with one call per row.
//!
//! A function that DataFusion lacks is registered under its own name. A function that DataFusion has stays registered,
//! and type resolution replaces its calls. DataFusion's version then handles only the argument types that ours rejects,
//! as in `reverse(123)`.

mod columns;
mod operators;
mod results;

use std::mem::take;
use std::sync::Arc;

use arrow::datatypes::{DataType as ArrowType, Field, FieldRef};
use datafusion::common::{DFSchema, DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable as _, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, TypeSignature, Volatility,
};
use kalam_arrow_results::is_time_span;
use kalam_link_core::DataType;
use kalam_segment::arrow_types::typed_field;
use kalam_sql::ScanBudget;
use kalam_sql::functions::{self, Argument, Datum, Function, PatternCache, Resources, Type};

use super::date_time::INTERVAL;
use super::scalar_function::sql_error;
use crate::common::udf::shaped_like;
use crate::error::Error;
use crate::limits::{cancellation, function_result_size, memory, regex_search_time};
use crate::semantics::declared_arrays::element_of;
use crate::semantics::uuid_embedding_literals::CHOICE_FUNCTIONS;
use columns::{Column, type_of};
pub(crate) use operators::SharedOperators;
use results::ResultBuilder;

/// The number of bytes that are processed between two checks for cancellation. Each row counts as [`ROW_BYTES`] more.
const CHECK_BYTES: usize = 1 << 20;
const ROW_BYTES: usize = 256;

/// The adapter that makes a shared function a DataFusion function.
#[derive(Debug, PartialEq, Eq, Hash)]
struct SharedFunction {
    function: &'static Function,
    /// For each argument, whether its strings are JSON. The optimizer does not preserve the metadata that says so.
    json_arguments: Vec<bool>,
    signature: Signature,
}

/// Returns the DataFusion function for a shared function.
pub(crate) fn scalar_function(function: &'static Function) -> ScalarUDF {
    with_json_arguments(function, Vec::new())
}

fn with_json_arguments(function: &'static Function, json_arguments: Vec<bool>) -> ScalarUDF {
    let signatures = vec![TypeSignature::Nullary, TypeSignature::VariadicAny];
    ScalarUDF::new_from_impl(SharedFunction {
        function,
        json_arguments,
        signature: Signature::one_of(signatures, Volatility::Immutable),
    })
}

/// Returns the call of a shared function that replaces `call`, if there is one for these arguments. `is_json`
/// tells which arguments hold JSON that their types do not show.
pub(crate) fn resolve_call(
    call: &mut ScalarFunction,
    is_json: impl Fn(usize) -> bool,
    schema: &DFSchema,
) -> Option<Expr> {
    let is_bytes = |argument: &Expr| {
        argument
            .get_type(schema)
            .is_ok_and(|own| own == ArrowType::Binary)
    };
    let name = match call.name() {
        // DataFusion would read the bytes as UTF-8.
        "character_length" if call.args.iter().all(is_bytes) => "octet_length",
        other => other,
    };
    let function = functions::find(name).filter(|function| {
        (!function.has_kernel() || kernel_fails(call, schema))
            && accepts(function, &call.args, schema)
    })?;
    let arguments = take(&mut call.args);
    let json = arguments.iter().enumerate().map(|(index, argument)| {
        is_json(index)
            || holds_json(argument, schema)
            || element_of(argument, schema).is_some_and(|own| own.data_type == DataType::Json)
    });
    Some(with_json_arguments(function, json.collect()).call(arguments))
}

/// Returns whether DataFusion's version of the function rejects these arguments, or differs from PostgreSQL for them.
fn kernel_fails(call: &ScalarFunction, schema: &DFSchema) -> bool {
    let text = |index: usize| call.args.get(index)?.as_literal()?.try_as_str()?;
    let has_type = |test: fn(&ArrowType) -> bool| {
        call.args
            .iter()
            .any(|value| value.get_type(schema).is_ok_and(|own| test(&own)))
    };
    let may_be_blank =
        |index: usize| index < call.args.len() && text(index).is_none_or(str::is_empty);
    match call.name() {
        // It rejects empty flags, and ignores flags that are NULL.
        "regexp_like" => may_be_blank(2),
        // They write a boolean as `true`, and read bytes as UTF-8.
        "concat" | "concat_ws" => {
            has_type(|own| matches!(own, ArrowType::Boolean | ArrowType::Binary))
        }
        // It rounds down, whereas stored expressions round towards zero.
        "to_unixtime" => has_type(|own| matches!(own, ArrowType::Timestamp(..))),
        // They round the binary value, so `trunc(0.29::DOUBLE, 2)` is 0.28. A literal becomes a decimal instead.
        name @ ("round" | "trunc")
            if let [number, _] = &call.args[..]
                && let Ok(own) = number.get_type(schema)
                && ((own == ArrowType::Float64 && number.as_literal().is_none())
                    || (own.is_signed_integer() && name == "trunc")) =>
        {
            true
        }
        "trunc" => has_type(ArrowType::is_null),
        // Its years have 360 days, and its intervals have no quarters.
        "date_part"
            if text(0).is_some_and(|field| {
                ["epoch", "quarter"]
                    .iter()
                    .any(|own| field.eq_ignore_ascii_case(own))
            }) =>
        {
            has_type(is_time_span)
        }
        "date_trunc" => has_type(is_time_span),
        // They lack PostgreSQL's patterns, and `%Z` would use Arrow's time zone database.
        "to_date" | "to_timestamp" => {
            text(1).is_some_and(|pattern| !pattern.contains('%'))
                || call.args.iter().skip(1).any(may_name_zone)
        }
        "date_part" => text(0).is_some_and(|field| {
            let field = field.trim_matches(['\'', '"']).to_ascii_lowercase();
            matches!(
                field.trim_end_matches('s'),
                "decade" | "century" | "millennium"
            )
        }),
        _ => false,
    }
}

/// Returns whether a `strftime` format can have the field for the name of a time zone.
pub(crate) fn may_name_zone(format: &Expr) -> bool {
    format.as_literal().is_none_or(|literal| {
        let text = literal.try_as_str().flatten();
        text.is_some_and(|text| text.contains("%Z"))
    })
}

fn accepts(function: &Function, arguments: &[Expr], schema: &DFSchema) -> bool {
    let described = arguments.iter().map(|argument| {
        let (_, field) = argument.to_field(schema).ok()?;
        described(&field, argument.as_literal())
    });
    let described: Option<Vec<_>> = described.collect();
    described.is_some_and(|arguments| function.result_type(&arguments).is_some())
}

fn described<'a>(field: &Field, literal: Option<&'a ScalarValue>) -> Option<Argument<'a>> {
    let text = literal.and_then(|literal| literal.try_as_str()?);
    Some(Argument {
        ty: type_of(field)?,
        constant: text.map(|text| Datum::Text(text.into())),
    })
}

pub(crate) fn call_by_name(name: &str, arguments: Vec<Expr>) -> Expr {
    let function = functions::find(name).expect("the caller names a shared function");
    scalar_function(function).call(arguments)
}

/// Returns the operands of an expression that returns one of them, such as CASE or `coalesce`.
pub(crate) fn choices(expr: &Expr) -> Option<Vec<&Expr>> {
    match expr {
        Expr::ScalarFunction(call) if CHOICE_FUNCTIONS.contains(&call.name()) => {
            Some(call.args.iter().collect())
        }
        Expr::Case(case) => {
            let results = case.when_then_expr.iter().map(|(_, then)| &**then);
            Some(results.chain(case.else_expr.as_deref()).collect())
        }
        _ => None,
    }
}

/// Returns whether `expr` returns JSON. `coalesce(tags, '[]')` has the type TEXT, but counts as JSON here.
pub(crate) fn holds_json(expr: &Expr, schema: &DFSchema) -> bool {
    let Some(choices) = choices(expr) else {
        // Operators never return JSON, and computing the type of a long chain of operators is slow.
        return !matches!(expr, Expr::BinaryExpr(_))
            && expr
                .to_field(schema)
                .is_ok_and(|(_, field)| is_json_string(&field));
    };
    let mut has_json = false;
    let all_may_be_json = choices.into_iter().all(|choice| {
        let is_json = holds_json(choice, schema);
        has_json |= is_json;
        is_json || matches!(choice, Expr::Literal(..) | Expr::Placeholder(_))
    });
    has_json && all_may_be_json
}

fn is_json_string(field: &Field) -> bool {
    field.data_type().is_string() && type_of(field) == Some(Type::Of(DataType::Json))
}

impl SharedFunction {
    fn result_type(&self, args: &ReturnFieldArgs<'_>) -> Result<Type> {
        let literals = args
            .scalar_arguments
            .iter()
            .copied()
            .chain(std::iter::repeat(None));
        let arguments = args.arg_fields.iter().zip(literals);
        let arguments: Option<Vec<_>> = arguments
            .map(|(field, literal)| described(field, literal))
            .collect();
        let result = arguments.and_then(|arguments| self.function.result_type(&arguments));
        result.ok_or_else(|| {
            let shown = |field: &FieldRef| {
                type_of(field).map_or_else(|| field.data_type().to_string(), |ty| ty.to_string())
            };
            let types: Vec<_> = args.arg_fields.iter().map(shown).collect();
            let message = format!(
                "function {}({}) does not exist: check the number and types of its arguments",
                self.name(),
                types.join(", ")
            );
            Error::UndefinedFunction { message }.external()
        })
    }

    /// Evaluates `rows` rows. Each column comes with whether it is a constant, which has only one row.
    fn evaluate(
        &self,
        columns: &[(Column, bool)],
        rows: usize,
        result: &Field,
    ) -> Result<ResultBuilder> {
        let mut results = ResultBuilder::new(result, rows, self.function.name());
        let patterns = PatternCache::with_timer(regex_search_time::start(self.function.name()));
        let mut arguments = Vec::with_capacity(columns.len());
        let mut unchecked_bytes = CHECK_BYTES;
        for row in 0..rows {
            if unchecked_bytes >= CHECK_BYTES {
                cancellation::check()?;
                unchecked_bytes = 0;
            }
            arguments.clear();
            for (column, is_constant) in columns {
                let argument = column.datum(if *is_constant { 0 } else { row })?;
                unchecked_bytes += match &argument {
                    Datum::Text(text) | Datum::Json(text) => text.len(),
                    Datum::Bytes(bytes) => bytes.len(),
                    _ => 0,
                };
                arguments.push(argument);
            }
            let budget = ScanBudget::new(ScanBudget::LARGE);
            let resources = Resources::new(&budget, &patterns);
            let value = self.function.evaluate(&arguments, results.ty, resources);
            results.append(value.map_err(|error| self.error(error))?)?;
            unchecked_bytes += ROW_BYTES + ScanBudget::LARGE - budget.remaining();
        }
        Ok(results)
    }

    fn error(&self, error: kalam_sql::Error) -> DataFusionError {
        if let Err(cancelled) = cancellation::check() {
            return cancelled;
        }
        sql_error(match error {
            kalam_sql::Error::TooMuchText => kalam_sql::Error::Argument {
                message: format!(
                    "{}() would take too long for a value of this size",
                    self.name()
                ),
            },
            other => other,
        })
    }
}

impl ScalarUDFImpl for SharedFunction {
    fn name(&self) -> &str {
        self.function.name()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        let fields = types
            .iter()
            .map(|own| Arc::new(Field::new("", own.clone(), true)));
        let field = self.return_field_from_args(ReturnFieldArgs {
            arg_fields: &fields.collect::<Vec<_>>(),
            scalar_arguments: &[],
        })?;
        Ok(field.data_type().clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let data_type = match self.result_type(&args)? {
            Type::Of(DataType::Json) => {
                return Ok(typed_field(self.name(), DataType::Json, true).into());
            }
            Type::Of(data_type) => kalam_segment::arrow_types::arrow_type(data_type),
            Type::Interval => INTERVAL,
            Type::Unknown => ArrowType::Null,
        };
        Ok(Field::new(self.name(), data_type, true).into())
    }

    fn is_strict(&self) -> bool {
        self.function.is_strict()
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let mut columns = Vec::with_capacity(args.args.len());
        for (index, (value, field)) in args.args.iter().zip(&args.arg_fields).enumerate() {
            let is_json = self.json_arguments.get(index).copied();
            let is_json = is_json.unwrap_or_else(|| is_json_string(field));
            columns.push(match value {
                ColumnarValue::Array(array) => (Column::new(array, is_json)?, false),
                ColumnarValue::Scalar(scalar) => (Column::new(&scalar.to_array()?, is_json)?, true),
            });
        }
        let is_constant = columns.iter().all(|(_, is_constant)| *is_constant);
        let rows = if is_constant { 1 } else { args.number_rows };
        let results = self
            .evaluate(&columns, rows, &args.return_field)?
            .finish()?;
        let is_counted =
            results.data_type().is_primitive() || function_result_size::has_size_limit(self.name());
        let results = shaped_like(&args.args, results)?;
        if is_counted {
            return Ok(results);
        }
        memory::track_result(results, args.number_rows)
    }
}
