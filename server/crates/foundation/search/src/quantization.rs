//! Compresses a vector to a *code* of four bits per dimension, and estimates distances from codes, as RaBitQ does.
//!
//! A fixed rotation makes the components of any unit vector nearly Gaussian. No training is needed, so a code depends only on
//! its own vector. Encoding uses only correctly rounded operations in a fixed order, which is deterministic (I2).
//!
//! A code consists of three little-endian `f32` values (norm, scale and error), followed by little-endian 16-bit words. Bits
//! `4j..4j + 4` of word `i` hold the level of dimension `j × words + i`, which lets the compiler vectorise the dot product.
//!
//! The kernels use [`black_box`] to make the compiler vectorise their inner loops, instead of the short loop over the blocks.

mod code_list;
mod shortlist;

use std::hint::black_box;

use crate::distance::{Metric, norm};
use code_list::{BLOCK_BYTES, SignQuery};

pub use code_list::CodeList;
pub use shortlist::Shortlist;

const HEADER_BYTES: usize = 12;
const LEVELS_PER_WORD: usize = 4;
const BLOCK_WORDS: usize = BLOCK_BYTES / 2;
const LEVEL_MAX: u16 = 15;

/// The level that stands for zero, which is halfway between two stored levels.
const ZERO_LEVEL: f64 = 7.5;

/// The distance between two levels that minimises the error for a standard normal distribution (Max, 1960).
const STEP: f64 = 0.3352;

/// The largest component of a quantised query. The four products of one word then fit into an `i16`.
const QUERY_LEVEL_MAX: f64 = 511.0;

/// The margin of an estimate, in standard deviations.
const MARGIN: f64 = 3.0;

/// An upper bound on the relative error from storing the header in single precision.
const ROUNDING_ERROR: f64 = 1e-6;

const ROTATION_ROUNDS: usize = 3;

/// Returns the length of the codes of vectors with this many dimensions.
#[must_use]
pub const fn code_bytes(dimensions: usize) -> usize {
    HEADER_BYTES + 2 * dimensions.div_ceil(LEVELS_PER_WORD)
}

/// Returns the code of a vector. It consists of zeros if the vector's norm is zero or out of range.
#[must_use]
pub fn encode(vector: &[f32]) -> Vec<u8> {
    let Some((norm, direction)) = rotated_direction(vector) else {
        return vec![0; code_bytes(vector.len())];
    };
    let (step, count) = (
        STEP / (vector.len() as f64).sqrt(),
        vector.len().div_ceil(LEVELS_PER_WORD),
    );
    let (mut words, mut product, mut squares) = (vec![0_u16; count], 0.0, 0.0);
    for (dimension, value) in direction.iter().enumerate() {
        let level = ((value / step + ZERO_LEVEL + 0.5) as u16).min(LEVEL_MAX);
        words[dimension % count] |= level << (4 * (dimension / count));
        let centered = f64::from(level) - ZERO_LEVEL;
        product += centered * value;
        squares += centered * centered;
    }
    // With this scale the error is orthogonal to the vector, so estimates are unbiased.
    let scale = 1.0 / product;
    let error = (squares * scale * scale - 1.0).abs().sqrt();
    let header = [norm, scale, error]
        .into_iter()
        .flat_map(|value| (value as f32).to_le_bytes());
    header
        .chain(words.into_iter().flat_map(u16::to_le_bytes))
        .collect()
}

/// A confidence interval for a number that sorts as the distance does.
#[derive(Clone, Copy, Debug)]
pub struct Estimate {
    pub lower: f64,
    pub upper: f64,
}

/// A query vector that is prepared for comparisons with codes.
pub struct Estimator {
    /// The coefficients of [`distance_terms`](Self::distance_terms), with which a scan need not branch on the metric.
    coefficients: [f64; 3],
    /// The quantised direction, padded with zeros. For each block, it is ordered by the position in a word, and then by word.
    levels: Vec<[[i16; BLOCK_WORDS]; LEVELS_PER_WORD]>,
    step: f64,
    /// The dot product of `levels` with a code whose levels all stand for zero.
    offset: f64,
    margin_per_error: f64,
    signs: SignQuery,
}

impl Estimator {
    /// Prepares a query. Returns `None` if its norm is zero or out of range.
    #[must_use]
    pub fn new(metric: Metric, query: &[f64]) -> Option<Self> {
        let (norm, direction) = rotated_direction(query)?;
        let step = direction
            .iter()
            .fold(0.0, |max, value| value.abs().max(max))
            / QUERY_LEVEL_MAX;
        let count = query.len().div_ceil(LEVELS_PER_WORD);
        let (mut levels, mut sum) = (
            vec![[[0; BLOCK_WORDS]; LEVELS_PER_WORD]; count.div_ceil(BLOCK_WORDS)],
            0.0,
        );
        for (dimension, value) in direction.iter().enumerate() {
            let (word, level) = (dimension % count, (value / step).round());
            levels[word / BLOCK_WORDS][dimension / count][word % BLOCK_WORDS] = level as i16;
            sum += level;
        }
        Some(Self {
            coefficients: match metric {
                Metric::Cosine => [0.0, -1.0, 0.0],
                Metric::Euclidean => [1.0, 0.0, -2.0 * norm],
                Metric::InnerProduct => [0.0, 0.0, 1.0],
                Metric::NegativeInnerProduct => [0.0, 0.0, -1.0],
            },
            offset: ZERO_LEVEL * sum,
            levels,
            step,
            margin_per_error: MARGIN / (query.len() as f64).sqrt(),
            signs: SignQuery::new(&direction),
        })
    }

    /// Returns the base and the factor that turn a cosine into a number that sorts as the distance does.
    #[inline(always)]
    fn distance_terms(&self, norm: f64) -> (f64, f64) {
        let [squared, constant, linear] = self.coefficients;
        (squared * norm * norm, constant + linear * norm)
    }

    /// Estimates the distance to a vector from the header and the words of its code.
    #[inline(always)]
    fn estimate(
        &self,
        header: [f32; 3],
        blocks: impl Iterator<Item = [u8; BLOCK_BYTES]>,
    ) -> Estimate {
        let [norm, scale, error] = header.map(f64::from);
        if norm == 0.0 {
            return Estimate {
                lower: f64::NEG_INFINITY,
                upper: f64::INFINITY,
            };
        }
        let cosine = (f64::from(self.dot_product(blocks)) - self.offset) * self.step * scale;
        let (base, factor) = self.distance_terms(norm);
        // Rounding the query adds an error whose standard deviation is less than a third of a step.
        let margin =
            (error * self.margin_per_error + self.step) * factor.abs() + base * ROUNDING_ERROR;
        let center = base + factor * cosine;
        Estimate {
            lower: center - margin,
            upper: center + margin,
        }
    }

    #[inline(always)]
    fn dot_product(&self, blocks: impl Iterator<Item = [u8; BLOCK_BYTES]>) -> i32 {
        // The high and low bytes are added separately, so that 256 blocks fit into lanes of 16 bits.
        let (mut highs, mut lows) = ([0_i16; BLOCK_WORDS], [0_u16; BLOCK_WORDS]);
        for (block, levels) in blocks.zip(&self.levels) {
            let (words, levels) = (block.as_chunks().0, black_box(levels));
            // Nothing overflows, but checked operations would not be vectorised.
            for at in 0..BLOCK_WORDS {
                let term = |part: usize| {
                    let level = u16::from_le_bytes(words[at]) >> (4 * part) & LEVEL_MAX;
                    levels[part][at].wrapping_mul(level as i16)
                };
                let sum = term(0)
                    .wrapping_add(term(1))
                    .wrapping_add(term(2))
                    .wrapping_add(term(3));
                highs[at] = highs[at].wrapping_add(sum >> 8);
                lows[at] = lows[at].wrapping_add(sum as u16 & 0xff);
            }
        }
        let sum = |at: usize| (i32::from(highs[at]) << 8).wrapping_add(lows[at].into());
        (0..BLOCK_WORDS).map(sum).fold(0, i32::wrapping_add)
    }
}

/// Returns the norm of a vector and its rotated unit vector, unless the norm is zero or does not fit into an `f32`.
fn rotated_direction<T: Copy + Into<f64>>(vector: &[T]) -> Option<(f64, Vec<f64>)> {
    let norm = Some(norm(vector)).filter(|norm| (*norm as f32).is_normal())?;
    let mut direction = Vec::from_iter(vector.iter().map(|value| (*value).into() / norm));
    // The transform needs a power of two, so it runs on two overlapping blocks.
    let (block, mut random) = (1 << vector.len().ilog2(), 0);
    for _ in 0..ROTATION_ROUNDS {
        for start in [0, vector.len() - block] {
            flip_signs(&mut direction[start..][..block], &mut random);
            walsh_hadamard(&mut direction[start..][..block]);
        }
        // The blocks may overlap in only one dimension.
        direction.rotate_left(vector.len() / 4);
    }
    Some((norm, direction))
}

/// Negates a fixed pseudo-random half of the values. `state` belongs to Knuth's MMIX generator.
fn flip_signs(values: &mut [f64], state: &mut u64) {
    for value in values {
        *state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        *value = f64::from_bits(value.to_bits() ^ (*state & 1 << 63));
    }
}

fn walsh_hadamard(values: &mut [f64]) {
    for level in 0..values.len().ilog2() {
        for pair in values.chunks_exact_mut(2 << level) {
            let (left, right) = pair.split_at_mut(1 << level);
            for (a, b) in left.iter_mut().zip(right) {
                (*a, *b) = (*a + *b, *a - *b);
            }
        }
    }
    let factor = 1.0 / (values.len() as f64).sqrt();
    values.iter_mut().for_each(|value| *value *= factor);
}

#[cfg(test)]
mod tests {
    use twox_hash::XxHash64;

    use super::*;

    const DIMENSIONS: [usize; 8] = [1, 2, 3, 17, 64, 255, 384, 1_536];

    /// Returns a vector with positive components. Every third vector has nearly all its weight in one dimension.
    fn vector(seed: u64, dimensions: usize) -> Vec<f32> {
        let component =
            |index: u64| (XxHash64::oneshot(seed, &index.to_le_bytes()) % 1_000 + 1) as f32 / 100.0;
        let mut vector = Vec::from_iter((0..dimensions as u64).map(component));
        if seed.is_multiple_of(3) {
            vector[seed as usize % dimensions] = 1e4;
        }
        vector
    }

    fn estimate(estimator: &Estimator, row: &[f32]) -> Estimate {
        let (mut codes, mut shortlist) = (CodeList::new(row.len()), Shortlist::new(1));
        codes.push(0, &encode(row));
        codes.scan(0..1, estimator, &mut shortlist);
        shortlist.into_rows()[0].1
    }

    #[test]
    fn i2_codes_are_frozen() {
        let codes = DIMENSIONS.map(|dimensions| encode(&vector(1, dimensions)));
        assert_eq!(codes.each_ref().map(Vec::len), DIMENSIONS.map(code_bytes));
        assert_eq!(
            XxHash64::oneshot(0, &codes.concat()),
            8_977_910_989_646_721_433
        );
    }

    #[test]
    fn nearly_all_distances_are_within_narrow_estimates() {
        for dimensions in DIMENSIONS {
            let outside = (0..1_000).filter(|seed| {
                let (row, query) = (
                    vector(*seed, dimensions),
                    vector(5_000 + seed / 2, dimensions),
                );
                let query = Vec::from_iter(query.into_iter().map(f64::from));
                let Estimate { lower, upper } =
                    estimate(&Estimator::new(Metric::Cosine, &query).unwrap(), &row);
                assert!(upper - lower < 2.0 / (dimensions as f64).sqrt());
                !(lower..=upper).contains(&(Metric::Cosine.between(&row, &query).unwrap() - 1.0))
            });
            assert!(outside.count() < 10, "{dimensions}");
        }
    }

    #[test]
    fn i16_skipping_rows_does_not_change_a_shortlist() {
        for (dimensions, metric) in [
            (100, Metric::Euclidean),
            (384, Metric::Cosine),
            (64, Metric::InnerProduct),
        ] {
            let centered = |seed| {
                Vec::from_iter(
                    vector(3 * seed + 1, dimensions)
                        .iter()
                        .map(|value| value - 5.0),
                )
            };
            let query = Vec::from_iter(centered(7).into_iter().map(f64::from));
            let estimator = Estimator::new(metric, &query).unwrap();
            let (mut codes, mut expected) = (CodeList::new(dimensions), Shortlist::new(2));
            for id in 0..200 {
                let row = if id == 99 {
                    vec![0.0; dimensions]
                } else {
                    centered(id % 150)
                };
                codes.push(id, &encode(&row));
                expected.add(id, estimate(&estimator, &row));
            }
            let mut found = Shortlist::new(2);
            for positions in [0..21, 21..22, 22..200] {
                codes.scan(positions, &estimator, &mut found);
            }
            let [found, expected] = [found, expected].map(|list| {
                let rows = list.into_rows().into_iter();
                std::collections::BTreeMap::from_iter(
                    rows.map(|(id, one)| (id, (one.lower, one.upper))),
                )
            });
            assert_eq!(found, expected);
            assert!(found.contains_key(&99));
        }
    }

    #[test]
    fn a_vector_without_a_usable_norm_has_no_bounds() {
        let estimator = Estimator::new(Metric::Euclidean, &[1.0, 2.0]).unwrap();
        for value in [0.0, 1e-44, f32::MAX, f32::INFINITY, f32::NAN] {
            let Estimate { lower, upper } = estimate(&estimator, &[value; 2]);
            assert_eq!((lower, upper), (f64::NEG_INFINITY, f64::INFINITY));
        }
    }
}
