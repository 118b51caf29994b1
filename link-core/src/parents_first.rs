//! Orders the rows of a bulk load into a table that references itself, for `kalam import`.
//!
//! A load consists of several INSERT statements, each of which checks its foreign keys. A row is therefore held back
//! until the end of the input unless its parents precede it. The caller stores the held rows.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// The column names of a table's primary key, and of each foreign key that references the table itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SelfReferences {
    pub key: Vec<String>,
    pub foreign_keys: Vec<Vec<String>>,
}

/// The hash of a primary key. A collision can only misplace a row, which the foreign key then rejects.
type KeyHash = u64;

/// The references between the rows of a load so far.
#[derive(Debug, Default)]
pub struct ParentsFirst {
    columns: SelfReferences,
    admitted: BTreeSet<KeyHash>,
    held: Vec<HeldRow>,
    /// The position in `held` of the last row with each key.
    positions: BTreeMap<KeyHash, usize>,
}

/// The rows that a held row must follow.
#[derive(Debug)]
struct HeldRow {
    parents: Vec<KeyHash>,
    /// The previous held row with the same key. Duplicates keep their order, which decides the row that is stored.
    duplicate: Option<usize>,
}

impl ParentsFirst {
    #[must_use]
    pub fn new(columns: SelfReferences) -> Self {
        Self {
            columns,
            ..Self::default()
        }
    }

    /// Returns whether the next row can be inserted now. If not, the caller appends it to the held rows.
    pub fn admit<'a>(&mut self, value_of: impl Fn(&str) -> Option<&'a Json>) -> bool {
        if self.columns.foreign_keys.is_empty() {
            return true;
        }
        let hash = |names: &Vec<String>| hash_key(names.iter().map(|name| value_of(name)));
        let key = hash(&self.columns.key);
        // An input without keys contains no parents.
        if key.is_none() && self.held.is_empty() {
            return true;
        }
        let mut parents = Vec::from_iter(self.columns.foreign_keys.iter().filter_map(hash));
        parents.retain(|parent| Some(*parent) != key && !self.admitted.contains(parent));
        let duplicate = key.and_then(|key| self.positions.get(&key).copied());
        if parents.is_empty() && duplicate.is_none() {
            self.admitted.extend(key);
            return true;
        }
        self.positions.extend(key.map(|key| (key, self.held.len())));
        self.held.push(HeldRow { parents, duplicate });
        false
    }

    /// Returns the positions of the held rows in insertion order, and starts a new list of held rows. The rows of a group
    /// form a cycle, so they must be inserted by one statement.
    pub fn release(&mut self) -> Vec<Vec<usize>> {
        let positions = std::mem::take(&mut self.positions);
        self.admitted.extend(positions.keys());
        let edges = std::mem::take(&mut self.held).into_iter().map(|row| {
            let parents = row
                .parents
                .iter()
                .filter_map(|key| positions.get(key).copied());
            Vec::from_iter(parents.chain(row.duplicate))
        });
        strongly_connected_components(edges.collect())
    }
}

/// Returns `None` if a value is missing or NULL. Values are compared as text, because a BIGINT can be a string.
fn hash_key<'a>(values: impl Iterator<Item = Option<&'a Json>>) -> Option<KeyHash> {
    let mut hasher = DefaultHasher::new();
    for value in values {
        match value? {
            Json::Null => return None,
            Json::String(text) => text.hash(&mut hasher),
            other => other.to_string().hash(&mut hasher),
        }
    }
    Some(hasher.finish())
}

/// The progress of the search at one node.
#[derive(Clone, Copy)]
enum Visit {
    New,
    /// The node is at this position on the stack, and its component is incomplete.
    Open(usize),
    Done,
}

/// Returns each component after those that it has edges to. This is Gabow's path-based algorithm, without recursion,
/// because a chain can be as long as the input.
fn strongly_connected_components(mut edges: Vec<Vec<usize>>) -> Vec<Vec<usize>> {
    let mut visits = vec![Visit::New; edges.len()];
    let (mut components, mut stack, mut boundaries) =
        (Vec::new(), Vec::<usize>::new(), Vec::<usize>::new());
    let (mut roots, mut path) = (0..edges.len(), Vec::<(usize, usize)>::new());
    loop {
        let next = match path.last() {
            Some((node, _)) => edges[*node].pop(),
            None => roots.next(),
        };
        match next.map(|node| (node, visits[node])) {
            Some((node, Visit::New)) => {
                visits[node] = Visit::Open(stack.len());
                path.push((node, stack.len()));
                boundaries.push(stack.len());
                stack.push(node);
            }
            Some((_, Visit::Open(position))) => {
                boundaries.truncate(boundaries.partition_point(|start| *start <= position));
            }
            Some((_, Visit::Done)) => {}
            None => {
                let Some((_, position)) = path.pop() else {
                    return components;
                };
                if boundaries.pop_if(|start| *start == position).is_some() {
                    let mut component = stack.split_off(position);
                    component.sort_unstable();
                    for node in &component {
                        visits[*node] = Visit::Done;
                    }
                    components.push(component);
                }
            }
        }
    }
}
