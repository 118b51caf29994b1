//! Gives IN, ANY, ALL and EXISTS subqueries three-valued logic, whether or not they are correlated.
//!
//! DataFusion 55 turns these predicates into joins that find out whether a matching row exists, but treat UNKNOWN as
//! FALSE. `SELECT id FROM t WHERE id = 0 OR id NOT IN (SELECT b FROM u)` returns all rows instead of none, although `b`
//! contains NULL.
//!
//! Where the difference matters, this rule adds a second subquery that detects the UNKNOWN case, and a function that
//! combines the two results. It keeps the joins that are correct: `IN` under AND and OR, and an uncorrelated `NOT IN`
//! that is a whole conjunct of a filter.
//!
//! Upstream: <https://github.com/apache/datafusion/issues/25336> and
//! <https://github.com/apache/datafusion/issues/25347>

use std::sync::{Arc, LazyLock};

use arrow::array::{AsArray as _, BooleanArray};
use arrow::compute::cast;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, DataFusionError, Result};
use datafusion::functions_aggregate::expr_fn::count;
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison, SetQuantifier};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Distinct, Expr, ExprSchemable as _, FetchType, Limit, LogicalPlan,
    LogicalPlanBuilder, Operator, Projection, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature, SkipType, Subquery, Union, Volatility, binary_expr, lit,
};
use datafusion::optimizer::AnalyzerRule;
use kalam_sql::RELATIONS_MAX;

use super::exists_and_in_as_values::{is_subquery, needs_join};
use super::pull_up_correlated_filters::{exists, is_correlated, joinable, scalar};
use super::single_row_to_scalar::{OneRow, rewrite_scalar_subquery};
use crate::common::plan_inspection::any_expr;
use crate::error::Error;

/// The analyzer rule that rewrites every subquery expression of a plan.
#[derive(Debug)]
pub struct NullAwareSubqueries;

impl AnalyzerRule for NullAwareSubqueries {
    fn name(&self) -> &'static str {
        "membership"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let mut copied = 0;
        let mut is_changed = false;
        let plan = plan.transform_up_with_subqueries(|node| {
            let node = rewrite_node(node, &mut copied)?;
            // A rewrite can make columns nullable, so the schemas of the nodes above it must be recomputed.
            let is_above = is_changed && !node.transformed;
            is_changed |= node.transformed;
            if is_above {
                return recomputed(node.data).map(Transformed::yes);
            }
            Ok(node)
        })?;
        Ok(plan.data)
    }
}

/// Recomputes the schema of a node, including the nullability of its columns.
fn recomputed(plan: LogicalPlan) -> Result<LogicalPlan> {
    match plan {
        // DataFusion does not recompute the nullability of a union.
        LogicalPlan::Union(Union { inputs, schema }) => {
            let fields = schema.iter().enumerate().map(|(at, (qualifier, field))| {
                let mut fields = inputs.iter().map(|input| input.schema().field(at));
                let may_be_null = fields.any(|field| field.is_nullable());
                let field = field.as_ref().clone().with_nullable(may_be_null);
                (qualifier.cloned(), Arc::new(field))
            });
            let metadata = schema.metadata().clone();
            let schema = Arc::new(DFSchema::new_with_metadata(fields.collect(), metadata)?);
            Ok(LogicalPlan::Union(Union { inputs, schema }))
        }
        plan => plan.recompute_schema(),
    }
}

/// The position of a predicate, which determines whether UNKNOWN must be distinguished from FALSE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PredicatePosition {
    /// A conjunct of a filter or join condition.
    Filter,
    /// An operand of OR in such a condition. UNKNOWN is still equivalent to FALSE.
    Disjunct,
    /// Any other position, where UNKNOWN differs from FALSE.
    Value,
}

fn rewrite_node(plan: LogicalPlan, copied: &mut usize) -> Result<Transformed<LogicalPlan>> {
    if !any_expr(&plan, is_subquery)? {
        return Ok(Transformed::no(plan));
    }
    let position = match &plan {
        LogicalPlan::Filter(_) | LogicalPlan::Join(_) => PredicatePosition::Filter,
        _ => PredicatePosition::Value,
    };
    let schema = merge_schema(&plan.inputs());
    let names = NamePreserver::new(&plan);
    let rewritten = plan.map_expressions(|expr| {
        let name = names.save(&expr);
        let expr = rewrite_expr(expr, position, &schema, copied)?;
        Ok(Transformed::yes(name.restore(expr)))
    })?;
    let is_ordering = matches!(
        rewritten.data,
        LogicalPlan::Sort(_) | LogicalPlan::Window(_)
    );
    if is_ordering && needs_join(&rewritten.data)? {
        let what = "an EXISTS, IN, ANY, ALL or correlated subquery in ORDER BY or OVER";
        let hint = "select it with an alias, and order by the alias";
        return Err(Error::unsupported_with_hint(what, hint).external());
    }
    rewritten.map_data(LogicalPlan::recompute_schema)
}

fn rewrite_expr(
    expr: Expr,
    position: PredicatePosition,
    schema: &DFSchema,
    copied: &mut usize,
) -> Result<Expr> {
    let expr = normalize_to_in(expr);
    let inner = match &expr {
        Expr::BinaryExpr(BinaryExpr {
            op: Operator::And, ..
        }) => position,
        Expr::BinaryExpr(BinaryExpr {
            op: Operator::Or, ..
        }) if position != PredicatePosition::Value => PredicatePosition::Disjunct,
        _ => PredicatePosition::Value,
    };
    let expr =
        expr.map_children(|part| rewrite_expr(part, inner, schema, copied).map(Transformed::yes))?;
    match expr.data {
        Expr::InSubquery(test) => rewrite_in(test, position, schema, copied),
        Expr::SetComparison(test) => rewrite_quantified(test, position, schema, copied),
        Expr::Exists(test) => rewrite_exists(test, position, schema, copied),
        Expr::ScalarSubquery(subquery) => rewrite_scalar_subquery(subquery, schema, copied),
        other => Ok(other),
    }
}

/// Normalizes `= ANY`, `<> ALL` and `NOT (… IN …)` to `IN` and `NOT IN`.
fn normalize_to_in(expr: Expr) -> Expr {
    match expr {
        Expr::Not(inner) => !*inner,
        Expr::SetComparison(SetComparison {
            expr,
            subquery,
            op: Operator::Eq,
            quantifier: SetQuantifier::Any,
        }) => Expr::InSubquery(InSubquery::new(expr, subquery, false)),
        Expr::SetComparison(SetComparison {
            expr,
            subquery,
            op: Operator::NotEq,
            quantifier: SetQuantifier::All,
        }) => Expr::InSubquery(InSubquery::new(expr, subquery, true)),
        other => other,
    }
}

fn rewrite_in(
    test: InSubquery,
    position: PredicatePosition,
    schema: &DFSchema,
    copied: &mut usize,
) -> Result<Expr> {
    let InSubquery {
        expr,
        subquery,
        negated,
    } = test;
    if let Some(row) = OneRow::of(&subquery.subquery) {
        let member = row.compared(*expr, Operator::Eq, SetQuantifier::Any, schema, copied)?;
        return Ok(if negated { !member } else { member });
    }
    let reads_outer = is_correlated(&subquery.subquery);
    let may_be_null = expr.nullable(schema).unwrap_or(true);
    let has_nulls = subquery.subquery.schema().field(0).is_nullable();
    let is_known = !may_be_null && !has_nulls;
    // The join needs a column on each side, and derives the nullability of a side from its columns alone.
    let is_joinable = matches!(*expr, Expr::Column(_)) || (!may_be_null && expr.any_column_refs());
    let is_join_correct = match position {
        PredicatePosition::Filter => !negated || (!reads_outer && (is_known || is_joinable)),
        PredicatePosition::Disjunct => !negated || is_known,
        PredicatePosition::Value => is_known && !reads_outer,
    };
    if is_join_correct && position == PredicatePosition::Filter && !reads_outer {
        return Ok(Expr::InSubquery(InSubquery::new(expr, subquery, negated)));
    }
    let subquery = named(&subquery)?;
    let is_constant = !reads_outer && !expr.any_column_refs() && !expr.contains_outer();
    if is_join_correct && !is_constant {
        return Ok(Expr::InSubquery(InSubquery::new(expr, subquery, negated)));
    }
    let mut unknown = lit(false);
    if has_nulls {
        count_copy(&subquery.subquery, copied)?;
        let nulls = filtered(&subquery, value_of(&subquery).is_null())?;
        unknown = unknown.or(has_rows(nulls)?);
    }
    if may_be_null {
        count_copy(&subquery.subquery, copied)?;
        let is_null = Expr::clone(&expr).is_null();
        let any = has_rows(LogicalPlan::clone(&subquery.subquery))?;
        unknown = unknown.or(is_null.and(any));
    }
    let found = if is_constant {
        has_rows(filtered(&subquery, value_of(&subquery).eq(*expr))?)?
    } else {
        Expr::InSubquery(InSubquery::new(expr, subquery, false))
    };
    let member = IS_MEMBER.call(vec![found, unknown]);
    Ok(if negated { !member } else { member })
}

/// Rewrites a comparison with ANY or ALL.
fn rewrite_quantified(
    test: SetComparison,
    position: PredicatePosition,
    schema: &DFSchema,
    copied: &mut usize,
) -> Result<Expr> {
    let SetComparison {
        expr,
        subquery,
        op,
        quantifier,
    } = test;
    if let Some(row) = OneRow::of(&subquery.subquery) {
        return row.compared(*expr, op, quantifier, schema, copied);
    }
    let may_be_null = expr.nullable(schema).unwrap_or(true);
    let is_known = !may_be_null && !subquery.subquery.schema().field(0).is_nullable();
    let subquery = named(&subquery)?;
    let comparison = binary_expr(as_outer_references(*expr, schema)?, op, value_of(&subquery));
    // ALL holds if there is no counterexample.
    let decisive = match quantifier {
        SetQuantifier::Any => comparison.clone().is_true(),
        SetQuantifier::All if position == PredicatePosition::Value => comparison.clone().is_false(),
        SetQuantifier::All => comparison.clone().is_not_true(),
    };
    let mut found = has_rows(filtered(&subquery, decisive)?)?;
    if position == PredicatePosition::Value && !is_known {
        count_copy(&subquery.subquery, copied)?;
        let unknown = has_rows(filtered(&subquery, comparison.is_null())?)?;
        found = IS_MEMBER.call(vec![found, unknown]);
    }
    Ok(match quantifier {
        SetQuantifier::Any => found,
        SetQuantifier::All => !found,
    })
}

/// Rewrites an expression of the outer query for use inside the subquery.
fn as_outer_references(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    let rewritten = expr.transform(|part| match part {
        Expr::Column(column) => {
            let field = Arc::clone(schema.field(schema.index_of_column(&column)?));
            Ok(Transformed::yes(Expr::OuterReferenceColumn(field, column)))
        }
        part => Ok(Transformed::no(part)),
    })?;
    Ok(rewritten.data)
}

fn rewrite_exists(
    test: Exists,
    position: PredicatePosition,
    schema: &DFSchema,
    copied: &mut usize,
) -> Result<Expr> {
    let Exists { subquery, negated } = test;
    if position != PredicatePosition::Value && !is_correlated(&subquery.subquery) {
        return Ok(Expr::Exists(Exists::new(subquery, negated)));
    }
    let rows = existence_input(&subquery.subquery);
    let exists = match OneRow::of(rows) {
        Some(row) => row
            .satisfies_having(schema, copied)?
            .unwrap_or_else(|| lit(true)),
        None => has_rows(LogicalPlan::clone(rows))?,
    };
    Ok(if negated { !exists } else { exists })
}

/// Strips the nodes that cannot affect whether a subquery returns any row.
fn existence_input(plan: &Arc<LogicalPlan>) -> &Arc<LogicalPlan> {
    match &**plan {
        LogicalPlan::Projection(projection) => existence_input(&projection.input),
        LogicalPlan::Distinct(Distinct::All(input)) => existence_input(input),
        LogicalPlan::Sort(sort) if sort.fetch.is_none() => existence_input(&sort.input),
        LogicalPlan::Window(window) => existence_input(&window.input),
        LogicalPlan::Limit(limit) if keeps_one(limit) => existence_input(&limit.input),
        _ => plan,
    }
}

/// Returns whether the limit keeps at least one row of a non-empty input.
pub(super) fn keeps_one(limit: &Limit) -> bool {
    let skips_none = matches!(limit.get_skip_type(), Ok(SkipType::Literal(0)));
    let rows = limit.get_fetch_type();
    skips_none && matches!(rows, Ok(FetchType::Literal(rows)) if rows != Some(0))
}

/// Strips a top-level sort that has no limit.
pub(super) fn unsorted(plan: &Arc<LogicalPlan>) -> &Arc<LogicalPlan> {
    match &**plan {
        LogicalPlan::Sort(sort) if sort.fetch.is_none() => &sort.input,
        _ => plan,
    }
}

/// Gives the subquery's column a unique name, because the joins confuse equal names.
fn named(subquery: &Subquery) -> Result<Subquery> {
    let plan = unsorted(&subquery.subquery);
    let (value, input) = match &**plan {
        LogicalPlan::Projection(projection) => (
            projection.expr[0].clone().unalias(),
            unsorted(&projection.input),
        ),
        _ => (value_of(subquery), plan),
    };
    let projection = Projection::try_new(vec![value.alias("_value")], Arc::clone(input))?;
    let plan = joinable(LogicalPlan::Projection(projection))?;
    Ok(subquery.with_plan(Arc::new(plan)))
}

fn value_of(subquery: &Subquery) -> Expr {
    Expr::Column(Column::from(subquery.subquery.schema().qualified_field(0)))
}

/// Returns the rows of the subquery that satisfy `condition`.
fn filtered(subquery: &Subquery, condition: Expr) -> Result<LogicalPlan> {
    let rows = LogicalPlanBuilder::from(Arc::clone(&subquery.subquery));
    rows.filter(condition)?.build()
}

/// Returns an expression that is true if the plan returns any row.
fn has_rows(rows: LogicalPlan) -> Result<Expr> {
    if is_correlated(&rows) {
        return exists(rows);
    }
    // Unlike EXISTS, this is evaluated once and needs no join.
    let rows = LogicalPlanBuilder::from(rows)
        .limit(0, Some(1))?
        .aggregate(Vec::<Expr>::new(), [count(lit(1_i64))])?
        .build()?;
    Ok(scalar(rows)?.gt(lit(0_i64)))
}

/// Counts the tables of a subquery that is about to be duplicated, and enforces their limit. Nested subqueries multiply
/// the copies at each level.
pub(super) fn count_copy(plan: &LogicalPlan, copied: &mut usize) -> Result<()> {
    plan.apply_with_subqueries(|node| {
        *copied += usize::from(node.inputs().is_empty());
        Ok(TreeNodeRecursion::Continue)
    })?;
    if *copied > RELATIONS_MAX {
        let error = kalam_sql::Error::TooMany {
            what: "tables in IN subqueries, counting repeated reads",
            max: RELATIONS_MAX,
        };
        return Err(Error::Sql(error).external());
    }
    Ok(())
}

pub(super) static IS_MEMBER: LazyLock<ScalarUDF> = LazyLock::new(|| {
    let flags = vec![ArrowType::Boolean, ArrowType::Boolean];
    ScalarUDF::new_from_impl(IsMember {
        signature: Signature::exact(flags, Volatility::Immutable),
    })
});

/// The function that computes the result of `IN` from two flags: whether the value was found, and whether the result is
/// otherwise UNKNOWN. The optimizer cannot look inside it and derive one of the incorrect joins.
#[derive(Debug, PartialEq, Eq, Hash)]
struct IsMember {
    signature: Signature,
}

impl ScalarUDFImpl for IsMember {
    fn name(&self) -> &str {
        "is_member"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Boolean)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        // The optimizer probes predicates with all-NULL columns of type `Null`, so the arguments must be cast.
        let flags = |arg: &ColumnarValue| {
            let flags = arg.to_array(args.number_rows)?;
            Ok::<_, DataFusionError>(cast(&flags, &ArrowType::Boolean)?)
        };
        let (found, unknown) = (flags(&args.args[0])?, flags(&args.args[1])?);
        let rows = found.as_boolean().iter().zip(unknown.as_boolean());
        let member = rows.map(|(found, unknown)| match (found, unknown) {
            (Some(true), _) => Some(true),
            (_, Some(false)) => Some(false),
            _ => None,
        });
        Ok(ColumnarValue::Array(Arc::new(
            member.collect::<BooleanArray>(),
        )))
    }
}
