//! String functions with PostgreSQL's semantics.

use std::sync::Arc;

use arrow::array::{ArrayRef, StringArray};
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::Result;

use super::scalar_function::{Kernel, as_strings};

/// `upper`, which maps one character at a time. DataFusion's version turns `ß` into `SS`.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct Upper;

impl Kernel for Upper {
    fn name(&self) -> &'static str {
        "upper_letters"
    }

    fn result_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Utf8)
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        let strings = as_strings(&columns[0])?;
        Ok(Arc::new(
            strings
                .iter()
                .map(|text| text.map(kalam_sql::upper))
                .collect::<StringArray>(),
        ))
    }
}
