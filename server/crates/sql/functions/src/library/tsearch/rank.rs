//! `ts_rank` and `ts_rank_cd`, with PostgreSQL's formulas and default weights. Each intermediate result has its precision there.

use std::collections::BTreeSet;

use super::passage::{Charge, POSITION_COST, Passage};
use super::query::{Operator, Query, Term};
use super::vector::{Occurrence, Vector};
use crate::error::Error;

const WEIGHT_VALUES: [f32; 4] = [0.1, 0.2, 0.4, 1.0];
/// The sum of 1/n², to which repetitions of a lexeme converge.
const FREQUENCY_LIMIT: f64 = 1.644_934_066_85;

pub(super) fn by_frequency(
    vector: &Vector,
    query: &Query,
    normalization: i64,
    spend: Charge<'_>,
) -> Result<f32, Error> {
    let mut terms = query.terms();
    terms.sort_by_key(|term| &term.lexeme);
    terms.dedup_by_key(|term| &term.lexeme);
    if terms.is_empty() || vector.lexeme_count() == 0 {
        return Ok(0.0);
    }
    for entry in terms.iter().flat_map(|term| vector.entries(term)) {
        spend(entry.len() * POSITION_COST)?;
    }
    let rank = match query {
        Query::Binary(Operator::And | Operator::Phrase(_), _) if terms.len() > 1 => {
            proximity(vector, &terms, spend)?
        }
        _ => {
            let entries = terms.iter().flat_map(|term| vector.entries(term));
            entries.fold(0.0, |sum, entry| {
                (f64::from(sum) + f64::from(frequency(entry)) / FREQUENCY_LIMIT) as f32
            }) / terms.len() as f32
        }
    };
    let divisors = divisors(
        vector,
        normalization,
        (vector.length() as f64 + 1.0).log2(),
        1.0,
    );
    let rank = divisors.fold(rank, |rank, divisor| (f64::from(rank) / divisor) as f32);
    Ok(if normalization & 32 == 0 {
        rank
    } else {
        rank / (rank + 1.0)
    })
}

/// Sums the densities of the *covers*, which are the shortest ranges of the document that match the query.
pub(super) fn by_cover_density(
    vector: &Vector,
    query: &Query,
    normalization: i64,
    spend: Charge<'_>,
) -> Result<f32, Error> {
    let mut found = BTreeSet::<Occurrence>::new();
    for term in query.terms() {
        found.extend(Passage::whole(vector, spend).occurrences(term, usize::MAX)?);
    }
    let found = Vec::from_iter(found);
    let matches = |first: usize, last: usize| {
        query.matches(&Passage {
            vector,
            positions: found[first].0..=found[last].0,
            spend,
        })
    };
    let (mut rank, mut middles, mut start) = (0.0, Vec::<f64>::new(), 0);
    while let Some(last) = first_match(start..found.len(), |last| matches(start, last))? {
        let first =
            first_match((start..=last).rev(), |first| matches(first, last))?.unwrap_or(start);
        let cover = &found[first..=last];
        let inverse_weights: f64 = cover
            .iter()
            .map(|(_, weight)| 1.0 / f64::from(WEIGHT_VALUES[*weight]))
            .sum();
        let noise = usize::from(found[last].0 - found[first].0)
            .checked_sub(last - first)
            .unwrap_or((last - first) / 2);
        rank += cover.len() as f64 / inverse_weights / (1 + noise) as f64;
        middles.push(f64::from(found[first].0 + found[last].0) / 2.0);
        start = first + 1;
    }
    if middles.is_empty() {
        return Ok(0.0);
    }
    let closeness: f64 = middles
        .windows(2)
        .filter(|pair| pair[1] > pair[0])
        .map(|pair| 1.0 / (pair[1] - pair[0]))
        .sum();
    let spread = if closeness > 0.0 {
        middles.len() as f64 / closeness
    } else {
        1.0
    };
    let rank = divisors(
        vector,
        normalization,
        (vector.length() as f64 + 1.0).ln(),
        spread,
    )
    .fold(rank, |rank, divisor| rank / divisor);
    Ok(if normalization & 32 == 0 {
        rank
    } else {
        rank / (rank + 1.0)
    } as f32)
}

fn first_match(
    candidates: impl Iterator<Item = usize>,
    test: impl Fn(usize) -> Result<bool, Error>,
) -> Result<Option<usize>, Error> {
    candidates
        .filter_map(|at| test(at).map(|is_match| is_match.then_some(at)).transpose())
        .next()
        .transpose()
}

/// Returns the divisors that the five lowest bits of `normalization` select.
fn divisors(
    vector: &Vector,
    normalization: i64,
    log_length: f64,
    spread: f64,
) -> impl Iterator<Item = f64> {
    let lexemes = vector.lexeme_count() as f64;
    let all = [
        log_length,
        vector.length() as f64,
        spread,
        lexemes,
        (lexemes + 1.0).log2(),
    ];
    all.into_iter()
        .zip(0..)
        .filter(move |(_, bit)| normalization & 1 << bit != 0)
        .map(|(divisor, _)| divisor)
}

/// Sums the weights of a lexeme's occurrences. The n-th counts 1/n², but the first with the highest weight counts in full.
fn frequency(occurrences: &[Occurrence]) -> f32 {
    let share = |at: usize| WEIGHT_VALUES[occurrences[at].1] / ((at + 1) * (at + 1)) as f32;
    let best = (0..occurrences.len())
        .rev()
        .max_by_key(|at| occurrences[*at].1)
        .unwrap_or(0);
    WEIGHT_VALUES[occurrences[best].1] + (0..occurrences.len()).map(share).sum::<f32>()
        - share(best)
}

/// Combines the distances between the occurrences of each pair of terms.
fn proximity(vector: &Vector, terms: &[&Term], spend: Charge<'_>) -> Result<f32, Error> {
    let (mut rank, mut earlier) = (None, Vec::<&[Occurrence]>::new());
    for term in terms {
        for entry in vector.entries(term) {
            let others: usize = earlier.iter().map(|other| other.len()).sum();
            spend(entry.len() * others * POSITION_COST)?;
            let pairs = earlier.iter().flat_map(|other| {
                entry
                    .iter()
                    .flat_map(move |own| other.iter().map(move |other| (own, other)))
            });
            for (own, other) in pairs.filter(|(own, other)| own.0 != other.0) {
                let closeness = match own.0.abs_diff(other.0) {
                    101.. => 1e-30,
                    distance => {
                        (1.0 / (1.005 + 0.05 * (f64::from(distance) / 1.5 - 2.0).exp())) as f32
                    }
                };
                let score = (WEIGHT_VALUES[own.1] * WEIGHT_VALUES[other.1] * closeness).sqrt();
                rank = Some(rank.map_or(score, |rank| {
                    (1.0 - (1.0 - f64::from(rank)) * (1.0 - f64::from(score))) as f32
                }));
            }
        }
        earlier.extend(vector.entries(term).last());
    }
    Ok(rank.unwrap_or(1e-20))
}
