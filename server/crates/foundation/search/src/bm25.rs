//! The BM25 relevance score, with Lucene's inverse document frequency, which is never negative.

const K1: f64 = 1.2;
const B: f64 = 0.75;

/// The scoring function for one term of a query.
#[derive(Clone, Copy, Debug)]
pub struct Bm25 {
    inverse_frequency: f64,
    mean_length: f64,
}

impl Bm25 {
    /// Creates the function for a term that occurs in `matching` of `documents` documents.
    #[must_use]
    pub fn new(matching: usize, documents: usize, mean_length: f64) -> Self {
        let others = documents.saturating_sub(matching) as f64;
        Self {
            inverse_frequency: ((others + 0.5) / (matching as f64 + 0.5)).ln_1p(),
            mean_length,
        }
    }

    /// Returns the score of a document that has `length` tokens, `frequency` of which are the term.
    #[must_use]
    pub fn score(self, frequency: u16, length: u16) -> f64 {
        let frequency = f64::from(frequency);
        let saturation = K1 * (1.0 - B + B * f64::from(length) / self.mean_length);
        self.inverse_frequency * frequency * (K1 + 1.0) / (frequency + saturation)
    }
}
