//! Infers the types of a query's parameters before their values are known.

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, Operator};
use kalam_arrow_results::declared_type;
use kalam_model::{DataType, ErrorCode};
use kalam_planner_rules::without_untyped_cast;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::arrow_conversion::kalam_type;
use kalam_sql::{ParameterType, ast, text_search_call};

use super::{NameScope, StatementContext, compared, patterns, row_counts, vectors, with_literals};

/// Returns placeholders with their types. The first entry for a placeholder takes precedence. `context` has a sample value
/// for each parameter.
pub(crate) fn find(
    scope: &NameScope<'_>,
    query: &ast::Query,
    context: &StatementContext,
) -> Result<Vec<(String, ParameterType)>, Error> {
    let mut found = Vec::from_iter(
        patterns(query)
            .into_iter()
            .map(|name| (name, DataType::Text.into())),
    );
    found.extend(
        row_counts(query)
            .into_iter()
            .map(|name| (name, DataType::BigInt.into())),
    );
    let query = text_search_call::bind_queries(query, &context.eval(&scope.caller.user))?;
    let plan = scope.plan(&query, &context.namespace).or_else(|_| {
        let kept = &(&compared(&query) | &vectors(&query)) | &row_counts(&query);
        scope.plan_uncached(&with_literals(&query, context, &kept), &context.namespace)
    });
    let plan = match plan {
        Ok(plan) => plan,
        // The query may need the real values. If it is invalid, its execution reports that.
        Err(error)
            if matches!(
                error.code(),
                ErrorCode::InvalidSql | ErrorCode::SqlExecutionError | ErrorCode::Unsupported
            ) =>
        {
            return Ok(found);
        }
        Err(error) => return Err(error),
    };
    plan.apply_with_subqueries(|node| {
        let schema = merge_schema(&node.inputs());
        node.apply_expressions(|expr| {
            expr.apply(|expr| {
                collect(expr, &schema, &mut found);
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })
    .map_err(|error| scope.convert_error(error))?;
    Ok(found)
}

/// Gives each placeholder in a group of operands the group's first known type.
fn collect(expr: &Expr, schema: &DFSchema, found: &mut Vec<(String, ParameterType)>) {
    let operands: Vec<&Expr> = match expr {
        Expr::Placeholder(_) => vec![expr],
        Expr::BinaryExpr(binary) if binary.op.negate().is_some() => {
            vec![&binary.left, &binary.right]
        }
        Expr::BinaryExpr(sum) if sum.op == Operator::Plus => {
            if let Expr::Placeholder(placeholder) = &*sum.right
                && matches!(sum.left.get_type(schema), Ok(ArrowType::Timestamp(..)))
            {
                found.push((placeholder.id.clone(), ParameterType::Interval));
            }
            return;
        }
        Expr::Between(between) => vec![&between.expr, &between.low, &between.high],
        Expr::ScalarFunction(call)
            if matches!(call.name(), "coalesce" | "nullif" | "greatest" | "least") =>
        {
            call.args.iter().collect()
        }
        Expr::Case(case) => case
            .when_then_expr
            .iter()
            .map(|(_, then)| &**then)
            .chain(case.else_expr.as_deref())
            .collect(),
        _ => return,
    };
    let operands = Vec::from_iter(operands.into_iter().map(without_untyped_cast));
    if !operands
        .iter()
        .any(|operand| matches!(operand, Expr::Placeholder(_)))
    {
        return;
    }
    let is_interval = |part: &Expr| Ok(matches!(part.get_type(schema), Ok(ArrowType::Interval(_))));
    let data_type = match operands.iter().find_map(|operand| type_of(operand, schema)) {
        // A date plus an interval becomes a TIMESTAMP only when the plan is finished.
        Some(ParameterType::Scalar(DataType::Date))
            if expr.exists(is_interval).unwrap_or(false) =>
        {
            Some(DataType::Timestamp.into())
        }
        other => other,
    };
    for operand in operands {
        if let (Expr::Placeholder(placeholder), Some(data_type)) = (operand, data_type) {
            found.push((placeholder.id.clone(), data_type));
        }
    }
}

fn type_of(expr: &Expr, schema: &DFSchema) -> Option<ParameterType> {
    let (_, field) = expr.to_field(schema).ok()?;
    let data_type = match field.data_type() {
        ArrowType::List(_) => DataType::Json,
        // Its result has nanoseconds until the plan is finished.
        _ if matches!(expr, Expr::ScalarFunction(call) if call.name() == "to_timestamp") => {
            DataType::DateTime
        }
        own => kalam_type(&field).or_else(|| own.is_integer().then_some(DataType::BigInt))?,
    };
    Some(ParameterType::of(data_type, declared_type(&field).as_ref()))
}
