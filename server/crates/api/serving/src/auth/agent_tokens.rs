//! Agent tokens, with which a language model runs SQL on one user's rows. Every other kind of authentication rejects them,
//! because it accepts only access tokens.

use std::sync::Arc;
use std::time::Duration;

use kalam_link_core::ErrorCode;
use kalam_model::{AgentGrant, Caller, Timestamp, UserId, UserRecord};

use super::credentials::Authorization;
use super::jwt::{Claims, IssuedToken, TokenKind, expiry_after};
use super::{Auth, UserTokenRequest};
use crate::response::RequestError;

const ISSUE_AGENT_TOKEN: &str = "ISSUE_AGENT_TOKEN";

/// A token with a valid signature, whose session has not been checked yet.
pub struct UnconfirmedAgent {
    claims: Claims,
    grant: Arc<AgentGrant>,
}

impl UnconfirmedAgent {
    #[must_use]
    pub const fn user(&self) -> &UserId {
        &self.claims.user
    }
}

impl Auth {
    /// Returns the account for which an agent token is requested. A denial is audited.
    pub async fn agent_target(
        &self,
        request: &UserTokenRequest<'_>,
    ) -> Result<Arc<UserRecord>, RequestError> {
        self.token_target(request, ISSUE_AGENT_TOKEN).await
    }

    /// Issues the token for an account that [`agent_target`](Self::agent_target) has returned.
    pub async fn issue_agent_token(
        &self,
        request: &UserTokenRequest<'_>,
        user: &UserRecord,
        (grant, seconds): (AgentGrant, u64),
    ) -> Result<IssuedToken, RequestError> {
        let expires_at = expiry_after(Timestamp::now(), seconds);
        let claims = self.start_on_behalf(request, user, expires_at, ISSUE_AGENT_TOKEN);
        self.tokens.sign(&Claims {
            kind: TokenKind::Agent,
            agent: Some(Arc::new(grant)),
            ..claims.await?
        })
    }

    /// Checks the signature and the expiry, which suffices to read a request's body.
    pub fn unconfirmed_agent(
        &self,
        authorization: Option<Authorization<'_>>,
    ) -> Result<UnconfirmedAgent, RequestError> {
        let invalid = || {
            RequestError::new(
                ErrorCode::InvalidCredentials,
                "this route needs an agent token",
            )
        };
        let Some(Authorization::Bearer(token)) = authorization else {
            return Err(invalid());
        };
        let claims = self.tokens.verify(token)?;
        claims.check_expiry(Timestamp::now())?;
        let grant = claims.agent.clone().ok_or_else(invalid)?;
        Ok(UnconfirmedAgent { claims, grant })
    }

    /// Returns the agent's caller, unless its session, its user or its requester is no longer valid.
    pub async fn confirm_agent(&self, agent: UnconfirmedAgent) -> Result<Caller, RequestError> {
        self.catch_up(Duration::ZERO).await?;
        let (claims, now) = (&agent.claims, Timestamp::now());
        claims.check_expiry(now)?;
        self.check_family(claims)?;
        let user = self.session_user(claims)?;
        if let Some(grantor) = &claims.sponsor {
            self.check_grantor(&user.id, grantor, now)?;
        }
        Ok(Caller::new(user.id.clone(), user.role).as_agent(agent.grant))
    }
}
