//! Sorts and compares enums in their declared order. DataFusion sees strings, so each such use of a label is replaced with
//! its position. Equality needs no change, and keeps its indexes.
//!
//! Field metadata is lost in CASE and survives some casts, so this pass derives the types from the scans upwards. An array
//! counts as having the type of its elements. [`citext`] adds the rules of the case-insensitive type.

mod citext;

use std::cell::RefCell;
use std::mem::take;
use std::sync::Arc;

use arrow::datatypes::{DataType as ArrowType, Field};
use datafusion::catalog::cte_worktable::CteWorkTable;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Column, DFSchema, DFSchemaRef, JoinType, Result};
use datafusion::datasource::source_as_provider;
use datafusion::functions_aggregate::first_last::first_value_udaf;
use datafusion::logical_expr::expr::{FieldMetadata, Sort};
use datafusion::logical_expr::utils::{grouping_set_to_exprlist, merge_schema};
use datafusion::logical_expr::{
    Distinct, Expr, ExprSchemable as _, LogicalPlan, Operator, Projection, lit,
};
use kalam_arrow_results::declared_type;
use kalam_model::{DeclaredType, EnumType};
use kalam_segment::arrow_types::DECLARED_METADATA;
use kalam_sql::array_operation::ArrayOperation;
use kalam_sql::functions::enums::{ENUM_LABEL, ENUM_POSITION, find_label};

use super::functions::aggregates::sort_distinct_values;
use super::functions::array_call::ArrayCall;
use super::functions::scalar_function::{Kernel as _, sql_error};
use super::functions::shared::scalar_function;
use super::syntax::enum_casts::EnumCast;
use super::uuid_embedding_literals::CHOICE_FUNCTIONS;
use crate::common::plan_inspection::is_comparison;
use crate::common::preserve_column_names::rewrite_expressions;

/// The enum type of a value, if it has one.
type Enum = Option<Arc<EnumType>>;

/// The functions that return their first argument from some row, or one of its elements.
pub(super) const SELECTORS: [&str; 11] = [
    "any_value",
    "array_element",
    "first_value",
    "lag",
    "last_value",
    "lead",
    "max",
    "min",
    "array_most_frequent",
    "list_argument",
    "nth_value",
];

/// Rewrites a plan whose parameters are bound, and marks the result columns that are enums.
///
/// An unknown label in the statement's text is an error, as in PostgreSQL. One that may come from `params` fails only when it is
/// evaluated, because a statement is described with arbitrary parameters.
pub fn order_enums(plan: LogicalPlan, params: &[serde_json::Value]) -> Result<LogicalPlan> {
    let mut scope = Scope::default();
    let (plan, types) = scope.node(plan)?;
    for (text, error) in scope.unknown_labels.into_inner() {
        let has_text = |param: &serde_json::Value| {
            param.as_str() == Some(text.as_str()) || param.to_string().contains(&text)
        };
        if !params.iter().any(has_text) {
            return Err(sql_error(error));
        }
    }
    project(plan, |index, column, field| {
        (field.data_type().is_string() && of_field(field) != types[index]).then(|| {
            let declared = serde_json::json!(types[index].clone().map(DeclaredType::Enum));
            let metadata =
                FieldMetadata::new([(DECLARED_METADATA.to_owned(), declared.to_string())].into());
            Expr::Column(column.clone()).alias_qualified_with_metadata(
                column.relation,
                column.name,
                Some(metadata),
            )
        })
    })
}

/// The types of everything that the expressions of the current node can refer to.
#[derive(Default)]
struct Scope {
    /// The inputs of the enclosing queries, followed by those of the current node.
    inputs: Vec<(DFSchemaRef, Vec<Enum>)>,
    /// The position of the current node's first input.
    own: usize,
    /// The columns of the current node's inputs.
    schema: Option<DFSchema>,
    subqueries: Vec<(Arc<LogicalPlan>, Enum)>,
    /// The first terms of the enclosing recursive CTEs, by name.
    recursions: Vec<(String, usize)>,
    /// The constants that are compared with an enum which has no such label.
    unknown_labels: RefCell<Vec<(String, kalam_sql::Error)>>,
}

impl Scope {
    fn node(&mut self, plan: LogicalPlan) -> Result<(LogicalPlan, Vec<Enum>)> {
        let (own, recursions) = (self.inputs.len(), self.recursions.len());
        let mut recursion = match &plan {
            LogicalPlan::RecursiveQuery(query) => Some((query.name.clone(), own)),
            _ => None,
        };
        let plan = plan.map_children(|child| {
            let (child, types) = self.node(child)?;
            self.inputs.push((Arc::clone(child.schema()), types));
            self.recursions.extend(recursion.take());
            Ok(Transformed::yes(child))
        })?;
        let plan = plan.data.map_subqueries(|subquery| {
            let (plan, types) = self.node(subquery)?;
            if let (LogicalPlan::Subquery(inner), [of]) = (&plan, &types[..]) {
                self.subqueries
                    .push((Arc::clone(&inner.subquery), of.clone()));
            }
            Ok(Transformed::yes(plan))
        })?;
        (self.own, self.schema) = (own, Some(merge_schema(&plan.data.inputs())));
        let mut types = self.outputs(&plan.data)?;
        types.resize(plan.data.schema().fields().len(), None);
        let plan = self.rewrite_node(plan.data, &types)?;
        self.inputs.truncate(own);
        self.recursions.truncate(recursions);
        Ok((plan, types))
    }

    fn outputs(&self, plan: &LogicalPlan) -> Result<Vec<Enum>> {
        let (inputs, columns) = (&self.inputs[self.own..], 0..plan.schema().fields().len());
        let passed = inputs.iter().flat_map(|input| input.1.clone());
        let of = |expr| self.of(expr);
        Ok(match plan {
            LogicalPlan::TableScan(scan) => {
                let is_work_table =
                    source_as_provider(&scan.source).is_ok_and(|table| table.is::<CteWorkTable>());
                match self
                    .recursions
                    .iter()
                    .rfind(|(name, _)| name == scan.table_name.table())
                {
                    Some((_, first)) if is_work_table => self.inputs[*first].1.clone(),
                    _ => Vec::from_iter(plan.schema().fields().iter().map(|field| of_field(field))),
                }
            }
            LogicalPlan::Projection(node) => node.expr.iter().map(of).collect(),
            LogicalPlan::Distinct(Distinct::On(node)) => node.select_expr.iter().map(of).collect(),
            LogicalPlan::Window(node) => passed.chain(node.window_expr.iter().map(of)).collect(),
            LogicalPlan::Aggregate(node) => {
                let mut types = Vec::from_iter(
                    grouping_set_to_exprlist(&node.group_expr)?
                        .into_iter()
                        .map(of),
                );
                types.resize(columns.end - node.aggr_expr.len(), None);
                types.extend(node.aggr_expr.iter().map(of));
                types
            }
            LogicalPlan::Values(node) => columns
                .map(|at| self.first(node.values.iter().map(|row| &row[at])))
                .collect(),
            LogicalPlan::Union(_) | LogicalPlan::RecursiveQuery(_) => columns
                .map(|at| inputs.iter().find_map(|input| input.1.get(at)?.clone()))
                .collect(),
            LogicalPlan::Unnest(node) => Vec::from_iter(
                node.dependency_indices
                    .iter()
                    .map(|at| inputs[0].1[*at].clone()),
            ),
            LogicalPlan::Join(join) if citext::is_set_operation(join) => {
                self.set_operation_types(join)
            }
            LogicalPlan::Join(join)
                if matches!(join.join_type, JoinType::RightSemi | JoinType::RightAnti) =>
            {
                inputs[1].1.clone()
            }
            _ => passed.collect(),
        })
    }

    fn of(&self, expr: &Expr) -> Enum {
        let find = |inputs: &[(DFSchemaRef, Vec<Enum>)], column| {
            inputs
                .iter()
                .rev()
                .find_map(|(schema, types)| types.get(schema.maybe_index_of_column(column)?))?
                .clone()
        };
        let (name, arguments) = match expr {
            Expr::Column(column) => return find(&self.inputs[self.own..], column),
            Expr::OuterReferenceColumn(_, column) => return find(&self.inputs[..self.own], column),
            Expr::Alias(alias) => return self.of(&alias.expr),
            Expr::ScalarSubquery(inner) => return self.of_subquery(&inner.subquery),
            Expr::Case(case) => {
                let results = case.when_then_expr.iter().map(|(_, then)| &**then);
                return self.first(results.chain(case.else_expr.as_deref()));
            }
            Expr::ScalarFunction(call) if let Some(cast) = EnumCast::of(&call.func) => {
                return Some(Arc::clone(&cast.0));
            }
            Expr::ScalarFunction(call) if call.name() == ENUM_LABEL.name() => {
                return EnumType::decode(call.args[1].as_literal()?.try_as_str()??);
            }
            Expr::ScalarFunction(call)
                if ArrayCall::of(&call.func)
                    .is_some_and(|own| own.operation == ArrayOperation::Subscript) =>
            {
                return self.first(&call.args);
            }
            Expr::ScalarFunction(call) => (call.name(), &call.args),
            Expr::AggregateFunction(call) => (call.func.name(), &call.params.args),
            Expr::WindowFunction(call) => (call.fun.name(), &call.params.args),
            _ => return None,
        };
        self.first(arguments).filter(|_| {
            SELECTORS.contains(&name) || CHOICE_FUNCTIONS.contains(&name) || self.is_array(expr)
        })
    }

    fn first<'e>(&self, values: impl IntoIterator<Item = &'e Expr>) -> Enum {
        values.into_iter().find_map(|value| self.of(value))
    }

    fn of_subquery(&self, plan: &Arc<LogicalPlan>) -> Enum {
        self.subqueries
            .iter()
            .find(|(own, _)| Arc::ptr_eq(own, plan))?
            .1
            .clone()
    }

    fn is_array(&self, expr: &Expr) -> bool {
        self.schema
            .iter()
            .any(|schema| expr.get_type(schema).is_ok_and(|own| own.is_nested()))
    }

    fn rewrite_node(&self, plan: LogicalPlan, types: &[Enum]) -> Result<LogicalPlan> {
        let rewrite = |mut expr| self.rewrite(&mut expr).map(|()| Transformed::yes(expr));
        let plan = rewrite_expressions(plan, |expr| expr.transform_up(rewrite))?.data;
        let mut plan = self.fold_keys(plan, types)?;
        match &mut plan {
            LogicalPlan::Sort(sort) => self.order_each(keys(&mut sort.expr))?,
            LogicalPlan::Distinct(Distinct::On(on)) => {
                self.order_each(
                    on.on_expr
                        .iter_mut()
                        .chain(on.sort_expr.iter_mut().flat_map(|terms| keys(terms))),
                )?;
            }
            // The results of `min` and `max` have become positions.
            LogicalPlan::Window(_) => {
                return project(plan.recompute_schema()?, |index, column, field| {
                    let of = types[index]
                        .as_ref()
                        .filter(|_| *field.data_type() == ArrowType::Int64)?;
                    Some(
                        label(Expr::Column(column.clone()), of)
                            .alias_qualified(column.relation, column.name),
                    )
                });
            }
            _ => {}
        }
        Ok(plan)
    }

    fn rewrite(&self, expr: &mut Expr) -> Result<()> {
        if self.fold_case(expr)? {
            return Ok(());
        }
        let has_order =
            matches!(&*expr, Expr::AggregateFunction(call) if !call.params.order_by.is_empty());
        sort_distinct_values(expr);
        match expr {
            // Arrays of enums have no positions, so DISTINCT alone sorts them by their labels.
            Expr::AggregateFunction(call)
                if !has_order
                    && call
                        .params
                        .order_by
                        .iter()
                        .any(|key| self.is_array(&key.expr)) => {}
            Expr::BinaryExpr(both) if is_ordering(both.op) => {
                drop(self.order(vec![&mut both.left, &mut both.right])?)
            }
            Expr::BinaryExpr(both) if is_comparison(both.op) => {
                self.check_labels(vec![&mut both.left, &mut both.right])
            }
            Expr::InList(test) => {
                self.check_labels(test.list.iter_mut().chain([&mut *test.expr]).collect())
            }
            Expr::Between(test) => {
                drop(self.order(vec![&mut test.expr, &mut test.low, &mut test.high])?)
            }
            Expr::SetComparison(test)
                if is_ordering(test.op)
                    && self
                        .of(&test.expr)
                        .or_else(|| self.of_subquery(&test.subquery.subquery))
                        .is_some() =>
            {
                return unordered();
            }
            Expr::ScalarFunction(call)
                if ArrayCall::of(&call.func).is_some_and(|own| own.operation.orders_elements())
                    && self.first(&call.args).is_some() =>
            {
                return unordered();
            }
            Expr::ScalarFunction(call) => match call.name() {
                "greatest" | "least" => {
                    if let Some(of) = self.order(call.args.iter_mut().collect())? {
                        *expr = label(take(expr), &of);
                    }
                }
                "array_sort" | "array_min" | "array_max" if self.first(&call.args).is_some() => {
                    return unordered();
                }
                _ => {}
            },
            Expr::AggregateFunction(call) => {
                // A projection above the aggregate would stop a correlated subquery from becoming a join.
                if let (name @ ("min" | "max"), [value]) = (call.func.name(), &call.params.args[..])
                    && self.of(value).is_some()
                {
                    call.params.order_by = vec![Sort::new(value.clone(), name == "min", false)];
                    (call.func, call.params.distinct) = (first_value_udaf(), false);
                }
                self.order_each(keys(&mut call.params.order_by))?;
            }
            Expr::WindowFunction(call) => {
                if matches!(call.fun.name(), "min" | "max") {
                    self.order_each(call.params.args.iter_mut())?;
                }
                self.order_each(keys(&mut call.params.order_by))?;
            }
            _ => {}
        }
        Ok(())
    }

    fn order_each<'e>(&self, mut keys: impl Iterator<Item = &'e mut Expr>) -> Result<()> {
        keys.try_for_each(|key| self.order(vec![key]).map(drop))
    }

    /// Replaces the operands with their positions if one of them is an enum, and returns its type.
    fn order(&self, operands: Vec<&mut Expr>) -> Result<Enum> {
        let Some(of) = self.first(operands.iter().map(|operand| &**operand)) else {
            return Ok(None);
        };
        for operand in operands {
            // DataFusion plans `< ALL (array)` with `array_min`.
            if self.is_array(operand)
                || matches!(operand, Expr::ScalarFunction(call) if matches!(call.name(), "array_min" | "array_max"))
            {
                return unordered();
            }
            self.note_unknown_label(&of, operand);
            *operand = match take(operand).unalias() {
                value if of.is_citext() => citext::lower(value),
                value => scalar_function(&ENUM_POSITION).call(vec![value, lit(of.encode())]),
            };
        }
        Ok(Some(of))
    }

    /// Records the operand if it is a string that is not a label, and returns whether it is.
    fn note_unknown_label(&self, of: &EnumType, operand: &Expr) -> bool {
        if let Some(text) = operand.as_literal().and_then(|value| value.try_as_str()?)
            && let Err(error) = find_label(of, text)
        {
            self.unknown_labels
                .borrow_mut()
                .push((text.to_owned(), error));
            return true;
        }
        false
    }

    /// Makes a comparison with an unknown label fail.
    fn check_labels(&self, operands: Vec<&mut Expr>) {
        if let Some(of) = self.first(operands.iter().map(|operand| &**operand))
            && !operands.iter().any(|one| self.is_array(one))
        {
            for operand in operands {
                if self.note_unknown_label(&of, operand) {
                    *operand = EnumCast(Arc::clone(&of)).call(vec![take(operand)]);
                }
            }
        }
    }
}

fn of_field(field: &Field) -> Enum {
    declared_type(field)?.enum_type().cloned()
}

fn keys(terms: &mut [Sort]) -> impl Iterator<Item = &mut Expr> {
    terms.iter_mut().map(|term| &mut term.expr)
}

const fn is_ordering(operator: Operator) -> bool {
    matches!(
        operator,
        Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq
    )
}

fn label(position: Expr, of: &EnumType) -> Expr {
    scalar_function(&ENUM_LABEL).call(vec![position, lit(of.encode())])
}

fn unordered<T>() -> Result<T> {
    Err(sql_error(kalam_sql::Error::unsupported_with_hint(
        "ordering enums in an array, or with ANY or ALL,",
        "use min(), max() or ORDER BY on the values",
    )))
}

/// Adds a projection if `replace` returns an expression for one of the columns.
fn project(
    plan: LogicalPlan,
    replace: impl Fn(usize, Column, &Field) -> Option<Expr>,
) -> Result<LogicalPlan> {
    let columns = plan.schema().columns().into_iter().enumerate();
    let outputs = Vec::from_iter(columns.map(|(index, column)| {
        replace(index, column.clone(), plan.schema().field(index)).unwrap_or(Expr::Column(column))
    }));
    if outputs
        .iter()
        .all(|output| matches!(output, Expr::Column(_)))
    {
        return Ok(plan);
    }
    Projection::try_new(outputs, Arc::new(plan)).map(LogicalPlan::Projection)
}
