//! Access tokens that a service requests on behalf of a user, and their revocation.

use std::net::IpAddr;
use std::sync::Arc;

use kalam_link_core::ErrorCode;
use kalam_model::{ApiKeyStatus, AuditRecord, Role, Timestamp, UserId, UserRecord};
use serde::{Deserialize, Serialize};

use super::jwt::Issued;
use super::{Access, Auth, Means, failure_of};
use crate::http::Failure;

/// The account, and optionally its API key, that a token or connection derives its authority from. The token or
/// connection becomes invalid when the account changes or the key is revoked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sponsor {
    #[serde(rename = "sub")]
    pub user: UserId,
    #[serde(rename = "ver")]
    pub user_version: u32,
    /// The id of the API key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// A request for a token on behalf of a user.
pub(crate) struct Asked<'a> {
    pub by: &'a Access,
    pub user: &'a UserId,
    pub from: IpAddr,
    pub request_id: &'a str,
}

impl Access {
    /// Returns this account, and the API key that authenticated it, as a grantor.
    pub(super) fn as_sponsor(&self) -> Sponsor {
        Sponsor {
            user: self.user.id.clone(),
            user_version: self.user.version,
            key: match &self.means {
                Means::Key(key) => Some(key.id.clone()),
                Means::Password | Means::Token { .. } | Means::Provider { .. } => None,
            },
        }
    }
}

impl Auth {
    /// Issues an access token for an account with the role `user`. The requester needs the role `service` or higher.
    /// The token is returned only after its audit record is written.
    pub(crate) async fn token_for(
        &self,
        asked: &Asked<'_>,
    ) -> Result<(Arc<UserRecord>, Issued), Failure> {
        let user = match self.user_asked_for(asked) {
            Ok(user) => user,
            Err(failure) => {
                self.audit(asked, "denied").await?;
                return Err(failure);
            }
        };
        let now = Timestamp::now();
        let expires_at = self.tokens.access_expiry(now);
        let expires_at = asked
            .by
            .key_expiry()
            .map_or(expires_at, |end| end.min(expires_at));
        // Start a session without a refresh token, so that a logout has something to revoke. The session and the audit
        // record share a commit.
        let (family, audited) = tokio::join!(
            self.engine.users().start_refresh(&user, expires_at),
            self.audit(asked, "success"),
        );
        audited?;
        let family = family.map_err(failure_of)?;
        let issued = self
            .tokens
            .issue_for(asked.by.as_sponsor(), &user, &family, now)?;
        Ok((user, issued))
    }

    /// Checks the requester's role and returns the target account. A missing account and an account with another role
    /// produce the same error.
    fn user_asked_for(&self, asked: &Asked<'_>) -> Result<Arc<UserRecord>, Failure> {
        if !asked.by.caller().may_act_as(Role::User) {
            return Err(Failure::new(
                ErrorCode::PermissionDenied,
                "permission denied: only the roles service, dba and system can request user tokens",
            ));
        }
        let user = self.engine.users().active(asked.user).map_err(failure_of)?;
        user.filter(|user| user.role == Role::User).ok_or_else(|| {
            let message = format!("account with role user not found: `{}`", asked.user);
            Failure::new(ErrorCode::NotFound, message)
        })
    }

    async fn audit(&self, asked: &Asked<'_>, result: &str) -> Result<(), Failure> {
        let key = asked.by.as_sponsor().key;
        let record = AuditRecord {
            at: Timestamp::now(),
            actor: asked.by.user.id.clone(),
            as_user: None,
            action: "ISSUE_TOKEN".to_owned(),
            target: asked.user.to_string(),
            result: result.to_owned(),
            details: key.map(|id| format!("key_id {id}")),
            request_id: Some(asked.request_id.to_owned()),
            address: Some(asked.from.to_string()),
        };
        self.engine.audit(record).await.map_err(failure_of)
    }

    /// Fails if the grantor's account has changed or its API key is no longer active. Otherwise returns the key's
    /// expiry, if any.
    pub(crate) fn check_sponsor(
        &self,
        sponsor: &Sponsor,
        now: Timestamp,
    ) -> Result<Option<Timestamp>, Failure> {
        let ended = || {
            Failure::new(
                ErrorCode::InvalidCredentials,
                "the account or API key that requested the token is no longer valid",
            )
        };
        let users = self.engine.users();
        let account = users.active(&sponsor.user).map_err(failure_of)?;
        let account = account
            .filter(|account| account.version == sponsor.user_version)
            .ok_or_else(ended)?;
        let Some(id) = &sponsor.key else {
            return Ok(None);
        };
        let key = users.api_key_by_id(id).map_err(failure_of)?;
        key.filter(|key| key.status(Some(&account), now) == ApiKeyStatus::Active)
            .map(|key| key.expires_at)
            .ok_or_else(ended)
    }
}
