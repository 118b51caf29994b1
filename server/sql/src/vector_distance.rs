//! Distances between vectors, for expressions that are evaluated without the planner.
//!
//! The arithmetic follows DataFusion's functions step by step, so that both paths return the same digits.

use sqlparser::ast::BinaryOperator;

use crate::coerce::embedding_from_json;
use crate::error::Error;

/// Parses a string such as `[1, 0.5]` into an EMBEDDING of as many dimensions as it has numbers.
pub fn parse_vector(text: &str) -> Result<Vec<f32>, Error> {
    let length = u32::try_from(text.split(',').count()).unwrap_or(u32::MAX);
    embedding_from_json(text, length)
}

/// The measure that a vector function or one of pgvector's operators computes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VectorMetric {
    /// `<=>`
    Cosine,
    /// `<->`
    Euclidean,
    InnerProduct,
    /// `<#>`, which is negated so that ascending order puts the best match first.
    NegativeInnerProduct,
}

impl VectorMetric {
    /// Returns the metric of the function with this lower-case name.
    #[must_use]
    pub fn of_function(name: &str) -> Option<Self> {
        match name {
            "cosine_distance" => Some(Self::Cosine),
            "array_distance" | "list_distance" => Some(Self::Euclidean),
            "inner_product" | "dot_product" => Some(Self::InnerProduct),
            _ => None,
        }
    }

    /// Returns the metric of an operator whose operands are vectors.
    #[must_use]
    pub fn of_operator(operator: &BinaryOperator) -> Option<Self> {
        match operator {
            BinaryOperator::Spaceship => Some(Self::Cosine),
            BinaryOperator::Custom(sign) if sign == "<->" => Some(Self::Euclidean),
            BinaryOperator::Custom(sign) if sign == "<#>" => Some(Self::NegativeInnerProduct),
            _ => None,
        }
    }

    /// Computes the metric for two vectors of the same length. Returns `None` for the cosine distance of a zero vector,
    /// which has no direction.
    pub(crate) fn between(self, a: &[f32], b: &[f32]) -> Option<f64> {
        let sum = |term: fn(f64, f64) -> f64| {
            let pairs = a.iter().zip(b);
            pairs.fold(0.0, |sum, (a, b)| sum + term(f64::from(*a), f64::from(*b)))
        };
        let product = || sum(|a, b| a * b);
        match self {
            Self::Cosine => {
                let norms = sum(|a, _| a * a).sqrt() * sum(|_, b| b * b).sqrt();
                (norms != 0.0).then(|| 1.0 - product() / norms)
            }
            Self::Euclidean => Some(sum(|a, b| (a - b) * (a - b)).sqrt()),
            Self::InnerProduct => Some(product()),
            Self::NegativeInnerProduct => Some(0.0 - product()),
        }
    }
}
