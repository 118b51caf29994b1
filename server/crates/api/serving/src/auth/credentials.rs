//! Extracts credentials from the `Authorization` header, and protects the tokens in cookies.

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use sha2::{Digest as _, Sha256};

/// A parsed `Authorization` header.
#[derive(Debug, PartialEq, Eq)]
pub enum Authorization<'a> {
    Bearer(&'a str),
    Basic { user: String, password: String },
    Malformed,
}

/// Parses the `Authorization` header. Returns `None` if it is absent.
pub fn authorization(headers: &HeaderMap) -> Option<Authorization<'_>> {
    let header = headers.get(AUTHORIZATION)?;
    // `HeaderValue::to_str` has the same result, but checks a long token one byte at a time.
    let text = str::from_utf8(header.as_bytes()).ok();
    let parsed = text.filter(|text| text.is_ascii()).and_then(parse);
    Some(parsed.unwrap_or(Authorization::Malformed))
}

fn parse(header: &str) -> Option<Authorization<'_>> {
    let (scheme, rest) = header.split_once(' ')?;
    let rest = rest.trim();
    if scheme.eq_ignore_ascii_case("bearer") {
        return (!rest.is_empty()).then_some(Authorization::Bearer(rest));
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let text = String::from_utf8(STANDARD.decode(rest).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    Some(Authorization::Basic {
        user: user.to_owned(),
        password: password.to_owned(),
    })
}

/// Hides a token's signature under `key`, or reveals it again. Browsers send a cookie to every port of its host, so other
/// servers there must not be able to use its value. Any other string is returned unchanged.
pub fn toggle_signature(token: &str, key: &[u8]) -> String {
    let toggled = token.rsplit_once('.').and_then(|(signed, signature)| {
        let mut bytes = URL_SAFE_NO_PAD.decode(signature).ok()?;
        // The signature and the mask both have 32 bytes. The signed part gives each token its own mask.
        let mask = Sha256::digest([signed.as_bytes(), key].concat());
        for (byte, mask) in bytes.iter_mut().zip(mask.iter()) {
            *byte ^= *mask;
        }
        Some(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(bytes)))
    });
    toggled.unwrap_or_else(|| token.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: axum::http::HeaderName, value: &str) -> HeaderMap {
        HeaderMap::from_iter([(name, value.parse().unwrap())])
    }

    #[test]
    fn parses_bearer_and_basic_and_treats_other_schemes_as_malformed() {
        let basic = Authorization::Basic {
            user: "al".to_owned(),
            password: "a:b ü".to_owned(),
        };
        let header = format!("bAsIc {}", STANDARD.encode("al:a:b ü"));
        assert_eq!(authorization(&read(AUTHORIZATION, &header)), Some(basic));
        assert_eq!(
            authorization(&read(AUTHORIZATION, "bearer x.y")),
            Some(Authorization::Bearer("x.y"))
        );
        assert_eq!(authorization(&HeaderMap::new()), None);
        for wrong in [
            "",
            "Bearer",
            "Bearer ",
            "Basic",
            "Basic !!!",
            "Basic YQ==",
            "Basic /w==",
            "Digest a=b",
        ] {
            assert_eq!(
                authorization(&read(AUTHORIZATION, wrong)),
                Some(Authorization::Malformed),
                "{wrong}"
            );
        }
    }
}
