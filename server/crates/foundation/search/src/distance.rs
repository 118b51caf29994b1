//! Exact distances between vectors.
//!
//! Each sum adds its terms in order and in double precision, as DataFusion's functions do. A distance therefore has the same
//! digits on every execution path. To keep that order, the SIMD lanes hold different rows instead of different dimensions.

use std::array::from_fn;

use crate::simd::with_wide_vectors;

/// The number of rows whose distances are computed together.
const LANES: usize = 8;

/// The number of dimensions that are transposed at a time, so that the values of all lanes are adjacent.
const TILE: usize = 4;

/// The measure that a vector function or one of pgvector's operators computes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Metric {
    /// `<=>`
    Cosine,
    /// `<->`
    Euclidean,
    InnerProduct,
    /// `<#>`, which is negated so that ascending order puts the best match first.
    NegativeInnerProduct,
}

impl Metric {
    /// Computes the metric for two vectors of the same length. Returns `None` for the cosine distance of a zero vector,
    /// where it is undefined.
    #[must_use]
    pub fn between<T: Copy + Into<f64>>(self, row: &[f32], query: &[T]) -> Option<f64> {
        let query_norm = if self == Self::Cosine {
            norm(query)
        } else {
            0.0
        };
        self.of_rows([row], query, query_norm)[0]
    }

    /// Computes the metric between a non-empty `query` and each of the vectors that are concatenated in `rows`.
    #[must_use]
    pub fn to_each(self, rows: &[f32], query: &[f64]) -> Vec<Option<f64>> {
        self.to_each_of(&Vec::from_iter(rows.chunks(query.len())), query)
    }

    /// Computes the metric between `query` and each of `rows`, which have its length.
    #[must_use]
    pub fn to_each_of(self, rows: &[&[f32]], query: &[f64]) -> Vec<Option<f64>> {
        let (query_norm, mut distances) = (norm(query), Vec::with_capacity(rows.len()));
        for block in rows.chunks(LANES) {
            let lanes: [_; LANES] = from_fn(|lane| block[lane.min(block.len() - 1)]);
            distances.extend_from_slice(&self.of_rows(lanes, query, query_norm)[..block.len()]);
        }
        distances
    }

    fn of_rows<const N: usize, T: Copy + Into<f64>>(
        self,
        rows: [&[f32]; N],
        query: &[T],
        query_norm: f64,
    ) -> [Option<f64>; N] {
        let products = || sums(rows, query, |a, b| [a * b])[0];
        match self {
            Self::Cosine => {
                let [products, squares] = sums(rows, query, |a, b| [a * b, a * a]);
                from_fn(|lane| {
                    let norms = squares[lane].sqrt() * query_norm;
                    (norms != 0.0).then(|| 1.0 - products[lane] / norms)
                })
            }
            Self::Euclidean => {
                sums(rows, query, |a, b| [(a - b) * (a - b)])[0].map(|sum| Some(sum.sqrt()))
            }
            Self::InnerProduct => products().map(Some),
            Self::NegativeInnerProduct => products().map(|sum| Some(0.0 - sum)),
        }
    }
}

pub(crate) fn norm<T: Copy + Into<f64>>(vector: &[T]) -> f64 {
    vector
        .iter()
        .map(|value| (*value).into())
        .fold(0.0, |sum, value: f64| sum + value * value)
        .sqrt()
}

/// Computes `K` sums for each of `N` rows.
#[inline(never)]
fn sums<const N: usize, const K: usize, T: Copy + Into<f64>>(
    rows: [&[f32]; N],
    query: &[T],
    terms: impl Fn(f64, f64) -> [f64; K],
) -> [[f64; N]; K] {
    with_wide_vectors(
        #[inline(always)]
        || {
            let mut sums = [[0.0; N]; K];
            let mut add = |values: [f32; N], value: T| {
                for (lane, own) in values.into_iter().enumerate() {
                    let terms = terms(own.into(), value.into());
                    for sum in 0..K {
                        sums[sum][lane] += terms[sum];
                    }
                }
            };
            let (tiles, rest) = query.as_chunks::<TILE>();
            for (index, values) in tiles.iter().enumerate() {
                let mut tile = [[0.0; N]; TILE];
                for (lane, row) in rows.iter().enumerate() {
                    let part = &row.as_chunks::<TILE>().0[index];
                    for dimension in 0..TILE {
                        tile[dimension][lane] = part[dimension];
                    }
                }
                for dimension in 0..TILE {
                    add(tile[dimension], values[dimension]);
                }
            }
            for (dimension, value) in (tiles.len() * TILE..).zip(rest) {
                add(rows.map(|row| row[dimension]), *value);
            }
            sums
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distance_has_the_same_digits_in_a_batch() {
        let rows = Vec::from_iter((0..19 * 7).map(|n| (n / 7 * n) as f32 * 0.37 % 1.3));
        let query = [0.1, -2.0, 3.3, 1e-9, 7.0, 0.0, 1e5];
        for metric in [
            Metric::Cosine,
            Metric::Euclidean,
            Metric::InnerProduct,
            Metric::NegativeInnerProduct,
        ] {
            let one_by_one = rows.chunks(7).map(|row| metric.between(row, &query));
            assert_eq!(metric.to_each(&rows, &query), Vec::from_iter(one_by_one));
        }
    }
}
