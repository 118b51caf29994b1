//! Infers the decimal mark of a column.

use kalam_link::DataType;

use super::Whole;
use super::candidates::{Evidence, Question, Verdict, Witness};
use crate::transfer::convert::DecimalMark::{self, Comma, Point};
use crate::transfer::convert::number::{are_digits, plain_number};
use crate::transfer::convert::{PointIs, is_integer};

/// The evidence for a column's decimal mark.
pub struct Marks {
    data_type: DataType,
    point: PointIs,
    pub evidence: Evidence<DecimalMark>,
    /// The first ambiguous number with a point, such as `1.234`.
    open_point: Option<Witness>,
    /// The first ambiguous number with a comma, such as `1,234`.
    open_comma: Option<Witness>,
}

impl Marks {
    pub fn new(data_type: DataType, point: PointIs) -> Self {
        Self {
            data_type,
            point,
            evidence: Evidence::new(),
            open_point: None,
            open_comma: None,
        }
    }

    pub fn see(&mut self, text: &str, witness: impl Fn() -> Witness) {
        let is_no_news = are_digits(text) || (self.evidence.is_only(Point) && !text.contains(','));
        if is_no_news || !self.evidence.see(|mark| plain_number(text, mark), &witness) {
            return;
        }
        let open = if text.contains(',') {
            &mut self.open_comma
        } else {
            &mut self.open_point
        };
        open.get_or_insert_with(witness);
    }

    /// Decides the decimal mark. `None` means a point that needs no mention to the user.
    pub fn decide(&self, whole: Option<Whole>) -> Result<Option<DecimalMark>, Question> {
        let is_point_usual = self.point == PointIs::Decimal;
        let is_as_usual = is_point_usual && self.open_comma.is_none();
        let ask = |value| Question::between(&[Point, Comma], value);
        match self.evidence.verdict() {
            Verdict::Only(Point) => Ok(self.open_comma.as_ref().map(|_| Point)),
            Verdict::Only(Comma) => match &self.open_point {
                // One stray comma must not turn the points in all other numbers into thousands separators.
                Some(value) if is_point_usual => Err(ask(value)),
                _ => Ok(Some(Comma)),
            },
            // Keep the point. The rows with a decimal comma are rejected.
            Verdict::Mixed(_) if is_as_usual => Ok(None),
            Verdict::Mixed(question) => Err(question),
            Verdict::Open(_) => {
                let Some(value) = self.open_comma.as_ref().or(self.open_point.as_ref()) else {
                    return Ok(None);
                };
                let others_have_comma = whole.is_some_and(|whole| whole.mark == Some(Comma));
                if is_as_usual && !is_integer(self.data_type) && !others_have_comma {
                    return Ok(None);
                }
                let mark = whole.and_then(|whole| self.by_the_input(whole));
                mark.map(Some).ok_or_else(|| ask(value))
            }
        }
    }

    /// Decides by the other columns, else by the input format. Returns `None` if neither is conclusive.
    fn by_the_input(&self, whole: Whole) -> Option<DecimalMark> {
        let is_integer = is_integer(self.data_type);
        match (whole.mark, self.point) {
            (Some(Comma), PointIs::Decimal) if self.open_point.is_some() => None,
            (Some(mark), _) => Some(mark),
            (None, PointIs::Decimal) if is_integer && self.open_point.is_none() => Some(Point),
            (None, PointIs::LikelyDecimal) if !is_integer && self.open_comma.is_none() => {
                Some(Point)
            }
            (None, _) => None,
        }
    }
}
