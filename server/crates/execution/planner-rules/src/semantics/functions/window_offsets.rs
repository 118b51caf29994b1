//! `lead`, `lag` and `nth_value` for the calls that DataFusion cannot evaluate: those whose offset or default differs
//! between rows. It also evaluates `lead` and `lag` with IGNORE NULLS, and rejects a position below 1, which DataFusion accepts.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, AsArray as _, Int64Array, new_null_array};
use arrow::compute::interleave;
use arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::{Result, ScalarValue, plan_err};
use datafusion::logical_expr::function::{PartitionEvaluatorArgs, WindowUDFFieldArgs};
use datafusion::logical_expr::{PartitionEvaluator, Signature, WindowUDF, WindowUDFImpl};

use super::scalar_function::{sql_error, strict_cast};

/// Returns the version of `function` that reads all of its arguments from each row.
pub(crate) fn with_row_arguments(function: &Arc<WindowUDF>) -> Arc<WindowUDF> {
    Arc::new(WindowUDF::new_from_impl(RowArguments(Arc::clone(function))))
}

/// A function with DataFusion's signature, which is evaluated over whole partitions.
#[derive(Debug, PartialEq, Eq, Hash)]
struct RowArguments(Arc<WindowUDF>);

impl WindowUDFImpl for RowArguments {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn partition_evaluator(
        &self,
        args: PartitionEvaluatorArgs<'_>,
    ) -> Result<Box<dyn PartitionEvaluator>> {
        if args
            .input_fields()
            .get(1)
            .is_some_and(|own| !own.data_type().is_integer() && !own.data_type().is_null())
        {
            return plan_err!("the offset of {}() must be an integer", self.name());
        }
        Ok(Box::new(Evaluator {
            direction: match self.name() {
                "lead" => Some(1),
                "lag" => Some(-1),
                _ => None,
            },
            ignores_nulls: args.ignore_nulls(),
            partition: None,
            row: 0,
        }))
    }

    fn field(&self, args: WindowUDFFieldArgs<'_>) -> Result<FieldRef> {
        self.0.field(args)
    }
}

/// The evaluator of one partition.
#[derive(Debug)]
struct Evaluator {
    /// The sign of the offsets, or `None` for `nth_value`.
    direction: Option<i64>,
    ignores_nulls: bool,
    partition: Option<Partition>,
    /// The next row for which `nth_value` is evaluated. DataFusion passes only its frame.
    row: usize,
}

/// The rows of a partition.
#[derive(Debug)]
struct Partition {
    /// The rows that an offset counts.
    counted: Vec<usize>,
    offsets: Int64Array,
}

impl Partition {
    fn new(arguments: &[ArrayRef], ignores_nulls: bool) -> Result<Self> {
        let (rows, nulls) = (
            arguments[0].len(),
            arguments[0].logical_nulls().filter(|_| ignores_nulls),
        );
        Ok(Self {
            counted: (0..rows)
                .filter(|row| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(*row)))
                .collect(),
            offsets: match arguments.get(1) {
                Some(offsets) => strict_cast(offsets, &ArrowType::Int64)?
                    .as_primitive()
                    .clone(),
                None => Int64Array::from_value(1, rows),
            },
        })
    }

    /// Returns the row at a 1-based position in a range of rows. A negative position counts from the end.
    fn nth(&self, range: &Range<usize>, position: i64) -> Option<usize> {
        let [start, end] =
            [range.start, range.end].map(|bound| self.counted.partition_point(|row| *row < bound));
        let (mut rows, skipped) = (
            self.counted.get(start..end)?.iter(),
            position.unsigned_abs().checked_sub(1)? as usize,
        );
        if position > 0 {
            rows.nth(skipped)
        } else {
            rows.nth_back(skipped)
        }
        .copied()
    }
}

impl PartitionEvaluator for Evaluator {
    fn uses_window_frame(&self) -> bool {
        self.direction.is_none()
    }

    fn evaluate(&mut self, arguments: &[ArrayRef], frame: &Range<usize>) -> Result<ScalarValue> {
        let partition = match &mut self.partition {
            Some(known) => known,
            empty => empty.insert(Partition::new(arguments, self.ignores_nulls)?),
        };
        let position = partition
            .offsets
            .is_valid(self.row)
            .then(|| partition.offsets.value(self.row));
        self.row += 1;
        if position.is_some_and(|position| position < 1) {
            let message = "argument of nth_value must be greater than zero";
            return Err(sql_error(kalam_sql::Error::argument(message)));
        }
        match position.and_then(|position| partition.nth(frame, position)) {
            Some(row) => ScalarValue::try_from_array(&arguments[0], row),
            None => ScalarValue::try_from(arguments[0].data_type()),
        }
    }

    fn evaluate_all(&mut self, arguments: &[ArrayRef], rows: usize) -> Result<ArrayRef> {
        let partition = Partition::new(arguments, self.ignores_nulls)?;
        // A bare NULL has the type of its default.
        let typed = arguments
            .get(2)
            .filter(|_| arguments[0].data_type().is_null());
        let data_type = typed.unwrap_or(&arguments[0]).data_type();
        let nulls = new_null_array(data_type, rows);
        let values = strict_cast(&arguments[0], data_type)?;
        let defaults = strict_cast(arguments.get(2).unwrap_or(&nulls), data_type)?;
        // Each row picks an index into the sources below, and a row there.
        let picks = partition.offsets.iter().enumerate().map(|(row, offset)| {
            let found =
                match offset.map(|offset| offset.saturating_mul(self.direction.unwrap_or(1))) {
                    None => return (2, row),
                    Some(0) => Some(row),
                    Some(ahead @ 1..) => partition.nth(&(row + 1..rows), ahead),
                    Some(behind) => partition.nth(&(0..row), behind),
                };
            found.map_or((1, row), |found| (0, found))
        });
        Ok(interleave(
            &[&*values, &*defaults, &*nulls],
            &Vec::from_iter(picks),
        )?)
    }
}
