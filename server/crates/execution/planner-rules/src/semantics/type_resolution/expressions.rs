//! Resolves the types of one expression, bottom-up.

use std::iter::once;
use std::mem::take;
use std::sync::Arc;

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Column, DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::{InSubquery, SetComparison};
use datafusion::logical_expr::{
    Case, Cast, Expr, ExprSchemable as _, LogicalPlan, Operator, Subquery, TryCast, binary_expr,
};
use kalam_arrow_results::wire_type_of;
use kalam_link_core::{DataType, Value};
use kalam_segment::arrow_types::arrow_type;
use kalam_sql::Zone;
use kalam_sql::decimal_arithmetic::{Arithmetic, decimal_for_places, fits_double};
use kalam_sql::expr_tree::Origin;
use kalam_sql::functions;
use kalam_sql::functions::casts::{REJECT_ROUNDING, ROUND_JSON};
use kalam_sql::functions::is_fractional_in_postgres;

use super::common_types::{
    CoercionContext, as_interval, round_constants, unify, unify_alternatives,
};
use super::operand::{Operand, TypeInfo, decimal_literal};
use super::union_and_values::OutputColumns;
use super::{Input, ResolvedPlan, function_calls, json_values, session_zone, untyped_operands};
use crate::common::decimal_types::{decimal_type, digits_of};
use crate::common::plan_inspection::is_comparison;
use crate::limits::cancellation;
use crate::semantics::cast_types::{INSTANT, UNCONSTRAINED_DECIMAL};
use crate::semantics::declared_arrays::element_of;
use crate::semantics::functions::aggregates::{correct_in_groups, sort_distinct_values};
use crate::semantics::functions::array_call::ArrayCall;
use crate::semantics::functions::date_time::ArrowText;
use crate::semantics::functions::decimal_arithmetic::DecimalOperator;
use crate::semantics::functions::scalar_function::Kernel as _;
use crate::semantics::functions::shared::{self, resolve_call};
use crate::semantics::json_concat::json_concat;
use crate::semantics::sort_keys::correct_call_keys;
use crate::workarounds::range_frames::correct_range_frame;

const ARITHMETIC: [(Operator, Arithmetic); 5] = [
    (Operator::Plus, Arithmetic::Add),
    (Operator::Minus, Arithmetic::Subtract),
    (Operator::Multiply, Arithmetic::Multiply),
    (Operator::Divide, Arithmetic::Divide),
    (Operator::Modulo, Arithmetic::Remainder),
];

/// The columns and subqueries that the expressions of one plan node can refer to.
pub(super) struct ExprScope<'a> {
    /// The columns of the node's own inputs.
    pub schema: DFSchema,
    /// The inputs of the enclosing queries, followed by those of the node.
    pub inputs: &'a [Input],
    /// The node's subqueries, each with the origin of its value.
    pub subqueries: Vec<(Arc<LogicalPlan>, Origin)>,
}

impl<'a> ExprScope<'a> {
    pub const fn new(schema: DFSchema, inputs: &'a [Input]) -> Self {
        Self {
            schema,
            inputs,
            subqueries: Vec::new(),
        }
    }

    pub fn resolve(&self, mut expr: Expr) -> Result<(Expr, TypeInfo)> {
        sort_distinct_values(&mut expr);
        let is_marked = |item: &Expr| matches!(item, Expr::ScalarFunction(call) if call.name() == "list_argument");
        let was_array = matches!(&expr, Expr::InList(test) if test.list.iter().any(is_marked));
        let mut parts = Vec::new();
        let resolved = as_operator(expr).map_children(|part| {
            let (part, typed) = self.resolve(part)?;
            parts.push(typed);
            Ok(Transformed::yes(part))
        })?;
        cancellation::check()?;
        let mut expr = resolved.data;
        check_rounding(&mut expr, &mut parts, &self.schema);
        if let Expr::InList(test) = &mut expr
            && parts[0].data_type == ArrowType::Float32
        {
            round_constants(
                &mut Operand::all(&mut test.list, &mut parts[1..]),
                was_array,
            );
        }
        let is_instant = returns_instant(&expr, &parts);
        json_values::check_aggregate(&expr, &parts)?;
        json_values::resolve_call_keys(&mut expr, &parts);
        let zone = Zone::of_session();
        if let Some(zone) = zone
            && let Some(other) = session_zone::resolve(zone, &mut expr, &mut parts, &self.schema)?
        {
            expr = other;
        } else if let Some(other) = self.resolve_root(&mut expr, &mut parts)? {
            expr = other;
        }
        correct_call_keys(&mut expr, &self.schema);
        let mut typed = self.describe(&expr, &parts);
        if is_instant {
            typed = TypeInfo::new(typed.data_type, Origin::Instant);
        }
        // In another zone than UTC, an instant such as NOW() must differ from a local time by its type.
        if zone.is_some()
            && typed.origin == Origin::Instant
            && matches!(typed.data_type, ArrowType::Timestamp(_, None))
        {
            let (expr, typed) = (&mut expr, &mut typed);
            Operand { expr, typed }.cast(&arrow_type(DataType::DateTime));
        }
        if typed.data_type.is_list() {
            typed.element = element_of(&expr, &self.schema);
        }
        Ok((expr, typed))
    }

    /// Resolves the top node of `expr`, and returns its replacement if it needs one. Reduces `parts` to the operands
    /// that contribute to its value.
    fn resolve_root(&self, expr: &mut Expr, parts: &mut Vec<TypeInfo>) -> Result<Option<Expr>> {
        match expr {
            Expr::BinaryExpr(binary) => {
                let holds_json = [0, 1].map(|side: usize| parts[side].origin == Origin::Json);
                if let Some(call) = json_concat(binary, holds_json, &self.schema) {
                    return Ok(Some(call));
                }
                return operator(
                    binary.op,
                    &mut Operand::all([&mut *binary.left, &mut *binary.right], parts),
                );
            }
            Expr::InList(test) => {
                let mut operands = Operand::all(once(&mut *test.expr).chain(&mut test.list), parts);
                unify(&mut operands, CoercionContext::Comparison)?;
            }
            Expr::Between(test) => {
                let operands = [&mut *test.expr, &mut *test.low, &mut *test.high];
                unify(
                    &mut Operand::all(operands, parts),
                    CoercionContext::Comparison,
                )?;
            }
            Expr::InSubquery(InSubquery { expr, subquery, .. })
            | Expr::SetComparison(SetComparison { expr, subquery, .. }) => {
                self.compare_with_rows(
                    Operand {
                        expr,
                        typed: &mut parts[0],
                    },
                    subquery,
                )?;
            }
            // DataFusion would match the characters of UTF-8 instead of bytes, and ignore the escapes of `bytea`.
            Expr::Like(_) if parts.iter().any(|own| own.data_type == ArrowType::Binary) => {
                let hint = "match a string: convert_from(x, 'UTF8') or encode(x, 'hex')";
                return Err(
                    crate::error::Error::unsupported_with_hint("LIKE on BYTES", hint).external(),
                );
            }
            Expr::Case(case) => *parts = branches(case, parts)?,
            Expr::ScalarFunction(call) if ArrayCall::of(&call.func).is_some() => parts.clear(),
            Expr::ScalarFunction(call) if call.name() == "json_sort_key" => {
                return Ok(call.args.pop());
            }
            Expr::ScalarFunction(call) => {
                if functions::find(call.name()).is_some_and(functions::Function::needs_time_zone) {
                    let instants = Operand::all(&mut call.args, &mut *parts).into_iter();
                    for mut instant in instants.filter(|own| {
                        own.typed.origin == Origin::Instant && !own.data_type().is_list()
                    }) {
                        instant.cast(&arrow_type(DataType::DateTime));
                    }
                }
                let function = Arc::clone(&call.func);
                if let Some(variant) = function_calls::prepare_for_shared(
                    function.name(),
                    &mut Operand::all(&mut call.args, &mut *parts),
                ) {
                    return Ok(Some(variant));
                }
                let is_json = |index: usize| parts[index].origin <= Origin::Json;
                if let Some(shared) = resolve_call(call, is_json, &self.schema) {
                    return Ok(Some(shared));
                }
                return function_calls::scalar(
                    &call.func,
                    &mut Operand::all(&mut call.args, parts),
                );
            }
            Expr::AggregateFunction(call) => {
                parts.truncate(call.params.args.len());
                function_calls::aggregate(
                    &mut call.func,
                    call.params.distinct,
                    &mut Operand::all(&mut call.params.args, &mut *parts),
                )?;
                if let [argument] = &parts[..] {
                    correct_in_groups(&mut call.func, &argument.data_type, call.params.distinct);
                }
            }
            Expr::WindowFunction(call) => {
                parts.truncate(call.params.args.len());
                correct_range_frame(&mut call.params, &self.schema);
                function_calls::window(call, parts)?;
            }
            Expr::Cast(Cast { expr, field })
                if field.data_type().is_integer() && parts[0].origin == Origin::Json =>
            {
                **expr = shared::scalar_function(&ROUND_JSON).call(vec![take(expr)]);
            }
            Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => {
                if field.name() == UNCONSTRAINED_DECIMAL {
                    Arc::make_mut(field).set_data_type(unconstrained_decimal(expr, &parts[0]));
                }
                if matches!(field.data_type(), ArrowType::Timestamp(_, None))
                    && !field.metadata().is_empty()
                    && parts[0].data_type.is_string()
                {
                    drop_offset(expr);
                }
                function_calls::cast_input(
                    Operand {
                        expr,
                        typed: &mut parts[0],
                    },
                    field.data_type(),
                );
            }
            Expr::OuterReferenceColumn(..) => self.update_outer(expr),
            _ => {}
        }
        Ok(None)
    }

    /// Returns the type and origin of a resolved expression whose value is computed from `parts`.
    pub fn describe(&self, expr: &Expr, parts: &[TypeInfo]) -> TypeInfo {
        if is_condition(expr) {
            return TypeInfo::new(ArrowType::Boolean, Origin::Plain);
        }
        // `None` stands for [`Origin::Declared`].
        let operand_origin = match expr {
            Expr::Column(column) | Expr::OuterReferenceColumn(_, column) => {
                self.find(column).map(|(input, at)| input.origins[at])
            }
            Expr::Literal(value, _) if value.data_type().is_floating() => None,
            Expr::Literal(ScalarValue::Int64(Some(number)), _)
                if i32::try_from(*number).is_err() =>
            {
                None
            }
            Expr::Literal(..) => decimal_literal(expr)
                .is_none_or(fits_double)
                .then_some(Origin::Literal),
            Expr::Cast(Cast { field, .. })
                if field.name() == UNCONSTRAINED_DECIMAL
                    && *field.data_type()
                        == arrow_type(kalam_sql::unconstrained_decimal(None, None)) =>
            {
                Some(Origin::Unconstrained)
            }
            Expr::Cast(_) | Expr::TryCast(_) if !is_implicit_cast(expr) => None,
            Expr::ScalarSubquery(subquery) => Some(self.origin_of(subquery)),
            Expr::ScalarFunction(call) if call.name() == "date_part" => Some(Origin::Extracted),
            Expr::AggregateFunction(call) if call.func.name() == "count" => None,
            Expr::WindowFunction(call) if call.fun.name() == "count" => None,
            Expr::AggregateFunction(call) if call.func.name() == "sum" => origin_of_sum(parts),
            Expr::WindowFunction(call) if call.fun.name() == "sum" => origin_of_sum(parts),
            _ => parts.iter().map(|part| part.origin).max(),
        };
        let data_type = expr.get_type(&self.schema).unwrap_or(ArrowType::Null);
        if data_type.is_integer()
            && matches!(expr, Expr::ScalarFunction(call) if is_fractional_in_postgres(call.name()))
        {
            return TypeInfo::new(data_type, Origin::Extracted);
        }
        if data_type.is_string()
            && (json_values::selects_json(expr, parts)
                || json_values::is_json(expr, operand_origin, &self.schema))
        {
            return TypeInfo::new(data_type, Origin::Json);
        }
        if data_type.is_string()
            && let Some(origin) =
                untyped_operands::string_origin(expr, operand_origin, parts, &self.schema)
        {
            return TypeInfo::new(data_type, origin);
        }
        // The list passes the origin on to the values that `unnest` returns.
        if data_type.is_list() && has_bigint_elements(expr, parts) {
            return TypeInfo {
                data_type,
                origin: Origin::BigInt,
                element: None,
            };
        }
        if data_type.is_list() && json_values::is_json_list(expr, operand_origin, parts) {
            return TypeInfo::new(data_type, Origin::JsonList);
        }
        TypeInfo::new(
            data_type,
            operand_origin.unwrap_or_default().max(Origin::Plain),
        )
    }

    /// Updates a reference to a column of an outer query with that column's resolved type.
    pub fn update_outer(&self, expr: &mut Expr) {
        if let Expr::OuterReferenceColumn(field, column) = expr
            && let Some((input, at)) = self.find(column)
        {
            Arc::make_mut(field).set_data_type(input.schema.field(at).data_type().clone());
        }
    }

    fn find(&self, column: &Column) -> Option<(&Input, usize)> {
        self.inputs
            .iter()
            .rev()
            .find_map(|input| Some((input, input.schema.maybe_index_of_column(column)?)))
    }

    fn origin_of(&self, subquery: &Subquery) -> Origin {
        let known = self
            .subqueries
            .iter()
            .find(|(plan, _)| Arc::ptr_eq(plan, &subquery.subquery));
        known.map(|(_, origin)| *origin).unwrap_or_default()
    }

    fn compare_with_rows(&self, value: Operand<'_>, subquery: &mut Subquery) -> Result<()> {
        let plan = LogicalPlan::clone(&subquery.subquery);
        let origins = vec![self.origin_of(subquery); plan.schema().fields().len()];
        let mut rows = OutputColumns::of(ResolvedPlan { plan, origins });
        // The constants in a subquery have the type TEXT, whose trailing spaces count.
        if value.typed.origin == Origin::Char {
            value.typed.origin = Origin::Plain;
        }
        unify(&mut [value, rows.operand(0)], CoercionContext::Comparison)?;
        subquery.subquery = Arc::new(rows.finish()?.plan);
        Ok(())
    }
}

/// Returns whether a list is a series of integers that are BIGINTs in PostgreSQL too.
fn has_bigint_elements(list: &Expr, parts: &[TypeInfo]) -> bool {
    let is_bigint = |own: &TypeInfo| own.data_type.is_integer() && own.origin > Origin::Plain;
    match (list, parts) {
        (Expr::Alias(_), [inner]) => inner.origin == Origin::BigInt,
        (Expr::ScalarFunction(call), _) => {
            call.name() == "series_values" && parts.iter().any(is_bigint)
        }
        _ => false,
    }
}

/// Returns whether an expression has a time zone in PostgreSQL, although its operands have none.
fn returns_instant(expr: &Expr, parts: &[TypeInfo]) -> bool {
    match expr {
        Expr::ScalarFunction(call) => match (call.name(), parts) {
            ("date_trunc", [_, time]) => time.data_type == ArrowType::Date32,
            ("series_values", [start, stop, _]) => {
                let is_local = matches!(stop.data_type, ArrowType::Timestamp(_, None))
                    && stop.origin != Origin::Instant;
                start.data_type == ArrowType::Date32 && !is_local
            }
            (name, _) => matches!(name, "now" | "clock_timestamp" | "to_timestamp"),
        },
        Expr::Cast(cast) => cast.field.name() == INSTANT,
        _ => false,
    }
}

/// Returns whether `expr` is known to be boolean. Asking DataFusion for its type would traverse the whole expression
/// again.
pub(super) fn is_condition(expr: &Expr) -> bool {
    match expr {
        Expr::BinaryExpr(binary) => binary.op.is_logic_operator() || is_comparison(binary.op),
        other => matches!(other, Expr::InList(_)),
    }
}

/// Returns whether DataFusion inserted the cast. An explicit cast to a column type records that type in its metadata.
pub(super) fn is_implicit_cast(expr: &Expr) -> bool {
    matches!(expr, Expr::Cast(cast) if cast.field.metadata().is_empty())
}

/// Turns a decimal operator call, which was planned before its operand types were known, back into the original
/// operator.
fn as_operator(mut expr: Expr) -> Expr {
    if let Expr::ScalarFunction(call) = &mut expr
        && let Some(DecimalOperator(planned)) = DecimalOperator::of(&call.func)
        && let Some((operator, _)) = ARITHMETIC.iter().find(|(_, own)| own == planned)
    {
        return binary_expr(take(&mut call.args[0]), *operator, take(&mut call.args[1]));
    }
    expr
}

/// Makes a cast of a string to NUMERIC fail instead of rounding. As the first argument of `round` or `trunc`, a cast of a string or
/// a float instead keeps the places that they need.
fn check_rounding(expr: &mut Expr, parts: &mut [TypeInfo], schema: &DFSchema) {
    match expr {
        Expr::Cast(Cast { expr: input, field })
            if field.name() == UNCONSTRAINED_DECIMAL
                && parts[0].data_type.is_string()
                && input.as_literal().is_none() =>
        {
            **input = shared::scalar_function(&REJECT_ROUNDING).call(vec![take(input)]);
        }
        Expr::ScalarFunction(call) if matches!(call.name(), "round" | "trunc") => {
            let wider = match call.args.get(1).and_then(Expr::as_literal) {
                Some(ScalarValue::Int64(Some(places))) => decimal_for_places(*places),
                _ => None,
            };
            if let Some(Expr::Cast(cast)) = call.args.first_mut()
                && cast.field.name() == UNCONSTRAINED_DECIMAL
                && cast.expr.as_literal().is_none()
            {
                let mut is_rounded =
                    (cast.expr.get_type(schema)).is_ok_and(|own| own.is_floating());
                if let Expr::ScalarFunction(check) = &mut *cast.expr
                    && check.name() == REJECT_ROUNDING.name()
                {
                    let input = take(&mut check.args[0]);
                    *cast.expr = input;
                    is_rounded = true;
                }
                if is_rounded && let Some(wider) = wider {
                    Arc::make_mut(&mut cast.field).set_data_type(arrow_type(wider));
                    parts[0] = TypeInfo::new(arrow_type(wider), Origin::Declared);
                }
            }
        }
        _ => {}
    }
}

/// Removes the offset from a string that is explicitly cast to TIMESTAMP.
fn drop_offset(input: &mut Expr) {
    match input {
        Expr::Literal(ScalarValue::Utf8(Some(text)), _) => {
            if let Some(local) = ArrowText::LocalTimestamp.rewrite(text) {
                *text = local;
            }
        }
        _ => *input = ArrowText::LocalTimestamp.call(vec![take(input)]),
    }
}

fn unconstrained_decimal(input: &Expr, typed: &TypeInfo) -> ArrowType {
    let literal = match input.as_literal() {
        Some(ScalarValue::Utf8(text)) => text.clone().map(Value::Text),
        Some(ScalarValue::Float64(number)) => number.map(Value::Double),
        _ => None,
    };
    let own = wire_type_of(&typed.data_type);
    arrow_type(kalam_sql::unconstrained_decimal(
        Some(own),
        literal.as_ref(),
    ))
}

fn origin_of_sum(arguments: &[TypeInfo]) -> Option<Origin> {
    let origin = arguments.first()?.origin;
    origin.of_sum().or(Some(origin))
}

fn operator(operator: Operator, sides: &mut [Operand<'_>]) -> Result<Option<Expr>> {
    if let Some((_, own)) = ARITHMETIC.iter().find(|(written, _)| *written == operator) {
        return arithmetic(*own, sides);
    }
    match operator {
        Operator::StringConcat => function_calls::prepare_for_concat(sides),
        Operator::RegexMatch
        | Operator::RegexIMatch
        | Operator::RegexNotMatch
        | Operator::RegexNotIMatch => {
            function_calls::translate_anchors(&mut sides[1])?;
            function_calls::dot_matches_newline(&mut sides[1]);
        }
        _ if is_comparison(operator) => unify(sides, CoercionContext::Comparison)?,
        _ => {}
    }
    Ok(None)
}

fn arithmetic(operator: Arithmetic, sides: &mut [Operand<'_>]) -> Result<Option<Expr>> {
    if operator == Arithmetic::Divide
        && sides.iter().all(|side| side.data_type().is_integer())
        && sides.iter().map(|side| side.typed.origin).max() == Some(Origin::MaybeExtracted)
    {
        let what = "this division of a USING column whose sides have different types";
        let hint = "cast the column to NUMERIC to keep the fraction, or join with ON";
        return Err(crate::error::Error::unsupported_with_hint(what, hint).external());
    }
    for side in sides.iter_mut() {
        if operator == Arithmetic::Divide
            && side.typed.origin == Origin::Extracted
            && let Some(digits) = digits_of(side.data_type())
        {
            side.cast(&decimal_type(digits));
        }
    }
    // A sum of two differences would carry its hours into days.
    if sides.iter().all(|side| {
        matches!(
            side.data_type(),
            ArrowType::Duration(_) | ArrowType::Interval(_)
        )
    }) {
        sides.iter_mut().for_each(as_interval);
    }
    let divides = matches!(operator, Arithmetic::Divide | Arithmetic::Remainder);
    unify(
        sides,
        if divides {
            CoercionContext::Division
        } else {
            CoercionContext::Arithmetic
        },
    )?;
    let is_exact =
        |side: &Operand<'_>| digits_of(side.data_type()).is_some() || side.data_type().is_null();
    let is_decimal_arithmetic = sides.iter().any(Operand::is_decimal) && sides.iter().all(is_exact);
    Ok(is_decimal_arithmetic.then(|| function_calls::call(DecimalOperator(operator), sides)))
}

/// Resolves a CASE expression and returns the types of its results.
fn branches(case: &mut Case, parts: &mut [TypeInfo]) -> Result<Vec<TypeInfo>> {
    let mut parts = parts.iter_mut();
    let mut compared = Operand::all(case.expr.as_deref_mut(), &mut parts);
    let mut results = Vec::new();
    for (when, then) in &mut case.when_then_expr {
        compared.extend(Operand::all([&mut **when], &mut parts));
        results.extend(Operand::all([&mut **then], &mut parts));
    }
    results.extend(Operand::all(case.else_expr.as_deref_mut(), parts));
    unify(&mut compared, CoercionContext::Comparison)?;
    unify_alternatives(&mut results, CoercionContext::Branches)?;
    Ok(results.iter().map(|result| result.typed.clone()).collect())
}
