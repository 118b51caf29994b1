//! Compares and groups citext values in lower case. A group shows one of its spellings, as in PostgreSQL.

use std::mem::take;
use std::sync::Arc;

use datafusion::common::{Column, Result};
use datafusion::functions_aggregate::first_last::first_value;
use datafusion::logical_expr::{
    Aggregate, Distinct, DistinctOn, Expr, LogicalPlan, Operator, Projection,
};
use kalam_sql::functions::enums::{compares_citext, is_caseless};

use super::{Enum, Scope, project};
use crate::semantics::char_padding::compared;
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
        self.is_citext(value) || value.as_literal().is_some()
    }

    fn lower_each(&self, values: &mut [Expr]) {
        values
            .iter_mut()
            .filter(|value| self.is_citext(value))
            .for_each(|value| *value = lower(take(value)));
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
