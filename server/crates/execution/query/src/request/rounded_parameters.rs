//! Recovers the original digits of numeric parameters that were rounded when the request's JSON was parsed.
//!
//! This parses the request a second time, so it is only done if a number may have lost precision.

use kalam_sql::RoundedParams;
use serde::Deserialize;
use serde_json::Value as Json;
use serde_json::value::RawValue;

/// The length of the shortest number, including any decimal point, that a DOUBLE may not represent exactly.
const LONG_NUMBER_BYTES: usize = 16;

/// The raw parameters of an HTTP request, or of a WebSocket message with the same shape.
#[derive(Deserialize)]
struct Request<'a> {
    #[serde(borrow)]
    params: Option<Vec<&'a RawValue>>,
}

/// The raw parameters of a subscribe message.
#[derive(Deserialize)]
struct Subscribe<'a> {
    #[serde(borrow)]
    subscription: Request<'a>,
}

/// Returns the parameters that were rounded. `request` is the JSON text that `params` was parsed from.
#[must_use]
pub fn rounded_params(params: &[Json], request: &[u8]) -> Option<Box<RoundedParams>> {
    if !may_be_rounded(params, request) {
        return None;
    }
    let request: Request<'_> = serde_json::from_slice(request).ok()?;
    RoundedParams::find(params, &request.params?).map(Box::new)
}

/// Replaces each rounded parameter of a subscribe message with a string of its original digits, which the
/// subscription's filter parses exactly.
pub fn write_out_rounded(params: &mut [Json], message: &[u8]) {
    if may_be_rounded(params, message)
        && let Ok(Subscribe { subscription }) = serde_json::from_slice(message)
        && let Some(written) = subscription.params
        && let Some(rounded) = RoundedParams::find(params, &written)
    {
        rounded.replace_with_strings(params);
    }
}

fn may_be_rounded(params: &[Json], text: &[u8]) -> bool {
    params.iter().any(Json::is_f64) && has_long_number(text)
}

/// Returns whether `text` contains a long number. It only probes every `LONG_NUMBER_BYTES`th byte, because a long
/// number must cover one of them.
fn has_long_number(text: &[u8]) -> bool {
    let is_part = |byte: &&u8| byte.is_ascii_digit() || **byte == b'.';
    (0..text.len()).step_by(LONG_NUMBER_BYTES).any(|at| {
        let (before, after) = text.split_at(at);
        let after = after.iter().take_while(is_part).count();
        after > 0 && before.iter().rev().take_while(is_part).count() + after >= LONG_NUMBER_BYTES
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_number_is_found_at_any_offset() {
        for at in 0..2 * LONG_NUMBER_BYTES {
            let before = " ".repeat(at);
            assert!(has_long_number(
                format!("{before}99999999999999.999").as_bytes()
            ));
            assert!(has_long_number(
                format!("{before}1234567890123456").as_bytes()
            ));
            assert!(!has_long_number(
                format!("{before}1234567890123.5,1234567890123.5").as_bytes()
            ));
        }
        assert!(!has_long_number(b""));
    }
}
