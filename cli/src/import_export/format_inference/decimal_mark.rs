//! Infers the decimal mark of a column.

use kalam_link::DataType;

use super::InputConventions;
use super::candidates::{Evidence, Verdict};
use crate::import_export::ambiguity::{Ambiguity, SampleValue};
use crate::import_export::conventions::DecimalMark::{self, Comma, Point};
use crate::import_export::conventions::PointMeaning;
use crate::import_export::conventions::number::{are_digits, plain_number};
use crate::import_export::convert::is_integer;

/// The evidence for a column's decimal mark.
pub struct DecimalMarkInference {
    data_type: DataType,
    point: PointMeaning,
    pub evidence: Evidence<DecimalMark>,
    /// The first ambiguous number with a point, such as `1.234`.
    ambiguous_point: Option<SampleValue>,
    /// The first ambiguous number with a comma, such as `1,234`.
    ambiguous_comma: Option<SampleValue>,
}

impl DecimalMarkInference {
    pub fn new(data_type: DataType, point: PointMeaning) -> Self {
        Self {
            data_type,
            point,
            evidence: Evidence::new(),
            ambiguous_point: None,
            ambiguous_comma: None,
        }
    }

    pub fn observe(&mut self, text: &str, sample: impl Fn() -> SampleValue) {
        let adds_no_evidence =
            are_digits(text) || (self.evidence.is_only(Point) && !text.contains(','));
        if adds_no_evidence
            || !self
                .evidence
                .observe(|mark| plain_number(text, mark), &sample)
        {
            return;
        }
        let open = if text.contains(',') {
            &mut self.ambiguous_comma
        } else {
            &mut self.ambiguous_point
        };
        open.get_or_insert_with(sample);
    }

    /// Decides the decimal mark. `None` means a point that needs no mention to the user.
    pub fn decide(
        &self,
        conventions: Option<InputConventions>,
    ) -> Result<Option<DecimalMark>, Ambiguity> {
        let is_point_usual = self.point == PointMeaning::Decimal;
        let is_as_usual = is_point_usual && self.ambiguous_comma.is_none();
        let ask = |value| Ambiguity::between(&[Point, Comma], value);
        match self.evidence.verdict() {
            Verdict::Only(Point) => Ok(self.ambiguous_comma.as_ref().map(|_| Point)),
            Verdict::Only(Comma) => match &self.ambiguous_point {
                // One stray comma must not turn the points in all other numbers into thousands separators.
                Some(value) if is_point_usual => Err(ask(value)),
                _ => Ok(Some(Comma)),
            },
            // Keep the point. The rows with a decimal comma are rejected.
            Verdict::Mixed(_) if is_as_usual => Ok(None),
            Verdict::Mixed(question) => Err(question),
            Verdict::Undecided(_) => {
                let Some(value) = self
                    .ambiguous_comma
                    .as_ref()
                    .or(self.ambiguous_point.as_ref())
                else {
                    return Ok(None);
                };
                let others_have_comma =
                    conventions.is_some_and(|conventions| conventions.mark == Some(Comma));
                if is_as_usual && !is_integer(self.data_type) && !others_have_comma {
                    return Ok(None);
                }
                let mark = conventions.and_then(|conventions| self.decide_from_input(conventions));
                mark.map(Some).ok_or_else(|| ask(value))
            }
        }
    }

    /// Decides by the other columns, else by the input format. Returns `None` if neither is conclusive.
    fn decide_from_input(&self, conventions: InputConventions) -> Option<DecimalMark> {
        let is_integer = is_integer(self.data_type);
        match (conventions.mark, self.point) {
            (Some(Comma), PointMeaning::Decimal) if self.ambiguous_point.is_some() => None,
            (Some(mark), _) => Some(mark),
            (None, PointMeaning::Decimal) if is_integer && self.ambiguous_point.is_none() => {
                Some(Point)
            }
            (None, PointMeaning::LikelyDecimal)
                if !is_integer && self.ambiguous_comma.is_none() =>
            {
                Some(Point)
            }
            (None, _) => None,
        }
    }
}
