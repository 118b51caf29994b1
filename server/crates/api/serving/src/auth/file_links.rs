//! The tokens of signed links, which authenticate one user for the download of one file.

use kalam_engine::cluster::PERMISSIONS_AGE_MAX;
use kalam_link_core::ErrorCode;
use kalam_model::{Caller, Timestamp, UploadId, UserId};
use serde::{Deserialize, Serialize};

use super::jwt::{IssuedToken, expiry_after};
use super::{Auth, AuthMethod, Authenticated, Grantor, auth_failure};
use crate::response::RequestError;

/// The claims of a link. Links and sessions each have a required claim that the other lacks, so neither is accepted as
/// the other.
#[derive(Serialize, Deserialize)]
struct LinkClaims {
    #[serde(rename = "sub")]
    user: UserId,
    #[serde(rename = "ver")]
    user_version: u32,
    /// The expiry, in seconds since 1970.
    exp: u64,
    file: UploadId,
    #[serde(rename = "as", default, skip_serializing_if = "Option::is_none")]
    as_user: Option<String>,
    /// The API key that requested the link, or the service that requested the user's token, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    grantor: Option<Grantor>,
}

impl Auth {
    pub fn sign_link(
        &self,
        requester @ Authenticated { user, method, .. }: &Authenticated,
        as_user: Option<String>,
        file: UploadId,
        seconds: u64,
    ) -> Result<IssuedToken, RequestError> {
        let expires_at = expiry_after(Timestamp::now(), seconds);
        let claims = LinkClaims {
            user: user.id.clone(),
            user_version: user.version,
            exp: expires_at.unix_ms() / 1_000,
            file,
            as_user,
            grantor: match method {
                AuthMethod::Token { verified, .. } => verified.claims.sponsor.clone(),
                AuthMethod::Key(_) => Some(requester.as_grantor()),
                AuthMethod::Password | AuthMethod::Provider { .. } => None,
            },
        };
        Ok(IssuedToken {
            token: self.tokens.encode(&claims)?,
            expires_at,
        })
    }

    /// Returns the caller who requested a link to this file, and the user that the caller impersonated.
    pub async fn verify_link(
        &self,
        token: &str,
        file: UploadId,
    ) -> Result<(Caller, Option<String>), RequestError> {
        let claims: LinkClaims = self.tokens.decode(token)?;
        if claims.file != file {
            return Err(RequestError::new(
                ErrorCode::InvalidCredentials,
                "the link was signed for another file",
            ));
        }
        if claims.exp <= Timestamp::now().unix_ms() / 1_000 {
            return Err(RequestError::new(
                ErrorCode::TokenExpired,
                "the link has expired",
            ));
        }
        self.catch_up(PERMISSIONS_AGE_MAX).await?;
        if let Some(grantor) = &claims.grantor {
            self.check_grantor(&claims.user, grantor, Timestamp::now())?;
        }
        match self
            .engine
            .users()
            .active(&claims.user)
            .map_err(auth_failure)?
        {
            Some(user) if user.version == claims.user_version => {
                Ok((Caller::new(claims.user, user.role), claims.as_user))
            }
            _ => Err(RequestError::new(
                ErrorCode::InvalidCredentials,
                "the link was revoked because its account has changed",
            )),
        }
    }
}
