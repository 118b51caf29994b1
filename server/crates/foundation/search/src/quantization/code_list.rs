//! Holds many codes in memory, in a layout that lets a scan skip most of their bytes.
//!
//! The top bit of a level is the sign of its dimension. The signs alone yield a rough lower bound on the distance, which
//! excludes most rows. They are therefore stored apart from the other three bits, which are read only for the remaining rows.
//!
//! An [`Estimate`] always includes the rough bound. Skipping a row thus has the same effect as estimating it, and a result
//! does not depend on the order of the rows.

use std::hint::black_box;
use std::ops::Range;

use super::{Estimate, Estimator, HEADER_BYTES, LEVELS_PER_WORD, ROUNDING_ERROR, Shortlist};
use crate::simd::with_wide_vectors;

/// A *block* is the part of a code that has 64 levels, whose signs fill a `u64`.
const BLOCK_LEVELS: usize = 64;
pub(super) const BLOCK_BYTES: usize = BLOCK_LEVELS / 2;

/// A *tile* is a group of rows whose signs are interleaved, so that each SIMD lane has one row.
const TILE_ROWS: usize = 16;

/// The lowest bit of each of 16 levels.
const LOW_BITS: u64 = 0x1111_1111_1111_1111;

/// The largest magnitude of a level without its sign.
const MAGNITUDE_MAX: u8 = 7;

/// The standard deviation of the dot product of a unit query with the part of the signs that is orthogonal to their vector.
/// It is `sqrt(1 - 2 / π)` for Gaussian components.
const SIGN_DEVIATION: f64 = 0.603;

/// The margin of the rough bound, in standard deviations.
const SIGN_MARGIN: f64 = 3.5;

/// The codes of vectors with the same dimensions, each with an id.
pub struct CodeList {
    dimensions: usize,
    ids: Vec<u64>,
    tiles: Vec<TileHeader>,
    /// The signs of each tile, block by block.
    signs: Vec<[u64; TILE_ROWS]>,
    /// The scale and the error of each code.
    headers: Vec<[f32; 2]>,
    /// The other bit planes of each code, block by block.
    low_bits: Vec<[u64; 3]>,
    /// The positions in `ids`, ordered by id. [`finish`](Self::finish) fills it.
    by_id: Vec<u32>,
}

#[derive(Default)]
struct TileHeader {
    norms: [f32; TILE_ROWS],
    /// The factors that turn a dot product with the signs into a cosine. NaN for a vector without a usable norm, so that
    /// no comparison excludes it.
    sign_scales: [f32; TILE_ROWS],
}

impl CodeList {
    #[must_use]
    pub const fn new(dimensions: usize) -> Self {
        Self {
            dimensions,
            ids: Vec::new(),
            tiles: Vec::new(),
            signs: Vec::new(),
            headers: Vec::new(),
            low_bits: Vec::new(),
            by_id: Vec::new(),
        }
    }

    /// Appends a code, which must have the [`code_bytes`](super::code_bytes) of the list's dimensions.
    pub fn push(&mut self, id: u64, code: &[u8]) {
        let (header, words) = code.split_at(HEADER_BYTES);
        let [norm, scale, error] = [0, 1, 2].map(|at| f32::from_le_bytes(header.as_chunks().0[at]));
        let (tile, lane, mut magnitudes) = (self.rows() / TILE_ROWS, self.rows() % TILE_ROWS, 0);
        self.tiles.resize_with(tile + 1, TileHeader::default);
        let first = tile * self.blocks();
        self.signs.resize(first + self.blocks(), [0; TILE_ROWS]);
        for (block, signs) in blocks(words).zip(&mut self.signs[first..]) {
            let [top, high, middle, low] = bit_planes(block);
            signs[lane] = top;
            self.low_bits.push([high, middle, low]);
            magnitudes += block.into_iter().map(sum_of_magnitudes).sum::<usize>();
        }
        // Padding has the level 0, whose magnitude is the largest. Each level is half a step further from zero than its magnitude.
        let padding = self.blocks() * BLOCK_LEVELS - self.dimensions;
        let magnitudes = magnitudes.saturating_sub(padding * usize::from(MAGNITUDE_MAX));
        let product = scale * (magnitudes as f32 + self.dimensions as f32 / 2.0);
        self.tiles[tile].norms[lane] = norm;
        self.tiles[tile].sign_scales[lane] = if norm == 0.0 {
            f32::NAN
        } else {
            product.recip()
        };
        self.headers.push([scale, error]);
        self.ids.push(id);
    }

    pub fn clear(&mut self) {
        self.ids.clear();
        self.tiles.clear();
        self.signs.clear();
        self.headers.clear();
        self.low_bits.clear();
        self.by_id.clear();
    }

    /// Frees the spare memory, and prepares the list for [`position`](Self::position).
    pub fn finish(&mut self) {
        self.ids.shrink_to_fit();
        self.tiles.shrink_to_fit();
        self.signs.shrink_to_fit();
        self.headers.shrink_to_fit();
        self.low_bits.shrink_to_fit();
        self.by_id = (0..u32::MAX).take(self.ids.len()).collect();
        self.by_id
            .sort_unstable_by_key(|position| self.ids[*position as usize]);
    }

    #[must_use]
    pub const fn rows(&self) -> usize {
        self.ids.len()
    }

    /// Returns the memory of the finished list.
    #[must_use]
    pub const fn memory_bytes(&self) -> usize {
        let row_bytes = size_of::<u64>() + 2 * size_of::<[f32; 2]>() + size_of::<u32>();
        size_of::<Self>() + self.tiles.len() * TILE_ROWS * (row_bytes + self.blocks() * BLOCK_BYTES)
    }

    #[must_use]
    pub fn position(&self, id: u64) -> Option<usize> {
        let found = self
            .by_id
            .binary_search_by_key(&id, |position| self.ids[*position as usize]);
        Some(self.by_id[found.ok()?] as usize)
    }

    /// Adds the rows at these positions to `shortlist`. The query must have the list's dimensions.
    pub fn scan(&self, positions: Range<usize>, estimator: &Estimator, shortlist: &mut Shortlist) {
        with_wide_vectors(
            #[inline(always)]
            || {
                let mut position = positions.start;
                while position < positions.end {
                    if position.is_multiple_of(TILE_ROWS) && position + TILE_ROWS <= positions.end {
                        self.scan_lanes::<TILE_ROWS>(position, estimator, shortlist);
                        position += TILE_ROWS;
                    } else {
                        self.scan_lanes::<1>(position, estimator, shortlist);
                        position += 1;
                    }
                }
            },
        );
    }

    /// Scans `N` rows of one tile.
    #[inline(always)]
    fn scan_lanes<const N: usize>(
        &self,
        first: usize,
        estimator: &Estimator,
        shortlist: &mut Shortlist,
    ) {
        let (tile, blocks) = (first / TILE_ROWS, self.blocks());
        let (header, signs) = (&self.tiles[tile], &self.signs[tile * blocks..][..blocks]);
        let first_lane = if N == TILE_ROWS { 0 } else { first % TILE_ROWS };
        let bounds = rough_bounds::<N>(estimator, header, signs, first_lane);
        for (position, bound) in (first..).zip(bounds) {
            if bound > shortlist.cutoff {
                continue;
            }
            let (lane, shifts) = (position % TILE_ROWS, black_box([0, 1, 2, 3]));
            let planes = signs.iter().zip(&self.low_bits[position * blocks..]);
            let code = planes.map(
                #[inline(always)]
                |(signs, &[high, middle, low])| block_of([signs[lane], high, middle, low], shifts),
            );
            let [scale, error] = self.headers[position];
            let Estimate { lower, upper } =
                estimator.estimate([header.norms[lane], scale, error], code);
            let estimate = Estimate {
                lower: lower.max(bound),
                upper: upper.max(bound),
            };
            shortlist.add(self.ids[position], estimate);
        }
    }

    const fn blocks(&self) -> usize {
        self.dimensions.div_ceil(BLOCK_LEVELS)
    }
}

/// A query with a sign and three bits of magnitude per dimension, so that a dot product with signs only counts bits.
pub(super) struct SignQuery {
    /// For each block, the signs and then the bits of the magnitudes, from the highest to the lowest.
    planes: Vec<[u64; 4]>,
    /// The dot product with the query's own signs, in steps.
    magnitudes: f64,
    step: f64,
    margin: f64,
}

impl SignQuery {
    pub fn new(direction: &[f64]) -> Self {
        let largest = direction
            .iter()
            .fold(0.0, |max, value| value.abs().max(max));
        let (step, count) = (
            largest / f64::from(MAGNITUDE_MAX),
            direction.len().div_ceil(LEVELS_PER_WORD),
        );
        let (mut words, mut magnitudes, mut squared_error) = (vec![0_u16; count], 0.0, 0.0);
        for (dimension, value) in direction.iter().enumerate() {
            let magnitude = (value.abs() / step).round();
            let level = u16::from(*value >= 0.0) << 3 | magnitude as u16;
            words[dimension % count] |= level << (4 * (dimension / count));
            magnitudes += magnitude;
            squared_error += (value.abs() - magnitude * step).powi(2);
        }
        let words = Vec::from_iter(words.into_iter().flat_map(u16::to_le_bytes));
        Self {
            planes: blocks(&words).map(bit_planes).collect(),
            magnitudes,
            step,
            // The components of a short vector are not Gaussian enough for a bound.
            margin: if direction.len() < BLOCK_LEVELS {
                f64::INFINITY
            } else {
                SIGN_MARGIN * (SIGN_DEVIATION.powi(2) + squared_error).sqrt()
            },
        }
    }
}

/// Returns a lower bound on the distance to each of `N` vectors of a tile.
#[inline(always)]
fn rough_bounds<const N: usize>(
    estimator: &Estimator,
    tile: &TileHeader,
    signs: &[[u64; TILE_ROWS]],
    first_lane: usize,
) -> [f64; N] {
    let (query, mut opposed, mut bounds) = (&estimator.signs, [0_u64; N], [0.0; N]);
    for (signs, planes) in signs.iter().zip(&query.planes) {
        let [own, high, middle, low] = *black_box(planes);
        for lane in 0..N {
            let count =
                |plane: u64| u64::from(((signs[first_lane + lane] ^ own) & plane).count_ones());
            // Nothing overflows, but checked operations would not be vectorised.
            let sum = (count(high) << 2)
                .wrapping_add(count(middle) << 1)
                .wrapping_add(count(low));
            opposed[lane] = opposed[lane].wrapping_add(sum);
        }
    }
    for lane in 0..N {
        let product = (query.magnitudes - 2.0 * f64::from(opposed[lane] as i32)) * query.step;
        let (base, factor) = estimator.distance_terms(tile.norms[first_lane + lane].into());
        let rest = factor * product - factor.abs() * query.margin;
        bounds[lane] =
            base * (1.0 - ROUNDING_ERROR) + f64::from(tile.sign_scales[first_lane + lane]) * rest;
    }
    bounds
}

/// Returns the blocks of a code's words, padded with zeros.
fn blocks(words: &[u8]) -> impl Iterator<Item = [u64; 4]> {
    let (whole, rest) = words.as_chunks::<BLOCK_BYTES>();
    let mut last = [0; BLOCK_BYTES];
    last[..rest.len()].copy_from_slice(rest);
    let blocks = whole.iter().copied();
    blocks
        .chain((!rest.is_empty()).then_some(last))
        .map(|block| [0, 1, 2, 3].map(|at| u64::from_le_bytes(block.as_chunks().0[at])))
}

/// Returns the highest bit of each level of a block, followed by the three lower bits.
fn bit_planes(block: [u64; 4]) -> [u64; 4] {
    [3, 2, 1, 0].map(|bit| (0..4).fold(0, |plane, at| plane | (block[at] >> bit & LOW_BITS) << at))
}

/// Reverses [`bit_planes`]. `shifts` is 0 to 3, but the compiler vectorises the loop only if it cannot see that.
#[inline(always)]
fn block_of(planes: [u64; 4], shifts: [u64; 4]) -> [u8; BLOCK_BYTES] {
    let mut block = [0; BLOCK_BYTES];
    for (at, bytes) in block.as_chunks_mut().0.iter_mut().enumerate() {
        let bit = |plane: usize| {
            (planes[plane].wrapping_shr(shifts[at] as u32) & LOW_BITS) << (3 - plane)
        };
        *bytes = (bit(0) | bit(1) | bit(2) | bit(3)).to_le_bytes();
    }
    block
}

/// Adds the distances of 16 levels from the nearer of the two levels next to zero.
const fn sum_of_magnitudes(levels: u64) -> usize {
    let magnitudes =
        (levels ^ ((!levels >> 3 & LOW_BITS) * MAGNITUDE_MAX as u64)) & !(LOW_BITS << 3);
    let pairs = (magnitudes + (magnitudes >> 4)) & 0x0f0f_0f0f_0f0f_0f0f;
    (pairs.wrapping_mul(0x0101_0101_0101_0101) >> 56) as usize
}
