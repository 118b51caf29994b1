//! Detects numeric parameters that were silently rounded when the request's JSON was parsed.
//!
//! The JSON parser reads a number with a decimal point as a DOUBLE. If it has too many digits, the rounded result can
//! look exact: 99999999999999.999 becomes 1e14. Only the request's text still has the original digits.

use std::collections::BTreeMap;

use kalam_link_core::{DataType, DecimalError};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use serde_json::value::RawValue;

use crate::error::Error;
use crate::expr::literal::is_silently_rounded;
use crate::params::in_parameter;

/// The original text of the silently rounded parameters, keyed by 0-based index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundedParams(BTreeMap<usize, Box<str>>);

impl RoundedParams {
    /// Compares each parameter with its source text. Returns `None` if every parameter is exact or visibly rounded.
    #[must_use]
    pub fn find(params: &[Json], written: &[&RawValue]) -> Option<Self> {
        let mut rounded = BTreeMap::new();
        for (index, (json, written)) in params.iter().zip(written).enumerate() {
            if json.is_f64()
                && let Some(number) = json.as_f64()
                && is_silently_rounded(written.get(), number)
            {
                rounded.insert(index, written.get().into());
            }
        }
        (!rounded.is_empty()).then_some(Self(rounded))
    }

    /// Rejects a rounded parameter that is used as a DECIMAL. For other types it is a DOUBLE, as the same literal would
    /// be.
    pub fn check(&self, index: usize, data_type: DataType) -> Result<(), Error> {
        if matches!(data_type, DataType::Decimal { .. }) && self.0.contains_key(&index) {
            return Err(in_parameter(DecimalError::Rounded.into(), index));
        }
        Ok(())
    }

    /// Returns the original text of the parameter at `index`, if it was rounded.
    #[must_use]
    pub fn written(&self, index: usize) -> Option<&str> {
        self.0.get(&index).map(|written| &**written)
    }

    /// Returns the absolute values that the parameters were rounded to.
    pub fn doubles(&self) -> impl Iterator<Item = f64> {
        self.0
            .values()
            .filter_map(|written| written.parse::<f64>().ok())
            .map(f64::abs)
    }

    /// Replaces each rounded parameter with its original text as a string. A live query decodes that string as the type
    /// of the column that it is compared with.
    pub fn replace_with_strings(&self, params: &mut [Json]) {
        for (index, written) in &self.0 {
            if let Some(param) = params.get_mut(*index) {
                *param = Json::String(String::from(&**written));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silently_rounded_numbers_are_detected() {
        for (written, is_hidden) in [
            ("99999999999999.999", true),
            ("-99999999999999.999", true),
            ("0.10000000000000001", true),
            ("1.0000000000000000001e3", true),
            ("10000000000000000000001", true),
            // These keep all of their digits.
            ("0.1", false),
            ("1e14", false),
            ("100000000000000.00000", false),
            ("0.00000000000000000001", false),
            ("9007199254740993", false),
            // These are visibly rounded.
            ("12345678901234567.89", false),
            ("0.30000000000000004", false),
            ("\"99999999999999.999\"", false),
            ("[99999999999999.999]", false),
        ] {
            let raw: &RawValue = serde_json::from_str(written).unwrap();
            let params = [Json::Null, serde_json::from_str(written).unwrap()];
            let null: &RawValue = serde_json::from_str("null").unwrap();
            let found = RoundedParams::find(&params, &[null, raw]);
            let shown = found.as_ref().and_then(|found| found.written(1));
            assert_eq!(shown, is_hidden.then_some(written), "{written}");
        }
    }
}
