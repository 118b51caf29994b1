//! The JSON Web Tokens that this server issues. Only HMAC-SHA-256 is accepted, regardless of a token's `alg` header.

use std::sync::Arc;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, encode};
use kalam_link_core::{ErrorCode, Role, UserId};
use kalam_model::{AgentGrant, RefreshFamily, Timestamp, UserRecord};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Grantor;
use crate::response::RequestError;

/// The purpose of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenKind {
    Access,
    Refresh,
    /// Only the routes of agents accept this type.
    Agent,
}

/// The claims of a token issued by this server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    #[serde(rename = "sub")]
    pub user: UserId,
    pub role: Role,
    /// The account's version when the token was issued. The token is invalid once the version changes.
    #[serde(rename = "ver")]
    pub user_version: u32,
    #[serde(rename = "typ")]
    pub kind: TokenKind,
    /// The time of issue, in seconds since 1970.
    pub iat: u64,
    /// The expiry, in seconds since 1970.
    pub exp: u64,
    /// The session and generation, as `<family>.<generation>`.
    pub jti: String,
    /// The account that requested the token on the user's behalf, if any.
    #[serde(rename = "act", default, skip_serializing_if = "Option::is_none")]
    pub sponsor: Option<Grantor>,
    /// The time of the sign-in at an OIDC provider, in seconds since 1970. Only the access token of an exchange has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth_time: Option<u64>,
    /// Set if, and only if, the type is `Agent`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<Arc<AgentGrant>>,
}

impl Claims {
    /// Returns the id of the token's session (its refresh token family).
    pub(crate) fn family(&self) -> &str {
        self.jti.split('.').next().unwrap_or_default()
    }

    /// Returns the generation of the session, which increases with every refresh.
    pub(crate) fn generation(&self) -> Option<u32> {
        self.jti
            .split_once('.')
            .and_then(|(_, generation)| generation.parse().ok())
    }

    pub fn expires_at(&self) -> Timestamp {
        Timestamp::from_unix_ms(self.exp.saturating_mul(1_000))
    }

    pub(crate) fn check_expiry(&self, now: Timestamp) -> Result<(), RequestError> {
        if self.exp > now.unix_ms() / 1_000 {
            Ok(())
        } else {
            Err(RequestError::new(
                ErrorCode::TokenExpired,
                "the token has expired",
            ))
        }
    }
}

/// A signed token and its expiry.
#[derive(Clone, Debug)]
pub struct IssuedToken {
    pub token: String,
    pub expires_at: Timestamp,
}

/// The signer and verifier of this server's tokens, with their configured lifetimes.
pub struct TokenSigner {
    signing: EncodingKey,
    verifying: DecodingKey,
    validation: Validation,
    access_seconds: u64,
    refresh_seconds: u64,
}

impl TokenSigner {
    pub fn new(secret: &[u8], access_seconds: u64, refresh_seconds: u64) -> Self {
        let mut validation = Validation::new(Algorithm::HS256);
        validation.set_required_spec_claims(&["exp", "sub"]);
        // `Claims::check_expiry` checks `exp` instead, because cached tokens need the check too.
        validation.validate_exp = false;
        Self {
            signing: EncodingKey::from_secret(secret).expect("the secret is not empty"),
            verifying: DecodingKey::from_secret(secret).expect("the secret is not empty"),
            validation,
            access_seconds,
            refresh_seconds,
        }
    }

    pub(crate) fn access_expiry(&self, now: Timestamp) -> Timestamp {
        expiry_after(now, self.access_seconds)
    }

    pub(crate) fn refresh_expiry(&self, now: Timestamp) -> Timestamp {
        expiry_after(now, self.refresh_seconds)
    }

    /// Issues a token for the session's current generation.
    pub fn issue(
        &self,
        kind: TokenKind,
        user: &UserRecord,
        family: &RefreshFamily,
        now: Timestamp,
    ) -> Result<IssuedToken, RequestError> {
        let expires_at = match kind {
            TokenKind::Access => self.access_expiry(now),
            TokenKind::Refresh | TokenKind::Agent => family.expires_at,
        };
        self.sign(&claims(kind, user, family, now, expires_at))
    }

    pub(super) fn sign(&self, claims: &Claims) -> Result<IssuedToken, RequestError> {
        Ok(IssuedToken {
            token: self.encode(claims)?,
            expires_at: claims.expires_at(),
        })
    }

    pub(crate) fn encode(&self, claims: &impl Serialize) -> Result<String, RequestError> {
        encode(&Header::new(Algorithm::HS256), claims, &self.signing).map_err(|error| {
            tracing::error!(%error, "failed to sign a token");
            RequestError::new(ErrorCode::InternalError, "internal error")
        })
    }

    /// Verifies the signature and returns the claims. Does not check the expiry.
    pub fn verify(&self, token: &str) -> Result<Claims, RequestError> {
        self.decode(token)
    }

    /// Works like [`verify`](Self::verify), for other claims.
    pub(crate) fn decode<C: DeserializeOwned>(&self, token: &str) -> Result<C, RequestError> {
        match decode::<C>(token, &self.verifying, &self.validation) {
            Ok(data) => Ok(data.claims),
            Err(error) => Err(match error.kind() {
                ErrorKind::InvalidSignature => RequestError::new(
                    ErrorCode::InvalidSignature,
                    "the token was not signed by this server",
                ),
                _ => RequestError::new(ErrorCode::InvalidCredentials, "the token is malformed"),
            }),
        }
    }
}

pub(super) fn claims(
    kind: TokenKind,
    user: &UserRecord,
    family: &RefreshFamily,
    now: Timestamp,
    expires_at: Timestamp,
) -> Claims {
    Claims {
        user: user.id.clone(),
        role: user.role,
        user_version: user.version,
        kind,
        iat: now.unix_ms() / 1_000,
        exp: expires_at.unix_ms() / 1_000,
        jti: format!("{}.{}", family.id, family.generation),
        sponsor: None,
        auth_time: None,
        agent: None,
    }
}

/// Returns the time `seconds` after `now`, truncated to whole seconds so that the expiry reported to the client equals
/// `exp`.
pub(super) fn expiry_after(now: Timestamp, seconds: u64) -> Timestamp {
    let end_s = (now.unix_ms() / 1_000).saturating_add(seconds);
    Timestamp::from_unix_ms(end_s.min(SECONDS_MAX) * 1_000)
}

/// The end of the year 9999. Later times cannot be written in RFC 3339.
pub(super) const SECONDS_MAX: u64 = 253_402_300_799;

#[cfg(test)]
mod tests;
