//! `sum`, `avg`, `min` and `max` of intervals. DataFusion compares months before days, has no average, and carries the hours
//! of summed timestamp differences into days.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _};
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef, Int64Type};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Signature, Volatility,
};
use kalam_sql::Error;
use kalam_sql::functions::Interval;

use crate::semantics::functions::date_time::{
    INTERVAL, as_intervals, interval_of, interval_scalar,
};
use crate::semantics::functions::scalar_function::sql_error;

/// One of the four aggregates.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct IntervalAggregate {
    name: &'static str,
    signature: Signature,
}

impl IntervalAggregate {
    pub fn named(name: &str) -> Option<Arc<AggregateUDF>> {
        let name = ["sum", "avg", "min", "max"]
            .into_iter()
            .find(|own| *own == name)?;
        let signature = Signature::any(1, Volatility::Immutable);
        Some(Arc::new(AggregateUDF::new_from_impl(Self {
            name,
            signature,
        })))
    }
}

impl AggregateUDFImpl for IntervalAggregate {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(INTERVAL)
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        let field =
            |part, data_type| Field::new(format!("{}[{part}]", args.name), data_type, true).into();
        Ok(vec![
            field("value", INTERVAL),
            field("count", ArrowType::Int64),
        ])
    }

    fn accumulator(&self, _: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(Combined {
            name: self.name,
            value: None,
            count: 0,
        }))
    }
}

/// The sum or the extreme of the intervals so far, and their number.
#[derive(Debug)]
struct Combined {
    name: &'static str,
    value: Option<Interval>,
    count: i64,
}

impl Combined {
    fn add(&mut self, column: &ArrayRef) -> Result<()> {
        for next in as_intervals(column)?.iter().flatten().map(interval_of) {
            self.value = Some(match (self.name, self.value) {
                ("min", Some(own)) if own.length() < next.length() => own,
                ("max", Some(own)) if own.length() > next.length() => own,
                ("sum" | "avg", Some(own)) => own
                    .plus(next)
                    .ok_or_else(|| sql_error(Error::TimeOverflow))?,
                _ => next,
            });
        }
        Ok(())
    }
}

impl Accumulator for Combined {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.count += (values[0].len() - values[0].logical_null_count()) as i64;
        self.add(&values[0])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.count += states[1]
            .as_primitive::<Int64Type>()
            .iter()
            .flatten()
            .sum::<i64>();
        self.add(&states[0])
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![interval_scalar(self.value)?, self.count.into()])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        interval_scalar(match self.value {
            Some(sum) if self.name == "avg" => Some(
                sum.scaled(|part| part / self.count as f64)
                    .map_err(sql_error)?,
            ),
            other => other,
        })
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }
}
