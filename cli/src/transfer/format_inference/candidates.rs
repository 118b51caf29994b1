//! Tracks which conventions a column's values rule out, and builds the error for the user unless exactly one remains.

use std::fmt;

use kalam_link::DataType;

use crate::transfer::convert::{Convention, TimeUnit};
use crate::transfer::input_options::word_for;

/// A value that serves as evidence, with its line number.
#[derive(Clone, Debug)]
pub struct Witness {
    pub line: u64,
    pub shown: String,
}

impl fmt::Display for Witness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'{}' on line {}", self.shown, self.line)
    }
}

/// An ambiguity in a column that only the user can resolve.
#[derive(Debug, thiserror::Error)]
pub enum Question {
    #[error("{value} is ambiguous, and the other values do not resolve it")]
    Ambiguous { value: Witness, choices: Choices },
    #[error("{first} and {second} use different formats")]
    Mixed {
        first: Witness,
        second: Witness,
        choices: Choices,
    },
    #[error("{value} is a number, not a {data_type}")]
    NoUnit { value: Witness, data_type: DataType },
}

/// An option and its candidate values, each with a description.
#[derive(Debug)]
pub struct Choices {
    option: &'static str,
    values: Vec<(String, &'static str)>,
}

impl Choices {
    pub fn of<T: Convention>(values: &[T]) -> Self {
        let values = values.iter().map(|value| (word_for(value), value.form()));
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

impl Question {
    pub fn between<T: Convention>(values: &[T], value: &Witness) -> Self {
        Self::Ambiguous {
            value: value.clone(),
            choices: Choices::of(values),
        }
    }

    pub fn mixed<T: Convention>(first: &(T, Witness), second: &(T, Witness)) -> Self {
        let choices = Choices::of(&[first.0, second.0]);
        Self::Mixed {
            first: first.1.clone(),
            second: second.1.clone(),
            choices,
        }
    }

    /// Returns whether further values could resolve the ambiguity.
    pub fn may_pass(&self) -> bool {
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
                let choices = Choices::of(&[TimeUnit::Excel, TimeUnit::of_protocol(*data_type)]);
                format!("{choices}; a year needs its month and day")
            }
        }
    }
}

/// The conventions that are still possible for a column.
pub struct Evidence<T> {
    /// The conventions under which every value so far is valid.
    left: Vec<T>,
    /// Each value that ruled out a convention, with a convention under which it is valid.
    witnesses: Vec<(T, Witness)>,
}

/// The outcome of the evidence: one convention, several candidates, or a contradiction.
pub enum Verdict<T> {
    Only(T),
    Open(Vec<T>),
    Mixed(Question),
}

impl<T: Convention> Evidence<T> {
    pub fn new() -> Self {
        Self {
            left: T::all().collect(),
            witnesses: Vec::new(),
        }
    }

    /// Rules out the conventions under which `read` fails for a value. Returns true if the value's meaning depends on
    /// the convention.
    pub fn see<V: PartialEq>(
        &mut self,
        read: impl Fn(T) -> Option<V>,
        witness: impl Fn() -> Witness,
    ) -> bool {
        let mut readings = T::all().filter_map(|way| Some((way, read(way)?)));
        // A value that is invalid under every convention is no evidence. Its row is rejected later.
        let Some((way, first)) = readings.next() else {
            return false;
        };
        let before = self.left.len();
        self.left
            .retain(|left| *left == way || read(*left).is_some());
        if self.left.len() < before {
            self.witnesses
                .push((self.left.first().copied().unwrap_or(way), witness()));
        }
        readings.any(|(_, other)| other != first)
    }

    pub fn is_only(&self, way: T) -> bool {
        self.left == [way]
    }

    pub fn verdict(&self) -> Verdict<T> {
        match (&self.left[..], &self.witnesses[..]) {
            ([], [.., first, second]) => Verdict::Mixed(Question::mixed(first, second)),
            ([only], _) => Verdict::Only(*only),
            (left, _) => Verdict::Open(left.to_vec()),
        }
    }
}

/// Returns the single convention that is possible for all of these columns, if there is exactly one.
pub fn agreed<'a, T: Convention>(
    columns: impl Iterator<Item = &'a Evidence<T>> + Clone,
) -> Option<T> {
    let mut ways = T::all().filter(|way| columns.clone().all(|column| column.left.contains(way)));
    ways.next().filter(|_| ways.next().is_none())
}
