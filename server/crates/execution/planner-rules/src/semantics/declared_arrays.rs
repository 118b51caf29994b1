//! Plans the expressions on array columns and on casts to an array type. The other operands take their element type.
//!
//! Lists without a declared type, such as the result of `array_agg`, keep DataFusion's functions. DataFusion shows only
//! operators and subscripts to an expression planner, so the other expressions are first wrapped in a marker operator.
//! A marked choice between other values goes to [`cast_untyped`].

use std::collections::HashMap;
use std::mem::take;
use std::ops::ControlFlow;

use arrow::datatypes::{DataType as ArrowType, Field};
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{DFSchema, Result, ScalarValue, not_impl_err, plan_err};
use datafusion::logical_expr::planner::{
    ExprPlanner, PlannerResult, RawBinaryExpr, RawFieldAccessExpr,
};
use datafusion::logical_expr::{Cast, Expr, ExprSchemable as _, GetFieldAccess, LogicalPlan, lit};
use kalam_arrow_results::{declared_type, list_field, wire_type, wire_type_of};
use kalam_model::{ColumnType, DataType, DeclaredType};
use kalam_segment::arrow_types::{DECLARED_METADATA, arrow_type, typed_field};
use kalam_sql::array_operation::ArrayOperation as Op;
use kalam_sql::ast::{self, BinaryOperator};
use kalam_sql::expr_tree::simple_call;
use kalam_sql::functions::syntax::string_literal;
use kalam_sql::{cast_type, element_type, parameter_index, walk};

use super::functions::array_call::ArrayCall;
use super::functions::scalar_function::sql_error;
use super::syntax::expression_builders::{binary, take as take_expr};
use super::untyped_casts::cast_untyped;
use crate::common::identifiers::unqualified_name;
use crate::common::preserve_column_names::rewrite_expressions;

/// The marker. Its right operand is the comparison of an ALL, or an empty string.
const MARKER: &str = "may use arrays";

/// The functions that convert any argument to its text.
const FORMATTERS: [&str; 3] = ["concat", "concat_ws", "format"];

/// The functions other than `coalesce` whose untyped arguments take the type of the other arguments.
const CHOICES: [&str; 3] = ["nullif", "greatest", "least"];

/// Wraps the expressions that [`DeclaredArrays`] must see. ANY must already have been rewritten to ALL.
pub(super) fn mark_array_expressions(query: &mut ast::Query) {
    use ast::Expr as E;
    let _ = walk::expressions_mut(query, |expr| {
        let mut comparison = String::new();
        let is_marked = match &*expr {
            E::AllOp { compare_op, .. } => {
                comparison = compare_op.to_string();
                true
            }
            E::Cast { data_type, .. } => {
                element_type(data_type).is_some()
                    || matches!(cast_type(data_type), Ok(DataType::Text | DataType::Json))
            }
            E::Function(call) => unqualified_name(&call.name).is_some_and(|name| {
                name == "coalesce"
                    || (CHOICES.contains(&&*name) && has_untyped_argument(call))
                    || FORMATTERS.contains(&&*name)
                    || (1..=3).any(|count| Op::of_function(&name, count).is_some())
            }),
            // `strip_values_metadata` relies on `CASE WHEN true` to drop the type.
            E::Case { conditions, .. } => conditions
                .iter()
                .any(|when| !matches!(when.condition, E::Value(_))),
            other => matches!(other, E::IsDistinctFrom(..) | E::IsNotDistinctFrom(..)),
        };
        if is_marked {
            mark(expr, comparison);
        }
        ControlFlow::<()>::Continue(())
    });
    if let ast::SetExpr::Select(select) = &mut *query.body {
        for item in &mut select.projection {
            if let ast::SelectItem::ExprWithAlias { expr, .. } = item {
                mark_array_agg(expr);
            }
        }
    }
}

/// Marks a result column that is a call of `array_agg`, also as the only column of a subquery.
fn mark_array_agg(column: &mut ast::Expr) {
    use ast::SelectItem::{ExprWithAlias, UnnamedExpr};
    match column {
        ast::Expr::Function(call)
            if unqualified_name(&call.name).as_deref() == Some("array_agg") =>
        {
            mark(column, String::new());
        }
        ast::Expr::Nested(inner) => mark_array_agg(inner),
        ast::Expr::Subquery(query) => {
            if let ast::SetExpr::Select(select) = &mut *query.body
                && let [UnnamedExpr(only) | ExprWithAlias { expr: only, .. }] =
                    &mut select.projection[..]
            {
                mark_array_agg(only);
            }
        }
        _ => {}
    }
}

fn has_untyped_argument(call: &ast::Function) -> bool {
    let is_untyped = |argument: &&ast::Expr| {
        string_literal(argument).is_some() || parameter_index(argument).is_some()
    };
    simple_call(call).is_some_and(|(_, arguments)| arguments.iter().any(is_untyped))
}

/// Wraps one expression. An IN list stands for a comparison with an array of TEXT.
pub(super) fn mark(expr: &mut ast::Expr, comparison: String) {
    let comparison = ast::Expr::value(ast::Value::SingleQuotedString(comparison));
    *expr = binary(
        take_expr(expr),
        BinaryOperator::Custom(MARKER.to_owned()),
        comparison,
    );
}

/// The expression planner. It must come before all others.
#[derive(Debug)]
pub(super) struct DeclaredArrays;

impl ExprPlanner for DeclaredArrays {
    fn plan_binary_op(
        &self,
        mut expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        use BinaryOperator as B;
        let RawBinaryExpr { op, left, right } = &mut expr;
        let planned = match &*op {
            B::Custom(name) if name == MARKER => {
                let comparison = right.as_literal().and_then(|own| own.try_as_str()?);
                let planned = marked(left, comparison.unwrap_or_default(), schema)?;
                Some(planned.unwrap_or_else(|| take(left)))
            }
            B::PGOverlap if !may_be_array(left, schema) || !may_be_array(right, schema) => {
                return plan_err!("the operands of `&&` must be arrays");
            }
            B::Eq | B::NotEq => compared(left, right, schema)?,
            B::Lt | B::LtEq | B::Gt | B::GtEq => {
                compared(left, right, schema)?;
                call(Op::of_operator(op, [true; 2]), vec![left, right], schema)?
            }
            B::StringConcat if let Some(list) = list_beside_null(left, right, schema) => Some(list),
            B::StringConcat | B::AtArrow | B::ArrowAt | B::PGOverlap
                if element_of(left, schema)
                    .or_else(|| element_of(right, schema))
                    .is_some() =>
            {
                let may_be_array = [may_be_array(left, schema), may_be_array(right, schema)];
                let Some(operation) = Op::of_operator(op, may_be_array) else {
                    return not_impl_err!(
                        "`{op}` between an array and another type is not supported"
                    );
                };
                call(Some(operation), vec![left, right], schema)?
            }
            _ => None,
        };
        Ok(planned.map_or(PlannerResult::Original(expr), PlannerResult::Planned))
    }

    fn plan_field_access(
        &self,
        mut access: RawFieldAccessExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawFieldAccessExpr>> {
        let array = &mut access.expr;
        let planned = match &mut access.field_access {
            GetFieldAccess::ListIndex { key } => {
                call(Some(Op::Subscript), vec![array, key], schema)?
            }
            GetFieldAccess::ListRange {
                start,
                stop,
                stride,
            } if **stride == lit(1_i64) => call(Some(Op::Slice), vec![array, start, stop], schema)?,
            _ => None,
        };
        Ok(planned.map_or(PlannerResult::Original(access), PlannerResult::Planned))
    }
}

/// Restores a type such as UUID, which the elements lose in `unnest`. DataFusion puts a projection above each `unnest`.
/// Rejects elements that are arrays, because PostgreSQL returns the elements of all dimensions.
pub(super) fn type_unnested_elements(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut fields = HashMap::new();
    if let LogicalPlan::Projection(projection) = &plan
        && let LogicalPlan::Unnest(unnest) = &*projection.input
    {
        for (index, list) in &unnest.list_type_columns {
            let output = (unnest.schema).field_with_unqualified_name(&list.output_column.name);
            if output.is_ok_and(|field| matches!(field.data_type(), ArrowType::List(_))) {
                return not_impl_err!(
                    "unnest of an array with several dimensions is not supported: write unnest(flatten(array))"
                );
            }
            if let Some(element) = element_in(unnest.input.schema().field(*index))
                && element != wire_type_of(&arrow_type(element.data_type)).into()
            {
                fields.insert(list.output_column.clone(), element);
            }
        }
    }
    if fields.is_empty() {
        return Ok(plan);
    }
    let typed = |expr: Expr| {
        Ok(
            match expr.try_as_col().and_then(|column| fields.get(column)) {
                Some(element) => {
                    let single = ArrayCall::call(Op::Build, element, vec![expr]);
                    Transformed::yes(ArrayCall::call(
                        Op::Subscript,
                        element,
                        vec![single, lit(1)],
                    ))
                }
                None => Transformed::no(expr),
            },
        )
    };
    rewrite_expressions(plan, |expr| expr.transform_up(typed))?
        .data
        .recompute_schema()
}

/// Returns the replacement of a marked expression, if it needs one.
fn marked(expr: &mut Expr, comparison: &str, schema: &DFSchema) -> Result<Option<Expr>> {
    let choices: Vec<&mut Expr> = match &mut *expr {
        Expr::Alias(alias) => return marked(&mut alias.expr, comparison, schema),
        Expr::Cast(Cast { expr, field }) if field.data_type().is_string() => {
            let text = call(Some(Op::ToText), vec![expr], schema)?;
            if text.is_some() && wire_type(field) == DataType::Json {
                return plan_err!("an array cannot be cast to JSON: use to_json");
            }
            return Ok(text);
        }
        Expr::Cast(Cast { expr, field }) => return cast(expr, field, schema),
        // The result column of `array_agg` keeps an element type that Arrow lacks.
        Expr::AggregateFunction(call) if call.params.args.len() == 1 => {
            let (_, field) = call.params.args[0].to_field(schema)?;
            let element = ColumnType {
                declared: declared_type(&field),
                ..wire_type(&field).value_type().into()
            };
            let is_lost = field.data_type().is_string() && element.data_type != DataType::Text;
            return Ok(is_lost.then(|| ArrayCall::call(Op::Cast, &element, vec![take(expr)])));
        }
        Expr::BinaryExpr(test) => return compared(&mut test.left, &mut test.right, schema),
        // The type makes a comparison with citext respect case.
        Expr::InList(test) => {
            for item in &mut test.list {
                if let Expr::Literal(_, metadata) = item {
                    *metadata = Some((&typed_field("", DataType::Text, true)).into());
                }
            }
            return Ok(None);
        }
        Expr::ScalarFunction(function) if FORMATTERS.contains(&function.name()) => {
            for argument in &mut function.args {
                if let Some(text) = call(Some(Op::ToText), vec![&mut *argument], schema)? {
                    *argument = text;
                }
            }
            return Ok(None);
        }
        Expr::ScalarFunction(function) => {
            if function.name() == "array_concat"
                && let [left, right] = &mut function.args[..]
                && let Some(list) = list_beside_null(left, right, schema)
            {
                return Ok(Some(list));
            }
            if let operation @ Some(_) = Op::of_function(function.name(), function.args.len()) {
                return call(operation, function.args.iter_mut().collect(), schema);
            }
            if CHOICES.contains(&function.name()) {
                return cast_untyped(function.args.iter_mut().collect(), schema).map(|()| None);
            }
            let is_choice = function.name() == "coalesce";
            function.args.iter_mut().filter(|_| is_choice).collect()
        }
        // DataFusion has expanded ALL to a CASE, whose first and third conditions test the operands for NULL.
        Expr::Case(case) if !comparison.is_empty() => {
            if let [(first, _), _, (third, _), ..] = &mut case.when_then_expr[..]
                && let (Expr::IsNull(array), Expr::IsNull(value)) = (&mut **first, &mut **third)
            {
                // `= ANY($1)` is planned before its array is expanded, when a statement is prepared.
                if is_untyped_array(array) && comparison != "<>" {
                    return Err(sql_error(kalam_sql::Error::Invalid {
                        message: "the array in ANY or ALL has no type".to_owned(),
                        hint: Some("cast the array, as in `n > ALL($1::bigint[])`"),
                    }));
                }
                return call(Op::quantified(comparison, true), vec![value, array], schema);
            }
            return Ok(None);
        }
        Expr::Case(case) => {
            let results = case
                .when_then_expr
                .iter_mut()
                .map(|(_, result)| &mut **result);
            results.chain(case.else_expr.as_deref_mut()).collect()
        }
        _ => return Ok(None),
    };
    if choices.iter().all(|own| element_of(own, schema).is_none()) {
        return cast_untyped(choices, schema).map(|()| None);
    }
    Ok(unify(choices, schema).map(|element| ArrayCall::call(Op::Cast, &element, vec![take(expr)])))
}

fn cast(input: &mut Expr, target: &Field, schema: &DFSchema) -> Result<Option<Expr>> {
    let declared =
        declared_type(target).filter(|_| target.metadata().contains_key(DECLARED_METADATA));
    let own = input.get_type(schema)?;
    let is_nested = matches!(&own, ArrowType::List(item) if item.data_type().is_nested());
    let element = declared.as_ref().and_then(|own| own.element());
    // Arrow would convert each inner array to one string.
    if matches!(&own, ArrowType::List(item) if item.data_type().is_list())
        && element.is_some_and(|own| own.data_type == DataType::Text)
    {
        return not_impl_err!(
            "a cast of an array with several dimensions to TEXT[] is not supported"
        );
    }
    match element.filter(|_| !is_nested) {
        Some(element) => Ok(Some(as_array(input, element, schema))),
        None if own.is_list() => Ok(None),
        None => not_impl_err!("a cast to this array type is not supported"),
    }
}

/// Converts the operands of a comparison, which itself needs no replacement.
fn compared(left: &mut Expr, right: &mut Expr, schema: &DFSchema) -> Result<Option<Expr>> {
    if let Some(element) = unify(vec![left, right], schema) {
        Op::Contains.check(element.data_type).map_err(sql_error)?;
    }
    Ok(None)
}

/// Converts the operands to the type of the first array among them, and returns its element type.
fn unify(operands: Vec<&mut Expr>, schema: &DFSchema) -> Option<ColumnType> {
    let element = operands
        .iter()
        .find_map(|operand| element_of(operand, schema))?;
    for operand in operands {
        *operand = as_array(operand, &element, schema);
    }
    Some(element)
}

fn call(
    operation: Option<Op>,
    operands: Vec<&mut Expr>,
    schema: &DFSchema,
) -> Result<Option<Expr>> {
    let Some(operation) = operation.filter(|own| !own.returns_counts()) else {
        return Ok(None);
    };
    let arrays = (0..operands.len()).filter(|position| operation.takes_array(*position));
    let arrays = Vec::from_iter(arrays.map(|position| &*operands[position]));
    let declared = arrays.iter().find_map(|array| element_of(array, schema));
    let Some(element) = declared
        .or_else(|| corrected_element(operation, &arrays, schema))
        .or_else(|| searched_element(operation, &operands, schema))
    else {
        return Ok(None);
    };
    // The labels of an enum are ordered later.
    if matches!(operation, Op::Compare(_))
        && matches!(element.declared, Some(DeclaredType::Enum(_)))
    {
        return Ok(None);
    }
    operation.check(element.data_type).map_err(sql_error)?;
    let arguments = operands.into_iter().enumerate().map(|(position, operand)| {
        match operation.takes_array(position) {
            true => as_array(operand, &element, schema),
            false => argument(
                operand,
                typed_field(
                    "",
                    operation.scalar_type(position).unwrap_or(element.data_type),
                    true,
                ),
            ),
        }
    });
    Ok(Some(ArrayCall::call(
        operation,
        &element,
        arguments.collect(),
    )))
}

const fn is_untyped_array(array: &Expr) -> bool {
    matches!(
        array,
        Expr::Placeholder(_) | Expr::Literal(ScalarValue::Utf8(_), _)
    )
}

/// Returns the type of the value that is searched for in an untyped array, as in `array_position($1, id)`.
fn searched_element(
    operation: Op,
    operands: &[&mut Expr],
    schema: &DFSchema,
) -> Option<ColumnType> {
    let is_search = matches!(operation, Op::Position | Op::PositionFrom | Op::Positions);
    (is_search && is_untyped_array(operands.first()?)).then_some(())?;
    let value = match &**operands.get(1)? {
        Expr::ScalarFunction(call) if is_wrapper(call) => &call.args[0],
        other => other,
    };
    let (_, field) = value.to_field(schema).ok()?;
    let is_scalar = !field.data_type().is_null() && !field.data_type().is_nested();
    is_scalar.then(|| wire_type(&field).into())
}

/// Returns the element type of lists without a declared type, if DataFusion's operation differs from PostgreSQL's for them.
fn corrected_element(operation: Op, lists: &[&Expr], schema: &DFSchema) -> Option<ColumnType> {
    let element = |list: &&Expr| match list.get_type(schema).ok()? {
        ArrowType::List(item) if item.data_type().is_integer() => Some(DataType::BigInt),
        ArrowType::List(item) if item.data_type().is_string() => Some(DataType::Text),
        ArrowType::List(item)
            if matches!(
                item.data_type(),
                ArrowType::Boolean | ArrowType::Timestamp(..)
            ) =>
        {
            Some(wire_type_of(item.data_type()))
        }
        _ => None,
    };
    // An operator never returns a list, and computing the type of a long chain of operators is slow.
    let has_operator = lists.iter().any(|list| matches!(list, Expr::BinaryExpr(_)));
    (matches!(operation, Op::Join | Op::PositionFrom | Op::Compare(_)) && !has_operator)
        .then_some(())?;
    let first = element(&lists[0])?;
    let differs = operation != Op::Join || !matches!(first, DataType::BigInt | DataType::Text);
    (differs && lists[1..].iter().all(|list| element(list) == Some(first))).then(|| first.into())
}

/// Moves a list out of a concatenation whose other operand is a bare NULL.
fn list_beside_null(left: &mut Expr, right: &mut Expr, schema: &DFSchema) -> Option<Expr> {
    let null = lit(ScalarValue::Null);
    let other = match (*left == null, *right == null) {
        (_, true) => left,
        (true, _) => right,
        _ => return None,
    };
    is_list(other, schema).then(|| take(other))
}

fn is_list(expr: &Expr, schema: &DFSchema) -> bool {
    matches!(expr.get_type(schema), Ok(ArrowType::List(_)))
}

fn as_array(expr: &mut Expr, element: &ColumnType, schema: &DFSchema) -> Expr {
    match argument(expr, list_field(element.clone())) {
        Expr::ScalarFunction(mut list) if list.name() == "make_array" && !list.args.is_empty() => {
            let items = list
                .args
                .iter_mut()
                .map(|item| argument(item, typed_field("", element.data_type, true)));
            ArrayCall::call(Op::Build, element, items.collect())
        }
        array if element_of(&array, schema).as_ref() == Some(element) => array,
        other => ArrayCall::call(Op::Cast, element, vec![other]),
    }
}

/// Moves an operand out of its expression. A parameter gets the `expected` type.
fn argument(expr: &mut Expr, expected: Field) -> Expr {
    match expr {
        Expr::ScalarFunction(call) if is_wrapper(call) => {
            return argument(&mut call.args[0], expected);
        }
        Expr::Placeholder(parameter) => parameter.field = Some(expected.into()),
        _ => {}
    }
    take(expr)
}

fn is_wrapper(call: &datafusion::logical_expr::expr::ScalarFunction) -> bool {
    call.name() == "list_argument" && call.args.len() == 1
}

fn may_be_array(expr: &Expr, schema: &DFSchema) -> bool {
    matches!(
        expr,
        Expr::Placeholder(_) | Expr::Literal(ScalarValue::Null | ScalarValue::Utf8(_), _)
    ) || is_list(expr, schema)
}

/// Returns the declared element type of an array, without a length limit.
pub(super) fn element_of(expr: &Expr, schema: &DFSchema) -> Option<ColumnType> {
    match expr {
        Expr::ScalarFunction(call) if is_wrapper(call) => element_of(&call.args[0], schema),
        Expr::ScalarFunction(call) => {
            let call = ArrayCall::of(&call.func).filter(|call| call.operation.returns_array())?;
            Some(unlimited(&call.element))
        }
        Expr::Column(column) => element_in(schema.field(schema.maybe_index_of_column(column)?)),
        Expr::OuterReferenceColumn(field, _) => element_in(field),
        Expr::ScalarSubquery(query) => element_in(query.subquery.schema().fields().first()?),
        _ => None,
    }
}

pub(super) fn element_in(field: &Field) -> Option<ColumnType> {
    let is_flat =
        matches!(field.data_type(), ArrowType::List(item) if !item.data_type().is_nested());
    if !is_flat || !field.metadata().contains_key(DECLARED_METADATA) {
        return None;
    }
    declared_type(field)?.element().map(unlimited)
}

fn unlimited(element: &ColumnType) -> ColumnType {
    ColumnType {
        max_chars: None,
        ..element.clone()
    }
}
