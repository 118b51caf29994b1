//! The distance between an EMBEDDING and another vector.
//!
//! DataFusion's functions repeat a constant for each row, and convert every vector to a list of doubles. This function
//! returns the same digits without either copy.

use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, AsArray as _, FixedSizeListArray, Float64Array};
use arrow::datatypes::{DataType as ArrowType, Float32Type, Float64Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use datafusion::physical_expr::{PhysicalExprRef, ScalarFunctionExpr};
use kalam_search::Metric;

use super::scalar_function::strict_cast;
use crate::limits::cancellation;
use crate::semantics::checked_arithmetic::canonical;

/// The function for one metric. Its first argument is an EMBEDDING, and its second is any list of numbers.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct VectorDistance {
    metric: Metric,
    signature: Signature,
}

impl VectorDistance {
    /// Returns the metric and the arguments if `expr` calls this function.
    #[must_use]
    pub fn of_call(expr: &PhysicalExprRef) -> Option<(Metric, &[PhysicalExprRef])> {
        let call = expr.downcast_ref::<ScalarFunctionExpr>()?;
        Some((
            call.fun().inner().downcast_ref::<Self>()?.metric,
            call.args(),
        ))
    }

    /// Returns one row of the second argument, or `None` if it is NULL or has a NULL element.
    pub fn query_vector(lists: &ArrayRef, row: usize) -> Result<Option<Vec<f64>>> {
        let list = strict_cast(
            &lists.slice(row, 1),
            &ArrowType::new_list(ArrowType::Float64, true),
        )?;
        let vector = list
            .as_list::<i32>()
            .iter()
            .flatten()
            .find(|vector| vector.null_count() == 0);
        Ok(vector.map(|vector| vector.as_primitive::<Float64Type>().values().to_vec()))
    }

    pub(crate) fn accepts(first: &ArrowType, second: &ArrowType) -> bool {
        matches!(first, ArrowType::FixedSizeList(item, 1..) if *item.data_type() == ArrowType::Float32)
            && matches!(second, ArrowType::FixedSizeList(item, _) | ArrowType::List(item)
                if item.data_type().is_floating() || item.data_type().is_integer())
    }

    pub(crate) fn call(metric: Metric, arguments: Vec<Expr>) -> Expr {
        ScalarUDF::new_from_impl(Self {
            metric,
            signature: Signature::any(2, Volatility::Immutable),
        })
        .call(arguments)
    }

    /// Returns the call that equals `-expr`, if `expr` is an inner product.
    pub(crate) fn negated(expr: &Expr) -> Option<Expr> {
        let Expr::ScalarFunction(call) = expr else {
            return None;
        };
        let is_product = call.func.inner().downcast_ref::<Self>()?.metric == Metric::InnerProduct;
        is_product.then(|| Self::call(Metric::NegativeInnerProduct, call.args.clone()))
    }

    fn distances(
        &self,
        rows: &FixedSizeListArray,
        query: Option<Vec<f64>>,
    ) -> Result<Vec<Option<f64>>> {
        let Some(query) = query.filter(|_| rows.null_count() < rows.len()) else {
            return Ok(vec![None; rows.len()]);
        };
        if query.len() != rows.value_length() as usize {
            return exec_err!(
                "the vectors have different dimensions: {} and {}",
                rows.value_length(),
                query.len()
            );
        }
        let values = rows.values().as_primitive::<Float32Type>();
        let mut distances = self.metric.to_each(values.values(), &query);
        for (row, distance) in distances.iter_mut().enumerate() {
            if rows.is_null(row) || (values.null_count() > 0 && rows.value(row).null_count() > 0) {
                *distance = None;
            }
        }
        Ok(distances)
    }
}

impl ScalarUDFImpl for VectorDistance {
    fn name(&self) -> &str {
        match self.metric {
            Metric::Cosine => "cosine_distance",
            Metric::Euclidean => "array_distance",
            Metric::InnerProduct => "inner_product",
            Metric::NegativeInnerProduct => "negative_inner_product",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Float64)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        cancellation::check()?;
        let rows = args.args[0].to_array(args.number_rows)?;
        let (rows, mut distances) = (rows.as_fixed_size_list(), Vec::new());
        match &args.args[1] {
            ColumnarValue::Scalar(query) => {
                distances = self.distances(rows, Self::query_vector(&query.to_array()?, 0)?)?
            }
            ColumnarValue::Array(queries) => {
                // Casting a slice of a list would convert the values of all rows each time.
                let queries = strict_cast(queries, &ArrowType::new_list(ArrowType::Float64, true))?;
                for row in 0..rows.len() {
                    distances.extend(
                        self.distances(&rows.slice(row, 1), Self::query_vector(&queries, row)?)?,
                    );
                }
            }
        }
        Ok(ColumnarValue::Array(canonical(Arc::new(
            Float64Array::from(distances),
        ))))
    }
}
