//! Looks up how the numbers among the parameters of a request were written.
//!
//! Its text is read a second time for that, so this is done only where a number may have lost digits.

use kalam_sql::RoundedParams;
use serde::Deserialize;
use serde_json::Value as Json;
use serde_json::value::RawValue;

/// Digits, with or without a point, of the shortest number that a DOUBLE may not keep.
const LONG_NUMBER_BYTES: usize = 16;

/// A request, or a message that is one.
#[derive(Deserialize)]
struct Request<'a> {
    #[serde(borrow)]
    params: Option<Vec<&'a RawValue>>,
}

/// A message that begins a subscription.
#[derive(Deserialize)]
struct Subscribe<'a> {
    #[serde(borrow)]
    subscription: Request<'a>,
}

/// Those of `params` that are not what was written in `request`, the JSON text that they were read from.
#[must_use]
pub fn rounded_params(params: &[Json], request: &[u8]) -> Option<Box<RoundedParams>> {
    if !may_be_rounded(params, request) {
        return None;
    }
    let request: Request<'_> = serde_json::from_slice(request).ok()?;
    RoundedParams::find(params, &request.params?).map(Box::new)
}

/// The same for a message that begins a subscription: there text takes their place, which its filter reads exactly.
pub fn write_out_rounded(params: &mut [Json], message: &[u8]) {
    if may_be_rounded(params, message)
        && let Ok(Subscribe { subscription }) = serde_json::from_slice(message)
        && let Some(written) = subscription.params
        && let Some(rounded) = RoundedParams::find(params, &written)
    {
        rounded.write_out(params);
    }
}

fn may_be_rounded(params: &[Json], text: &[u8]) -> bool {
    params.iter().any(Json::is_f64) && has_long_number(text)
}

/// A long number covers one of the bytes that are looked at.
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
    fn a_long_number_is_seen_wherever_it_stands() {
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
