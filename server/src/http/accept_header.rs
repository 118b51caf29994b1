//! Parses the `Accept` header of `/v1/api/sql`. Response options are media type parameters, because browsers
//! can send the header without CORS permission.

use axum::http::HeaderMap;
use axum::http::header::ACCEPT;
use kalam_link_core::{BytesEncoding, ErrorCode};
use kalam_serving::response::RequestError;

/// Returns each media range with its parameters, in order.
pub(super) fn media_ranges(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|header| header.to_str().ok())
        .flat_map(|list| list.split(','))
}

/// Returns the encoding in the first `bytes` parameter, as in `application/json; bytes=base64`.
pub(super) fn bytes_encoding(headers: &HeaderMap) -> Result<BytesEncoding, RequestError> {
    let requested = media_ranges(headers)
        .flat_map(|range| range.split(';').skip(1))
        .filter_map(|parameter| parameter.split_once('='))
        .find(|(name, _)| name.trim().eq_ignore_ascii_case("bytes"));
    match requested.map(|(_, value)| value.trim().trim_matches('"')) {
        None | Some("array") => Ok(BytesEncoding::Array),
        Some("base64") => Ok(BytesEncoding::Base64),
        Some(_) => Err(RequestError::new(
            ErrorCode::InvalidInput,
            "`bytes` in the Accept header must be `array` or `base64`",
        )),
    }
}
