//! Reads a token's expiry on the client, to decide when to refresh it. Only the server verifies tokens.

mod token_machine;

pub use token_machine::{Login, TokenFailure, TokenMachine, TokenNeed, TokenStep};

use crate::json::{Reader, text_field};

// How long before expiry a token is refreshed, capped at half of its lifetime. The server warns 60 s before expiry, and
// the rest of the margin allows for clock skew.
const REFRESH_MARGIN_MS: u64 = 90_000;

/// A bearer token, with the unverified times from its JWT payload.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    text: String,
    /// Seconds since the Unix epoch.
    issued_at: Option<u64>,
    expires_at: Option<u64>,
}

impl Token {
    /// Wraps any string. A token that is not a JWT has no known expiry.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        let text = text.into();
        let payload = payload_of(&text);
        let (issued_at, expires_at) = payload.map_or((None, None), |json| times(&json));
        Self {
            text,
            issued_at,
            expires_at,
        }
    }

    /// Returns the `sub` claim of a JWT.
    pub(crate) fn subject_of(text: &str) -> Option<String> {
        text_field(&payload_of(text)?, "sub")
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the expiry time, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn expires_at_ms(&self) -> Option<u64> {
        self.expires_at.map(|seconds| seconds.saturating_mul(1_000))
    }

    /// Returns the token's total lifetime in milliseconds.
    #[must_use]
    pub fn life_ms(&self) -> Option<u64> {
        let issued_at_ms = self.issued_at?.saturating_mul(1_000);
        Some(self.expires_at_ms()?.saturating_sub(issued_at_ms))
    }

    /// Returns the time from which the token should be refreshed before use, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn refresh_at_ms(&self) -> Option<u64> {
        let expires_at_ms = self.expires_at_ms()?;
        let margin_ms = self.life_ms().map_or(REFRESH_MARGIN_MS, |life_ms| {
            REFRESH_MARGIN_MS.min(life_ms / 2)
        });
        Some(expires_at_ms.saturating_sub(margin_ms))
    }

    /// Returns whether the token should be refreshed before it is used at the time `unix_ms`.
    #[must_use]
    pub fn needs_refresh(&self, unix_ms: u64) -> bool {
        self.refresh_at_ms()
            .is_some_and(|refresh_at_ms| refresh_at_ms <= unix_ms)
    }
}

/// Returns the `iat` and `exp` claims in whole seconds.
fn times(payload: &str) -> (Option<u64>, Option<u64>) {
    let (mut issued_at, mut expires_at) = (None, None);
    // If the payload is malformed, even the claims that were read are discarded.
    let read = Reader::new(payload).object(&mut |name, value| {
        let number = value.raw()?;
        let whole = number.split(['.', 'e', 'E']).next();
        let seconds = whole
            .and_then(|whole| whole.parse().ok())
            .filter(|_| !number.contains(['e', 'E']));
        match name {
            "iat" => issued_at = seconds,
            "exp" => expires_at = seconds,
            _ => {}
        }
        Ok(())
    });
    match read {
        Ok(()) => (issued_at, expires_at),
        Err(_) => (None, None),
    }
}

fn payload_of(token: &str) -> Option<String> {
    String::from_utf8(crate::bytes_encoding::decode_base64(
        token.split('.').nth(1)?,
    )?)
    .ok()
}

impl std::fmt::Debug for Token {
    /// Omits the secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Token")
            .field("expires_at", &self.expires_at)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;

    use super::*;
    #[cfg(target_arch = "wasm32")]
    use wasm_bindgen_test::wasm_bindgen_test as test;

    fn token(payload: &str) -> Token {
        let payload = base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(payload);
        Token::new(format!("e30.{payload}.c2ln"))
    }

    #[test]
    fn the_expiry_is_read_without_verification() {
        let token = token(r#"{"sub":"alice","iat":1000,"exp":4600}"#);
        assert_eq!(token.expires_at_ms(), Some(4_600_000));
        assert!(!token.needs_refresh(4_509_999));
        assert!(token.needs_refresh(4_510_000));
    }

    #[test]
    fn a_short_lived_token_is_used_for_half_of_its_life() {
        let token = token(r#"{"iat":1000,"exp":1060}"#);
        assert_eq!(token.refresh_at_ms(), Some(1_030_000));
    }

    #[test]
    fn a_token_that_is_not_a_jwt_never_needs_a_refresh() {
        for text in ["", "abc", "a.b.c", "a.e30.c"] {
            assert!(!Token::new(text).needs_refresh(u64::MAX), "{text}");
        }
        for payload in [
            r#"{"exp":"soon"}"#,
            r#"{"exp":1e99}"#,
            r#"{"exp":-1}"#,
            r#"{"exp":1"#,
        ] {
            assert!(!token(payload).needs_refresh(u64::MAX), "{payload}");
        }
    }

    #[test]
    fn the_secret_is_not_shown() {
        assert!(!format!("{:?}", Token::new("secret")).contains("secret"));
    }
}
