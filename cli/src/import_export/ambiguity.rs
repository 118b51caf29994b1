//! The error for a column whose values do not determine their format, with the options that would resolve it.

use std::fmt;

use kalam_link::DataType;

use super::conventions::{Convention, TimeUnit, word_for};

/// A value that serves as evidence, with its line number.
#[derive(Clone, Debug)]
pub struct SampleValue {
    pub line: u64,
    pub shown: String,
}

impl fmt::Display for SampleValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'{}' on line {}", self.shown, self.line)
    }
}

/// An ambiguity in a column that only the user can resolve.
#[derive(Debug, thiserror::Error)]
pub enum Ambiguity {
    #[error("{value} is ambiguous, and the other values do not resolve it")]
    Ambiguous {
        value: SampleValue,
        choices: Choices,
    },
    #[error("{first} and {second} use different formats")]
    Mixed {
        first: SampleValue,
        second: SampleValue,
        choices: Choices,
    },
    #[error("{value} is a number, not a {data_type}")]
    NoUnit {
        value: SampleValue,
        data_type: DataType,
    },
}

/// An option and its candidate values, each with a description.
#[derive(Debug)]
pub struct Choices {
    option: &'static str,
    values: Vec<(String, &'static str)>,
}

impl Choices {
    pub fn of<T: Convention>(values: &[T]) -> Self {
        let values = values
            .iter()
            .map(|value| (word_for(value), value.description()));
        Self {
            option: T::OPTION,
            values: values.collect(),
        }
    }
}

impl fmt::Display for Choices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let option = self.option;
        let choices = self
            .values
            .iter()
            .map(|(word, form)| format!("{option} {word} reads {form}"));
        f.write_str(&choices.collect::<Vec<_>>().join(", "))
    }
}

impl Ambiguity {
    pub fn between<T: Convention>(values: &[T], value: &SampleValue) -> Self {
        Self::Ambiguous {
            value: value.clone(),
            choices: Choices::of(values),
        }
    }

    pub fn mixed<T: Convention>(first: &(T, SampleValue), second: &(T, SampleValue)) -> Self {
        let choices = Choices::of(&[first.0, second.0]);
        Self::Mixed {
            first: first.1.clone(),
            second: second.1.clone(),
            choices,
        }
    }

    /// Returns whether further values could resolve the ambiguity.
    pub fn may_resolve(&self) -> bool {
        !matches!(self, Self::Mixed { .. })
    }

    pub fn hint(&self) -> String {
        match self {
            Self::Ambiguous { choices, .. } => choices.to_string(),
            Self::Mixed { choices, .. } => format!("fix the file, or choose one format for all rows: {choices}"),
            Self::NoUnit { data_type: DataType::Time, .. } => {
                "write a time of day as 18:30, or use --time-unit to set the unit of the numbers since midnight".to_owned()
            }
            Self::NoUnit { data_type, .. } => {
                let usual = TimeUnit::protocol_default(*data_type);
                let choices = Choices::of(&[TimeUnit::Seconds, TimeUnit::Milliseconds, usual, TimeUnit::Excel]);
                format!("{choices}; a year needs its month and day")
            }
        }
    }
}
