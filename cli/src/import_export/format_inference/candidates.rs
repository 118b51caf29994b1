//! Tracks which conventions a column's values rule out.

use crate::import_export::ambiguity::{Ambiguity, SampleValue};
use crate::import_export::conventions::Convention;

/// The conventions that are still possible for a column.
pub struct Evidence<T> {
    /// The conventions under which every value so far is valid.
    remaining: Vec<T>,
    /// Each value that ruled out a convention, with a convention under which it is valid.
    samples: Vec<(T, SampleValue)>,
}

/// The outcome of the evidence: one convention, several candidates, or a contradiction.
pub enum Verdict<T> {
    Only(T),
    Undecided(Vec<T>),
    Mixed(Ambiguity),
}

impl<T: Convention> Evidence<T> {
    pub fn new() -> Self {
        Self {
            remaining: T::all().collect(),
            samples: Vec::new(),
        }
    }

    /// Rules out the conventions under which `read` fails for a value. Returns true if the value's meaning depends on
    /// the convention.
    pub fn observe<V: PartialEq>(
        &mut self,
        read: impl Fn(T) -> Option<V>,
        sample: impl Fn() -> SampleValue,
    ) -> bool {
        let mut readings = T::all().filter_map(|convention| Some((convention, read(convention)?)));
        // A value that is invalid under every convention is no evidence. Its row is rejected later.
        let Some((convention, first)) = readings.next() else {
            return false;
        };
        let before = self.remaining.len();
        self.remaining
            .retain(|left| *left == convention || read(*left).is_some());
        if self.remaining.len() < before {
            self.samples.push((
                self.remaining.first().copied().unwrap_or(convention),
                sample(),
            ));
        }
        readings.any(|(_, other)| other != first)
    }

    pub fn is_only(&self, convention: T) -> bool {
        self.remaining == [convention]
    }

    pub fn verdict(&self) -> Verdict<T> {
        match (&self.remaining[..], &self.samples[..]) {
            ([], [.., first, second]) => Verdict::Mixed(Ambiguity::mixed(first, second)),
            ([only], _) => Verdict::Only(*only),
            (left, _) => Verdict::Undecided(left.to_vec()),
        }
    }
}

/// Returns the single convention that is possible for all of these columns, if there is exactly one.
pub fn agreed<'a, T: Convention>(
    columns: impl Iterator<Item = &'a Evidence<T>> + Clone,
) -> Option<T> {
    let mut conventions = T::all().filter(|convention| {
        columns
            .clone()
            .all(|column| column.remaining.contains(convention))
    });
    conventions.next().filter(|_| conventions.next().is_none())
}
