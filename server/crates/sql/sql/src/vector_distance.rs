//! The SQL syntax of vectors and their distances.

use kalam_functions::coerce::embedding_from_json;
use kalam_search::Metric;
use sqlparser::ast::BinaryOperator;

use crate::error::Error;

/// Parses a string such as `[1, 0.5]` into an EMBEDDING of as many dimensions as it has numbers.
pub fn parse_vector(text: &str) -> Result<Vec<f32>, Error> {
    let length = u32::try_from(text.split(',').count()).unwrap_or(u32::MAX);
    embedding_from_json(text, length)
}

/// Returns the metric of the function with this lower-case name.
#[must_use]
pub fn metric_of_function(name: &str) -> Option<Metric> {
    match name {
        "cosine_distance" => Some(Metric::Cosine),
        "array_distance" | "list_distance" => Some(Metric::Euclidean),
        "inner_product" | "dot_product" => Some(Metric::InnerProduct),
        _ => None,
    }
}

/// Returns the metric of an operator whose operands are vectors.
#[must_use]
pub fn metric_of_operator(operator: &BinaryOperator) -> Option<Metric> {
    match operator {
        BinaryOperator::Spaceship => Some(Metric::Cosine),
        BinaryOperator::Custom(sign) if sign == "<->" => Some(Metric::Euclidean),
        BinaryOperator::Custom(sign) if sign == "<#>" => Some(Metric::NegativeInnerProduct),
        _ => None,
    }
}
