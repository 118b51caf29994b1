//! Compares and groups citext values in lower case. A group shows one of its spellings, as in PostgreSQL.

use std::mem::take;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Column, NullEquality, Result};
use datafusion::functions_aggregate::first_last::first_value;
use datafusion::logical_expr::{
    Aggregate, Distinct, DistinctOn, Expr, Join, LogicalPlan, Operator, Projection,
};
use kalam_sql::functions::enums::{compares_citext, is_caseless};

use super::{Enum, Scope, project};
use crate::common::plan_inspection::is_comparison;
use crate::semantics::functions::array_call::ArrayCall;
use crate::semantics::functions::scalar_function::sql_error;

pub(super) fn lower(value: Expr) -> Expr {
    datafusion::functions::string::expr_fn::lower(value)
}

impl Scope {
    fn is_citext(&self, value: &Expr) -> bool {
        is_citext(&self.of(value))
    }

    /// Rewrites an expression that compares citext values. Returns whether it needs no other rewriting.
    pub(super) fn fold_case(&self, expr: &mut Expr) -> Result<bool> {
        let has_citext = |values: &[Expr]| values.iter().any(|value| self.is_citext(value));
        match expr {
            Expr::Like(test) | Expr::SimilarTo(test) => {
                test.case_insensitive |= self.is_citext(&test.expr)
            }
            Expr::BinaryExpr(both)
                if both.op == Operator::RegexMatch && self.is_citext(&both.left) =>
            {
                both.op = Operator::RegexIMatch
            }
            Expr::BinaryExpr(both)
                if both.op == Operator::RegexNotMatch && self.is_citext(&both.left) =>
            {
                both.op = Operator::RegexNotIMatch
            }
            Expr::InSubquery(test)
                if is_citext(&self.of_subquery(&test.subquery.subquery))
                    && self.ignores_case(&test.expr) =>
            {
                *test.expr = lower(take(&mut test.expr));
                let rows = project(
                    LogicalPlan::clone(&test.subquery.subquery),
                    |_, column, _| Some(lower(Expr::Column(column))),
                )?;
                test.subquery.subquery = Arc::new(rows);
            }
            Expr::SetComparison(test) if self.is_citext(&test.expr) => {
                return unsupported("ANY or ALL");
            }
            Expr::ScalarFunction(call) if has_citext(&call.args) => {
                let is_plain = call
                    .args
                    .get(1)
                    .and_then(|other| other.as_literal()?.try_as_str()?)
                    .is_some_and(is_caseless);
                let compares = ArrayCall::of(&call.func).is_some()
                    || call.name().starts_with("array_has")
                    || matches!(call.name(), "greatest" | "least");
                if compares
                    || compares_citext(call.name()) && self.is_citext(&call.args[0]) && !is_plain
                {
                    return unsupported(&format!("{}()", call.name()));
                }
            }
            Expr::AggregateFunction(call)
                if call.params.distinct && has_citext(&call.params.args) =>
            {
                match call.func.name() {
                    "count" => self.lower_each(&mut call.params.args),
                    "min" | "max" => {}
                    name => return unsupported(&format!("{name}(DISTINCT …)")),
                }
            }
            Expr::WindowFunction(call)
                if matches!(call.fun.name(), "min" | "max") && has_citext(&call.params.args) =>
            {
                return unsupported("min() or max() over a window");
            }
            Expr::WindowFunction(call) => self.lower_each(&mut call.params.partition_by),
            _ => {
                let operands = compared(expr);
                let is_compared = operands.iter().any(|operand| self.is_citext(operand));
                if is_compared && operands.iter().any(|operand| self.is_array(operand)) {
                    return unsupported("a comparison of arrays");
                }
                if is_compared && operands.iter().all(|operand| self.ignores_case(operand)) {
                    operands
                        .into_iter()
                        .for_each(|operand| *operand = lower(take(operand)));
                }
                return Ok(is_compared);
            }
        }
        Ok(false)
    }

    /// Rewrites the keys by which a node groups or joins. `types` are those of its columns.
    pub(super) fn fold_keys(&self, plan: LogicalPlan, types: &[Enum]) -> Result<LogicalPlan> {
        let columns = || plan.schema().columns().into_iter().map(Expr::Column);
        match plan {
            LogicalPlan::Distinct(Distinct::All(ref input)) if types.iter().any(is_citext) => {
                // The caller converts the keys.
                let on = DistinctOn::try_new(
                    columns().collect(),
                    columns().collect(),
                    None,
                    Arc::clone(input),
                )?;
                Ok(LogicalPlan::Distinct(Distinct::On(on)))
            }
            LogicalPlan::RecursiveQuery(query)
                if query.is_distinct && types.iter().any(is_citext) =>
            {
                unsupported("a recursive UNION")
            }
            LogicalPlan::Aggregate(node)
                if types[..node.group_expr_len()?].iter().any(is_citext) =>
            {
                self.group_by_lower(node)
            }
            LogicalPlan::Join(join) if is_set_operation(&join) => self.fold_rows(join, types),
            LogicalPlan::Join(mut join) => {
                let is_key = |side: usize, key: &Expr| {
                    let (schema, types) = &self.inputs[self.own + side];
                    key.try_as_col()
                        .and_then(|column| schema.maybe_index_of_column(column))
                        .is_some_and(|at| is_citext(&types[at]))
                };
                for (left, right) in join
                    .on
                    .iter_mut()
                    .filter(|(left, right)| is_key(0, left) && is_key(1, right))
                {
                    (*left, *right) = (lower(take(left)), lower(take(right)));
                }
                Ok(LogicalPlan::Join(join))
            }
            other => Ok(other),
        }
    }

    /// Returns the types of the columns of INTERSECT or EXCEPT. A literal takes the type citext, which itself yields to TEXT.
    pub(super) fn set_operation_types(&self, join: &Join) -> Vec<Enum> {
        let [left, right] = [self.own, self.own + 1].map(|side| &self.inputs[side].1);
        let common = |(at, (left, right)): (usize, (&Enum, &Enum))| match (
            is_citext(left),
            is_citext(right),
        ) {
            (true, false) if !is_literal(&join.right, at) => None,
            (false, true) if is_literal(&join.left, at) => right.clone(),
            _ => left.clone(),
        };
        left.iter().zip(right).enumerate().map(common).collect()
    }

    /// Rewrites the keys of INTERSECT or EXCEPT, which are all of its columns.
    fn fold_rows(&self, mut join: Join, types: &[Enum]) -> Result<LogicalPlan> {
        let is_all = !matches!(*join.left, LogicalPlan::Distinct(_));
        for (at, ((left, right), of)) in join.on.iter_mut().zip(types).enumerate() {
            let has_citext = |side: usize| is_citext(&self.inputs[self.own + side].1[at]);
            if is_citext(of) {
                (*left, *right) = (lower(take(left)), lower(take(right)));
            } else if has_citext(0) {
                respect_case(Arc::make_mut(&mut join.left), left)?;
            } else if has_citext(1) && is_all {
                respect_case(Arc::make_mut(&mut join.right), right)?;
            }
        }
        Ok(LogicalPlan::Join(join))
    }

    fn group_by_lower(&self, mut node: Aggregate) -> Result<LogicalPlan> {
        if node
            .group_expr
            .iter()
            .any(|key| matches!(key, Expr::GroupingSet(_)))
        {
            return unsupported("a grouping set");
        }
        let mut outputs = Vec::from_iter(node.schema.columns().into_iter().map(Expr::Column));
        for (index, key) in node
            .group_expr
            .iter_mut()
            .enumerate()
            .filter(|(_, key)| self.is_citext(key))
        {
            let (name, value) = (format!("_spelling_{index}"), take(key).unalias());
            let (relation, field) = node.schema.qualified_field(index);
            outputs[index] = Expr::Column(Column::from_name(&name))
                .alias_qualified(relation.cloned(), field.name());
            node.aggr_expr
                .push(first_value(value.clone(), Vec::new()).alias(name));
            *key = lower(value).alias(format!("_lower_{index}"));
        }
        let grouped = Aggregate::try_new(node.input, node.group_expr, node.aggr_expr)?;
        Projection::try_new(outputs, Arc::new(LogicalPlan::Aggregate(grouped)))
            .map(LogicalPlan::Projection)
    }

    /// Returns false for a value of the type TEXT, whose comparison with citext respects case in PostgreSQL.
    fn ignores_case(&self, value: &Expr) -> bool {
        self.is_citext(value) || matches!(value, Expr::Literal(_, None))
    }

    fn lower_each(&self, values: &mut [Expr]) {
        values
            .iter_mut()
            .filter(|value| self.is_citext(value))
            .for_each(|value| *value = lower(take(value)));
    }
}

/// Returns whether the join is an INTERSECT or an EXCEPT. A join that the user wrote never treats NULLs as equal.
pub(super) fn is_set_operation(join: &Join) -> bool {
    join.null_equality == NullEquality::NullEqualsNull
}

/// Returns whether a column of an operand of a set operation is a literal in its select list.
fn is_literal(rows: &LogicalPlan, index: usize) -> bool {
    let (expr, input) = match rows {
        LogicalPlan::Projection(node) => (node.expr[index].clone().unalias(), &node.input),
        LogicalPlan::Distinct(Distinct::On(node)) => (node.select_expr[index].clone(), &node.input),
        LogicalPlan::Aggregate(_) | LogicalPlan::Unnest(_) => return false,
        other => {
            return matches!(other.inputs()[..], [input] if index < input.schema().fields().len() && is_literal(input, index));
        }
    };
    match expr {
        Expr::Column(column) => {
            (input.schema().maybe_index_of_column(&column)).is_some_and(|at| is_literal(input, at))
        }
        other => matches!(other, Expr::Literal(_, None)),
    }
}

/// Restores the case of `column` in the node that removes or numbers the duplicate rows of a set operation's operand.
fn respect_case(rows: &mut LogicalPlan, column: &Expr) -> Result<()> {
    if let LogicalPlan::Projection(numbered) = rows {
        return respect_case(Arc::make_mut(&mut numbered.input), column);
    }
    let folded = lower(column.clone());
    let restore = |part: Expr| {
        Ok(match part == folded {
            true => Transformed::yes(column.clone()),
            false => Transformed::no(part),
        })
    };
    *rows = take(rows)
        .map_expressions(|key| key.transform_up(restore))?
        .data;
    Ok(())
}

/// Returns the operands that an expression compares with each other.
fn compared(expr: &mut Expr) -> Vec<&mut Expr> {
    match expr {
        Expr::BinaryExpr(both) if is_comparison(both.op) => vec![&mut *both.left, &mut *both.right],
        Expr::InList(test) => test.list.iter_mut().chain([&mut *test.expr]).collect(),
        Expr::Between(test) => vec![&mut *test.expr, &mut *test.low, &mut *test.high],
        Expr::Case(case) => {
            let whens = case.when_then_expr.iter_mut().map(|(when, _)| &mut **when);
            whens.chain(case.expr.as_deref_mut()).collect()
        }
        _ => Vec::new(),
    }
}

fn is_citext(of: &Enum) -> bool {
    of.as_ref().is_some_and(|of| of.is_citext())
}

fn unsupported<T>(what: &str) -> Result<T> {
    Err(sql_error(kalam_sql::Error::unsupported_with_hint(
        format!("citext in {what}"),
        "use lower(value), or cast the value to TEXT to respect case",
    )))
}
