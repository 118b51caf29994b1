//! The function that looks up the result of a stored function for each row.

use std::sync::Arc;

use arrow::array::{AsArray as _, StringBuilder};
use arrow::datatypes::DataType::Utf8;
use datafusion::common::DataFusionError;
use datafusion::logical_expr::{ColumnarValue, ScalarUDF, Volatility, create_udf};
use kalam_query_runtime::Error;
use kalam_sql::TEXT_BYTES_MAX;
use kalam_sql::routine_results::{CallKey, LOOKUP, RoutineResults};

pub(super) fn function(results: Option<Arc<RoutineResults>>) -> ScalarUDF {
    let body = move |arguments: &[ColumnarValue]| {
        let failed = |error| DataFusionError::External(Box::new(Error::Sql(error)));
        let columns = ColumnarValue::values_to_arrays(arguments)?;
        let [calls, packed] = [0, 1].map(|index| columns[index].as_string::<i32>());
        let mut texts = StringBuilder::new();
        for (call, packed) in calls.iter().zip(packed) {
            let [call, arguments] = [call, packed].map(|text| text.unwrap_or_default().to_owned());
            let result = RoutineResults::lookup(results.as_deref(), CallKey { call, arguments });
            texts.append_option(result.map_err(failed)?);
            let what = "bytes in the results of a stored function for one batch of rows";
            kalam_sql::Error::check_count(texts.values_slice().len(), TEXT_BYTES_MAX, what)
                .map_err(failed)?;
        }
        Ok(ColumnarValue::Array(Arc::new(texts.finish())))
    };
    create_udf(
        LOOKUP,
        vec![Utf8, Utf8],
        Utf8,
        Volatility::Volatile,
        Arc::new(body),
    )
}
