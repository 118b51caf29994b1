//! Resolves the types of columns whose values have several sources: UNION, VALUES and recursive CTEs.

use std::mem::take;
use std::sync::Arc;

use arrow::datatypes::DataType as ArrowType;
use datafusion::catalog::cte_worktable::CteWorkTable;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, DFSchemaRef, Result};
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::logical_expr::logical_plan::RecursiveQuery;
use datafusion::logical_expr::type_coercion::binary::type_union_resolution;
use datafusion::logical_expr::{
    Distinct, Expr, LogicalPlan, LogicalPlanBuilder, Projection, Union, Values,
};
use kalam_arrow_results::wire_type;
use kalam_link_core::{DataType, Decimal};
use kalam_sql::decimal_arithmetic::{Arithmetic, PrecisionScale, ROUNDED_SCALE_MIN};
use kalam_sql::expr_tree::Origin;

use super::common_types::{CoercionContext, cast_each, unify, unify_alternatives};
use super::expressions::is_implicit_cast;
use super::operand::{Operand, TypeInfo};
use super::{ResolvedPlan, TypeResolver, json_values};
use crate::common::decimal_types::{decimal_type, digits_of};
use crate::common::preserve_column_names::rewrite_expressions;
use crate::semantics::declared_arrays::element_in;
use crate::semantics::functions::decimal_arithmetic::{DecimalOperator, RecursiveProduct};
use crate::semantics::functions::decimal_to_float::without_decimals;
use crate::semantics::functions::scalar_function::Kernel as _;
use crate::semantics::numeric_casts::OnCastFailure;
use crate::semantics::uuid_json_casts::validating_cast;

/// The output columns of a plan, in a form in which their types can be changed.
pub(super) struct OutputColumns {
    plan: LogicalPlan,
    /// The column expressions. They refer to the plan's input if the plan is a projection, and otherwise to the plan
    /// itself.
    exprs: Vec<Expr>,
    types: Vec<TypeInfo>,
}

impl OutputColumns {
    pub fn of(ResolvedPlan { plan, origins }: ResolvedPlan) -> Self {
        let exprs = match &plan {
            LogicalPlan::Projection(projection) => {
                projection.expr.iter().cloned().map(Expr::unalias).collect()
            }
            other => other
                .schema()
                .columns()
                .into_iter()
                .map(Expr::Column)
                .collect(),
        };
        let fields = plan.schema().fields().iter().zip(origins);
        let types = fields
            .map(|(field, origin)| TypeInfo {
                element: element_in(field),
                ..TypeInfo::new(field.data_type().clone(), origin)
            })
            .collect();
        Self { plan, exprs, types }
    }

    pub fn operand(&mut self, at: usize) -> Operand<'_> {
        Operand {
            expr: &mut self.exprs[at],
            typed: &mut self.types[at],
        }
    }

    pub fn finish(self) -> Result<ResolvedPlan> {
        let Self { plan, exprs, types } = self;
        let origins = origins(&types);
        let schema = Arc::clone(plan.schema());
        // An unchanged expression keeps its alias, which may have metadata.
        let unchanged = |at: usize, expr: &Expr| match &plan {
            LogicalPlan::Projection(projection) => match &projection.expr[at] {
                written @ Expr::Alias(alias) if *alias.expr == *expr => Some(written),
                written => (written == expr).then_some(written),
            },
            _ => None,
        };
        let is_changed = |(at, expr): (usize, &Expr)| match plan {
            LogicalPlan::Projection(_) => unchanged(at, expr).is_none(),
            _ => !matches!(expr, Expr::Column(_)),
        };
        if !exprs.iter().enumerate().any(is_changed) {
            return Ok(ResolvedPlan { plan, origins });
        }
        let named = exprs.into_iter().zip(schema.columns()).enumerate();
        let named = Vec::from_iter(named.map(|(at, (expr, name))| match expr {
            _ if let Some(written) = unchanged(at, &expr) => written.clone(),
            Expr::Column(column) if column == name => Expr::Column(column),
            other => other.alias_qualified(name.relation, name.name),
        }));
        let input = match plan {
            LogicalPlan::Projection(projection) => projection.input,
            other => Arc::new(other),
        };
        let plan = LogicalPlan::Projection(Projection::try_new(named, input)?);
        Ok(ResolvedPlan { plan, origins })
    }
}

/// Widens a column of the non-recursive term, so that it holds the values of the recursive term. Returns whether it has
/// changed. PostgreSQL accepts a wider recursive term only if the column is a NUMERIC without a precision.
fn widen(mut first: Operand<'_>, next: &ArrowType) -> bool {
    let is_numeric = first.is_decimal() || first.typed.origin == Origin::Extracted;
    let Some(own) = digits_of(first.data_type()).filter(|_| is_numeric) else {
        return false;
    };
    if next.is_floating() && !first.is_declared_decimal() {
        first.cast(&ArrowType::Float64);
        return true;
    }
    let scale = match digits_of(next) {
        _ if next.is_floating() => ROUNDED_SCALE_MIN,
        _ if !next.is_decimal() && !first.is_decimal() => return false,
        // The column was widened before, so its scale grows in every iteration.
        Some(next) if next.scale > own.scale && own.precision == Decimal::PRECISION_MAX => {
            ROUNDED_SCALE_MIN
        }
        Some(next) if next != own => next.scale.min(ROUNDED_SCALE_MIN),
        _ => return false,
    };
    let wide = PrecisionScale {
        precision: Decimal::PRECISION_MAX,
        scale: scale.max(own.scale),
    };
    first.cast(&decimal_type(wide));
    if wide.scale > own.scale && wide.scale == ROUNDED_SCALE_MIN {
        first.typed.origin = Origin::Unconstrained;
    }
    wide != own
}

/// Makes the column `name` of the recursive term fail before it loses its last digits, if it is a product or a quotient of
/// its own previous value. A product of other columns can be a rounding residue, such as the interest on a repaid balance.
fn reject_underflow(mut next: Operand<'_>, name: &str) {
    if let Expr::ScalarFunction(call) = &mut *next.expr
        && let Some(&DecimalOperator(operator)) = DecimalOperator::of(&call.func)
        && matches!(operator, Arithmetic::Multiply | Arithmetic::Divide)
        && call.args.iter().any(|factor| has_factor(factor, name))
    {
        let product = RecursiveProduct(operator).call(take(&mut call.args));
        next.wrap(decimal_type(RecursiveProduct::DIGITS), |_| product);
    }
}

/// Returns whether `expr` is the column `name`, or a product or quotient of it.
fn has_factor(expr: &Expr, name: &str) -> bool {
    match expr {
        Expr::Column(column) => column.name == name,
        Expr::Cast(cast) => has_factor(&cast.expr, name),
        Expr::Negative(inner) => has_factor(inner, name),
        Expr::ScalarFunction(call) => {
            matches!(
                DecimalOperator::of(&call.func),
                Some(&DecimalOperator(Arithmetic::Multiply | Arithmetic::Divide))
            ) && call.args.iter().any(|factor| has_factor(factor, name))
        }
        _ => false,
    }
}

/// Gives the type JSON to the result columns that have lost it, as `coalesce(tags, '[]')` has.
pub(super) fn with_json_types(resolved: ResolvedPlan) -> Result<ResolvedPlan> {
    let fields = resolved.plan.schema().fields().iter();
    let is_lost = Vec::from_iter(fields.zip(&resolved.origins).map(|(field, origin)| {
        *origin == Origin::Json
            && field.data_type().is_string()
            && wire_type(field) == DataType::Text
    }));
    if !is_lost.contains(&true) {
        return Ok(resolved);
    }
    let mut columns = OutputColumns::of(resolved);
    for (expr, _) in (columns.exprs.iter_mut().zip(is_lost)).filter(|(_, is_lost)| *is_lost) {
        *expr = validating_cast(take(expr), DataType::Json, OnCastFailure::Error);
    }
    columns.finish()
}

impl TypeResolver {
    pub(super) fn union(&mut self, Union { inputs, schema }: Union) -> Result<ResolvedPlan> {
        let parts = inputs
            .into_iter()
            .map(|part| self.node(Arc::unwrap_or_clone(part)).map(OutputColumns::of));
        let mut parts = parts.collect::<Result<Vec<_>>>()?;
        let mut types = Vec::new();
        for at in 0..schema.fields().len() {
            let mut column: Vec<_> = parts.iter_mut().map(|part| part.operand(at)).collect();
            unify_alternatives(&mut column, CoercionContext::Branches)?;
            let own = column
                .iter()
                .map(Operand::data_type)
                .find(|own| !own.is_null());
            types.push(column_type(
                &column,
                own.cloned().unwrap_or(ArrowType::Null),
            ));
        }
        let inputs = parts
            .into_iter()
            .map(|part| Ok(Arc::new(part.finish()?.plan)))
            .collect::<Result<_>>()?;
        let schema = with_types(&schema, types.iter().map(|typed| &typed.data_type))?;
        Ok(ResolvedPlan {
            plan: LogicalPlan::Union(Union { inputs, schema }),
            origins: origins(&types),
        })
    }

    pub(super) fn values(&mut self, values: Values) -> Result<ResolvedPlan> {
        let (LogicalPlan::Values(Values { schema, mut values }), scope) =
            self.scope_of(LogicalPlan::Values(values))?
        else {
            unreachable!("only the subqueries of the node were changed");
        };
        let mut types = Vec::new();
        for (at, field) in schema.fields().iter().enumerate() {
            let mut cells = Vec::with_capacity(values.len());
            for row in &mut values {
                let (cell, typed) = scope.resolve(as_written(take(&mut row[at])))?;
                row[at] = cell;
                cells.push(typed);
            }
            let mut column = Operand::all(values.iter_mut().map(|row| &mut row[at]), &mut cells);
            unify(&mut column, CoercionContext::Choice)?;
            let own: Vec<_> = column
                .iter()
                .map(Operand::data_type)
                .filter(|own| !own.is_null())
                .cloned()
                .collect();
            let common = type_union_resolution(&own).unwrap_or_else(|| field.data_type().clone());
            cast_each(&mut column, |_| true, &common);
            types.push(column_type(&column, common));
        }
        let schema = with_types(&schema, types.iter().map(|typed| &typed.data_type))?;
        Ok(ResolvedPlan {
            plan: LogicalPlan::Values(Values { schema, values }),
            origins: origins(&types),
        })
    }

    /// Resolves a recursive CTE. The non-recursive term fixes the column types for all iterations, so its decimals are
    /// widened until the recursive term needs no more digits.
    pub(super) fn recursion(&mut self, query: RecursiveQuery) -> Result<ResolvedPlan> {
        let mut first = self.node(Arc::unwrap_or_clone(query.static_term))?;
        let mut next = loop {
            let next = self.recursive_term(&query.name, &query.recursive_term, &first)?;
            let mut columns = OutputColumns::of(first);
            let mut is_widened = false;
            for (at, typed) in next.types.iter().enumerate() {
                is_widened |= widen(columns.operand(at), &typed.data_type);
            }
            first = columns.finish()?;
            if !is_widened {
                break next;
            }
        };
        for (at, field) in first.plan.schema().fields().iter().enumerate() {
            if first.origins[at] == Origin::Unconstrained
                && digits_of(field.data_type()) == Some(RecursiveProduct::DIGITS)
            {
                reject_underflow(next.operand(at), field.name());
            }
            next.operand(at).cast(field.data_type());
        }
        let query = RecursiveQuery::try_new(
            query.name,
            Arc::new(first.plan),
            Arc::new(next.finish()?.plan),
            query.is_distinct,
        )?;
        let (is_distinct, origins) = (query.is_distinct, first.origins);
        let mut plan = LogicalPlan::RecursiveQuery(query);
        // The iterations compare only the text of JSON.
        if is_distinct && origins.contains(&Origin::Json) {
            let rows = LogicalPlan::Distinct(Distinct::All(Arc::new(plan)));
            plan = json_values::resolve_node_keys(rows, &[], &origins)?;
        }
        Ok(ResolvedPlan { plan, origins })
    }

    /// Resolves the recursive term of the CTE `name` for a work table with the columns of `first`.
    fn recursive_term(
        &mut self,
        name: &str,
        term: &LogicalPlan,
        first: &ResolvedPlan,
    ) -> Result<OutputColumns> {
        let fields = first.plan.schema().fields();
        let term = term
            .clone()
            .transform_up_with_subqueries(|node| match &node {
                LogicalPlan::TableScan(scan)
                    if scan.table_name.table() == name
                        && source_as_provider(&scan.source)?.is::<CteWorkTable>() =>
                {
                    let types = fields.iter().map(|field| field.data_type());
                    let schema = with_types(&scan.projected_schema, types)?;
                    let table = Arc::new(CteWorkTable::new(name, Arc::clone(schema.inner())));
                    let scan = LogicalPlanBuilder::scan(
                        scan.table_name.clone(),
                        provider_as_source(table),
                        None,
                    )?;
                    scan.build().map(Transformed::yes)
                }
                _ => Ok(Transformed::no(node)),
            })?;
        let uncast = |column: Expr| {
            let column = as_written(column);
            let is_implicit = is_implicit_cast(&column);
            Ok(Transformed::yes(match column {
                Expr::Cast(cast) if is_implicit && cast.field.data_type().is_integer() => {
                    *cast.expr
                }
                other => other,
            }))
        };
        let term = match term.data {
            term @ LogicalPlan::Projection(_) => rewrite_expressions(term, uncast)?.data,
            other => other,
        };
        self.work_tables
            .push((name.to_owned(), first.origins.clone()));
        let term = self.node(term);
        self.work_tables.pop();
        term.map(OutputColumns::of)
    }

    /// Marks the integer columns of a work table that are decimals in PostgreSQL.
    pub(super) fn inherit_origins(&self, mut resolved: ResolvedPlan) -> Result<ResolvedPlan> {
        let mut tables = self.work_tables.iter();
        if let LogicalPlan::TableScan(scan) = &resolved.plan
            && let Some((_, first)) = tables.rfind(|(name, _)| name == scan.table_name.table())
            && source_as_provider(&scan.source)?.is::<CteWorkTable>()
        {
            for (own, first) in resolved.origins.iter_mut().zip(first) {
                if *first == Origin::Extracted {
                    *own = *first;
                }
            }
        }
        Ok(resolved)
    }
}

/// Removes the implicit cast to the numeric or date type that DataFusion inferred for the value's column.
fn as_written(value: Expr) -> Expr {
    let value = value.unalias();
    let may_change = |own: &ArrowType| *own == ArrowType::Date32 || without_decimals(own) != *own;
    let is_implicit = is_implicit_cast(&value);
    match value {
        Expr::Cast(cast) if is_implicit && may_change(cast.field.data_type()) => *cast.expr,
        Expr::Literal(null, None) if null.is_null() => Expr::default(),
        other => other,
    }
}

fn column_type(values: &[Operand<'_>], data_type: ArrowType) -> TypeInfo {
    TypeInfo::new(
        data_type,
        values
            .iter()
            .map(|value| value.typed.origin)
            .reduce(Origin::common)
            .unwrap_or_default(),
    )
}

fn origins(types: &[TypeInfo]) -> Vec<Origin> {
    types.iter().map(|typed| typed.origin).collect()
}

fn with_types<'a>(
    schema: &DFSchema,
    types: impl Iterator<Item = &'a ArrowType>,
) -> Result<DFSchemaRef> {
    let fields = schema.iter().zip(types).map(|((table, field), data_type)| {
        (
            table.cloned(),
            Arc::new(field.as_ref().clone().with_data_type(data_type.clone())),
        )
    });
    Ok(Arc::new(DFSchema::new_with_metadata(
        fields.collect(),
        schema.metadata().clone(),
    )?))
}
