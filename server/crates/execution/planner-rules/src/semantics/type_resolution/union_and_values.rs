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
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, Projection, Union, Values};
use kalam_arrow_results::wire_type;
use kalam_link_core::DataType;
use kalam_sql::expr_tree::Origin;

use super::common_types::{CoercionContext, cast_each, unify, unify_alternatives};
use super::expressions::is_implicit_cast;
use super::operand::{Operand, TypeInfo};
use super::{ResolvedPlan, TypeResolver};
use crate::common::preserve_column_names::rewrite_expressions;
use crate::semantics::declared_arrays::element_in;
use crate::semantics::functions::decimal_to_float::without_decimals;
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

fn literals_as_doubles(resolved: ResolvedPlan) -> Result<ResolvedPlan> {
    if !resolved.origins.contains(&Origin::Literal) {
        return Ok(resolved);
    }
    let mut columns = OutputColumns::of(resolved);
    for mut column in Operand::all(&mut columns.exprs, &mut columns.types) {
        if column.typed.origin == Origin::Literal {
            column.cast(&ArrowType::Float64);
        }
    }
    columns.finish()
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

    /// Resolves a recursive CTE. The non-recursive term fixes the column types for all iterations. A literal such as
    /// `1.0` becomes a DOUBLE there, because its decimal type would be too narrow for later values.
    pub(super) fn recursion(&mut self, query: RecursiveQuery) -> Result<ResolvedPlan> {
        let first = literals_as_doubles(self.node(Arc::unwrap_or_clone(query.static_term))?)?;
        let types = || {
            first
                .plan
                .schema()
                .fields()
                .iter()
                .map(|field| field.data_type())
        };
        let next =
            Arc::unwrap_or_clone(query.recursive_term).transform_up_with_subqueries(|node| {
                match &node {
                    LogicalPlan::TableScan(scan)
                        if scan.table_name.table() == query.name
                            && source_as_provider(&scan.source)?.is::<CteWorkTable>() =>
                    {
                        let schema = with_types(&scan.projected_schema, types())?;
                        let table =
                            Arc::new(CteWorkTable::new(&query.name, Arc::clone(schema.inner())));
                        let scan = LogicalPlanBuilder::scan(
                            scan.table_name.clone(),
                            provider_as_source(table),
                            None,
                        )?;
                        scan.build().map(Transformed::yes)
                    }
                    _ => Ok(Transformed::no(node)),
                }
            })?;
        let next = match next.data {
            next @ LogicalPlan::Projection(_) => {
                rewrite_expressions(next, |column| Ok(Transformed::yes(as_written(column))))?.data
            }
            other => other,
        };
        let mut next = OutputColumns::of(self.node(next)?);
        for (at, data_type) in types().enumerate() {
            next.operand(at).cast(data_type);
        }
        let query = RecursiveQuery::try_new(
            query.name,
            Arc::new(first.plan),
            Arc::new(next.finish()?.plan),
            query.is_distinct,
        )?;
        Ok(ResolvedPlan {
            plan: LogicalPlan::RecursiveQuery(query),
            origins: first.origins,
        })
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
