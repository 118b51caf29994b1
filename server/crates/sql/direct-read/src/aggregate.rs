//! The aggregate functions of plain queries.

use std::cmp::Ordering;

use kalam_functions::arithmetic;
use kalam_functions::cast::{OnFailure, cast};
use kalam_functions::decimal_arithmetic::{AVERAGE_DIGITS, PrecisionScale};
use kalam_functions::result_types::is_integer;
use kalam_link_core::{DataType, Decimal, Value};
use kalam_sql::expr_tree::{Arithmetic, Origin, SqlType, Ty};
use kalam_sql::{Error, fold};
use sqlparser::ast::{
    self, DuplicateTreatment, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArguments,
};

/// The precision that DataFusion adds to a decimal type for its sum.
const SUM_DIGITS: u8 = 10;

/// An aggregate function that is computed without the planner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Aggregate {
    Count,
    Min,
    Max,
    Sum,
    Avg,
    BoolAnd,
    BoolOr,
    StringAgg,
    /// It receives each element in its wire form.
    ArrayAgg,
    /// `json_agg` or `jsonb_agg`, with the function that converts each value.
    JsonAgg(&'static str),
    /// `json_object_agg` or `jsonb_object_agg`. It receives each member as an object.
    JsonObjectAgg {
        is_jsonb: bool,
    },
}

/// A call of an aggregate function, as it is written.
pub(super) struct AggregateSyntax<'a> {
    pub function: Aggregate,
    /// `None` for `*` and `t.*`.
    pub argument: Option<&'a ast::Expr>,
    /// The `t` of the argument `t.*`.
    pub row: Option<&'a ast::ObjectName>,
    /// The separator of `string_agg`, or the value of `json_object_agg`.
    pub second_argument: Option<&'a ast::Expr>,
    pub is_distinct: bool,
    pub order_by: &'a [ast::OrderByExpr],
    pub filter: Option<&'a ast::Expr>,
}

/// The state of an aggregate over the values so far.
#[derive(Clone)]
pub(super) struct Accumulator {
    function: Aggregate,
    result: Value,
    count: i64,
}

impl<'a> AggregateSyntax<'a> {
    /// Reads a call without OVER.
    pub fn of(expr: &'a ast::Expr) -> Option<Self> {
        match expr {
            ast::Expr::Function(call) if call.over.is_none() => Self::of_call(call),
            _ => None,
        }
    }

    /// Reads a call, apart from its OVER clause.
    pub fn of_call(call: &'a ast::Function) -> Option<Self> {
        use FunctionArg::Unnamed;
        use FunctionArgExpr::{Expr, QualifiedWildcard, Wildcard};
        let ast::Function {
            name,
            uses_odbc_syntax: false,
            parameters: FunctionArguments::None,
            args: FunctionArguments::List(list),
            filter,
            null_treatment: None,
            over: _,
            within_group,
        } = call
        else {
            return None;
        };
        let ([name], []) = (&name.0[..], &within_group[..]) else {
            return None;
        };
        let function = Aggregate::named(&fold(name.as_ident()?))?;
        let is_distinct = match list.duplicate_treatment {
            None => false,
            Some(DuplicateTreatment::Distinct) if !function.returns_json() => true,
            Some(_) => return None,
        };
        let takes_two = matches!(
            function,
            Aggregate::StringAgg | Aggregate::JsonObjectAgg { .. }
        );
        let takes_rows = matches!(function, Aggregate::Count | Aggregate::JsonAgg(_));
        let mut row = None;
        let (argument, second_argument) = match &list.args[..] {
            [Unnamed(QualifiedWildcard(name))] if takes_rows => {
                row = Some(name);
                (None, None)
            }
            [Unnamed(Wildcard)] if function == Aggregate::Count && !is_distinct => (None, None),
            [Unnamed(Expr(first)), Unnamed(Expr(second))] if takes_two => {
                (Some(first), Some(second))
            }
            [Unnamed(Expr(only))] if !takes_two => (Some(only), None),
            _ => return None,
        };
        let accepts_order = function.depends_on_order() || !is_distinct;
        let order_by = match &list.clauses[..] {
            [] => &[][..],
            [FunctionArgumentClause::OrderBy(terms)] if accepts_order => terms,
            _ => return None,
        };
        Some(Self {
            function,
            argument,
            row,
            second_argument,
            is_distinct,
            order_by,
            filter: filter.as_deref(),
        })
    }
}

impl Aggregate {
    fn named(name: &str) -> Option<Self> {
        Some(match name {
            "count" => Self::Count,
            "min" => Self::Min,
            "max" => Self::Max,
            "sum" => Self::Sum,
            "avg" => Self::Avg,
            "bool_and" | "every" => Self::BoolAnd,
            "bool_or" => Self::BoolOr,
            "string_agg" => Self::StringAgg,
            "array_agg" => Self::ArrayAgg,
            "json_agg" => Self::JsonAgg("to_json"),
            "jsonb_agg" => Self::JsonAgg("to_jsonb"),
            "json_object_agg" => Self::JsonObjectAgg { is_jsonb: false },
            "jsonb_object_agg" => Self::JsonObjectAgg { is_jsonb: true },
            _ => return None,
        })
    }

    pub const fn depends_on_order(self) -> bool {
        matches!(self, Self::StringAgg | Self::ArrayAgg) || self.returns_json()
    }

    pub const fn returns_json(self) -> bool {
        matches!(self, Self::JsonAgg(_) | Self::JsonObjectAgg { .. })
    }

    /// Returns the result type, or `None` if the aggregate needs the planner.
    pub fn result_type(self, argument: &SqlType) -> Option<SqlType> {
        use DataType as D;
        let (own, origin) = match (self, argument) {
            (Self::Count, _) => return Some(SqlType::Stored(D::BigInt, Origin::BigInt)),
            // An array would not record that its timestamps are instants.
            (
                Self::ArrayAgg,
                SqlType::Stored(D::Embedding(_), _) | SqlType::Stored(_, Origin::Instant),
            ) => return None,
            (Self::ArrayAgg, _) => {
                let Ty::Known(element) = argument.ty() else {
                    return None;
                };
                return Some(SqlType::InferredArray(
                    element,
                    argument.enum_type().cloned(),
                ));
            }
            (Self::Min | Self::Max, SqlType::Enum(of)) if !of.is_citext() => {
                return Some(argument.clone());
            }
            (Self::Min | Self::Max, SqlType::Char) => return Some(SqlType::Char),
            (Self::StringAgg, SqlType::Char | SqlType::Enum(_) | SqlType::Stored(D::Text, _)) => {
                (D::Text, Origin::Plain)
            }
            (_, SqlType::Stored(own, origin)) => (*own, *origin),
            _ => return None,
        };
        let data_type = match (self, own) {
            (Self::Sum, _) if let Some(origin) = origin.of_sum() => {
                return Some(SqlType::Stored(D::BigInt, origin));
            }
            (Self::Sum, D::Decimal { precision, scale }) => D::Decimal {
                precision: Decimal::PRECISION_MAX.min(precision + SUM_DIGITS),
                scale,
            },
            (Self::Avg, D::Decimal { precision, scale }) => {
                let widened = PrecisionScale { precision, scale }.averaged();
                D::Decimal {
                    precision: Decimal::PRECISION_MAX.min(widened.precision + AVERAGE_DIGITS),
                    scale: Decimal::PRECISION_MAX.min(widened.scale + AVERAGE_DIGITS),
                }
            }
            (Self::Sum | Self::Avg, D::Float | D::Double) => D::Double,
            (Self::Sum, _) if is_integer(own) => D::BigInt,
            (Self::Avg, _) if is_integer(own) => D::Double,
            (Self::Min | Self::Max, D::Json | D::Uuid | D::Embedding(_)) => return None,
            (Self::Min | Self::Max, _)
            | (Self::BoolAnd | Self::BoolOr, D::Boolean)
            | (Self::StringAgg, D::Text)
            | (Self::JsonAgg(_) | Self::JsonObjectAgg { .. }, D::Json) => own,
            _ => return None,
        };
        Some(SqlType::computed(data_type, origin))
    }
}

impl Accumulator {
    pub const fn new(function: Aggregate) -> Self {
        Self {
            function,
            result: Value::Null,
            count: 0,
        }
    }

    /// Adds the value of one row. Only `string_agg` uses `separator`.
    pub fn add(&mut self, value: &Value, separator: &str) -> Result<(), Error> {
        use Aggregate as A;
        let wanted = match (self.function, value) {
            (A::JsonAgg(_), Value::Json(json)) => return self.append(json, ", "),
            (A::JsonAgg(_), _) => return self.append("null", ", "),
            (A::JsonObjectAgg { .. }, Value::Json(object)) => {
                return self.append(&object[1..object.len() - 1], ", ");
            }
            (A::ArrayAgg, Value::Json(cell)) => return self.append(cell, ","),
            (_, Value::Null) => return Ok(()),
            (A::StringAgg, Value::Text(text)) => return self.append(text, separator),
            (A::Sum | A::Avg, _) => return self.add_number(value),
            (A::Count | A::StringAgg | A::ArrayAgg | A::JsonObjectAgg { .. }, _) => None,
            (A::Min | A::BoolAnd, _) => Some(Ordering::Less),
            (A::Max | A::BoolOr, _) => Some(Ordering::Greater),
        };
        if wanted.is_some() && (self.count == 0 || value.compare(&self.result) == wanted) {
            self.result = value.clone();
        }
        self.count += 1;
        Ok(())
    }

    fn append(&mut self, item: &str, separator: &str) -> Result<(), Error> {
        match &mut self.result {
            Value::Text(text) if text.len() + item.len() > kalam_functions::TEXT_BYTES_MAX => {
                let function = match self.function {
                    Aggregate::StringAgg => "string_agg",
                    Aggregate::ArrayAgg => "array_agg",
                    _ => "json_agg",
                };
                return Err(Error::ResultTooLarge { function });
            }
            Value::Text(text) => text.extend([separator, item]),
            empty => *empty = Value::Text(item.to_owned()),
        }
        Ok(())
    }

    fn add_number(&mut self, value: &Value) -> Result<(), Error> {
        let widen = |to| cast(std::borrow::Cow::Borrowed(value), to, OnFailure::Error);
        let value = match value {
            Value::Decimal(_) => value.clone(),
            _ if self.function == Aggregate::Avg => widen(DataType::Double)?,
            Value::Float(_) => widen(DataType::Double)?,
            Value::SmallInt(number) => Value::BigInt((*number).into()),
            Value::Int(number) => Value::BigInt((*number).into()),
            _ => value.clone(),
        };
        self.count += 1;
        self.result = match (&self.result, value) {
            (Value::Null, first) => first,
            (Value::Decimal(sum), Value::Decimal(more)) => {
                let unscaled = sum.unscaled().checked_add(more.unscaled());
                let sum = unscaled.and_then(|unscaled| Decimal::new(unscaled, sum.scale()));
                Value::Decimal(sum.ok_or(Error::Overflow)?)
            }
            (sum, more) => {
                arithmetic::apply(Arithmetic::Add, sum, &more, [Ty::of(sum), Ty::of(&more)])?
            }
        };
        Ok(())
    }

    pub fn finish(self) -> Value {
        match (self.function, self.result) {
            (Aggregate::Count, _) => Value::BigInt(self.count),
            (Aggregate::Avg, Value::Double(sum)) => Value::Double(sum / self.count as f64),
            // The values already have the scale of the result.
            (Aggregate::Avg, Value::Decimal(sum)) => {
                let average = Decimal::new(sum.unscaled() / i128::from(self.count), sum.scale());
                Value::Decimal(average.expect("an average has no more digits than its sum"))
            }
            (Aggregate::JsonObjectAgg { .. }, Value::Text(members)) => {
                Value::Json(format!("{{ {members} }}"))
            }
            (Aggregate::JsonAgg(_) | Aggregate::ArrayAgg, Value::Text(items)) => {
                Value::Json(format!("[{items}]"))
            }
            (_, result) => result,
        }
    }
}
