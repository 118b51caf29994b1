//! Resolves the types of numeric and temporal expressions as PostgreSQL does.
//!
//! The pass runs bottom-up over a plan whose parameters are bound. DataFusion's own type coercion runs afterwards and
//! finds little left to do. On its own, it would:
//! - convert a DOUBLE to a decimal when the two are combined;
//! - convert a number to a date;
//! - convert timestamps to nanoseconds when they are combined;
//! - return a date for a date plus three hours.
//!
//! The rules are the same that `kalam_sql` applies to expressions that run without the planner.

mod common_types;
mod expressions;
mod function_calls;
pub(crate) mod json_values;
mod operand;
pub(super) mod session_zone;
mod set_operations;
mod union_and_values;
mod untyped_operands;
mod using_columns;
pub(crate) mod view_literals;

use std::collections::HashMap;
use std::sync::Arc;

use arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Column, DFSchema, DFSchemaRef, JoinType, Result};
use datafusion::datasource::source_as_provider;
use datafusion::functions_table::generate_series::GenerateSeriesTable;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Distinct, Expr, Join, LogicalPlan};
use kalam_arrow_results::hidden_type;
use kalam_model::HiddenType;
use kalam_sql::expr_tree::Origin;

use crate::common::preserve_column_names::rewrite_expressions;
use crate::limits::cancellation;
use crate::semantics::declared_arrays::type_unnested_elements;
use crate::semantics::sort_keys::{correct_sort_keys, use_length};
use common_types::{CoercionContext, unify};
use expressions::{ExprScope, is_condition};
use operand::Operand;

/// The table name that marks the scan of a series whose values are BIGINTs in PostgreSQL too.
pub(super) const BIGINT_SERIES: &str = "bigint series";

/// The origin that each hidden type stands for.
const HIDDEN_TYPES: [(HiddenType, Origin); 7] = [
    (HiddenType::Json, Origin::Json),
    (HiddenType::Instant, Origin::Instant),
    (HiddenType::Numeric, Origin::Unconstrained),
    (HiddenType::Uuid, Origin::Uuid),
    (HiddenType::Char, Origin::Char),
    (HiddenType::Literal, Origin::Literal),
    (HiddenType::Literal, Origin::Extracted),
];

/// Resolves the types of all expressions in `plan`. Also returns the hidden type of each result column.
pub fn resolve_types(plan: LogicalPlan) -> Result<(LogicalPlan, Vec<Option<HiddenType>>)> {
    let resolved = union_and_values::with_json_types(TypeResolver::default().node(plan)?)?;
    let hidden = |(origin, field): (&Origin, &FieldRef)| {
        let found = HIDDEN_TYPES.iter().find(|(_, own)| own == origin);
        Some(found.filter(|_| !field.data_type().is_nested())?.0)
    };
    let hidden = resolved
        .origins
        .iter()
        .zip(resolved.plan.schema().fields())
        .map(hidden)
        .collect();
    Ok((resolved.plan, hidden))
}

/// Resolves the types of an expression that is not part of a plan. Also returns its origin.
pub(super) fn resolve_constant(expr: Expr) -> Result<(Expr, Origin)> {
    let (expr, typed) = ExprScope::new(DFSchema::empty(), &[]).resolve(expr)?;
    Ok((expr, typed.origin))
}

/// A plan whose types are resolved.
struct ResolvedPlan {
    plan: LogicalPlan,
    /// The origin of each output column.
    origins: Vec<Origin>,
}

/// The columns of one input of a plan node.
struct Input {
    schema: DFSchemaRef,
    origins: Vec<Origin>,
}

/// The state of the traversal of a plan.
#[derive(Default)]
struct TypeResolver {
    /// The inputs that a column can refer to: those of the enclosing queries first, and those of the current node last.
    inputs: Vec<Input>,
    /// The recursive CTEs whose recursive term is being resolved, each with the origins of its columns.
    work_tables: Vec<(String, Vec<Origin>)>,
}

impl TypeResolver {
    fn node(&mut self, plan: LogicalPlan) -> Result<ResolvedPlan> {
        match plan {
            LogicalPlan::Union(union) => self.union(union),
            LogicalPlan::Values(values) => self.values(values),
            LogicalPlan::RecursiveQuery(query) => self.recursion(query),
            other => {
                let outer = self.inputs.len();
                let resolved = self.plain_node(other, outer);
                self.inputs.truncate(outer);
                self.inherit_origins(resolved?)
            }
        }
    }

    /// Resolves a node that needs no special handling. The first `outer` inputs belong to the enclosing nodes.
    fn plain_node(&mut self, plan: LogicalPlan, outer: usize) -> Result<ResolvedPlan> {
        let plan = plan.map_children(|child| {
            let ResolvedPlan { plan, origins } = self.node(child)?;
            self.inputs.push(Input {
                schema: Arc::clone(plan.schema()),
                origins,
            });
            Ok(Transformed::yes(plan))
        })?;
        cancellation::check()?;
        let mut plan = set_operations::unify_sides(plan.data, &mut self.inputs[outer..])?;
        let merged = match &mut plan {
            LogicalPlan::Join(join) => using_columns::merged_origins(join, &self.inputs)?,
            _ => Vec::new(),
        };
        let (plan, scope) = self.scope_of(type_unnested_elements(plan)?)?;
        let (mut computed, mut json) = (HashMap::new(), Vec::new());
        let mut plan = rewrite_expressions(plan, |expr| {
            let name = (!is_condition(&expr)).then(|| expr.qualified_name());
            let (expr, typed) = scope.resolve(expr)?;
            json.extend((typed.origin == Origin::Json).then(|| expr.clone().unalias()));
            computed.extend(name.map(|(table, name)| (Column::new(table, name), typed.origin)));
            Ok(Transformed::yes(expr))
        })?
        .data;
        match &mut plan {
            LogicalPlan::Join(join) => self.join_keys(join, outer)?,
            LogicalPlan::Sort(sort) => correct_sort_keys(&mut sort.expr, sort.input.schema()),
            LogicalPlan::Distinct(Distinct::On(on)) => {
                let order = on.sort_expr.iter_mut().flatten().map(|term| &mut term.expr);
                on.on_expr
                    .iter_mut()
                    .chain(order)
                    .for_each(|key| use_length(key, on.input.schema()));
            }
            LogicalPlan::Subquery(subquery) => {
                subquery.outer_ref_columns.iter_mut().for_each(|column| {
                    ExprScope::new(DFSchema::empty(), &self.inputs[..outer]).update_outer(column);
                })
            }
            _ => {}
        }
        let plan = plan.recompute_schema()?;
        let mut origins = origins_of(&plan, &self.inputs[outer..], &computed);
        for (column, origin) in merged {
            origins[plan.schema().index_of_column(&column)?] = origin;
        }
        let plan = json_values::resolve_node_keys(plan, &json, &origins)?;
        Ok(ResolvedPlan { plan, origins })
    }

    /// Resolves the subqueries of a node, and returns the node with the scope of its expressions.
    fn scope_of(&mut self, plan: LogicalPlan) -> Result<(LogicalPlan, ExprScope<'_>)> {
        let mut subqueries = Vec::new();
        let plan = plan.map_subqueries(|subquery| {
            let ResolvedPlan { plan, origins } = self.node(subquery)?;
            if let (LogicalPlan::Subquery(subquery), Some(origin)) = (&plan, origins.first()) {
                subqueries.push((Arc::clone(&subquery.subquery), *origin));
            }
            Ok(Transformed::yes(plan))
        })?;
        let schema = merge_schema(&plan.data.inputs());
        Ok((
            plan.data,
            ExprScope {
                schema,
                inputs: &self.inputs,
                subqueries,
            },
        ))
    }

    /// Unifies the types of the join keys of USING, INTERSECT and EXCEPT. The keys may have the same names on both
    /// sides.
    fn join_keys(&self, join: &mut Join, outer: usize) -> Result<()> {
        let scopes = [outer, outer + 1].map(|at| {
            ExprScope::new(
                DFSchema::clone(&self.inputs[at].schema),
                &self.inputs[..=at],
            )
        });
        for (left, right) in &mut join.on {
            let mut types = [
                scopes[0].describe(left, &[]),
                scopes[1].describe(right, &[]),
            ];
            unify(
                &mut Operand::all([&mut *left, &mut *right], &mut types),
                CoercionContext::Comparison,
            )?;
            if types
                .iter()
                .all(|own| matches!(own.data_type, ArrowType::Interval(_)))
            {
                use_length(left, &scopes[0].schema);
                use_length(right, &scopes[1].schema);
            }
        }
        Ok(())
    }
}

/// Returns the origin of each output column. A column is either `computed` by the node or passed through from the same
/// position of its inputs.
fn origins_of(
    plan: &LogicalPlan,
    inputs: &[Input],
    computed: &HashMap<Column, Origin>,
) -> Vec<Origin> {
    let passed = match plan {
        LogicalPlan::Unnest(unnest) => {
            let columns = unnest.dependency_indices.iter().zip(unnest.schema.fields());
            let origin = |(at, field): (&usize, &FieldRef)| match inputs[0].origins[*at] {
                Origin::JsonList if field.data_type().is_string() => Origin::Json,
                other => other,
            };
            return columns.map(origin).collect();
        }
        LogicalPlan::TableScan(scan)
            if scan.table_name.table() != BIGINT_SERIES
                && source_as_provider(&scan.source)
                    .is_ok_and(|own| own.is::<GenerateSeriesTable>()) =>
        {
            return vec![Origin::Plain];
        }
        LogicalPlan::Projection(_)
        | LogicalPlan::Aggregate(_)
        | LogicalPlan::Distinct(Distinct::On(_)) => &[],
        LogicalPlan::Join(Join {
            join_type: JoinType::RightSemi | JoinType::RightAnti,
            ..
        }) => &inputs[1..],
        _ => inputs,
    };
    let mut passed = passed.iter().flat_map(|input| &input.origins);
    let origin = |column: (_, &FieldRef)| {
        let marked = || {
            HIDDEN_TYPES
                .iter()
                .find(|(own, _)| hidden_type(column.1) == Some(*own))
        };
        passed
            .next()
            .or_else(|| computed.get(&Column::from(column)))
            .copied()
            .unwrap_or_else(|| marked().map_or(Origin::Declared, |(_, origin)| *origin))
    };
    plan.schema().iter().map(origin).collect()
}
