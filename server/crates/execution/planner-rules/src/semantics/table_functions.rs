//! Table functions in FROM, such as `generate_series`.
//!
//! DataFusion's versions accept only literals, and only nanosecond timestamps. This module evaluates the arguments
//! first and converts timestamps.

use std::sync::Arc;

use arrow::datatypes::{DataType as ArrowType, Field, TimeUnit};
use datafusion::catalog::view::ViewTable;
use datafusion::catalog::{TableFunctionArgs, TableProvider};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::datasource::provider_as_source;
use datafusion::execution::context::SessionState;
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::{Cast, Expr, LogicalPlanBuilder, col, lit};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use kalam_arrow_results::wire_type_of;
use kalam_sql::Zone;
use kalam_sql::expr_tree::Origin;
use kalam_sql::functions::Type;

use super::cast_types::INSTANT;
use super::checked_arithmetic::checked_expr;
use super::functions::date_time::{as_intervals, time_type};
use super::functions::generate_series::SeriesValues;
use super::functions::scalar_function::Kernel as _;
use super::type_resolution::session_zone::{is_series_in_zone, series};
use super::type_resolution::{BIGINT_SERIES, resolve_constant};
use crate::error::Error;
use crate::limits::deep_expressions::add_checkpoints;
use crate::limits::repeated_operands::limit_repetition;

/// The name of the only column of a series.
const VALUE: &str = "value";

/// Returns the table that a call of a table function produces.
pub fn table_function(
    name: &str,
    args: Vec<Expr>,
    state: &SessionState,
) -> Result<Arc<dyn TableProvider>> {
    let name = name.to_ascii_lowercase();
    let function = state.table_functions().get(&name);
    let function = function.ok_or_else(|| {
        let message = format!("table function not found: `{name}`");
        Error::UndefinedFunction { message }.external()
    })?;
    let stream = |args: &[Expr]| {
        function.create_table_provider_with_args(TableFunctionArgs::new(args, state))
    };
    let (args, origin) = constants(args, state)?;
    let (start, stop, step) = match &args[..] {
        [
            Expr::Literal(start, _),
            Expr::Literal(stop, _),
            Expr::Literal(step, _),
        ] if [start, stop, step]
            .iter()
            .any(|value| value.data_type().is_temporal())
            && ![start, stop, step]
                .iter()
                .any(|value| value.data_type().is_numeric()) =>
        {
            (start, stop, step)
        }
        _ if args
            .iter()
            .filter_map(Expr::as_literal)
            .any(|own| own.data_type().is_decimal() || own.data_type().is_floating()) =>
        {
            let what = format!("{name} of decimals or floats");
            let hint = "scale a series of integers: SELECT n * 0.1 FROM generate_series(0, 3) AS n";
            return Err(Error::unsupported_with_hint(what, hint).external());
        }
        _ if origin > Origin::Plain => {
            let series = provider_as_source(stream(&args)?);
            let rows = LogicalPlanBuilder::scan(BIGINT_SERIES, series, None)?;
            return Ok(Arc::new(ViewTable::new(rows.build()?, None)));
        }
        _ => return stream(&args),
    };
    let types = [start, stop, step].map(|own| Type::Of(wire_type_of(&own.data_type())));
    if let Some(zone) = Zone::of_session()
        && name == "generate_series"
        && is_series_in_zone(&types)
    {
        let values = series(zone, args.clone()).alias(VALUE);
        let rows = LogicalPlanBuilder::empty(true).project([values])?;
        return Ok(Arc::new(ViewTable::new(
            rows.unnest_column(VALUE)?.build()?,
            None,
        )));
    }
    let nanos = ArrowType::Timestamp(TimeUnit::Nanosecond, None);
    let rows = match (start.cast_to(&nanos), stop.cast_to(&nanos)) {
        // Outside the range of nanosecond timestamps, the series is materialized as one list, which limits its length.
        (Err(_), _) | (_, Err(_)) if name == "generate_series" => {
            let values = SeriesValues.call(args.clone()).alias(VALUE);
            LogicalPlanBuilder::empty(true)
                .project([values])?
                .unnest_column(VALUE)?
        }
        (first, last) => {
            let step = ScalarValue::try_from_array(&as_intervals(&step.to_array()?)?, 0)?;
            let series = stream(&[lit(first?), lit(last?), lit(step)])?;
            // PostgreSQL converts a date to a timestamp with a time zone here.
            let is_instant = origin == Origin::Instant
                || [start, stop]
                    .iter()
                    .all(|own| own.data_type() == ArrowType::Date32);
            let field = Field::new(
                if is_instant { INSTANT } else { "" },
                time_type(&start.data_type()),
                true,
            );
            let value =
                Expr::Cast(Cast::new_from_field(col(VALUE).into(), field.into())).alias(VALUE);
            LogicalPlanBuilder::scan(&name, provider_as_source(series), None)?.project([value])?
        }
    };
    Ok(Arc::new(ViewTable::new(rows.build()?, None)))
}

/// Evaluates constant argument expressions to literals. Also returns the greatest of their origins.
fn constants(args: Vec<Expr>, state: &SessionState) -> Result<(Vec<Expr>, Origin)> {
    let context = SimplifyContext::builder()
        .with_config_options(Arc::clone(state.config_options()))
        .with_query_execution_start_time(state.execution_props().query_execution_start_time);
    let simplifier = ExprSimplifier::new(context.build());
    let (schema, mut origin) = (DFSchema::empty(), Origin::Plain);
    let constant = |arg| {
        let (arg, own) = resolve_constant(arg)?;
        origin = origin.max(own);
        let arg = simplifier.coerce(add_checkpoints(arg)?.data, &schema)?;
        simplifier.simplify(limit_repetition(checked_expr(arg, &schema)?)?.data)
    };
    let args = args.into_iter().map(constant).collect::<Result<_>>()?;
    Ok((args, origin))
}
