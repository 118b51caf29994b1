//! Selects the bytes of a download from the conditional and range headers of RFC 9110.

use std::ops::Range;

use axum::http::header::{IF_NONE_MATCH, IF_RANGE, RANGE};
use axum::http::{HeaderMap, StatusCode};

/// Returns the status and the bytes of the response. As the standard allows, a request with several ranges or a malformed
/// one gets the whole file.
pub(super) fn select(headers: &HeaderMap, etag: &str, size: u64) -> (StatusCode, Range<u64>) {
    let header = |name| headers.get(name)?.to_str().ok();
    if header(IF_NONE_MATCH).is_some_and(|tags| tags == "*" || tags.contains(etag)) {
        return (StatusCode::NOT_MODIFIED, 0..0);
    }
    let range = header(RANGE).filter(|_| header(IF_RANGE).is_none_or(|tag| tag == etag));
    match range.and_then(|range| parse(range, size)) {
        None => (StatusCode::OK, 0..size),
        Some(range) if range.is_empty() => (StatusCode::RANGE_NOT_SATISFIABLE, 0..0),
        Some(range) => (StatusCode::PARTIAL_CONTENT, range),
    }
}

fn parse(header: &str, size: u64) -> Option<Range<u64>> {
    let number = |digits: &str| digits.parse::<u64>().ok();
    Some(
        match header.strip_prefix("bytes=")?.trim().split_once('-')? {
            ("", suffix) => size.saturating_sub(number(suffix)?)..size,
            (first, "") => number(first)?..size,
            (first, last) => number(first)?..number(last)?.saturating_add(1).min(size),
        },
    )
}
