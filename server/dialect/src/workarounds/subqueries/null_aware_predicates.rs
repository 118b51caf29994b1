//! Conditions with subqueries whose answer may be unknown, since a value is NULL, or which read columns from outside.
//!
//! DataFusion 55 makes joins of such conditions. These find out whether there is a row, or a value among others, but take
//! "unknown" for "no", so that `NOT IN` would let rows through. Where that matters it is asked for besides, and a function
//! puts the two together. The joins that are right stay as they are: `IN` between AND and OR, and `NOT IN` by itself.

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

use super::predicate_value_to_join::{has, is_subquery, needs_join};
use super::pull_up_correlated_filters::{exists, joinable, reads_outer, refused, scalar};
use super::single_row_to_scalar::{OneRow, value};
use crate::error::Error;

/// The rule that puts the function in.
#[derive(Debug)]
pub struct Membership;

impl AnalyzerRule for Membership {
    fn name(&self) -> &'static str {
        "membership"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let mut copied = 0;
        let mut is_changed = false;
        let plan = plan.transform_up_with_subqueries(|node| {
            let node = exact_node(node, &mut copied)?;
            // What is above has to know which values may be NULL.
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

/// The node with a schema that knows which values of its inputs may be NULL.
fn recomputed(plan: LogicalPlan) -> Result<LogicalPlan> {
    match plan {
        // DataFusion leaves it as it is.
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

/// Where a condition stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// It lets rows through by itself.
    Filter,
    /// Others may let rows through instead. Unknown is still as good as false.
    Choice,
    /// Unknown is something else than false.
    Value,
}

fn exact_node(plan: LogicalPlan, copied: &mut usize) -> Result<Transformed<LogicalPlan>> {
    if !has(&plan, is_subquery)? {
        return Ok(Transformed::no(plan));
    }
    let place = match &plan {
        LogicalPlan::Filter(_) | LogicalPlan::Join(_) => Place::Filter,
        _ => Place::Value,
    };
    let schema = merge_schema(&plan.inputs());
    let names = NamePreserver::new(&plan);
    let rewritten = plan.map_expressions(|expr| {
        let name = names.save(&expr);
        let expr = exact(expr, place, &schema, copied)?;
        Ok(Transformed::yes(name.restore(expr)))
    })?;
    let is_ordering = matches!(
        rewritten.data,
        LogicalPlan::Sort(_) | LogicalPlan::Window(_)
    );
    if is_ordering && needs_join(&rewritten.data)? {
        let what =
            "EXISTS, IN, ANY, ALL or a column from outside in a subquery of ORDER BY or OVER";
        return Err(refused(Error::Unsupported {
            what: what.to_owned(),
            hint: Some("select it under a name and order by that".to_owned()),
        }));
    }
    rewritten.map_data(LogicalPlan::recompute_schema)
}

fn exact(expr: Expr, place: Place, schema: &DFSchema, copied: &mut usize) -> Result<Expr> {
    let expr = plain(expr);
    let inner = match &expr {
        Expr::BinaryExpr(BinaryExpr {
            op: Operator::And, ..
        }) => place,
        Expr::BinaryExpr(BinaryExpr {
            op: Operator::Or, ..
        }) if place != Place::Value => Place::Choice,
        _ => Place::Value,
    };
    let expr =
        expr.map_children(|part| exact(part, inner, schema, copied).map(Transformed::yes))?;
    match expr.data {
        Expr::InSubquery(test) => member(test, place, schema, copied),
        Expr::SetComparison(test) => compared(test, place, schema, copied),
        Expr::Exists(test) => existing(test, place, schema, copied),
        Expr::ScalarSubquery(subquery) => value(subquery, schema, copied),
        other => Ok(other),
    }
}

/// What is `IN` or `NOT IN` in other words, written as that.
fn plain(expr: Expr) -> Expr {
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

fn member(test: InSubquery, place: Place, schema: &DFSchema, copied: &mut usize) -> Result<Expr> {
    let InSubquery {
        expr,
        subquery,
        negated,
    } = test;
    if let Some(row) = OneRow::of(&subquery.subquery) {
        let member = row.compared(*expr, Operator::Eq, SetQuantifier::Any, schema, copied)?;
        return Ok(if negated { !member } else { member });
    }
    let reads_outer = reads_outer(&subquery.subquery);
    let may_be_null = expr.nullable(schema).unwrap_or(true);
    let has_nulls = subquery.subquery.schema().field(0).is_nullable();
    let is_known = !may_be_null && !has_nulls;
    // The join needs a column on each side, and looks at the columns alone to tell whether a side may be NULL.
    let suits_join = matches!(*expr, Expr::Column(_)) || (!may_be_null && expr.any_column_refs());
    let is_right = match place {
        Place::Filter => !negated || (!reads_outer && (is_known || suits_join)),
        Place::Choice => !negated || is_known,
        Place::Value => is_known && !reads_outer,
    };
    if is_right && place == Place::Filter && !reads_outer {
        return Ok(Expr::InSubquery(InSubquery::new(expr, subquery, negated)));
    }
    let subquery = named(&subquery)?;
    let is_constant = !reads_outer && !expr.any_column_refs() && !expr.contains_outer();
    if is_right && !is_constant {
        return Ok(Expr::InSubquery(InSubquery::new(expr, subquery, negated)));
    }
    let mut unknown = lit(false);
    if has_nulls {
        count_copy(&subquery.subquery, copied)?;
        let nulls = with(&subquery, value_of(&subquery).is_null())?;
        unknown = unknown.or(gives_row(nulls)?);
    }
    if may_be_null {
        count_copy(&subquery.subquery, copied)?;
        let is_null = Expr::clone(&expr).is_null();
        let any = gives_row(LogicalPlan::clone(&subquery.subquery))?;
        unknown = unknown.or(is_null.and(any));
    }
    let found = if is_constant {
        gives_row(with(&subquery, value_of(&subquery).eq(*expr))?)?
    } else {
        Expr::InSubquery(InSubquery::new(expr, subquery, false))
    };
    let member = IS_MEMBER.call(vec![found, unknown]);
    Ok(if negated { !member } else { member })
}

/// Whether a comparison holds for one of the values, or for all of them.
fn compared(
    test: SetComparison,
    place: Place,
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
    let comparison = binary_expr(seen_inside(*expr, schema)?, op, value_of(&subquery));
    // ALL holds if no value speaks against it.
    let decisive = match quantifier {
        SetQuantifier::Any => comparison.clone().is_true(),
        SetQuantifier::All if place == Place::Value => comparison.clone().is_false(),
        SetQuantifier::All => comparison.clone().is_not_true(),
    };
    let mut found = gives_row(with(&subquery, decisive)?)?;
    if place == Place::Value && !is_known {
        count_copy(&subquery.subquery, copied)?;
        let unknown = gives_row(with(&subquery, comparison.is_null())?)?;
        found = IS_MEMBER.call(vec![found, unknown]);
    }
    Ok(match quantifier {
        SetQuantifier::Any => found,
        SetQuantifier::All => !found,
    })
}

/// An expression of the query around a subquery as one inside of it.
fn seen_inside(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    let seen = expr.transform(|part| match part {
        Expr::Column(column) => {
            let field = Arc::clone(schema.field(schema.index_of_column(&column)?));
            Ok(Transformed::yes(Expr::OuterReferenceColumn(field, column)))
        }
        part => Ok(Transformed::no(part)),
    })?;
    Ok(seen.data)
}

fn existing(test: Exists, place: Place, schema: &DFSchema, copied: &mut usize) -> Result<Expr> {
    let Exists { subquery, negated } = test;
    if place != Place::Value && !reads_outer(&subquery.subquery) {
        return Ok(Expr::Exists(Exists::new(subquery, negated)));
    }
    let rows = deciding(&subquery.subquery);
    let exists = match OneRow::of(rows) {
        Some(row) => row.is_there(schema, copied)?.unwrap_or_else(|| lit(true)),
        None => gives_row(LogicalPlan::clone(rows))?,
    };
    Ok(if negated { !exists } else { exists })
}

/// The part of a subquery that decides whether it has rows.
fn deciding(plan: &Arc<LogicalPlan>) -> &Arc<LogicalPlan> {
    match &**plan {
        LogicalPlan::Projection(projection) => deciding(&projection.input),
        LogicalPlan::Distinct(Distinct::All(input)) => deciding(input),
        LogicalPlan::Sort(sort) if sort.fetch.is_none() => deciding(&sort.input),
        LogicalPlan::Window(window) => deciding(&window.input),
        LogicalPlan::Limit(limit) if keeps_one(limit) => deciding(&limit.input),
        _ => plan,
    }
}

/// Whether a row is left where there is one.
pub(super) fn keeps_one(limit: &Limit) -> bool {
    let skips_none = matches!(limit.get_skip_type(), Ok(SkipType::Literal(0)));
    let rows = limit.get_fetch_type();
    skips_none && matches!(rows, Ok(FetchType::Literal(rows)) if rows != Some(0))
}

/// The plan without its order.
pub(super) fn unsorted(plan: &Arc<LogicalPlan>) -> &Arc<LogicalPlan> {
    match &**plan {
        LogicalPlan::Sort(sort) if sort.fetch.is_none() => &sort.input,
        _ => plan,
    }
}

/// The subquery with a name for its column that nothing else has. The joins confuse equal ones.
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

/// The rows of the subquery for which the condition holds.
fn with(subquery: &Subquery, condition: Expr) -> Result<LogicalPlan> {
    let rows = LogicalPlanBuilder::from(Arc::clone(&subquery.subquery));
    rows.filter(condition)?.build()
}

/// Whether there are rows.
fn gives_row(rows: LogicalPlan) -> Result<Expr> {
    if reads_outer(&rows) {
        return exists(rows);
    }
    // Unlike EXISTS this is found out once and needs no join.
    let rows = LogicalPlanBuilder::from(rows)
        .limit(0, Some(1))?
        .aggregate(Vec::<Expr>::new(), [count(lit(1_i64))])?
        .build()?;
    Ok(scalar(rows)?.gt(lit(0_i64)))
}

/// Subqueries inside of others would else be copied more often with each level.
pub(super) fn count_copy(plan: &LogicalPlan, copied: &mut usize) -> Result<()> {
    plan.apply_with_subqueries(|node| {
        *copied += usize::from(node.inputs().is_empty());
        Ok(TreeNodeRecursion::Continue)
    })?;
    if *copied > RELATIONS_MAX {
        let error = kalam_sql::Error::TooMany {
            what: "tables in the subqueries of IN, which are read several times",
            max: RELATIONS_MAX,
        };
        return Err(refused(error.into()));
    }
    Ok(())
}

pub(super) static IS_MEMBER: LazyLock<ScalarUDF> = LazyLock::new(|| {
    let flags = vec![ArrowType::Boolean, ArrowType::Boolean];
    ScalarUDF::new_from_impl(IsMember {
        signature: Signature::exact(flags, Volatility::Immutable),
    })
});

/// What `IN` gives, by whether the value was found and whether it would else be unknown. The optimizer cannot take this
/// apart and make one of the wrong joins of it.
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
        // The optimizer tries out conditions with columns that are nothing but NULL, of a type of their own.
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
