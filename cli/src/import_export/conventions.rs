//! The ways in which people write numbers, dates and times, and a parser for each. `format_inference` chooses among them.

pub mod date;
pub mod number;
pub mod numeric_time;

use clap::ValueEnum;

pub use self::date::DateOrder;
pub use self::number::{DecimalMark, PointMeaning};
pub use self::numeric_time::{Magnitude, NumericTime, Origin, TimeUnit, is_mistakable};

/// A formatting convention that an option selects, such as the decimal mark or the date order.
pub trait Convention: ValueEnum + Copy + PartialEq + 'static {
    const OPTION: &str;

    /// Describes the values of a column that follows this convention.
    fn description(self) -> &'static str;

    fn all() -> impl Iterator<Item = Self> {
        Self::value_variants().iter().copied()
    }
}

/// Returns a value's spelling on the command line.
pub fn word_for(value: &impl ValueEnum) -> String {
    let word = value.to_possible_value().expect("no value is hidden");
    word.get_name().to_owned()
}
