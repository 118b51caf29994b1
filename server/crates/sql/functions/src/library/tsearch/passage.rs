//! Looks up the terms of a query in a `tsvector`, and charges for each lookup. The work of a match or a ranking is a product
//! of both operands, so their sizes do not bound it.

use std::ops::RangeInclusive;

use super::query::Term;
use super::vector::{Occurrence, Vector};
use crate::error::Error;

/// The cost of finding a lexeme, in scanned bytes.
const LOOKUP_COST: usize = 64;
/// The cost of adding a position to a set, or of scoring it.
pub(super) const POSITION_COST: usize = 16;

pub(super) type Charge<'a> = &'a dyn Fn(usize) -> Result<(), Error>;

/// A range of positions in a document.
pub(super) struct Passage<'a> {
    pub vector: &'a Vector,
    pub positions: RangeInclusive<u16>,
    pub spend: Charge<'a>,
}

impl<'a> Passage<'a> {
    pub fn whole(vector: &'a Vector, spend: Charge<'a>) -> Self {
        Self {
            vector,
            positions: 0..=u16::MAX,
            spend,
        }
    }

    /// Returns up to `count_max` occurrences of a term.
    pub fn occurrences(&self, term: &Term, count_max: usize) -> Result<Vec<Occurrence>, Error> {
        let (mut found, lookup_cost) = (Vec::new(), LOOKUP_COST + term.lexeme.len());
        (self.spend)(lookup_cost)?;
        for entry in self.vector.entries(term) {
            let start = entry.partition_point(|own| own.0 < *self.positions.start());
            let end = entry.partition_point(|own| own.0 <= *self.positions.end());
            (self.spend)(lookup_cost + end - start)?;
            let within = entry[start..end].iter().copied();
            let allowed =
                within.filter(|own| term.weights == 0 || term.weights & (1 << own.1) != 0);
            found.extend(allowed.take(count_max - found.len()));
            if found.len() == count_max {
                break;
            }
        }
        (self.spend)(found.len() * POSITION_COST)?;
        Ok(found)
    }
}
