//! Finds the name to suggest in a "did you mean" hint.

use crate::object_name::IDENTIFIER_BYTES_MAX;

/// Returns the candidate that `wanted` is most likely a misspelling of. At most a third of the letters may differ.
pub fn nearest(wanted: &str, candidates: impl Iterator<Item = String>) -> Option<String> {
    if wanted.len() > IDENTIFIER_BYTES_MAX {
        return None;
    }
    let length = wanted.chars().count();
    let distance_max = (length / 3).min(4);
    // A shared namespace does not make two names similar: `system.users` is not a misspelling of `system.queries`.
    let distance_max_to =
        |candidate: &str| match (wanted.split_once('.'), candidate.split_once('.')) {
            (Some((namespace, name)), Some((other, _))) if namespace == other => {
                distance_max.min(name.chars().count().div_ceil(3))
            }
            _ => distance_max,
        };
    candidates
        .filter(|candidate| candidate.chars().count().abs_diff(length) <= distance_max)
        .map(|candidate| (distance(wanted, &candidate), candidate))
        .filter(|(distance, candidate)| *distance <= distance_max_to(candidate))
        .min()
        .map(|(_, candidate)| candidate)
}

/// Returns the Levenshtein distance between two strings.
fn distance(a: &str, b: &str) -> usize {
    let b = b.chars().collect::<Vec<_>>();
    let mut row = (0..=b.len()).collect::<Vec<_>>();
    for (line, x) in a.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = line + 1;
        for (column, y) in b.iter().enumerate() {
            let replaced = diagonal + usize::from(x != *y);
            diagonal = row[column + 1];
            row[column + 1] = replaced.min(diagonal + 1).min(row[column] + 1);
        }
    }
    row[b.len()]
}
