//! A provider's token, taken apart. Of its header only `alg`, `kid` and `crit` are read: addresses and keys there mean
//! nothing.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::Algorithm;
use kalam_link_core::ErrorCode;
use kalam_model::{ProviderLink, Timestamp};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::refused;
use crate::config::Audience;
use crate::http::Failure;

/// What a provider may sign with. None has a shared secret, so that no public key is ever taken for one.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];

/// How far the clock of a provider may be ahead. None is granted at the end of a token: clients renew before.
const CLOCK_AHEAD_SECONDS_MAX: f64 = 60.0;

/// The year 9999: later times have no RFC 3339 form.
const MILLISECONDS_MAX: u64 = crate::auth::jwt::SECONDS_MAX * 1_000;

#[derive(Deserialize)]
struct Header {
    alg: Algorithm,
    kid: Option<String>,
    /// Extensions that a reader must understand, of which none is.
    crit: Option<IgnoredAny>,
}

/// What a key has to verify.
pub(super) struct Signed<'a> {
    pub algorithm: Algorithm,
    pub key_id: Option<String>,
    pub message: &'a str,
    pub signature: &'a str,
}

/// What a token says. Times are seconds since 1970, perhaps with a fraction.
#[derive(Deserialize)]
pub(super) struct Claims {
    #[serde(rename = "iss")]
    pub issuer: String,
    #[serde(rename = "sub")]
    pub subject: String,
    aud: Audience,
    exp: f64,
    nbf: Option<f64>,
    iat: Option<f64>,
}

/// Whether the token says that it is signed as providers do.
pub(super) fn is_asymmetric(token: &str) -> bool {
    header(token).is_some()
}

fn header(token: &str) -> Option<Header> {
    let (header, _) = token.split_once('.')?;
    part::<Header>(header).filter(|header| ALGORITHMS.contains(&header.alg))
}

fn part<T: DeserializeOwned>(encoded: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()
}

impl<'a> Signed<'a> {
    /// Verifies nothing.
    pub(super) fn read(token: &'a str) -> Result<(Self, Claims), Failure> {
        let malformed = || refused("the token is malformed");
        let header = header(token)
            .filter(|header| header.crit.is_none())
            .ok_or_else(malformed)?;
        let (message, signature) = token.rsplit_once('.').ok_or_else(malformed)?;
        let (_, payload) = message.split_once('.').ok_or_else(malformed)?;
        let claims = part::<Claims>(payload)
            .filter(|claims| (1..=ProviderLink::TEXT_BYTES_MAX).contains(&claims.subject.len()))
            .ok_or_else(|| refused("the token has no valid `iss`, `sub`, `aud` and `exp`"))?;
        let signed = Self {
            algorithm: header.alg,
            key_id: header.kid,
            message,
            signature,
        };
        Ok((signed, claims))
    }
}

impl Claims {
    pub(super) fn check_audience(&self, allowed: &[String]) -> Result<(), Failure> {
        if self.aud.names().iter().any(|name| allowed.contains(name)) {
            Ok(())
        } else {
            Err(refused("the token is for another audience"))
        }
    }

    pub(super) fn check_time(&self, now: Timestamp) -> Result<(), Failure> {
        if self.expires_at() <= now {
            return Err(Failure::new(
                ErrorCode::TokenExpired,
                "the token has expired",
            ));
        }
        let is_ahead = |seconds: f64| time(seconds - CLOCK_AHEAD_SECONDS_MAX) > now;
        if self.nbf.into_iter().chain(self.iat).any(is_ahead) {
            return Err(refused("the token is not valid yet"));
        }
        Ok(())
    }

    pub(super) fn expires_at(&self) -> Timestamp {
        time(self.exp)
    }

    /// Tokens count whole seconds, so one of the same second may be newer: it is what a client fetches when the change
    /// has closed its socket. One that does not say when it was issued may be of any age.
    pub(super) fn is_older_than(&self, change: Timestamp) -> bool {
        self.iat.is_none_or(|iat| time(iat + 1.0) <= change)
    }
}

fn time(seconds: f64) -> Timestamp {
    Timestamp::from_unix_ms(((seconds * 1_000.0) as u64).min(MILLISECONDS_MAX))
}
