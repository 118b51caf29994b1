//! The `POST /v1/api/auth/token` route, where a service requests a token on behalf of a user. It neither reads nor sets
//! cookies.

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use kalam_link_core::http::UserInfo;
use kalam_link_core::{ErrorCode, UserId};
use kalam_serving::auth::UserTokenRequest;
use kalam_serving::auth::credentials::authorization;
use kalam_serving::response::{RequestError, json};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::auth::{AuthState, rfc3339, user_info};
use super::middleware::RequestId;
use super::openapi;
use super::serve::Peer;

/// A request for a user's access token.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TokenRequest {
    /// The name of an account with the role `user`.
    user: String,
    /// Whether to create a missing account. Its name must start with `accounts.service_sign_up_prefix`.
    #[serde(default)]
    create: bool,
}

/// An access token without a refresh token.
#[derive(Serialize, ToSchema)]
pub(crate) struct TokenResponse {
    #[schema(value_type = openapi::UserInfo)]
    user: UserInfo,
    access_token: String,
    /// The expiry of the token, as an RFC 3339 timestamp.
    expires_at: String,
}

/// Issues an access token on behalf of an account with the role `user`. Requires the role `service`, `dba` or `system`.
///
/// The request is recorded in the audit log. The token cannot be refreshed. It is revoked together with the account or
/// API key that requested it.
#[utoipa::path(post, path = "/v1/api/auth/token", tag = "auth",
    security(("bearer" = []), ("basic" = [])),
    request_body = TokenRequest,
    responses(
        (status = 200, body = TokenResponse),
        (status = 400, body = openapi::AuthError),
        (status = 401, body = openapi::AuthError),
        (status = 403, body = openapi::AuthError, description = "the caller has the role `user`, or may not create this account"),
        (status = 404, body = openapi::AuthError, description = "no account with the role `user` has this name"),
        (status = 429, body = openapi::AuthError, description = "retry after the delay in Retry-After"),
    ),
)]
pub(crate) async fn token(
    State(state): State<AuthState>,
    Extension(id): Extension<RequestId>,
    Extension(peer): Extension<Peer>,
    request: Request,
) -> Response {
    match issue(&state, &id, peer, request).await {
        Ok(body) => json(StatusCode::OK, &body),
        Err(failure) => failure.into_auth_response(),
    }
}

async fn issue(
    state: &AuthState,
    id: &RequestId,
    Peer(peer): Peer,
    request: Request,
) -> Result<TokenResponse, RequestError> {
    let (parts, mut body) = request.into_parts();
    let from = peer.ip();
    let requester = state
        .auth
        .authenticate(authorization(&parts.headers), from)
        .await?;
    if let Some(rate) = &state.rate {
        rate.check(&requester.user.id, 1)?;
    }
    let TokenRequest { user, create } = state.body_limits.json(&parts.headers, &mut body).await?;
    let user = UserId::new(user)
        .ok_or_else(|| RequestError::new(ErrorCode::InvalidInput, "invalid user name"))?;
    let token_request = UserTokenRequest {
        requester: &requester,
        user: &user,
        create,
        from,
        request_id: id.as_str(),
    };
    let (user, issued) = state.auth.issue_user_token(&token_request).await?;
    Ok(TokenResponse {
        user: user_info(&user),
        access_token: issued.token,
        expires_at: rfc3339(issued.expires_at),
    })
}
