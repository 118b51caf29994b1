//! The aggregates of plain queries: count, min, max and sum.

use std::cmp::Ordering;

use kalam_functions::result_types::is_integer;
use kalam_link_core::{DataType, Decimal, Value};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments};

use crate::error::Error;
use crate::eval::arithmetic;
use crate::expr::{Arithmetic, Ty};
use crate::token_reader::fold;

/// The precision that DataFusion adds to a decimal type for its sum.
const SUM_DIGITS: u8 = 10;

/// An aggregate function that is computed without the planner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Aggregate {
    Count,
    Min,
    Max,
    Sum,
}

/// A call of an aggregate function, as it is written.
pub(super) struct AggregateSyntax<'a> {
    pub function: Aggregate,
    /// `None` for `count(*)`.
    pub argument: Option<&'a ast::Expr>,
    pub is_distinct: bool,
    pub filter: Option<&'a ast::Expr>,
}

impl<'a> AggregateSyntax<'a> {
    pub fn of(expr: &'a ast::Expr) -> Option<Self> {
        let ast::Expr::Function(ast::Function {
            name,
            uses_odbc_syntax: false,
            parameters: FunctionArguments::None,
            args: FunctionArguments::List(list),
            filter,
            null_treatment: None,
            over: None,
            within_group,
        }) = expr
        else {
            return None;
        };
        let ([name], [FunctionArg::Unnamed(argument)], [], []) = (
            &name.0[..],
            &list.args[..],
            &list.clauses[..],
            &within_group[..],
        ) else {
            return None;
        };
        let function = match fold(name.as_ident()?).as_str() {
            "count" => Aggregate::Count,
            "min" => Aggregate::Min,
            "max" => Aggregate::Max,
            "sum" => Aggregate::Sum,
            _ => return None,
        };
        let (argument, is_distinct) = match (argument, list.duplicate_treatment) {
            (FunctionArgExpr::Wildcard, None) if function == Aggregate::Count => (None, false),
            (FunctionArgExpr::Expr(argument), None) => (Some(argument), false),
            (FunctionArgExpr::Expr(argument), Some(ast::DuplicateTreatment::Distinct)) => {
                (Some(argument), true)
            }
            _ => return None,
        };
        Some(Self {
            function,
            argument,
            is_distinct,
            filter: filter.as_deref(),
        })
    }
}

impl Aggregate {
    /// Returns the result type, or `None` if the aggregate needs the planner. A sum of floats does, because its last
    /// digits depend on the order in which the planner adds them.
    pub fn result_type(self, argument: DataType) -> Option<DataType> {
        match (self, argument) {
            (Self::Count, _) => Some(DataType::BigInt),
            (Self::Sum, DataType::Decimal { precision, scale }) => Some(DataType::Decimal {
                precision: Decimal::PRECISION_MAX.min(precision + SUM_DIGITS),
                scale,
            }),
            (Self::Sum, _) => is_integer(argument).then_some(DataType::BigInt),
            (_, DataType::Json | DataType::Uuid | DataType::Embedding(_)) => None,
            (Self::Min | Self::Max, _) => Some(argument),
        }
    }

    /// Returns the result for empty input.
    pub const fn start(self) -> Value {
        match self {
            Self::Count => Value::BigInt(0),
            Self::Min | Self::Max | Self::Sum => Value::Null,
        }
    }

    pub fn add(self, result: &mut Value, value: &Value) -> Result<(), Error> {
        let plus = |a, b| arithmetic::apply(Arithmetic::Add, a, b, [Ty::of(a), Ty::of(b)]);
        *result = match (self, &*result, value) {
            (_, _, Value::Null) => return Ok(()),
            (Self::Count, count, _) => plus(count, &Value::BigInt(1))?,
            (Self::Sum, Value::Decimal(sum), Value::Decimal(more)) => {
                let unscaled = sum.unscaled().checked_add(more.unscaled());
                Value::Decimal(
                    unscaled
                        .and_then(|unscaled| Decimal::new(unscaled, sum.scale()))
                        .ok_or(Error::Overflow)?,
                )
            }
            (Self::Sum, Value::Null, Value::SmallInt(_) | Value::Int(_)) => {
                plus(&Value::BigInt(0), value)?
            }
            (_, Value::Null, _) => value.clone(),
            (Self::Sum, sum, _) => plus(sum, value)?,
            (Self::Min, least, _) if value.compare(least) == Some(Ordering::Less) => value.clone(),
            (Self::Max, greatest, _) if value.compare(greatest) == Some(Ordering::Greater) => {
                value.clone()
            }
            (Self::Min | Self::Max, ..) => return Ok(()),
        };
        Ok(())
    }
}
