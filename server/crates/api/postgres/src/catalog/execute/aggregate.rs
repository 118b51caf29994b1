//! The aggregate functions.

use std::collections::HashSet;

use super::sort::{self, SortKey};
use super::{Slot, check_value_size};
use crate::catalog::compile::Scalar;
use crate::catalog::value::{Row, Value};
use crate::catalog::{Result, cast, types};
use crate::protocol::Type;

/// An aggregate function.
#[derive(Clone, Copy)]
pub(crate) enum Aggregate {
    Count,
    Sum,
    Min,
    Max,
    BoolAnd,
    BoolOr,
    Array,
    String,
}

/// A call of an aggregate function.
pub(crate) struct AggregateCall {
    pub slot: Slot,
    pub function: Aggregate,
    /// The arguments, followed by the ORDER BY expressions.
    pub inputs: Vec<Scalar>,
    pub order: Vec<SortKey>,
    pub filter: Option<Scalar>,
    pub is_distinct: bool,
}

impl Aggregate {
    pub(crate) fn by_name(name: &str) -> Option<Self> {
        Some(match name {
            "count" => Self::Count,
            "sum" => Self::Sum,
            "min" => Self::Min,
            "max" => Self::Max,
            "bool_and" | "every" => Self::BoolAnd,
            "bool_or" => Self::BoolOr,
            "array_agg" => Self::Array,
            "string_agg" => Self::String,
            _ => return None,
        })
    }

    /// Returns the parameter types and the result type, given the type of the first argument.
    pub(crate) fn signature(self, first: Type) -> Result<(Vec<Type>, Type)> {
        Ok(match self {
            Self::Count => (vec![first], Type::INT8),
            Self::Sum => (vec![Type::INT8], Type::INT8),
            Self::Min | Self::Max if types::is_string(&first) => (vec![first], Type::TEXT),
            Self::Min | Self::Max => (vec![first.clone()], first),
            Self::BoolAnd | Self::BoolOr => (vec![Type::BOOL], Type::BOOL),
            Self::Array => (vec![first.clone()], types::array_of(&first)?),
            Self::String => (vec![Type::TEXT, Type::TEXT], Type::TEXT),
        })
    }
}

impl AggregateCall {
    /// Computes the result from the inputs of one group.
    pub(crate) fn finish(&self, mut inputs: Vec<Row>) -> Result<Value> {
        if self.is_distinct {
            inputs = Vec::from_iter(HashSet::<Row>::from_iter(inputs));
            inputs.sort();
        }
        inputs.sort_by(|left, right| sort::compare(&self.order, left, right));
        inputs.retain(|input| matches!(self.function, Aggregate::Array) || !input[0].is_null());
        let mut values = inputs.iter().map(|input| input[0].clone());
        let result: Value = match self.function {
            Aggregate::Count => inputs.len().into(),
            _ if inputs.is_empty() => Value::Null,
            Aggregate::Sum => cast::in_range(
                values.try_fold(0, |sum, value| value.int().checked_add(sum)),
                &Type::INT8,
            )?,
            Aggregate::Min | Aggregate::BoolAnd => values.min().into(),
            Aggregate::Max | Aggregate::BoolOr => values.max().into(),
            Aggregate::Array => Value::array(values),
            Aggregate::String => {
                let parts = inputs
                    .iter()
                    .flat_map(|input| [input[1].text(), input[0].text()]);
                String::from_iter(parts.skip(1)).into()
            }
        };
        check_value_size(result.bytes())?;
        Ok(result)
    }
}
