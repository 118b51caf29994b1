//! Packs the arguments of a stored function into one string, which identifies a call among the
//! [results](crate::routine_results) of a query.

use kalam_link_core::Value;

use super::format::output_text;
use super::signature::TEXT;
use super::{Datum, Function, Kind};
use crate::error::Error;

/// The name of the function. It has the word `json`, so an array arrives as JSON and an instant has its offset.
pub const NAME: &str = "routine_arguments_to_json";

pub(super) const FUNCTIONS: &[Function] = &[Function::new(NAME, &[Kind::Any], TEXT, |call| {
    let texts = call.arguments.iter().map(output_text);
    let packed = serde_json::to_string(&texts.collect::<Result<Vec<_>, _>>()?);
    let packed = packed.expect("strings can be serialized");
    call.check_size(packed.len())?;
    Ok(Datum::text(packed))
})
.optional(1)
.variadic()
.accepting_nulls()];

/// Returns each argument as a string or NULL.
pub fn unpack(packed: &str) -> Result<Vec<Value>, Error> {
    let texts: Vec<Option<String>> = serde_json::from_str(packed)
        .map_err(|_| Error::argument("the arguments of a routine are malformed"))?;
    let values = texts
        .into_iter()
        .map(|text| text.map_or(Value::Null, Value::Text));
    Ok(values.collect())
}
