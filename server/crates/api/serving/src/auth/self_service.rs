//! The proof that a request to change an account comes from its user, and not only from someone who has a token.

use std::net::IpAddr;

use kalam_link_core::ErrorCode;
use kalam_model::{Authentication, Role, Timestamp};

use super::{Auth, AuthMethod, Authenticated, auth_failure};
use crate::response::RequestError;

/// The time for which a sign-in at an OIDC provider replaces a password.
const RECENT_SECONDS: u64 = 5 * 60;

impl Authenticated {
    /// Returns whether the token belongs to a session that the user has started on this server.
    pub(crate) fn is_own_session(&self) -> bool {
        matches!(&self.method, AuthMethod::Token { verified, .. } if verified.claims.sponsor.is_none())
    }
}

impl Auth {
    /// Requires the user's own sign-in, together with their password or a recent sign-in at their provider. No failure has
    /// the status 401, after which clients would send the same password again.
    pub(crate) async fn reauthenticate(
        &self,
        signed_in: &Authenticated,
        password: Option<&str>,
        from: IpAddr,
    ) -> Result<(), RequestError> {
        let denied = |message| RequestError::new(ErrorCode::PermissionDenied, message);
        let unproven = |message| denied(message).with_auth_code("reauthentication_failed");
        let (user, now) = (&signed_in.user, Timestamp::now());
        let auth_time = match &signed_in.method {
            _ if user.role != Role::User => {
                return Err(denied(
                    "this route serves only the role `user`: use ALTER USER or DROP USER",
                ));
            }
            AuthMethod::Token { verified, .. } if signed_in.is_own_session() => {
                verified.claims.auth_time
            }
            AuthMethod::Provider { auth_time, .. } => *auth_time,
            _ => {
                return Err(denied(
                    "this route needs the user's own sign-in, not an API key or a user token",
                ));
            }
        };
        let is_recent =
            auth_time.is_some_and(|at| (now.unix_ms() / 1_000).abs_diff(at) <= RECENT_SECONDS);
        match (&user.authentication, password) {
            (Authentication::Password { .. }, Some(password)) => {
                match self
                    .engine
                    .users()
                    .verify_password(&user.id, password, from, now)
                    .await
                {
                    Err(kalam_engine::Error::InvalidCredentials) => Err(unproven("wrong password")),
                    verified => verified.map(drop).map_err(auth_failure),
                }
            }
            (Authentication::Password { .. }, None) => {
                Err(unproven("the current password is missing"))
            }
            (_, Some(_)) => Err(RequestError::new(
                ErrorCode::InvalidInput,
                "the account has no password",
            )),
            (_, None) if user.is_guest() || is_recent => Ok(()),
            (_, None) => Err(unproven(
                "this change needs a sign-in from the last five minutes: sign in again",
            )),
        }
    }
}
