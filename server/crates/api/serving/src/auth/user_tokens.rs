//! Access tokens that a service requests on behalf of a user, and their revocation.

use std::net::IpAddr;
use std::sync::Arc;

use kalam_engine::{Credential, NewUser};
use kalam_link_core::ErrorCode;
use kalam_model::{ApiKeyStatus, AuditRecord, Role, Timestamp, UserId, UserRecord};
use serde::{Deserialize, Serialize};

use super::jwt::{Claims, IssuedToken, TokenKind, claims};
use super::{Auth, AuthMethod, Authenticated, auth_failure};
use crate::response::RequestError;

const ISSUE_TOKEN: &str = "ISSUE_TOKEN";

/// The account, and optionally its API key, that a token or connection derives its authority from. The token or
/// connection becomes invalid when the account changes or the key is revoked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grantor {
    #[serde(rename = "sub")]
    pub user: UserId,
    #[serde(rename = "ver")]
    pub user_version: u32,
    /// The id of the API key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// A request for a token on behalf of a user.
pub struct UserTokenRequest<'a> {
    pub requester: &'a Authenticated,
    pub user: &'a UserId,
    /// Whether to create the account if it is missing.
    pub create: bool,
    pub from: IpAddr,
    pub request_id: &'a str,
}

impl UserTokenRequest<'_> {
    fn audit_record(&self, action: &str, result: &str) -> AuditRecord {
        let key = self.requester.as_grantor().key;
        AuditRecord {
            at: Timestamp::now(),
            actor: self.requester.user.id.clone(),
            as_user: None,
            action: action.to_owned(),
            target: self.user.to_string(),
            result: result.to_owned(),
            details: key.map(|id| format!("key_id {id}")),
            request_id: Some(self.request_id.to_owned()),
            address: Some(self.from.to_string()),
        }
    }
}

impl Authenticated {
    /// Returns this account, and the API key that authenticated it, as a grantor.
    pub(super) fn as_grantor(&self) -> Grantor {
        Grantor {
            user: self.user.id.clone(),
            user_version: self.user.version,
            key: match &self.method {
                AuthMethod::Key(key) => Some(key.id.clone()),
                AuthMethod::Password | AuthMethod::Token { .. } | AuthMethod::Provider { .. } => {
                    None
                }
            },
        }
    }
}

impl Auth {
    /// Issues an access token for an account with the role `user`. The requester must be allowed to impersonate users.
    /// The token is returned only after its audit record is written.
    pub async fn issue_user_token(
        &self,
        request: &UserTokenRequest<'_>,
    ) -> Result<(Arc<UserRecord>, IssuedToken), RequestError> {
        let user = self.token_target(request, ISSUE_TOKEN).await?;
        let expires_at = self.tokens.access_expiry(Timestamp::now());
        let claims = self
            .start_on_behalf(request, &user, expires_at, ISSUE_TOKEN)
            .await?;
        Ok((user, self.tokens.sign(&claims)?))
    }

    /// Returns the account for which a token is requested. A denial is audited.
    pub(super) async fn token_target(
        &self,
        request: &UserTokenRequest<'_>,
        action: &str,
    ) -> Result<Arc<UserRecord>, RequestError> {
        let user = self.target_user(request).await;
        if user.is_err() {
            self.audit(request, action, "denied").await?;
        }
        user
    }

    /// Starts a session without a refresh token, so that a logout has something to revoke, and returns the claims of its
    /// only token. The session and the audit record share a commit.
    pub(super) async fn start_on_behalf(
        &self,
        request: &UserTokenRequest<'_>,
        user: &UserRecord,
        expires_at: Timestamp,
        action: &str,
    ) -> Result<Claims, RequestError> {
        let key_expiry = request.requester.key_expiry();
        let expires_at = key_expiry.map_or(expires_at, |end| end.min(expires_at));
        let (family, audited) = tokio::join!(
            self.engine.users().start_refresh(user, expires_at),
            self.audit(request, action, "success"),
        );
        audited?;
        let family = family.map_err(auth_failure)?;
        Ok(Claims {
            sponsor: Some(request.requester.as_grantor()),
            ..claims(
                TokenKind::Access,
                user,
                &family,
                Timestamp::now(),
                family.expires_at,
            )
        })
    }

    /// Checks the requester's role and returns the target account. A missing account and an account with another role
    /// produce the same error.
    async fn target_user(
        &self,
        request: &UserTokenRequest<'_>,
    ) -> Result<Arc<UserRecord>, RequestError> {
        if !request.requester.caller().may_act_as(Role::User) {
            return Err(RequestError::new(
                ErrorCode::PermissionDenied,
                "permission denied: only the roles service, dba and system can request user tokens",
            ));
        }
        if request.requester.user.is_isolated {
            return Err(RequestError::new(
                ErrorCode::PermissionDenied,
                kalam_engine::Error::NeedsImpersonationGrant("request user tokens").to_string(),
            ));
        }
        let users = self.engine.users();
        if request.create && users.get(request.user).map_err(auth_failure)?.is_none() {
            self.sign_up_on_behalf(request).await?;
        }
        let user = users.active(request.user).map_err(auth_failure)?;
        let requester = request.requester.caller();
        let is_allowed =
            |user: &Arc<UserRecord>| user.role == Role::User && !requester.is_denied_by(user);
        user.filter(is_allowed).ok_or_else(|| {
            let message = format!("account with role user not found: `{}`", request.user);
            RequestError::new(ErrorCode::NotFound, message)
        })
    }

    /// Creates an account without a password, unless a concurrent request does.
    async fn sign_up_on_behalf(&self, request: &UserTokenRequest<'_>) -> Result<(), RequestError> {
        let (id, prefix) = (request.user, &self.service_sign_up_prefix);
        let denied = |reason: &str| {
            let message = format!("permission denied: cannot create the account `{id}`: {reason}");
            Err(RequestError::new(ErrorCode::PermissionDenied, message))
        };
        if prefix.is_empty() {
            return denied("the setting accounts.service_sign_up_prefix is not set");
        }
        // The prefix alone is what an app sends if its user's id is empty.
        if id.as_str().strip_prefix(prefix).is_none_or(str::is_empty) {
            return denied(&format!("its name must be `{prefix}` followed by an id"));
        }
        let user = NewUser {
            id: id.clone(),
            role: Role::User,
            email: None,
            credential: Credential::Internal,
        };
        let record = request.audit_record("SIGN_UP", "success");
        let creation = self.engine.users().create(user, record.at);
        match kalam_engine::audited(record, creation).await {
            Err(error) if error.code() != ErrorCode::AlreadyExists => Err(auth_failure(error)),
            _ => Ok(()),
        }
    }

    async fn audit(
        &self,
        request: &UserTokenRequest<'_>,
        action: &str,
        result: &str,
    ) -> Result<(), RequestError> {
        let record = request.audit_record(action, result);
        self.engine.audit(record).await.map_err(auth_failure)
    }

    /// Fails if the grantor's account has changed, its API key is no longer active, or it may no longer act for `user`.
    /// Otherwise returns the key's expiry, if any.
    pub(crate) fn check_grantor(
        &self,
        user: &UserId,
        grantor: &Grantor,
        now: Timestamp,
    ) -> Result<Option<Timestamp>, RequestError> {
        let revoked_error = || {
            RequestError::new(
                ErrorCode::InvalidCredentials,
                "the account or API key that requested the token is no longer valid",
            )
        };
        let users = self.engine.users();
        let account = users.active(&grantor.user).map_err(auth_failure)?;
        let account = account
            .filter(|account| account.version == grantor.user_version)
            .filter(|account| !account.is_isolated || account.id == *user)
            .ok_or_else(revoked_error)?;
        let Some(id) = &grantor.key else {
            return Ok(None);
        };
        let key = users.api_key_by_id(id).map_err(auth_failure)?;
        key.filter(|key| key.status(Some(&account), now) == ApiKeyStatus::Active)
            .map(|key| key.expires_at)
            .ok_or_else(revoked_error)
    }
}
