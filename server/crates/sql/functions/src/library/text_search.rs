//! `text_match` and `text_highlights`. They depend only on their arguments, so they need no index.

use std::sync::{Arc, Mutex, PoisonError};

use kalam_search::{Analyzer, TextQuery};

use super::Kind::Text;
use super::signature::{BOOLEAN, JSON};
use super::{Call, Datum, Function};
use crate::error::Error;

pub const TEXT_MATCH: &str = "text_match";
pub const TEXT_HIGHLIGHTS: &str = "text_highlights";

/// The cost of analyzing one byte. The budget of a live query's row then covers the longest text that an index accepts.
pub const ANALYSIS_COST: usize = 24;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new(TEXT_MATCH, &[Text, Text, Text], BOOLEAN, matches).optional(1),
    Function::new(TEXT_HIGHLIGHTS, &[Text, Text, Text], JSON, highlights).optional(1),
];

/// The search query that one call parsed last, with its text.
#[derive(Debug, Default)]
pub(super) struct QueryCache(Mutex<Option<(String, Arc<TextQuery>)>>);

pub fn is_function(name: &str) -> bool {
    [TEXT_MATCH, TEXT_HIGHLIGHTS].contains(&name)
}

fn matches<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    Ok(Datum::Boolean(parsed(call)?.matches(call.text(0)?)))
}

fn highlights<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let ranges = parsed(call)?.highlights(call.text(0)?);
    let pairs = Vec::from_iter(ranges.iter().map(|range| [range.start, range.end]));
    Ok(Datum::json(
        serde_json::to_string(&pairs).expect("numbers can be serialized"),
    ))
}

/// Returns the call's search query. The charge does not depend on whether the query is cached (I2).
fn parsed(call: &Call<'_>) -> Result<Arc<TextQuery>, Error> {
    let input = call.text(1)?;
    let analyzer = call
        .optional(2, Call::text)?
        .map_or(Ok(Analyzer::default()), str::parse)?;
    call.spend((call.text(0)?.len() + input.len()).saturating_mul(ANALYSIS_COST))?;
    let mut cache = call
        .resources
        .patterns
        .query
        .0
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    let known = match cache.take() {
        Some(known) if known.0 == input && known.1.analyzer() == analyzer => known,
        _ => (
            input.to_owned(),
            Arc::new(TextQuery::parse(input, analyzer)?),
        ),
    };
    Ok(Arc::clone(&cache.insert(known).1))
}

impl From<kalam_search::Error> for Error {
    fn from(error: kalam_search::Error) -> Self {
        Self::argument(error.to_string())
    }
}
