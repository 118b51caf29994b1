//! Remembers the access path that a query uses for a table, so that later executions and outer rows do not choose it again.
//!
//! If one path is at least as narrow as all others, the choice depends only on the *shape* of the restrictions: their
//! columns and kinds, but not their values.

use std::mem::{Discriminant, discriminant};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use kalam_model::{AllowedValues, OrderColumn, Restriction, RuleRestrictions};

use super::IndexSelector;
use crate::db::Reader as _;
use crate::error::Error;
use crate::slice::access_path::{AccessPath, PathLayout, PathOrder, is_short};

/// The number of shapes that are remembered. A query has several if its callers have different policies.
const PROBES_MAX: usize = 4;

/// The probes for one table of a compiled query. They contain no value, scope or user (I8).
#[derive(Default)]
pub struct Probes([OnceLock<Probe>; PROBES_MAX]);

/// The path for one shape of restrictions.
struct Probe {
    shape: Vec<(usize, Discriminant<AllowedValues>)>,
    order: Option<Vec<OrderColumn>>,
    /// The columns that a policy rule restricts.
    rule_columns: Option<Vec<usize>>,
    /// Whether the rule confines all paths that a search may use.
    is_confined: bool,
    layout: PathLayout,
    /// The order in which the path is followed, or `None` if its rows are listed.
    sorted: Option<PathOrder>,
    /// The last generation of definitions in which the path was readable.
    readable_in: AtomicU64,
}

/// The inputs of a choice, apart from the restrictions.
#[derive(Clone, Copy)]
pub(super) struct PathRequest<'r> {
    pub order: Option<&'r [OrderColumn]>,
    pub rule: Option<&'r RuleRestrictions>,
}

impl<'a> IndexSelector<'a> {
    /// Returns the remembered path for a request, if the snapshot can read it.
    pub(super) fn probe(
        self,
        request: PathRequest<'_>,
    ) -> Result<Option<(AccessPath<'a>, Option<PathOrder>)>, Error> {
        let mut probes = self.probes(request.rule);
        let Some(probe) = probes.find(|probe| probe.order.as_deref() == request.order) else {
            return Ok(None);
        };
        let path = || (probe.layout.with(self.restrictions), probe.sorted.clone());
        Ok(self.is_readable(probe)?.then(path))
    }

    fn is_readable(self, probe: &Probe) -> Result<bool, Error> {
        // In a split cluster, each slice can have other definitions.
        let snapshot = &self.reader.snapshot;
        let generation = snapshot.generation().filter(|_| !snapshot.may_be_split());
        if generation.is_some_and(|own| own.0 == probe.readable_in.load(Ordering::Relaxed)) {
            return Ok(true);
        }
        let is_readable = match probe.layout.with(self.restrictions).index {
            Some(index) => self.reader.can_read(index)?,
            None => self.reader.has_current_keys()?,
        };
        if let Some(own) = generation.filter(|_| is_readable) {
            probe.readable_in.store(own.0, Ordering::Relaxed);
        }
        Ok(is_readable)
    }

    /// Returns whether a probe shows that the restrictions narrow a path that the snapshot can read.
    pub fn is_known_to_narrow(self) -> Result<bool, Error> {
        for probe in self.probes(None) {
            if probe.layout.with(self.restrictions).narrows() && self.is_readable(probe)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether a probe shows that the rule confines all paths.
    pub(super) fn is_known_to_be_confined(self, rule: &RuleRestrictions) -> bool {
        self.probes(Some(rule)).any(|probe| probe.is_confined)
    }

    /// Remembers the path for a request, unless the choice may depend on values or on the snapshot.
    pub(super) fn remember(
        self,
        request: PathRequest<'_>,
        path: &AccessPath<'_>,
        sorted: Option<&PathOrder>,
    ) -> Result<(), Error> {
        let mut slots = self.reader.probes.iter().flat_map(|probes| &probes.0);
        let Some(slot) = slots.find(|slot| slot.get().is_none()) else {
            return Ok(());
        };
        let is_known = |probe: &Probe| probe.order.as_deref() == request.order;
        if !self.restrictions.iter().all(has_one_value) || self.probes(request.rule).any(is_known) {
            return Ok(());
        }
        let is_confined = match request.rule {
            Some(rule) => self.is_confined_by(rule)?,
            None => false,
        };
        if self.reader.lacks_index.get().is_some() {
            return Ok(());
        }
        // If another thread has taken the slot, a later execution tries again.
        let _ = slot.set(Probe {
            shape: self.restrictions.iter().map(shape_of).collect(),
            order: request.order.map(<[_]>::to_vec),
            rule_columns: request.rule.map(|rule| rule.columns.clone()),
            is_confined,
            layout: path.layout(),
            sorted: sorted.cloned(),
            readable_in: AtomicU64::new(u64::MAX),
        });
        Ok(())
    }

    /// Returns the probes for the restrictions and a rule.
    fn probes(self, rule: Option<&RuleRestrictions>) -> impl Iterator<Item = &'a Probe> {
        let probes = self.reader.probes.as_ref();
        let probes = probes.filter(|_| self.restrictions.iter().all(has_one_value));
        let probes = probes.into_iter().flat_map(|probes| &probes.0);
        probes.map_while(OnceLock::get).filter(move |probe| {
            probe.rule_columns.as_ref() == rule.map(|rule| &rule.columns)
                && (self.restrictions.iter().map(shape_of)).eq(probe.shape.iter().copied())
        })
    }
}

fn shape_of(restriction: &Restriction) -> (usize, Discriminant<AllowedValues>) {
    (restriction.column, discriminant(&restriction.allowed))
}

/// Returns whether a restriction has at most one value, which can occur in a key.
fn has_one_value(restriction: &Restriction) -> bool {
    match &restriction.allowed {
        AllowedValues::OneOf(values) => matches!(&values[..], [only] if is_short(only)),
        AllowedValues::NotNull => true,
        AllowedValues::Matches(_) => false,
        AllowedValues::Above(value)
        | AllowedValues::AtLeast(value)
        | AllowedValues::Below(value)
        | AllowedValues::AtMost(value) => is_short(value),
    }
}
