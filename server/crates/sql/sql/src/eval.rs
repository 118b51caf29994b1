//! Evaluates compiled expressions with SQL's three-valued logic. Columns and constants are borrowed, never copied.

use std::borrow::Cow;
use std::cmp::Ordering;

use kalam_functions::arithmetic;
use kalam_functions::cast::{self, join, wrong_type};
use kalam_functions::compare::compare;
use kalam_functions::json_operators::json_concat;
use kalam_functions::like;
use kalam_functions::routine_results::RoutineResults;
use kalam_functions::scan_budget::ScanBudget;
use kalam_link_core::{DataType, Value};

use crate::error::Error;
use crate::expr::bind_parameters::text_choices;
use crate::expr::concat::json_operands;
use crate::expr::{
    Arithmetic, CaseSensitivity, Comparison, EvalContext, Node, RowValues, TypedNode,
};
use crate::params;

static NULL: Value = Value::Null;

/// The content of a computed column whose computation has failed. Reading it is an error, so a subquery in a branch of CASE
/// fails only for the rows that take the branch. No stored embedding is empty.
pub const FAILED: Value = Value::Embedding(Vec::new());

/// The inputs of an evaluation other than the row.
#[derive(Clone, Copy)]
pub struct Context<'c> {
    /// `None` during constant folding and in live query filters, whose expressions do not depend on the statement.
    pub statement: Option<&'c EvalContext<'c>>,
    pub budget: &'c ScanBudget,
    pub routine_results: Option<&'c RoutineResults>,
}

impl<'c> Context<'c> {
    pub fn for_statement(statement: &'c EvalContext<'c>) -> Self {
        Self {
            statement: Some(statement),
            budget: &statement.budget,
            routine_results: statement.routine_results.map(AsRef::as_ref),
        }
    }

    pub const fn without_statement(budget: &'c ScanBudget) -> Self {
        Self {
            statement: None,
            budget,
            routine_results: None,
        }
    }

    pub fn statement(self) -> Result<&'c EvalContext<'c>, Error> {
        self.statement.ok_or_else(|| {
            Error::NeedsPlanner("an expression that depends on the statement".to_owned())
        })
    }
}

impl TypedNode {
    /// Returns the value of a column or a constant if its type has a fixed size. Such a value costs no budget, so a
    /// loop over many rows can skip [`eval`](Self::eval).
    #[inline(always)]
    #[must_use]
    pub fn fixed_size_value<'a>(&'a self, rows: &RowValues<'a>) -> Option<&'a Value> {
        let value = match &self.node {
            Node::Constant(value) => value,
            Node::Column(index) => rows.current.get(*index)?,
            Node::Outer(index) => rows.outer.get(*index)?,
            _ => return None,
        };
        let has_contents = matches!(
            value,
            Value::Text(_) | Value::Json(_) | Value::Bytes(_) | Value::Embedding(_)
        );
        (!has_contents).then_some(value)
    }

    /// Returns the result of [`truth`](Self::truth) if the expression compares two keys or times of the same type.
    #[inline]
    #[must_use]
    pub fn simple_comparison(&self, rows: &RowValues<'_>) -> Option<bool> {
        let Node::Compare { operator, operands } = &self.node else {
            return None;
        };
        let [left, right] = &**operands;
        let order = match (left.fixed_size_value(rows)?, right.fixed_size_value(rows)?) {
            (Value::BigInt(a), Value::BigInt(b)) | (Value::Timestamp(a), Value::Timestamp(b)) => {
                a.cmp(b)
            }
            (Value::Int(a), Value::Int(b)) => a.cmp(b),
            (Value::Uuid(a), Value::Uuid(b)) => a.cmp(b),
            _ => return None,
        };
        Some(operator.holds(order))
    }

    pub fn eval<'a>(
        &'a self,
        rows: &RowValues<'a>,
        context: Context<'_>,
    ) -> Result<Cow<'a, Value>, Error> {
        let value = match &self.node {
            Node::Constant(value) => return Ok(Cow::Borrowed(value)),
            Node::Column(index) => return read_column(rows.current, *index, context.budget),
            Node::Outer(index) => return read_column(rows.outer, *index, context.budget),
            Node::Seq => Value::BigInt(i64::try_from(rows.seq.0).map_err(|_| Error::Overflow)?),
            Node::Parameter { index, data_type } => {
                params::read_checked(context.statement()?, *index, *data_type)?
            }
            Node::NumberParameter(index) => {
                params::read_number(context.statement()?.params, *index)?
            }
            Node::Cast {
                input,
                target,
                on_failure,
                rounds_time,
            } => {
                if let Node::Parameter { index, .. } = input.node {
                    params::check_unit(context.statement()?.params, index, *target)?;
                }
                let mut value = input.eval(rows, context)?;
                if *rounds_time && let Some(local) = cast::local_time(&value, *target) {
                    value = Cow::Owned(local);
                }
                // A distance casts both operands, and a copy would cost more than the distance.
                if matches!(target, DataType::Embedding(_)) && value.data_type() == Some(*target) {
                    return Ok(value);
                }
                // Topic filters must keep rejecting such a string, because `apply` evaluates them (I2).
                let completed = context.statement.and_then(|_| {
                    cast::completed_time(&value, *target)
                        .or_else(|| cast::local_date(&value, *target))
                });
                let completed = completed
                    .or_else(|| rounds_time.then(|| cast::rounded_time(&value, *target))?);
                cast::cast(completed.map_or(value, Cow::Owned), *target, *on_failure)?
            }
            Node::AddInterval { input, by } => {
                arithmetic::add_interval(&*input.eval(rows, context)?, *by)?
            }
            Node::Shared(call) => return call.eval(rows, context).map(Cow::Owned),
            Node::Negate(input) => arithmetic::negate(&*input.eval(rows, context)?)?,
            Node::Arithmetic { operator, operands } => {
                calculate(*operator, operands, rows, context)?
            }
            Node::Concat(operands) => concat(operands, rows, context)?,
            Node::Case {
                operand,
                branches,
                otherwise,
            } => {
                return case(operand.as_deref(), branches, otherwise, rows, context);
            }
            Node::Call {
                function,
                arguments,
            } => {
                let params = context.statement.map_or(&[][..], |own| own.params);
                let value = match text_choices(*function, arguments, params) {
                    Some(texts) => Cow::Owned(function.eval(&texts, rows, context)?.into_owned()),
                    None => function.eval(arguments, rows, context)?,
                };
                context.budget.charge_for(&value)?;
                return Ok(value);
            }
            Node::Compare { .. }
            | Node::IsDistinct(_)
            | Node::And(_)
            | Node::Or(_)
            | Node::Not(_)
            | Node::IsNull(_)
            | Node::Is { .. }
            | Node::InList { .. }
            | Node::Between(_)
            | Node::Like { .. } => self
                .truth(rows, context)?
                .map_or(Value::Null, Value::Boolean),
        };
        context.budget.charge_for(&value)?;
        Ok(Cow::Owned(value))
    }

    /// Evaluates the expression as a condition. `None` stands for NULL.
    pub fn truth(&self, rows: &RowValues<'_>, context: Context<'_>) -> Result<Option<bool>, Error> {
        Ok(match &self.node {
            Node::Compare { operator, operands } => {
                let [left, right] = &**operands;
                ordered(left, right, rows, context)?.map(|order| operator.holds(order))
            }
            Node::IsDistinct(operands) => Some(is_distinct(operands, rows, context)?),
            Node::And(operands) => junction(operands, false, rows, context)?,
            Node::Or(operands) => junction(operands, true, rows, context)?,
            Node::Not(input) => input.truth(rows, context)?.map(|truth| !truth),
            Node::IsNull(input) => Some(input.eval(rows, context)?.is_null()),
            Node::Is { input, truth } => Some(input.truth(rows, context)? == *truth),
            Node::InList { input, list } => in_list(input, list, rows, context)?,
            Node::Between(operands) => between(operands, rows, context)?,
            Node::Like {
                operands,
                escape,
                sensitivity,
            } => like(operands, *escape, *sensitivity, rows, context)?,
            _ => match &*self.eval(rows, context)? {
                Value::Null => None,
                Value::Boolean(truth) => Some(*truth),
                other => return Err(not_boolean(other)),
            },
        })
    }
}

#[inline]
fn read_column<'a>(
    row: &'a [Value],
    index: usize,
    budget: &ScanBudget,
) -> Result<Cow<'a, Value>, Error> {
    match row.get(index).unwrap_or(&NULL) {
        Value::Embedding(numbers) if numbers.is_empty() => {
            Err(Error::NeedsPlanner("a failed subquery".to_owned()))
        }
        value => budget.charge_for(value).map(|()| Cow::Borrowed(value)),
    }
}

fn calculate(
    operator: Arithmetic,
    [left, right]: &[TypedNode; 2],
    rows: &RowValues<'_>,
    context: Context<'_>,
) -> Result<Value, Error> {
    let values = [left.eval(rows, context)?, right.eval(rows, context)?];
    let result = arithmetic::apply(operator, &values[0], &values[1], [left.ty, right.ty])?;
    arithmetic::check_float(operator, [&values[0], &values[1]], &result)?;
    Ok(result)
}

fn not_boolean(value: &Value) -> Error {
    let shown = value
        .data_type()
        .map_or_else(|| "NULL".to_owned(), |data_type| data_type.to_string());
    Error::Type {
        message: format!("a condition must be BOOLEAN, not {shown}"),
    }
}

impl Comparison {
    const fn holds(self, order: Ordering) -> bool {
        match self {
            Self::Equal => order.is_eq(),
            Self::NotEqual => order.is_ne(),
            Self::Less => order.is_lt(),
            Self::LessOrEqual => order.is_le(),
            Self::Greater => order.is_gt(),
            Self::GreaterOrEqual => order.is_ge(),
        }
    }
}

/// Evaluates AND or OR. `decisive` is the value that short-circuits: false for AND, true for OR.
fn junction(
    operands: &[TypedNode],
    decisive: bool,
    rows: &RowValues<'_>,
    context: Context<'_>,
) -> Result<Option<bool>, Error> {
    let mut result = Some(!decisive);
    for operand in operands {
        match operand.truth(rows, context)? {
            Some(truth) if truth == decisive => return Ok(Some(decisive)),
            Some(_) => {}
            None => result = None,
        }
    }
    Ok(result)
}

fn ordered(
    left: &TypedNode,
    right: &TypedNode,
    rows: &RowValues<'_>,
    context: Context<'_>,
) -> Result<Option<Ordering>, Error> {
    let left = left.eval(rows, context)?;
    let right = right.eval(rows, context)?;
    compare(&left, &right)
}

fn is_distinct(
    operands: &[TypedNode; 2],
    rows: &RowValues<'_>,
    context: Context<'_>,
) -> Result<bool, Error> {
    let [left, right] = operands;
    let left = left.eval(rows, context)?;
    let right = right.eval(rows, context)?;
    Ok(match compare(&left, &right)? {
        Some(order) => order.is_ne(),
        None => left.is_null() != right.is_null(),
    })
}

fn in_list(
    input: &TypedNode,
    list: &[TypedNode],
    rows: &RowValues<'_>,
    context: Context<'_>,
) -> Result<Option<bool>, Error> {
    let input = input.eval(rows, context)?;
    let mut result = Some(false);
    for item in list {
        match compare(&input, &*item.eval(rows, context)?)? {
            Some(Ordering::Equal) => return Ok(Some(true)),
            Some(_) => {}
            None => result = None,
        }
    }
    Ok(result)
}

fn between(
    operands: &[TypedNode; 3],
    rows: &RowValues<'_>,
    context: Context<'_>,
) -> Result<Option<bool>, Error> {
    let [input, low, high] = operands;
    let input = input.eval(rows, context)?;
    let above = compare(&input, &*low.eval(rows, context)?)?.map(Ordering::is_ge);
    if above == Some(false) {
        return Ok(above);
    }
    let below = compare(&input, &*high.eval(rows, context)?)?.map(Ordering::is_le);
    Ok(match (above, below) {
        (_, Some(false)) => Some(false),
        (Some(true), Some(true)) => Some(true),
        _ => None,
    })
}

fn like(
    operands: &[TypedNode; 2],
    escape: char,
    sensitivity: CaseSensitivity,
    rows: &RowValues<'_>,
    context: Context<'_>,
) -> Result<Option<bool>, Error> {
    let [input, pattern] = operands;
    let input = text_of(input.eval(rows, context)?)?;
    let pattern = text_of(pattern.eval(rows, context)?)?;
    Ok(match (input, pattern) {
        (Some(input), Some(pattern)) => {
            let budget = context.budget;
            Some(like::matches(
                &input,
                &pattern,
                escape,
                sensitivity,
                budget,
            )?)
        }
        _ => None,
    })
}

/// Returns the string in a TEXT, JSON or UUID value, or `None` for NULL. Numbers are not converted.
pub(crate) fn text_of(value: Cow<'_, Value>) -> Result<Option<Cow<'_, str>>, Error> {
    Ok(Some(match value {
        Cow::Borrowed(Value::Text(text) | Value::Json(text)) => Cow::Borrowed(text.as_str()),
        Cow::Owned(Value::Text(text) | Value::Json(text)) => Cow::Owned(text),
        value => match &*value {
            Value::Null => return Ok(None),
            Value::Uuid(_) => Cow::Owned(cast::to_text(&value)?),
            other => return Err(wrong_type("text", other)),
        },
    }))
}

fn concat(
    operands: &[TypedNode; 2],
    rows: &RowValues<'_>,
    context: Context<'_>,
) -> Result<Value, Error> {
    let [left, right] = operands;
    let left = left.eval(rows, context)?;
    let right = right.eval(rows, context)?;
    if left.is_null() || right.is_null() {
        return Ok(Value::Null);
    }
    if let Some(documents) = json_operands(operands, [&left, &right]) {
        let [left, right] = documents.map(crate::replace_unpaired_surrogates);
        return json_concat(&left, &right).map(Value::Json);
    }
    let mut text = String::with_capacity(left.heap_bytes() + right.heap_bytes());
    join(&mut text, &left, "||")?;
    join(&mut text, &right, "||")?;
    Ok(Value::Text(text))
}

fn case<'a>(
    operand: Option<&'a TypedNode>,
    branches: &'a [(TypedNode, TypedNode)],
    otherwise: &'a TypedNode,
    rows: &RowValues<'a>,
    context: Context<'_>,
) -> Result<Cow<'a, Value>, Error> {
    let operand = operand
        .map(|operand| operand.eval(rows, context))
        .transpose()?;
    for (when, then) in branches {
        let chosen = match &operand {
            None => when.truth(rows, context)? == Some(true),
            Some(operand) => {
                compare(operand, &*when.eval(rows, context)?)? == Some(Ordering::Equal)
            }
        };
        if chosen {
            return then.eval(rows, context);
        }
    }
    otherwise.eval(rows, context)
}

#[cfg(test)]
mod tests;
