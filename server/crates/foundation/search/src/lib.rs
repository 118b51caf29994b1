//! The algorithms of full-text and vector search. This crate does no I/O.
//!
//! `apply` stores the output of [`Analyzer`] and [`quantization`] in indexes, and evaluates [`TextQuery`] and [`Metric`] in
//! topic filters. Their results must therefore be the same on every platform and in every release (I2). A change to text
//! analysis needs a new [`AnalyzerVersion`].

mod analyzer;
mod bm25;
mod distance;
mod error;
pub mod lexemes;
pub mod quantization;
mod simd;
mod text_query;
mod tokenizer;

pub use analyzer::{AnalyzedText, Analyzer, AnalyzerVersion};
pub use bm25::Bm25;
pub use distance::Metric;
pub use error::Error;
pub use text_query::{QueryMode, Term, TermSet, TextQuery};
