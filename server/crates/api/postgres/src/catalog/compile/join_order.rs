//! Orders the items of a FROM clause so that equalities become hash lookups, and checks each condition early.

use std::cell::OnceCell;

use super::{Plan, Scalar, Slots, VOLATILE};
use crate::catalog::execute::Slot;
use crate::catalog::execute::join::{Join, Step};

/// The FROM items in written order, with the conjuncts of WHERE and of all inner joins.
#[derive(Default)]
pub(super) struct JoinGraph {
    pub items: Vec<Item>,
    pub conditions: Vec<Condition>,
}

/// A table, subquery or function in FROM.
pub(super) struct Item {
    pub slot: Slot,
    pub source: Plan,
    /// The slots that a lateral or correlated source reads.
    pub reads: Slots,
    /// The ON conditions, if the item is the right side of a LEFT JOIN.
    pub outer_conditions: Option<Vec<Condition>>,
}

/// One conjunct of WHERE or ON.
pub(super) struct Condition {
    pub test: Scalar,
    pub reads: Slots,
    /// The operands, if the condition is an equality.
    pub sides: Option<[(Scalar, Slots); 2]>,
}

/// The way in which an item would be read if it were joined next, from best to worst.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Access {
    LookupByColumn,
    LookupByConstant,
    Scan,
    /// A key such as `attnum = conkey[n]` needs several other items. It is usable only if they are joined first.
    Premature,
    /// The item depends on an item that is not joined yet. This never holds for the first item in written order.
    Impossible,
}

impl JoinGraph {
    pub(crate) fn into_join(mut self) -> Join {
        let mut pending =
            Slots::from_iter(self.items.iter().map(|item| item.slot).chain([VOLATILE]));
        let mut steps = Vec::new();
        while let Some(best) =
            (0..self.items.len()).min_by_key(|index| self.access(&self.items[*index], &pending))
        {
            let mut item = self.items.remove(best);
            let mut outer_conditions = item.outer_conditions.take();
            let (mut keys, mut probes) = (Vec::new(), Vec::new());
            let conditions = outer_conditions.as_mut().unwrap_or(&mut self.conditions);
            conditions.retain(|condition| match condition.lookup(&item) {
                Some((key, probe, reads)) if reads.is_disjoint(&pending) => {
                    keys.push(key.clone());
                    probes.push(probe.clone());
                    false
                }
                _ => true,
            });
            pending.remove(&item.slot);
            let filters = tests(
                self.conditions
                    .extract_if(.., |one| one.reads.is_disjoint(&pending)),
            );
            steps.push(Step {
                slot: item.slot,
                source: item.source,
                keys,
                probes,
                index: OnceCell::new(),
                outer_conditions: outer_conditions.map(tests),
                filters,
            });
        }
        Join {
            steps,
            filters: tests(self.conditions),
        }
    }

    fn access(&self, item: &Item, pending: &Slots) -> Access {
        let on_reads = item
            .outer_conditions
            .iter()
            .flatten()
            .flat_map(|one| &one.reads);
        if on_reads
            .chain(&item.reads)
            .any(|slot| *slot < item.slot && pending.contains(slot))
        {
            return Access::Impossible;
        }
        let conditions = item.outer_conditions.as_ref().unwrap_or(&self.conditions);
        let mut best = Access::Scan;
        for (_, _, reads) in conditions.iter().filter_map(|one| one.lookup(item)) {
            if reads.is_empty() {
                best = best.min(Access::LookupByConstant);
            } else if reads.is_disjoint(pending) {
                best = Access::LookupByColumn;
            } else if reads.len() > 1 {
                return Access::Premature;
            }
        }
        best
    }
}

impl Condition {
    /// Returns the hash key on `item`, the value to look up, and the slots that this value reads.
    fn lookup(&self, item: &Item) -> Option<(&Scalar, &Scalar, &Slots)> {
        let [left, right] = self.sides.as_ref().filter(|_| item.reads.is_empty())?;
        [(left, right), (right, left)]
            .into_iter()
            .find_map(|((key, key_reads), (probe, reads))| {
                let is_key = key_reads.iter().eq([&item.slot]) && !reads.contains(&item.slot);
                is_key.then_some((key, probe, reads))
            })
    }
}

fn tests(conditions: impl IntoIterator<Item = Condition>) -> Vec<Scalar> {
    conditions.into_iter().map(|one| one.test).collect()
}
