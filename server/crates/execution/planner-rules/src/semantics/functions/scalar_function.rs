//! The common base of KalamDB's scalar functions. Each function computes over whole columns and is strict: a NULL
//! argument makes the result NULL.

use std::fmt::Debug;
use std::hash::Hash;

use arrow::array::{ArrayRef, AsArray as _, StringArray, StringBuilder, new_null_array};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef};
use datafusion::common::{DataFusionError, Result, exec_err, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use kalam_model::DeclaredType;
use kalam_segment::arrow_types::with_declared;

use crate::common::udf::shaped_like;
use crate::error::Error;
use crate::limits::{VALUES_BYTES_MAX, cancellation, memory};

/// A scalar function. DataFusion does not coerce its arguments.
pub(crate) trait Kernel: Debug + Eq + Hash + Send + Sync + Sized + 'static {
    fn name(&self) -> &'static str;

    /// Returns the result type, or rejects argument types that the function does not accept.
    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType>;

    /// Computes the result column. All `columns` have the same length.
    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef>;

    /// Returns whether the result can be NULL even though no argument is NULL.
    fn may_return_null(&self) -> bool {
        false
    }

    /// Returns the result's SQL type, if its Arrow type does not imply it.
    fn declared_result(&self, _types: &[ArrowType]) -> Option<DeclaredType> {
        None
    }

    fn function(self) -> ScalarUDF {
        let signature = Signature::variadic_any(Volatility::Immutable);
        ScalarUDF::new_from_impl(KernelFunction {
            kernel: self,
            signature,
        })
    }

    fn call(self, arguments: Vec<Expr>) -> Expr {
        self.function().call(arguments)
    }

    /// Returns the kernel of `function`, if it has this type.
    fn of(function: &ScalarUDF) -> Option<&Self> {
        function
            .inner()
            .downcast_ref::<KernelFunction<Self>>()
            .map(|function| &function.kernel)
    }
}

/// Casts a column. A value that does not fit is an error, whereas Arrow's `cast` would return NULL.
pub(crate) fn strict_cast(column: &ArrayRef, target: &ArrowType) -> Result<ArrayRef> {
    let options = CastOptions {
        safe: false,
        ..CastOptions::default()
    };
    Ok(cast_with_options(column, target, &options)?)
}

pub(crate) fn as_strings(column: &ArrayRef) -> Result<StringArray> {
    Ok(strict_cast(column, &ArrowType::Utf8)?.as_string().clone())
}

/// Collects the results of `function` into a string column, and fails if they exceed the size limit.
pub(crate) fn collect_strings(
    rows: impl Iterator<Item = Option<Result<String>>>,
    function: &str,
) -> Result<ArrayRef> {
    let mut strings = StringBuilder::new();
    for text in rows {
        strings.append_option(text.transpose()?);
        if strings.values_slice().len() > VALUES_BYTES_MAX {
            return exec_err!("the result of {function}() exceeds {VALUES_BYTES_MAX} bytes");
        }
    }
    Ok(std::sync::Arc::new(strings.finish()))
}

/// A one-entry cache for a parsed argument. Patterns, units and time zones are usually the same in every row.
pub(super) struct LastParsed<'a, T>(Option<(&'a str, T)>);

impl<'a, T> LastParsed<'a, T> {
    pub const fn new() -> Self {
        Self(None)
    }

    pub fn get<E>(
        &mut self,
        text: &'a str,
        parse: impl FnOnce(&'a str) -> Result<T, E>,
    ) -> Result<&T, E> {
        let known = match self.0.take() {
            Some(known) if known.0 == text => known,
            _ => (text, parse(text)?),
        };
        Ok(&self.0.insert(known).1)
    }
}

/// Wraps an error so that it passes through DataFusion and reaches the client exactly as it would without the planner.
pub(crate) fn sql_error(error: kalam_sql::Error) -> DataFusionError {
    DataFusionError::External(Box::new(Error::Sql(error)))
}

/// The adapter that makes a [`Kernel`] a DataFusion function, with cancellation and memory accounting.
#[derive(Debug, PartialEq, Eq, Hash)]
struct KernelFunction<K> {
    kernel: K,
    signature: Signature,
}

impl<K: Kernel> ScalarUDFImpl for KernelFunction<K> {
    fn name(&self) -> &str {
        self.kernel.name()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        self.kernel.result_type(types)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let fields = args.arg_fields;
        let types: Vec<_> = fields
            .iter()
            .map(|field| field.data_type().clone())
            .collect();
        let nullable =
            self.kernel.may_return_null() || fields.iter().any(|field| field.is_nullable());
        let field = Field::new(self.name(), self.return_type(&types)?, nullable);
        Ok(with_declared(field, self.kernel.declared_result(&types).as_ref()).into())
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        cancellation::check()?;
        let columns = ColumnarValue::values_to_arrays(&args.args)?;
        let result_type = args.return_field.data_type();
        let result = match columns.iter().find(|column| column.data_type().is_null()) {
            Some(nulls) => new_null_array(result_type, nulls.len()),
            None => self.kernel.compute(&columns, result_type)?,
        };
        let result = shaped_like(&args.args, result)?;
        if result_type.is_primitive() {
            return Ok(result);
        }
        memory::track_result(result, args.number_rows)
    }
}

/// Returns the type of the only argument, or fails if there is not exactly one.
pub(super) fn single_argument<'a>(
    types: &'a [ArrowType],
    function: &impl Kernel,
) -> Result<&'a ArrowType> {
    match types {
        [only] => Ok(only),
        _ => plan_err!("{} takes one argument", function.name()),
    }
}
