//! Binds the parameters of a query (`$1`, `$2`, …), converting each JSON value to a literal of the type that the query
//! expects.

pub(super) mod expected_types;
mod numbers_as_text;
mod time_inference;

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

use crate::from_datafusion::dialect_error;
use arrow::datatypes::{DataType as ArrowType, Field as ArrowField};
use datafusion::common::metadata::ScalarAndMetadata;
use datafusion::common::{ParamValues, ScalarValue};
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::sqlparser::ast::{self, Expr, Visitor, VisitorMut};
use kalam_link_core::{DataType, Value};
use kalam_model::ColumnType;
use kalam_planner_rules::{
    CHOICE_FUNCTIONS, check_operands, decimal_scalar, memory, normalize_literals, scalar_of,
};
use kalam_query_runtime::Error;
use kalam_query_runtime::context::statement_context::StatementContext;
use kalam_query_runtime::output::arrow_conversion;
use kalam_sql::expr_tree::simple_call;
use kalam_sql::{Limit, metric_of_function, walk};
use serde_json::Value as Json;

use super::name_scope::NameScope;

/// Plans a query and binds its parameters. A parameter takes the type of the expression that it is compared with. If no
/// type can be inferred, the JSON value determines it.
pub(crate) fn plan(
    scope: &NameScope<'_>,
    query: &ast::Query,
    context: &StatementContext,
) -> Result<LogicalPlan, Error> {
    let sizes = parameter_sizes(&context.params);
    let size = |name: &str| sizes.get(name).copied().unwrap_or(0);
    if let Some(Err(error)) = memory::add_constant(literal_bytes(query, &size)) {
        return Err(scope.convert_error(error));
    }
    check_operands(query, &size).map_err(dialect_error)?;
    if let Ok(unbound) = scope.plan(query, &context.namespace)
        && !adds_interval(&unbound, query)
    {
        return bind(scope, unbound, query, context);
    }
    // Some functions cannot be planned with an argument of unknown type.
    let kept = &(&compared(query) | &vectors(query)) | &row_counts(query);
    let mut attempts = vec![&kept | &numeric_choices(query, &context.params), kept];
    attempts.dedup();
    for kept in attempts {
        let partly_inlined = with_literals(query, context, &kept);
        if let Ok(unbound) = scope.plan_uncached(&partly_inlined, &context.namespace) {
            return bind(scope, unbound, &partly_inlined, context);
        }
    }
    scope.plan_uncached(
        &with_literals(query, context, &HashSet::new()),
        &context.namespace,
    )
}

/// Returns whether a parameter is added to a timestamp. It is then an interval, but DataFusion infers a timestamp.
fn adds_interval(unbound: &LogicalPlan, query: &ast::Query) -> bool {
    let added = parameters_among(query, |expr| match expr {
        Expr::BinaryOp {
            op: ast::BinaryOperator::Plus,
            right,
            ..
        } => vec![right],
        _ => Vec::new(),
    });
    !added.is_empty()
        && unbound.get_parameter_types().is_ok_and(|types| {
            (added.iter())
                .any(|name| matches!(types.get(name), Some(Some(ArrowType::Timestamp(..)))))
        })
}

/// Returns the numeric parameters in a choice or an array. As literals, they would convert a TEXT operand to a number.
fn numeric_choices(query: &ast::Query, params: &[Json]) -> HashSet<String> {
    let choices = parameters_among(query, |expr| match expr {
        Expr::Array(array) => array.elem.iter().collect(),
        Expr::Function(call) => match simple_call(call) {
            Some((name, arguments)) if CHOICE_FUNCTIONS.contains(&name.as_str()) => arguments,
            _ => Vec::new(),
        },
        _ => Vec::new(),
    });
    let numbers = (params.iter().zip(1_usize..)).filter(|(json, _)| json.is_number());
    let names = numbers.map(|(_, number)| format!("${number}"));
    names.filter(|name| choices.contains(name)).collect()
}

/// Binds the parameter values into `unbound`, which is the plan of `query`.
fn bind(
    scope: &NameScope<'_>,
    unbound: LogicalPlan,
    query: &ast::Query,
    context: &StatementContext,
) -> Result<LogicalPlan, Error> {
    let (unbound, query, original_indexes, inferred) = match unbound.get_parameter_fields() {
        Ok(inferred) => {
            let original_indexes = (0..context.params.len()).collect::<Vec<_>>();
            (unbound, Cow::Borrowed(query), original_indexes, inferred)
        }
        // One parameter is used with columns of different types, so give each use its own parameter.
        Err(_) => {
            let (query, original_indexes) = split_parameter_uses(query);
            let unbound = scope.plan_uncached(&query, &context.namespace)?;
            let inferred = unbound
                .get_parameter_fields()
                .map_err(|error| scope.convert_error(error))?;
            (unbound, Cow::Owned(query), original_indexes, inferred)
        }
    };
    let (patterns, vectors) = (patterns(&query), vectors(&query));
    let row_counts = row_counts(&query);
    let times = time_inference::find(&unbound).map_err(|error| scope.convert_error(error))?;
    let params = Vec::from_iter(original_indexes.iter().map(|index| &context.params[*index]));
    let mut values = Vec::with_capacity(original_indexes.len());
    for (position, index) in original_indexes.into_iter().enumerate() {
        let name = format!("${}", position + 1);
        let json = &context.params[index];
        let field = inferred.get(&name).and_then(Option::as_deref);
        let data_type = if patterns.contains(&name) {
            Some(DataType::Text)
        } else if vectors.contains(&name) {
            vector_type(json)
        } else if json.is_string() && row_counts.contains(&name) {
            Some(DataType::BigInt)
        } else {
            let time = times.get(&name).copied().filter(|_| json.is_number());
            field.and_then(arrow_conversion::kalam_type).or(time)
        };
        if let (Some(rounded), Some(data_type)) = (&context.rounded, data_type) {
            rounded.check(index, data_type)?;
        }
        let value = match field.and_then(|field| scalar_for_computed_type(json, field)) {
            Some(value) => value,
            None => scalar(index + 1, json, data_type)?,
        };
        values.push(ScalarAndMetadata::from(value));
    }
    let bound = numbers_as_text::bind(unbound, &params)
        .and_then(|plan| plan.replace_params_with_values(&ParamValues::List(values)))
        .map_err(|error| scope.convert_error(error))?;
    normalize_literals(bound).map_err(|error| scope.convert_error(error))
}

/// Returns the total size of the literals that the parameters become, counting each use separately.
fn literal_bytes(query: &ast::Query, size: &dyn Fn(&str) -> usize) -> usize {
    struct Uses<'a> {
        size: &'a dyn Fn(&str) -> usize,
        bytes: usize,
    }
    impl Visitor for Uses<'_> {
        type Break = ();
        fn pre_visit_value(&mut self, value: &ast::ValueWithSpan) -> ControlFlow<()> {
            if let ast::Value::Placeholder(name) = &value.value {
                self.bytes += (self.size)(name);
            }
            ControlFlow::Continue(())
        }
    }
    let mut uses = Uses { size, bytes: 0 };
    let _ = walk::visit(query, &mut uses);
    uses.bytes
}

/// Returns the size of each parameter by its name, such as `$1`.
fn parameter_sizes(params: &[Json]) -> HashMap<String, usize> {
    let size = |(index, json): (usize, &Json)| {
        let bytes = match json {
            Json::String(text) => text.len(),
            other => other.to_string().len(),
        };
        (format!("${}", index + 1), bytes)
    };
    params.iter().enumerate().map(size).collect()
}

/// Gives each use of a parameter its own number. Returns the new query, and the 0-based index of the original parameter
/// for each use.
fn split_parameter_uses(query: &ast::Query) -> (ast::Query, Vec<usize>) {
    struct ParameterUses(Vec<usize>);
    impl VisitorMut for ParameterUses {
        type Break = ();
        fn pre_visit_value(&mut self, value: &mut ast::ValueWithSpan) -> ControlFlow<()> {
            if let ast::Value::Placeholder(name) = &mut value.value
                && let Some(Ok(position)) = name.strip_prefix('$').map(str::parse::<usize>)
                && let Some(index) = position.checked_sub(1)
            {
                self.0.push(index);
                *name = format!("${}", self.0.len());
            }
            ControlFlow::Continue(())
        }
    }
    let mut query = query.clone();
    let mut uses = ParameterUses(Vec::new());
    let _ = walk::visit_mut(&mut query, &mut uses);
    (query, uses.0)
}

/// Returns the parameters that are LIKE patterns. They are always strings, even when matched against a UUID or JSON.
fn patterns(query: &ast::Query) -> HashSet<String> {
    parameters_among(query, |expr| match expr {
        Expr::Like { pattern, .. } | Expr::ILike { pattern, .. } => vec![pattern],
        _ => Vec::new(),
    })
}

/// Returns the parameters that are the value of LIMIT or OFFSET.
fn row_counts(query: &ast::Query) -> HashSet<String> {
    struct RowCounts(HashSet<String>);
    impl Visitor for RowCounts {
        type Break = ();
        fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
            if let Some(ast::LimitClause::LimitOffset { limit, offset, .. }) = &query.limit_clause {
                let offset = offset.iter().map(|offset| &offset.value);
                for count in limit.iter().chain(offset) {
                    if let Ok(Some(Limit::Parameter(index))) = Limit::read(count) {
                        self.0.insert(format!("${}", index + 1));
                    }
                }
            }
            ControlFlow::Continue(())
        }
    }
    let mut names = RowCounts(HashSet::new());
    let _ = walk::visit(query, &mut names);
    names.0
}

/// Returns the parameters that are vectors.
fn vectors(query: &ast::Query) -> HashSet<String> {
    parameters_among(query, |expr| match expr {
        Expr::Cast {
            expr,
            data_type: ast::DataType::Custom(name, _),
            ..
        } if name.to_string().eq_ignore_ascii_case("EMBEDDING") => vec![expr],
        Expr::Function(ast::Function {
            name,
            args: ast::FunctionArguments::List(list),
            ..
        }) if metric_of_function(&name.to_string().to_ascii_lowercase()).is_some() => list
            .args
            .iter()
            .filter_map(|argument| match argument {
                ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(expr)) => Some(expr),
                _ => None,
            })
            .collect(),
        _ => Vec::new(),
    })
}

/// Returns the EMBEDDING type whose dimension is the length of the array, which may also be written as a string.
fn vector_type(json: &Json) -> Option<DataType> {
    let length = match json {
        Json::Null => return None,
        Json::String(text) => text.split(',').count(),
        other => other.as_array().map_or(0, Vec::len).max(1),
    };
    u32::try_from(length).ok().map(DataType::Embedding)
}

/// Returns the parameters whose type is inferred from a comparison.
fn compared(query: &ast::Query) -> HashSet<String> {
    use ast::BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    parameters_among(query, |expr| match expr {
        Expr::BinaryOp {
            left,
            op: Eq | NotEq | Lt | LtEq | Gt | GtEq,
            right,
        } => vec![left, right],
        Expr::Between { low, high, .. } => vec![low, high],
        Expr::InList { list, .. } => list.iter().collect(),
        _ => Vec::new(),
    })
}

/// Returns the names of the parameters that `operands` selects from any expression in the query.
fn parameters_among(query: &ast::Query, operands: fn(&Expr) -> Vec<&Expr>) -> HashSet<String> {
    let mut names = HashSet::new();
    let _ = walk::expressions(query, |expr| {
        for operand in operands(expr) {
            if let Expr::Value(value) = operand
                && let ast::Value::Placeholder(name) = &value.value
            {
                names.insert(name.clone());
            }
        }
        ControlFlow::<()>::Continue(())
    });
    names
}

/// Converts a parameter whose type was inferred from a computed expression, because that type is not final. For
/// example, the precision of `0.5` must not constrain the parameter, and a date plus an interval will become a
/// TIMESTAMP.
fn scalar_for_computed_type(json: &Json, field: &ArrowField) -> Option<ScalarValue> {
    let read =
        |data_type| kalam_sql::bind_param(json, &ColumnType::from(data_type).column("")).ok();
    match arrow_conversion::kalam_type(field).filter(|_| field.metadata().is_empty())? {
        DataType::Decimal { .. } => match kalam_sql::number_param(json).ok()? {
            Value::Decimal(number) => Some(decimal_scalar(number)),
            Value::Double(number) => Some(number.into()),
            _ => None,
        },
        DataType::Date if read(DataType::Date).is_none() => {
            Some(scalar_of(&read(DataType::Timestamp)?, DataType::Timestamp))
        }
        _ => None,
    }
}

fn scalar(position: usize, json: &Json, data_type: Option<DataType>) -> Result<ScalarValue, Error> {
    let Some(data_type) = data_type else {
        return untyped_scalar(position, json);
    };
    // If the parameter had the column's narrow type, `small * $1` would overflow where `small * 1000` does not.
    if json.is_number() && matches!(data_type, DataType::SmallInt | DataType::Int) {
        return untyped_scalar(position, json);
    }
    let bound = match kalam_sql::bind_param(json, &ColumnType::from(data_type).column("")) {
        // A number that does not fit the inferred DECIMAL type keeps its own precision and scale.
        Err(error) if matches!(data_type, DataType::Decimal { .. }) => {
            match kalam_sql::decimal_param(json) {
                Ok(Value::Double(_)) => return untyped_scalar(position, json),
                Ok(Value::Decimal(number)) => return Ok(decimal_scalar(number)),
                Ok(_) => Err(error),
                Err(rounded) => Err(rounded),
            }
        }
        // Likewise, a fraction or an out-of-range number keeps its own type when it is used with integers.
        Err(_) if json.is_number() && is_number(data_type) => {
            return untyped_scalar(position, json);
        }
        other => other,
    };
    match bound {
        Ok(value) => Ok(scalar_of(&value, data_type)),
        Err(error) => Err(in_parameter(error, position)),
    }
}

const fn is_number(data_type: DataType) -> bool {
    matches!(
        data_type,
        DataType::SmallInt | DataType::Int | DataType::BigInt | DataType::Float | DataType::Double
    )
}

fn in_parameter(error: kalam_sql::Error, position: usize) -> Error {
    Error::Sql(kalam_sql::Error::Parameter {
        index: position,
        source: Box::new(error),
    })
}

/// Converts a parameter to the type that its JSON value implies.
fn untyped_scalar(position: usize, json: &Json) -> Result<ScalarValue, Error> {
    let value = kalam_sql::untyped_param(json).map_err(|error| in_parameter(error, position))?;
    Ok(match value.data_type() {
        Some(data_type) => scalar_of(&value, data_type),
        None => ScalarValue::Null,
    })
}

/// Returns the query with its parameters inlined as literals, except for those in `kept`.
fn with_literals(
    query: &ast::Query,
    context: &StatementContext,
    kept: &HashSet<String>,
) -> ast::Query {
    let mut query = query.clone();
    let written = |index| context.rounded.as_ref()?.written(index);
    let named = context
        .params
        .iter()
        .enumerate()
        .map(|(index, json)| (format!("${}", index + 1), (json, written(index))))
        .filter(|(name, _)| !kept.contains(name));
    // The value of each parameter by name, with the original digits if parsing the JSON rounded the number.
    let values: HashMap<String, (&Json, Option<&str>)> = named.collect();
    let _ = walk::expressions_mut(&mut query, |expr| {
        if let Expr::Value(value) = expr
            && let ast::Value::Placeholder(name) = &value.value
            && let Some((json, written)) = values.get(name)
        {
            *expr = Expr::value(match written {
                Some(digits) => ast::Value::Number((*digits).to_owned(), false),
                None => literal(json),
            });
        }
        ControlFlow::<()>::Continue(())
    });
    query
}

fn literal(json: &Json) -> ast::Value {
    match json {
        Json::Null => ast::Value::Null,
        Json::Bool(flag) => ast::Value::Boolean(*flag),
        Json::Number(number) => ast::Value::Number(number.to_string(), false),
        Json::String(text) => ast::Value::SingleQuotedString(text.clone()),
        nested => ast::Value::SingleQuotedString(nested.to_string()),
    }
}
