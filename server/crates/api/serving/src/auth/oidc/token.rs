//! Parses an OIDC token and validates its claims. Only the `alg`, `kid`, `typ` and `crit` headers are read. URLs and
//! keys embedded in the header are ignored.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::Algorithm;
use kalam_link_core::ErrorCode;
use kalam_model::{ProviderLink, Timestamp};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value as Json;

use super::invalid_credentials;
use super::rejection_log::quoted;
use crate::config::{AudienceClaim, ProviderSetting};
use crate::response::RequestError;

/// The accepted signature algorithms. All are asymmetric, so a public key can never be mistaken for a shared secret.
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

/// The allowed clock skew for `nbf` and `iat`. There is no leeway for `exp`, because clients renew tokens before they
/// expire.
const CLOCK_AHEAD_SECONDS_MAX: f64 = 60.0;

/// The end of the year 9999. Later times cannot be written in RFC 3339.
const MILLISECONDS_MAX: u64 = crate::auth::jwt::SECONDS_MAX * 1_000;

/// The member of `events` that marks a logout token, as defined by OpenID Connect Back-Channel Logout.
const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

/// `typ` of logout tokens and of other security event tokens (RFC 8417). They have the issuer, audience and signature
/// of an ID token, but report an event and authenticate nobody.
const EVENT_TYPES: [&str; 2] = ["logout+jwt", "secevent+jwt"];

/// The JOSE header of a token.
#[derive(Deserialize)]
struct Header {
    alg: Algorithm,
    kid: Option<String>,
    #[serde(default)]
    typ: Json,
    /// Extensions that the verifier must understand. None is supported, so a token with this header is rejected.
    crit: Option<IgnoredAny>,
}

/// The parts of a token that signature verification needs.
pub(super) struct SignedToken<'a> {
    pub algorithm: Algorithm,
    pub key_id: Option<String>,
    pub message: &'a str,
    pub signature: &'a str,
}

/// The claims of an OIDC token. Times are seconds since 1970 and may have a fraction.
#[derive(Deserialize)]
pub(super) struct Claims {
    #[serde(rename = "iss")]
    pub issuer: String,
    #[serde(rename = "sub")]
    pub subject: String,
    // Any JSON is accepted here, because only the configured claim has to be well-formed.
    #[serde(default)]
    aud: Json,
    #[serde(default)]
    azp: Json,
    #[serde(default)]
    client_id: Json,
    #[serde(default)]
    events: Json,
    #[serde(default)]
    auth_time: Json,
    exp: f64,
    nbf: Option<f64>,
    iat: Option<f64>,
}

/// Returns whether the token's header names an asymmetric algorithm, as OIDC tokens do.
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

impl Header {
    /// Returns whether `typ` marks a security event token. Media types are case-insensitive, and the `application/`
    /// prefix is optional.
    fn is_event(&self) -> bool {
        let typ = self.typ.as_str().unwrap_or_default().to_ascii_lowercase();
        EVENT_TYPES.contains(&typ.trim_start_matches("application/"))
    }
}

impl<'a> SignedToken<'a> {
    /// Parses a token without verifying it.
    pub(super) fn read(token: &'a str) -> Result<(Self, Claims), RequestError> {
        let malformed = || invalid_credentials("the token is malformed");
        let header = header(token)
            .filter(|header| header.crit.is_none())
            .ok_or_else(malformed)?;
        let (message, signature) = token.rsplit_once('.').ok_or_else(malformed)?;
        let (_, payload) = message.split_once('.').ok_or_else(malformed)?;
        let claims = part::<Claims>(payload)
            .filter(|claims| (1..=ProviderLink::TEXT_BYTES_MAX).contains(&claims.subject.len()))
            .ok_or_else(|| invalid_credentials("the token has no valid `iss`, `sub` and `exp`"))?;
        if header.is_event() || claims.events.get(LOGOUT_EVENT).is_some() {
            return Err(invalid_credentials(
                "a logout or security event token cannot sign in: send an ID token or an access token",
            ));
        }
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
    /// Checks that the token names a configured audience. The error quotes the audience that it names instead.
    pub(super) fn check_audience(&self, setting: &ProviderSetting) -> Result<(), String> {
        let claim = match setting.audience_claim {
            AudienceClaim::Aud => &self.aud,
            AudienceClaim::Azp => &self.azp,
            AudienceClaim::ClientId => &self.client_id,
        };
        let values = match claim {
            Json::Array(values) => values.as_slice(),
            value => std::slice::from_ref(value),
        };
        let names: Vec<&str> = values.iter().filter_map(Json::as_str).collect();
        let mut allowed = setting.audiences.iter();
        if allowed.any(|audience| names.contains(&audience.as_str())) {
            return Ok(());
        }
        let received = if names.is_empty() {
            "missing".to_owned()
        } else {
            quoted(&names.join(", "))
        };
        Err(format!(
            "the token is for another audience: its `{}` is {received}",
            setting.audience_claim.name()
        ))
    }

    pub(super) fn check_time(&self, now: Timestamp) -> Result<(), RequestError> {
        if self.expires_at() <= now {
            return Err(RequestError::new(
                ErrorCode::TokenExpired,
                "the token has expired",
            ));
        }
        let is_ahead = |seconds: f64| time(seconds - CLOCK_AHEAD_SECONDS_MAX) > now;
        if self.nbf.into_iter().chain(self.iat).any(is_ahead) {
            return Err(invalid_credentials("the token is not valid yet"));
        }
        Ok(())
    }

    /// Returns the time of the user's sign-in. Not all providers state it, so the default is the time of issue.
    pub(super) fn auth_time(&self) -> Option<u64> {
        self.auth_time
            .as_f64()
            .or(self.iat)
            .map(|seconds| seconds as u64)
    }

    pub(super) fn expires_at(&self) -> Timestamp {
        time(self.exp)
    }

    /// Returns whether the token was issued before `change`. A token without `iat` counts as older.
    ///
    /// `iat` has whole seconds, so a token from the same second counts as newer. A client fetches such a token right
    /// after the change has closed its socket.
    pub(super) fn is_older_than(&self, change: Timestamp) -> bool {
        self.iat.is_none_or(|iat| time(iat + 1.0) <= change)
    }
}

fn time(seconds: f64) -> Timestamp {
    Timestamp::from_unix_ms(((seconds * 1_000.0) as u64).min(MILLISECONDS_MAX))
}
