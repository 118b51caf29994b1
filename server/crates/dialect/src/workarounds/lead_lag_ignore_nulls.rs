//! Evaluates `lead` and `lag` with IGNORE NULLS over whole window partitions.
//!
//! DataFusion 55 miscounts the non-NULL values when it evaluates them row by row. Over the values 10, 20, 30, 40, NULL,
//! NULL, 70, 80, NULL, `lead(v, 2) IGNORE NULLS OVER (ORDER BY id)` returns NULL instead of 70 for the third row. Its
//! evaluation of a whole partition is correct.
//!
//! Upstream: <https://github.com/apache/datafusion/issues/25471>

use std::sync::Arc;

use arrow::array::ArrayRef;
use arrow::datatypes::FieldRef;
use datafusion::common::Result;
use datafusion::logical_expr::function::{
    ExpressionArgs, PartitionEvaluatorArgs, WindowUDFFieldArgs,
};
use datafusion::logical_expr::{PartitionEvaluator, Signature, WindowUDF, WindowUDFImpl};
use datafusion::physical_expr::PhysicalExpr;

/// Wraps `function` so that DataFusion always passes it whole partitions.
pub(crate) fn over_whole_partitions(function: &Arc<WindowUDF>) -> Arc<WindowUDF> {
    Arc::new(WindowUDF::new_from_impl(WholePartitions(Arc::clone(
        function,
    ))))
}

/// A window function that does not support row-by-row evaluation.
#[derive(Debug, PartialEq, Eq, Hash)]
struct WholePartitions(Arc<WindowUDF>);

impl WindowUDFImpl for WholePartitions {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn expressions(&self, args: ExpressionArgs<'_>) -> Vec<Arc<dyn PhysicalExpr>> {
        self.0.expressions(args)
    }

    fn partition_evaluator(
        &self,
        args: PartitionEvaluatorArgs<'_>,
    ) -> Result<Box<dyn PartitionEvaluator>> {
        Ok(Box::new(Evaluator(
            self.0.partition_evaluator_factory(args)?,
        )))
    }

    fn field(&self, args: WindowUDFFieldArgs<'_>) -> Result<FieldRef> {
        self.0.field(args)
    }
}

/// An evaluator that exposes only `evaluate_all` of the one inside it.
#[derive(Debug)]
struct Evaluator(Box<dyn PartitionEvaluator>);

impl PartitionEvaluator for Evaluator {
    fn evaluate_all(&mut self, values: &[ArrayRef], rows: usize) -> Result<ArrayRef> {
        self.0.evaluate_all(values, rows)
    }
}
