//! Parameters that are not the numbers that were written.
//!
//! JSON reads a number with a point as a DOUBLE. Of one with more digits than that keeps it makes another, which may
//! look as if it had been written so: 99999999999999.999 becomes 1e14. What was written stands only in the text of the
//! request.

use std::collections::BTreeMap;

use kalam_link_core::{DataType, DecimalError};
use serde_json::Value as Json;
use serde_json::value::RawValue;

use crate::error::Error;
use crate::expr::literal::is_rounded_unseen;

/// The numbers as they were written, by position from 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoundedParams(BTreeMap<usize, Box<str>>);

impl RoundedParams {
    /// Compares each parameter with the text that it was read from. `None` if all are what was written, or show that
    /// they are not.
    #[must_use]
    pub fn find(params: &[Json], written: &[&RawValue]) -> Option<Self> {
        let mut rounded = BTreeMap::new();
        for (index, (json, written)) in params.iter().zip(written).enumerate() {
            if json.is_f64()
                && let Some(number) = json.as_f64()
                && is_rounded_unseen(written.get(), number)
            {
                rounded.insert(index, written.get().into());
            }
        }
        (!rounded.is_empty()).then_some(Self(rounded))
    }

    /// Refuses the parameter at `index` for a DECIMAL. To every other type it is the DOUBLE that it would be in SQL.
    pub fn check(&self, index: usize, data_type: DataType) -> Result<(), Error> {
        if matches!(data_type, DataType::Decimal { .. }) && self.0.contains_key(&index) {
            return Err(Error::Parameter {
                index: index + 1,
                source: Box::new(DecimalError::Rounded.into()),
            });
        }
        Ok(())
    }

    /// The number at `index`, if it is one of them.
    #[must_use]
    pub fn written(&self, index: usize) -> Option<&str> {
        self.0.get(&index).map(|written| &**written)
    }

    /// What became of them, without signs.
    pub fn doubles(&self) -> impl Iterator<Item = f64> {
        self.0
            .values()
            .filter_map(|written| written.parse::<f64>().ok())
            .map(f64::abs)
    }

    /// Puts text in their place. A live query reads it as a cell of the column that it is compared with.
    pub fn write_out(&self, params: &mut [Json]) {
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
    fn numbers_that_hide_what_was_written_are_found() {
        for (written, is_hidden) in [
            ("99999999999999.999", true),
            ("-99999999999999.999", true),
            ("0.10000000000000001", true),
            ("1.0000000000000000001e3", true),
            ("10000000000000000000001", true),
            // They have kept all digits.
            ("0.1", false),
            ("1e14", false),
            ("100000000000000.00000", false),
            ("0.00000000000000000001", false),
            ("9007199254740993", false),
            // They show that they have not.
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
